"""Compares how many transactions a second one producer commits on one node.

A transaction has 1 record of 100 bytes, or 1,000 over ten partitions. The client has its defaults: Java's speaks
transaction.version 2, and confluent-kafka the older protocol. Each system starts once, and they carry the load in turn.
Eight producers warm Kafka first.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.harness import results
from bench.harness.processes import Meter
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS
from tests.harness.peers import Peer, java_program
from tests.harness.raw_client import RawClient

TOPIC, PARTITIONS, WARMING_PRODUCERS = "commits", 10, 8
# The records of a transaction, and the partitions.
SHAPES = {"1 record": (1, 1), "1,000 records": (1000, PARTITIONS)}
CLIENTS: dict[str, Callable[..., list[str]]] = {
    "java": partial(java_program, "Commits"),
    "confluent": lambda *arguments: [sys.executable, "-m", "bench.loads.commits", *arguments],
}


def producers(client: str, peer: Peer, count: int) -> subprocess.Popen[str]:
    command = CLIENTS[client](peer.bootstrap, TOPIC, str(count))
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def commit(load: subprocess.Popen[str], shape: tuple[int, int], seconds: float) -> tuple[float, float]:
    """The transactions a second, and the median milliseconds of a commit."""
    assert load.stdin is not None and load.stdout is not None
    began = time.monotonic()
    print(*shape, int(seconds * 1000), file=load.stdin, flush=True)
    if not (line := load.stdout.readline()):
        raise RuntimeError(f"the client has ended with status {load.wait()}")
    count, median_ms = map(float, line.split())
    return count / (time.monotonic() - began), median_ms


def measure(peer: Peer, load: subprocess.Popen[str], seconds: float) -> Figures:
    figures, meter = {}, Meter(peer.process.pid)
    for name, shape in SHAPES.items():
        figures[f"{name}: a second"], figures[f"{name}: commit p50 ms"] = commit(load, shape, seconds)
    return figures | {"JIT %": meter.jit_percent()}


def main() -> None:
    parser = parser_for(__doc__, "logeion-ack", "logeion-os", "kafka")
    parser.add_argument("--client", choices=CLIENTS, default="confluent")
    parser.add_argument("--seconds", type=float, default=1.5, help="for each size (default %(default)s)")
    parser.add_argument("--warm-seconds", type=float, default=60.0, help="for Kafka (default %(default)s)")
    options, origin = parser.parse_args(), results.begin()
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, contextlib.ExitStack() as stack:
        loaded = {}
        for system in options.systems:
            peer = stack.enter_context(SYSTEMS[system](Path(scratch, system)))
            with RawClient(peer.bootstrap) as client:
                client.create_topic(TOPIC, PARTITIONS)
            if system.startswith("kafka"):
                with producers(options.client, peer, WARMING_PRODUCERS) as load:
                    commit(load, SHAPES["1,000 records"], options.warm_seconds / 4)
                    commit(load, SHAPES["1 record"], options.warm_seconds * 3 / 4)
            loaded[system] = peer, stack.enter_context(producers(options.client, peer, 1))
            measure(*loaded[system], options.seconds)
        rounds = in_turn(loaded, options.rounds, lambda system, _: measure(*loaded[system], options.seconds))
        finish("transactions", origin, options, rounds)


if __name__ == "__main__":
    main()
