"""Compares the transactions of Logeion and Apache Kafka in one run: how many a second, and the time to commit.

`python -m bench.transactions` commits transactions of 1 and of 1,000 records of 100 bytes, over 1 and 10 partitions,
on one node and on three nodes with three replicas. The records take the partitions in turn. The clients have their
defaults: Java's speaks transaction.version 2, and confluent-kafka the older protocol. `--flush ack` has every record
synced before its answer (Kafka: log.flush.interval.messages=1).
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from bench import replicated
from bench.harness import report, systems
from bench.harness.processes import cpu_seconds
from bench.small import PAIRS
from tests.harness.peers import KAFKA_JVM, java_program, kafka_version
from tests.harness.raw_client import RawClient

TOPIC, PARTITIONS = "commits", 10
# The records of a transaction, and the partitions.
SHAPES = ((1, 1), (1, PARTITIONS), (1000, 1), (1000, PARTITIONS))
FIGURES = ("a second", "commit p50 ms", "CPU ms each")
CLIENTS: dict[str, Callable[..., list[str]]] = {
    "java": partial(java_program, "Commits"),
    "confluent": lambda *arguments: [sys.executable, "-m", "bench.loads.commits", *arguments],
}

Meter = Callable[[], float]


@contextlib.contextmanager
def started(system: str, replicas: int) -> Iterator[tuple[str, Meter]]:
    """A new cluster with the topic: its bootstrap addresses, and a function that reads its CPU seconds."""
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        if replicas == 1:
            with systems.SYSTEMS[system].start(Path(folder)) as peer:
                with RawClient(peer.bootstrap) as client:
                    client.create_topic(TOPIC, PARTITIONS)
                yield peer.bootstrap, partial(cpu_seconds, peer.process.pid)
        else:
            with replicated.SYSTEMS[system].start(Path(folder)) as trio:
                trio.create_topic(TOPIC, PARTITIONS)
                yield trio.bootstrap, trio.cpu_seconds


def run(load: subprocess.Popen[str], cpu: Meter, shape: tuple[int, int], seconds: float) -> list[float]:
    """The ``FIGURES`` of one shape."""
    assert load.stdin is not None and load.stdout is not None
    before, began = cpu(), time.monotonic()
    print(*shape, int(seconds * 1000), file=load.stdin, flush=True)
    line = load.stdout.readline()
    if not line:
        raise RuntimeError(f"the client has ended with status {load.wait()}")
    count, median_ms = map(float, line.split())
    return [count / (time.monotonic() - began), median_ms, (cpu() - before) / count * 1000]


def measure(system: str, replicas: int, options: argparse.Namespace) -> Iterator[tuple[str, list[float]]]:
    """One round of one cluster: the name and the figures of each case."""
    with started(system, replicas) as (bootstrap, cpu):
        for client in options.clients:
            command = CLIENTS[client](bootstrap, TOPIC, str(options.producers))
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
                for shape in SHAPES:
                    run(load, cpu, shape, options.warm_seconds / len(SHAPES))
                for shape in SHAPES:
                    yield f"RF {replicas}, {client}, {shape[0]} over {shape[1]}", run(load, cpu, shape, options.seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flush", choices=PAIRS, default="os")
    parser.add_argument("--systems", nargs="+", choices=replicated.SYSTEMS, help="instead of the pair of --flush")
    parser.add_argument("--replicas", nargs="+", type=int, choices=(1, 3), default=[1, 3])
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=list(CLIENTS))
    parser.add_argument("--producers", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3.0, help="for each case (default 3)")
    parser.add_argument("--warm-seconds", type=float, default=20.0, help="for each client, unmeasured (default 20)")
    options = parser.parse_args()
    compared = options.systems or PAIRS[options.flush]
    found: dict[str, dict[str, list[list[float]]]] = {}
    for _, replicas, system in itertools.product(range(options.rounds), options.replicas, compared):
        for case, figures in measure(system, replicas, options):
            found.setdefault(case, {}).setdefault(system, []).append(figures)
    about = {"figures": FIGURES, "kafka": kafka_version(), "kafka_jvm": KAFKA_JVM}
    report.append("transactions", vars(options) | about, found)
    columns = list(itertools.product(range(len(FIGURES)), compared))
    rows = [
        [case, *(report.median([figures[figure] for figures in rounds[system]]) for figure, system in columns)]
        for case, rounds in found.items()
    ]
    print(report.heading("Transactions"))
    print(report.table(["records over partitions", *(f"{FIGURES[at]}: {system}" for at, system in columns)], rows))


if __name__ == "__main__":
    main()
