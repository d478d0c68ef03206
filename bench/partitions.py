"""Compares what many partitions cost Logeion and Apache Kafka, in one run: one node, and no load on any of them.

`python -m bench.partitions` creates 2,000 partitions, ten a topic, on a fresh node of each system in turn. They
exist when each has acknowledged a record. Like a real client, the benchmark names many partitions in one request, and
has five Produce requests in flight. The idle figures follow a rest of three seconds.

Then all processes of the node are killed, and the node is started again. "First" is the time from the start until the
partition that was created last has acknowledged a record. "All" is the time until each partition has.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from pathlib import Path

from bench.harness import results
from bench.harness.processes import cpu_seconds, pss_bytes, tree
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS, kill_tree
from tests.harness.peers import Peer
from tests.harness.raw_client import RawClient, connected_when_up

EACH = 10
# How many topics one CreateTopics request names, and how many one Produce request.
ADMIN_TOPICS, PRODUCE_TOPICS = 100, 10
REST_S = 3.0
WITHIN_S = 600.0


def topics(partitions: int) -> dict[str, int]:
    """The topics by name, and how many partitions each of them has."""
    return {f"many-{first // EACH}": min(EACH, partitions - first) for first in range(0, partitions, EACH)}


def requests(partitions: int, size: int) -> list[dict[str, int]]:
    """The topics, divided into requests by ``size``."""
    named = list(topics(partitions).items())
    return [dict(named[first : first + size]) for first in range(0, len(named), size)]


def write_to_each(client: RawClient, partitions: int) -> None:
    each = [{topic: range(count) for topic, count in some.items()} for some in requests(partitions, PRODUCE_TOPICS)]
    client.settle_all(each, WITHIN_S)


def ready_again(peer: Peer, partitions: int) -> dict[str, float]:
    """The seconds from the start of the node until one partition has acknowledged a record, and until all have."""
    topic, count = topics(partitions).popitem()
    with connected_when_up(peer.bootstrap, WITHIN_S) as client:
        client.settle_all([{topic: [count - 1]}], WITHIN_S)
        first = time.monotonic() - peer.started
        write_to_each(client, partitions)
    return {"kill -9: first s": first, "kill -9: all s": time.monotonic() - peer.started}


def measure(system: str, folder: Path, options: argparse.Namespace) -> Figures:
    """All figures of one node."""
    # No system pays for its predecessor: the page cache is written first, and files are removed at the end.
    os.sync()
    with SYSTEMS[system](folder) as peer:
        began = time.monotonic()
        with RawClient(peer.bootstrap, timeout_s=WITHIN_S) as client:
            for some in requests(options.partitions, ADMIN_TOPICS):
                client.create_topics(some)
            write_to_each(client, options.partitions)
        created = time.monotonic() - began
        time.sleep(REST_S)
        root = peer.process.pid
        before = cpu_seconds(root)
        time.sleep(options.idle_seconds)
        figures: Figures = {
            "created s": created,
            "MiB": pss_bytes(root) / 2**20,
            "idle CPU %": 100 * (cpu_seconds(root) - before) / options.idle_seconds,
        }
        kill_tree(tree(root))
    with SYSTEMS[system](folder, ready=lambda peer, port: None) as peer:
        figures |= ready_again(peer, options.partitions)
        kill_tree(tree(peer.process.pid))
    return figures


def main() -> None:
    parser = parser_for(__doc__, "plain-ack", "logeion-ack", "kafka")
    parser.add_argument("--partitions", type=int, default=2000)
    parser.add_argument("--idle-seconds", type=float, default=3.0)
    options, origin = parser.parse_args(), results.begin()
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        rounds = in_turn(
            options.systems, options.rounds, lambda key, number: measure(key, Path(scratch, f"{key}-{number}"), options)
        )
        finish("partitions", origin, options, rounds)


if __name__ == "__main__":
    main()
