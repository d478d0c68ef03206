"""Compares the consumer's ``run`` with the best recipe without it: 200 handlers of 10 ms, in order for each key.

Each consumer is a process of its own, and reads a backlog in a new group. The node and the client are plain.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

import logeion
from bench.harness import results
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS
from bench.loads.by_key import AT_ONCE, WAIT_S, WAYS
from tests.harness.tools import ROOT

TOPIC, OUTPUT, PARTITIONS, KEYS, VALUE_BYTES = "by-key", "output", 6, 10_000, 100
# How long one handler in 200 takes, of how many records one is bad, and the topic of each one's output.
# The recipe has no way to handle bad records.
LOADS = {"uniform": (WAIT_S, 0, ""), "slow": (1.0, 0, ""), "bad": (WAIT_S, 1000, ""), "sending": (WAIT_S, 0, OUTPUT)}


def fill(bootstrap: str, count: int) -> None:
    newest: dict[int, int] = {}
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(TOPIC, partitions=PARTITIONS)
        client.admin.create_topic(OUTPUT, partitions=PARTITIONS)
        with client.producer(batch_size=16_384) as producer:
            for number, key in enumerate(random.Random(1).choices(range(KEYS), k=count)):
                start = b'{"id":%d,"after":%d,"note":"' % (number, newest.get(key, -1))
                producer.send(TOPIC, start.ljust(VALUE_BYTES - 2, b"x") + b'"}', key=b"user-%d" % key)
                newest[key] = number


def measure(way: str, bootstrap: str, seconds: float) -> Figures:
    """Fails if a record begins before the previous one of its key has ended."""
    figures = {}
    for load, (slow_s, bad_every, output) in LOADS.items():
        if bad_every and way == "recipe":
            continue
        arguments = way, bootstrap, TOPIC, slow_s, bad_every, output, seconds
        command = [sys.executable, "-m", "bench.loads.by_key", *map(str, arguments)]
        environment = os.environ | {"LOGEION_BUILD": "plain"}
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment, cwd=ROOT) as consumer:
            try:
                assert consumer.stdout is not None
                said = json.loads(consumer.stdout.readline())
            finally:
                consumer.kill()
        assert not said["early"], f"{way} has begun {said['early']} records too early"
        figures[f"{load} records/s"] = said["count"] / said["seconds"]
        figures[f"{load} CPU µs a record"] = said["cpu_s"] / said["count"] * 1e6
    return figures


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each measurement (default %(default)s)")
    options, origin = parser.parse_args(), results.begin(build="plain")
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder, SYSTEMS["plain-ack"](Path(folder)) as peer:
        fill(peer.bootstrap, round(options.seconds * AT_ONCE / WAIT_S))
        rounds = in_turn(WAYS, options.rounds, lambda way, _: measure(way, peer.bootstrap, options.seconds))
    finish("by-key", origin, options, rounds)


if __name__ == "__main__":
    main()
