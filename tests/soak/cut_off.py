"""One of three nodes is cut off while clients reach all three. Every client must go on within 30 s.

    python -m tests.soak.cut_off --seconds 120

That node leads each client's partition, and coordinates its group. The clients have their default timeouts.
Prints each client's longest pause, and exits with 1 if one is too long. Needs Java and `make tools`.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import select
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import confluent_kafka
import kafka

import logeion
from logeion.wire import apis
from tests.harness.peers import java
from tests.harness.polling import until
from tests.harness.served import Served, served
from tests.harness.soak import run_folder
from tests.harness.wire_client import CREATE_TOPICS

VICTIM, FIND_COORDINATOR = 3, 10
PAUSE_MAX_S, START_S, STEP_S = 30.0, 120.0, 0.5
SETTINGS = "[chaos]\nenabled = true\n[controller]\nrebalance_ms = 2000\n"
# A client gets the bootstrap servers, its topic and its group. After each step it yields whether it has made progress:
# a record was acknowledged, or a record was read and committed.
Client = Callable[[str, str, str], Iterator[bool]]


def librdkafka_producer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
    errors: list[object] = []
    while True:
        producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
        while producer.flush(STEP_S):
            yield False
        assert (error := errors.pop()) is None, error
        yield True
        time.sleep(STEP_S)


def librdkafka_consumer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "log_level": 0}
    with contextlib.closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.subscribe([topic])
        while True:
            record = consumer.poll(STEP_S)
            try:
                yield record is not None and not record.error() and bool(consumer.commit(record, asynchronous=False))
            except confluent_kafka.KafkaException:
                yield False


def kafka_python_producer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    with contextlib.closing(kafka.KafkaProducer(bootstrap_servers=bootstrap.split(","))) as producer:
        while True:
            producer.send(topic, b"x").get(START_S)
            yield True
            time.sleep(STEP_S)


def kafka_python_consumer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    consumer = kafka.KafkaConsumer(topic, bootstrap_servers=bootstrap.split(","), group_id=group)
    with contextlib.closing(consumer):
        while True:
            if records := consumer.poll(STEP_S * 1000):
                consumer.commit()
            yield bool(records)


def _java_tool(tool: str, *arguments: str) -> Iterator[dict[str, object]]:
    command = java(f"org.apache.kafka.tools.{tool}", *arguments)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0) as process:
        try:
            while process.poll() is None:
                line = process.stdout.readline() if select.select([process.stdout], [], [], STEP_S)[0] else b""
                yield json.loads(line) if line.startswith(b"{") else {}
        finally:
            process.kill()


def java_producer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    with tempfile.NamedTemporaryFile("w", buffering=1) as config:
        # The tool turns off the client's retries, and with them idempotence.
        config.write(f"retries={2**31 - 1}\n")
        options = ("--bootstrap-server", bootstrap, "--topic", topic, "--command-config", config.name)
        for event in _java_tool("VerifiableProducer", *options, "--throughput", "2"):
            assert event.get("name") != "producer_send_error", event
            yield event.get("name") == "producer_send_success"


def java_consumer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    options = ("--bootstrap-server", bootstrap, "--topic", topic, "--group-id", group)
    for event in _java_tool("VerifiableConsumer", *options):
        yield event.get("name") == "offsets_committed" and bool(event["success"] and event["offsets"])


def our_producer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        while True:
            producer.send(topic, b"x").result()
            yield True
            time.sleep(STEP_S)


def our_consumer(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    with logeion.connect(bootstrap) as client, client.consume(topic, group=group) as consumer:
        while True:
            if (record := consumer.poll(STEP_S)) is not None:
                consumer.commit()
            yield record is not None


def our_queue_worker(bootstrap: str, topic: str, group: str) -> Iterator[bool]:
    with logeion.connect(bootstrap) as client, client.queue(topic, group=group, safe=False) as queue:
        while True:
            try:
                if (job := queue.poll(STEP_S)) is not None:
                    job.accept()
            except logeion.LockLostError:
                job = None
            yield job is not None


# By topic.
CLIENTS: dict[str, list[Client]] = {
    "librdkafka": [librdkafka_producer, librdkafka_consumer],
    "java": [java_producer, java_consumer],
    "kafka-python": [kafka_python_producer, kafka_python_consumer],
    "ours": [our_producer, our_consumer, our_queue_worker],
}


class Running(threading.Thread):
    """Runs a client, and keeps the times of its progress."""

    def __init__(self, name: str, steps: Iterator[bool], stop: threading.Event) -> None:
        super().__init__(name=name, daemon=True)
        self._steps, self._must_stop = steps, stop
        self.times: list[float] = []
        self.start()

    def run(self) -> None:
        with contextlib.closing(self._steps):
            while not self._must_stop.is_set():
                if next(self._steps):
                    self.times.append(time.monotonic())

    def longest_pause(self, began: float, ended: float) -> float:
        moments = [began, *(moment for moment in self.times if began < moment < ended), ended]
        return round(max(later - earlier for earlier, later in itertools.pairwise(moments)), 1)


def create_on_victim(cluster: Served, topic: str, followers: tuple[int, ...] = (1, 2)) -> None:
    placed = [apis.CreatableReplicaAssignment(0, [VICTIM, *followers])]
    created = cluster.request(CREATE_TOPICS, 7, apis.CreateTopicsRequest([apis.CreatableTopic(topic, -1, -1, placed)]))
    assert not created.topics[0].error_code, created


def _is_on_victim(cluster: Served, group: str) -> bool:
    return cluster.request(FIND_COORDINATOR, 2, apis.FindCoordinatorRequest(group, 0)).node_id == VICTIM


def _wait_for_progress(clients: list[Running]) -> None:
    since = time.monotonic()

    def waiting() -> list[str]:
        assert all(client.is_alive() for client in clients), "a client has failed; its error is above"
        return [client.name for client in clients if not client.times or client.times[-1] < since]

    until(lambda: not waiting(), START_S, waiting)


def longest_pauses(folder: Path, seconds: float) -> dict[str, float]:
    """Each client's longest pause in seconds, from the split until the cluster is whole again."""
    stop, names = threading.Event(), (f"group-{number}" for number in itertools.count())
    clients: list[Running] = []
    groups: list[str] = []
    with served(folder, "abc", SETTINGS, voters=3) as cluster:
        try:
            for topic, kinds in CLIENTS.items():
                create_on_victim(cluster, topic)
                for kind in kinds:
                    groups.append(until(lambda: _is_on_victim(cluster, name := next(names)) and name, START_S))
                    clients.append(Running(kind.__name__, kind(cluster.bootstrap, topic, groups[-1]), stop))
            _wait_for_progress(clients)
            until(lambda: all(cluster.partition(topic).leader == VICTIM for topic in CLIENTS), START_S)
            until(lambda: all(_is_on_victim(cluster, group) for group in groups), START_S)
            began = time.monotonic()
            cluster.ask("chaos", "partition", str(VICTIM), "--for", f"{seconds + START_S:.0f}", "--yes")
            stop.wait(seconds)
            assert VICTIM not in cluster.view(1).brokers
            cluster.ask("chaos", "heal")
            cluster.wait_healthy(START_S)
            _wait_for_progress(clients)
            return {client.name: client.longest_pause(began, time.monotonic()) for client in clients}
        finally:
            stop.set()
            for client in clients:
                client.join(PAUSE_MAX_S)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=120.0, help="how long the node is cut off")
    seconds = parser.parse_args().seconds
    if seconds <= PAUSE_MAX_S:
        parser.error(f"only a split of more than {PAUSE_MAX_S:.0f} s can show a pause that is too long")
    with run_folder() as folder:
        pauses = longest_pauses(folder, seconds)
        for name, pause in pauses.items():
            print(f"{name}: longest pause {pause} s")
        if max(pauses.values()) > PAUSE_MAX_S:
            sys.exit(f"a client has paused for more than {PAUSE_MAX_S:.0f} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
