"""Producers and consumers of several clients, with default settings, that report how long each record has waited.

Each client has a process, which prints `ROLE PARTITION SENT DONE` for each record. All consumers read the records of
Logeion's producer, whose values say when they were sent. confluent-kafka's producer is `bench.loads.numbered`.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from functools import partial

from confluent_kafka import Consumer

import logeion
from tests.harness.peers import java_program
from tests.harness.tools import ROOT

READ, WRITTEN, PARTITIONS, RATE = "read", "written", 3, 50
OURS, JAVA, CONFLUENT = "Logeion", "Java", "confluent-kafka"
NAMES = [f"{CONFLUENT} consumer", *(f"{client} {role}" for client in (JAVA, OURS) for role in ("producer", "consumer"))]


class Watchers:
    """What the clients have reported, by names such as "Java producer"."""

    def __init__(self) -> None:
        # By the time of sending: when the record was acknowledged, or first delivered.
        self._done: dict[str, dict[float, float]] = {name: {} for name in NAMES}
        self._newest = {name: [0.0] * PARTITIONS for name in NAMES}

    def listen(self, client: str, lines: Iterable[str]) -> None:
        for role, partition, sent, done in map(str.split, lines):
            self._done[f"{client} {role}"].setdefault(float(sent), float(done))
            self._newest[f"{client} {role}"][int(partition)] = float(sent)

    def behind(self, names: Iterable[str], moment: float) -> list[str]:
        """Those that still wait for a record which was sent before this moment."""
        return [name for name in names if min(self._newest[name]) <= moment]

    def longest_wait(self, name: str, begin: float, end: float) -> float:
        return max(done - sent for sent, done in self._done[name].copy().items() if begin <= sent < end)


@contextlib.contextmanager
def watching(bootstrap: str) -> Iterator[Watchers]:
    commands = {client: [sys.executable, "-m", __name__, client, bootstrap] for client in (OURS, CONFLUENT)}
    commands[JAVA] = java_program("Watcher", bootstrap, WRITTEN, READ, str(PARTITIONS), str(RATE))
    watchers = Watchers()
    with contextlib.ExitStack() as stack:
        for client, command in commands.items():
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=ROOT))
            listener = threading.Thread(target=watchers.listen, args=(client, process.stdout))
            listener.start()
            stack.callback(listener.join)
            stack.callback(process.kill)
        yield watchers


def report(role: str, partition: int, sent: float) -> None:
    os.write(sys.stdout.fileno(), f"{role} {partition} {sent} {time.monotonic()}\n".encode())


def run_ours(bootstrap: str) -> None:
    client = logeion.connect(bootstrap)

    def consume() -> None:
        for record in client.consume(READ, group="logeion", auto_offset_reset="latest"):
            report("consumer", record.partition, float(record.value))

    def on_acknowledged(sent: float, stored: logeion.RecordMetadata) -> None:
        report("producer", stored.partition, sent)

    threading.Thread(target=consume, daemon=True).start()
    producer = client.producer()
    for partition in itertools.cycle(range(PARTITIONS)):
        sent = time.monotonic()
        producer.send(READ, str(sent).encode(), partition=partition).add_callback(partial(on_acknowledged, sent))
        time.sleep(1 / RATE)


def run_confluent(bootstrap: str) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": CONFLUENT, "log_level": 2})
    consumer.subscribe([READ])
    while True:
        if (message := consumer.poll(1.0)) is not None and not message.error():
            report("consumer", message.partition(), float(message.value()))


if __name__ == "__main__":
    {OURS: run_ours, CONFLUENT: run_confluent}[sys.argv[1]](sys.argv[2])
