"""Secures a running cluster of three nodes, by the steps of docs/operate/security.md: `python -m tests.soak.securing`.

librdkafka's producers and consumers work all the time, first at the open listener and then at the secure one. No record
may fail, be lost or be stored twice, and no consumer may see an error. Closed connections are no errors.
"""

from __future__ import annotations

import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import confluent_kafka as rdkafka
import pytest

import logeion
from logeion import Acl, errors
from tests.harness.broker import until
from tests.harness.ports import free_ports
from tests.harness.secured import PASSWORDS, Secrets
from tests.harness.served import Served

TOPIC = "orders"
RECONNECTS = (rdkafka.KafkaError._TRANSPORT, rdkafka.KafkaError._ALL_BROKERS_DOWN)


class Application(threading.Thread):
    """An idempotent producer and a consumer in a group."""

    def __init__(self, name: str, settings: dict[str, Any]) -> None:
        super().__init__(name=name, daemon=True)
        self.errors: list[object] = []
        self.sent: list[bytes] = []
        self.read: dict[tuple[int, int], bytes] = {}
        self.sending, self.reading = True, True
        settings = settings | {"error_cb": self._note, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.producer = rdkafka.Producer(settings | {"enable.idempotence": True})
        self.consumer = rdkafka.Consumer(settings | {"group.id": name, "auto.offset.reset": "earliest"})
        self.consumer.subscribe([TOPIC])
        self.start()

    def _note(self, error: Any) -> None:
        if error.code() not in RECONNECTS:
            self.errors.append(error)

    def run(self) -> None:
        while self.reading:
            if self.sending:
                self.sent.append(value := f"{self.name} {len(self.sent)}".encode())
                self.producer.produce(
                    TOPIC, value, value, on_delivery=lambda error, _: error and self.errors.append(error)
                )
            self.producer.poll(0)
            for record in self.consumer.consume(1000, 0.02):
                if record.error():
                    self.errors.append(record.error())
                elif record.value().startswith(self.name.encode()):
                    self.read[record.partition(), record.offset()] = record.value()

    def go_on(self) -> None:
        goal = len(self.read) + 50
        until(lambda: len(self.read) > goal or self.errors, 90, f"progress of {self.name}")

    def finish(self) -> None:
        self.go_on()
        self.sending = False
        until(lambda: len(self.read) >= len(self.sent) or self.errors, 90, f"all records of {self.name}")
        self.reading = False
        self.join()
        self.consumer.close()
        print(f"{self.name}: {len(self.sent)} records sent, {len(self.read)} read, errors: {self.errors}")
        assert not self.errors and sorted(self.read.values()) == sorted(self.sent)


def roll(cluster: Served, settings: dict[int, str], application: Application) -> None:
    """Restart one node after the other with these settings."""
    for node, text in settings.items():
        application.go_on()
        cluster.stop(node)
        (cluster.folder / f"node-{node}.toml").write_text(text)
        cluster.start(node)
        until(lambda: _in_sync(application), 90, "all replicas in sync")


def _in_sync(application: Application) -> bool:
    topics = application.producer.list_topics(TOPIC, timeout=30).topics
    return [len(partition.isrs) for partition in topics[TOPIC].partitions.values()] == [3, 3, 3]


def _settings(cluster: Served, files: Secrets, ports: list[int]) -> tuple[dict[int, str], dict[int, str]]:
    """Each node's file with both listeners, and with only the secure listener."""
    both, secure = {}, {}
    for node, port in zip(cluster.nodes, ports, strict=True):
        text = (cluster.folder / f"node-{node}.toml").read_text()
        text += f'[tls]\n{files.pair("node")}[sasl]\nusers_file = "{files.folder}/users"\n[acls]\nenabled = true\n'
        new = f'protocol = "SASL_SSL"\nport = {port}\n'
        both[node] = (
            f'{text}super_users = ["User:alice", "User:ANONYMOUS"]\n[[listeners.more]]\nbind = ["127.0.0.1"]\n{new}'
        )
        secure[node] = text.replace(f"port = {cluster.ports[node]}\n", new) + 'super_users = ["User:alice"]\n'
    return both, secure


def secure_while_running(cluster: Served, files: Secrets) -> None:
    ports = free_ports(3)
    both, secure = _settings(cluster, files, ports)

    def login(user: str, password: str) -> dict[str, Any]:
        return {
            "bootstrap.servers": ",".join(f"127.0.0.1:{port}" for port in ports),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(files.authority.cert_file),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": user,
            "sasl.password": password,
        }

    cluster.ask("topic", "create", TOPIC, "-p", "3", "-r", "3")
    old = Application("open", {"bootstrap.servers": cluster.bootstrap})
    roll(cluster, both, old)
    with logeion.Admin(config=login("alice", PASSWORDS["alice"])) as admin:
        admin.set_user("shop", "shops-password")
        rights = [("write", "topic", TOPIC), ("read", "topic", TOPIC), ("read", "group", "secure")]
        admin.create_acls(Acl("shop", *right) for right in rights)
    old.go_on()
    new = Application("secure", login("shop", "shops-password"))
    old.finish()
    roll(cluster, secure, new)
    new.finish()
    cluster.ask("topic", "ls", "--timeout", "1", code=5)
    with pytest.raises(errors.SaslAuthenticationFailedError):
        logeion.Admin(config=login("shop", "wrong"))
    with logeion.Admin(config=login("shop", "shops-password")) as shop:
        with pytest.raises(errors.TopicAuthorizationFailedError):
            shop.delete_topic(TOPIC)


def main() -> None:
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Served(Path(folder), "abc", '[topics]\nconfigs = { "min.insync.replicas" = "2" }\n', voters=3)
        try:
            cluster.start(*cluster.nodes)
            secure_while_running(cluster, Secrets(Path(folder)))
        finally:
            cluster.destroy()
    print(
        f"secured in {time.monotonic() - began:.0f} s; the old port, a wrong password and a missing right are refused"
    )


if __name__ == "__main__":
    main()
