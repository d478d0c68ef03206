"""Secures a running cluster of three nodes, by the steps of docs/operate/security.md: `python -m tests.soak.securing`.

librdkafka's producers and consumers work all the time, first at the open listener and then at the secure one. No record
may fail, be lost or be stored twice, and no consumer may see an error. Closed connections are no errors.
"""

from __future__ import annotations

import threading
import time
from functools import partial
from typing import Any

import confluent_kafka as rdkafka
import pytest

import logeion
from logeion import Acl, errors
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.secured import PASSWORDS, Secrets
from tests.harness.served import Served, served
from tests.harness.soak import Workload, run_folder, soak

TOPIC = "orders"
TWO_IN_SYNC = '[topics]\nconfigs = { "min.insync.replicas" = "2" }\n'
RECONNECTS = (rdkafka.KafkaError._TRANSPORT, rdkafka.KafkaError._ALL_BROKERS_DOWN, rdkafka.KafkaError._RESOLVE)


class Application(threading.Thread):
    """An idempotent producer and a consumer in a group."""

    def __init__(self, name: str, settings: dict[str, Any]) -> None:
        super().__init__(name=name, daemon=True)
        self.errors: list[object] = []
        self.sent: list[bytes] = []
        self.read: dict[tuple[int, int], bytes] = {}
        # The seconds from the sending of each record to its acknowledgement, and to its reading, and when they ended.
        self.waits: list[tuple[float, str]] = []
        self.sending, self.reading = True, True
        settings = {"error_cb": self._note, "log_level": 0, "reconnect.backoff.max.ms": 500} | settings
        self.producer = rdkafka.Producer(settings | {"enable.idempotence": True})
        self.consumer = rdkafka.Consumer(settings | {"group.id": name, "auto.offset.reset": "earliest"})
        self.consumer.subscribe([TOPIC])
        self.start()

    def _note(self, error: Any) -> None:
        if error.code() not in RECONNECTS:
            self.errors.append(error)

    def _on_delivery(self, error: Any, record: Any) -> None:
        if error:
            self.errors.append(error)
        else:
            self.waits.append((record.latency(), time.strftime("acknowledged at %X")))

    def run(self) -> None:
        while self.reading:
            if self.sending:
                self.sent.append(value := f"{self.name} {len(self.sent)}".encode())
                self.producer.produce(TOPIC, value, value, on_delivery=self._on_delivery)
            self.producer.poll(0)
            for record in self.consumer.consume(1000, 0.02):
                if record.error():
                    self.errors.append(record.error())
                elif record.value().startswith(self.name.encode()):
                    self.read[record.partition(), record.offset()] = record.value()
                    self.waits.append((time.time() - record.timestamp()[1] / 1000, time.strftime("read at %X")))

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


def _in_sync(application: Application) -> bool:
    topics = application.producer.list_topics(TOPIC, timeout=30).topics
    return [len(partition.isrs) for partition in topics[TOPIC].partitions.values()] == [3, 3, 3]


def _settings(cluster: Served, files: Secrets, ports: list[int]) -> tuple[dict[int, str], dict[int, str]]:
    """Each node's file with both listeners, and with only the secure listener."""
    both, secure = {}, {}
    for node, port in zip(cluster.nodes, ports, strict=True):
        text = cluster.config(node).read_text()
        text += f'[tls]\n{files.pair("node")}[sasl]\nusers_file = "{files.folder}/users"\n[acls]\nenabled = true\n'
        new = f'protocol = "SASL_SSL"\nport = {port}\n'
        both[node] = (
            f'{text}super_users = ["User:alice", "User:ANONYMOUS"]\n[[listeners.more]]\nbind = ["127.0.0.1"]\n{new}'
        )
        secure[node] = text.replace(f"port = {cluster.ports[node]}\n", new) + 'super_users = ["User:alice"]\n'
    return both, secure


class Shop(Workload):
    """One application at the open listener, and later one at the secure listener."""

    def __init__(self, cluster: Served, files: Secrets) -> None:
        self.cluster, self.files, self.ports = cluster, files, free_ports(3)
        self.applications: list[Application] = []

    def login(self, user: str, password: str) -> dict[str, Any]:
        return {
            "bootstrap.servers": ",".join(f"127.0.0.1:{port}" for port in self.ports),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.files.authority.cert_file),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": user,
            "sasl.password": password,
        }

    def start(self) -> None:
        self.cluster.ask("topic", "create", TOPIC, "-p", "3", "-r", "3")
        self.applications.append(Application("open", {"bootstrap.servers": self.cluster.bootstrap}))

    def roll(self, settings: dict[int, str]) -> None:
        """Restart one node after the other with these settings."""
        for node, text in settings.items():
            self.applications[-1].go_on()
            self.cluster.stop(node)
            self.cluster.config(node).write_text(text)
            self.cluster.start(node)
            until(lambda: _in_sync(self.applications[-1]), 90, "all replicas in sync")

    def move_to_the_secure_listener(self) -> None:
        with logeion.Admin(config=self.login("alice", PASSWORDS["alice"])) as admin:
            admin.set_user("shop", "shops-password")
            rights = [("write", "topic", TOPIC), ("read", "topic", TOPIC), ("read", "group", "secure")]
            admin.create_acls(Acl("shop", *right) for right in rights)
        self.applications[0].go_on()
        self.applications.append(Application("secure", self.login("shop", "shops-password")))
        self.applications[0].finish()

    def finish(self) -> None:
        self.applications[-1].finish()

    def end(self) -> None:
        for application in self.applications:
            application.reading = False

    def judge(self) -> str:
        self.cluster.ask("topic", "ls", "--timeout", "1", code=5)
        with pytest.raises(errors.SaslAuthenticationFailedError):
            logeion.Admin(config=self.login("shop", "wrong"))
        with logeion.Admin(config=self.login("shop", "shops-password")) as shop:
            with pytest.raises(errors.TopicAuthorizationFailedError):
                shop.delete_topic(TOPIC)
        return "the old port, a wrong password and a missing right are refused"


def main() -> None:
    began = time.monotonic()
    with run_folder() as folder, served(folder, "abc", TWO_IN_SYNC, voters=3) as cluster:
        shop = Shop(cluster, Secrets(folder))
        both, secure = _settings(cluster, shop.files, shop.ports)
        verdict = soak(shop, [partial(shop.roll, both), shop.move_to_the_secure_listener, partial(shop.roll, secure)])
    print(f"secured in {time.monotonic() - began:.0f} s; {verdict}")


if __name__ == "__main__":
    main()
