"""Compares what many partitions cost Logeion and Apache Kafka, in one run: one node, and no load on any of them.

`python -m bench.partitions` creates 300 partitions, ten a topic, on a fresh node of each system in turn. They count as
created when each has acknowledged a record. Like a real client, the benchmark names many partitions in one request, and
has five Produce requests in flight. The idle figures follow a rest of ten seconds.

Then all processes of the node are killed, and the node is started again; the same is done after a clean stop. "First"
is the time from the start until the partition that was created last has acknowledged a record. "All" is the time until
each partition has.

At the end all topics are deleted. They count as deleted when no directory has a partition's name any more. Both systems
rename the directories first, and remove their files later.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
import time
from pathlib import Path

from bench.harness import report
from bench.harness.processes import cpu_seconds, pss_bytes, tree
from bench.harness.rounds import Figures, print_medians
from bench.harness.systems import SYSTEMS, System, kill_tree
from tests.harness.peers import KAFKA_JVM, Peer
from tests.harness.raw_client import RawClient, connected_when_up

EACH = 10
# How many topics one CreateTopics or DeleteTopics request names, and how many one Produce request.
ADMIN_TOPICS, PRODUCE_TOPICS = 100, 10
REST_S = 10.0
WITHIN_S = 600.0
FIGURES = (
    *("created s", "PSS MiB", "processes", "idle CPU %", "kill -9: first s", "kill -9: all s", "stopped s"),
    *("stop: first s", "stop: all s", "deleted s", "load average"),
)
DIRECTORY = re.compile(r"many-\d+-\d+")


def topics(partitions: int) -> dict[str, int]:
    """The topics by name, and how many partitions each of them has."""
    return {f"many-{first // EACH}": min(EACH, partitions - first) for first in range(0, partitions, EACH)}


def requests(partitions: int, size: int) -> list[dict[str, int]]:
    """The topics, so many for each request."""
    named = list(topics(partitions).items())
    return [dict(named[first : first + size]) for first in range(0, len(named), size)]


def write_to_each(client: RawClient, partitions: int) -> None:
    each = [{topic: range(count) for topic, count in some.items()} for some in requests(partitions, PRODUCE_TOPICS)]
    client.settle_all(each, WITHIN_S)


def ready_again(peer: Peer, partitions: int, after: str) -> dict[str, float]:
    """The seconds from the start of the node until one partition has acknowledged a record, and until all have."""
    topic, count = topics(partitions).popitem()
    with connected_when_up(peer.bootstrap, WITHIN_S) as client:
        client.settle_all([{topic: [count - 1]}], WITHIN_S)
        first = time.monotonic() - peer.started
        write_to_each(client, partitions)
    return {f"{after}: first s": first, f"{after}: all s": time.monotonic() - peer.started}


def stop(peer: Peer) -> float:
    """Stops the node cleanly, however long that takes. Returns the seconds."""
    began = time.monotonic()
    peer.process.terminate()
    peer.process.wait(WITHIN_S)
    return time.monotonic() - began


def delete(peer: Peer, folder: Path, partitions: int) -> float:
    """Deletes all topics. Returns the seconds until the names of their directories are free."""
    data = next(folder.glob("*/many-0-0")).parent
    began = time.monotonic()
    with RawClient(peer.bootstrap, timeout_s=WITHIN_S) as client:
        for some in requests(partitions, ADMIN_TOPICS):
            client.delete_topics(some)
    while any(map(DIRECTORY.fullmatch, os.listdir(data))):
        if time.monotonic() - began > WITHIN_S:
            raise TimeoutError(f"{data} still has partitions after {WITHIN_S} s")
        time.sleep(0.1)
    return time.monotonic() - began


def measure(system: System, folder: Path, options: argparse.Namespace) -> Figures:
    """All figures of one node."""
    with system.start(folder) as peer:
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
            "PSS MiB": pss_bytes(root) / 2**20,
            "processes": len(tree(root)),
            "idle CPU %": 100 * (cpu_seconds(root) - before) / options.idle_seconds,
        }
        kill_tree(tree(root))
    with system.start(folder, ready=lambda peer, port: None) as peer:
        figures |= ready_again(peer, options.partitions, "kill -9")
        figures["stopped s"] = stop(peer)
    with system.start(folder, ready=lambda peer, port: None) as peer:
        figures |= ready_again(peer, options.partitions, "stop")
        figures["deleted s"] = delete(peer, folder, options.partitions)
        kill_tree(tree(peer.process.pid))
    return figures | {"load average": os.getloadavg()[0]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--systems", default="logeion-os,kafka,logeion-ack,kafka-sync", help=f"of {', '.join(SYSTEMS)}")
    parser.add_argument("--partitions", type=int, default=300)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--idle-seconds", type=float, default=10.0)
    options = parser.parse_args()
    systems = [SYSTEMS[key] for key in options.systems.split(",")]
    rounds: dict[str, list[Figures]] = {system.key: [] for system in systems}
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        for number in range(options.rounds):
            for system in systems:
                # No system pays for its predecessor: the page cache is written first, and files are removed at the end.
                os.sync()
                folder = Path(scratch) / f"{system.key}-{number}"
                rounds[system.key].append(measure(system, folder, options))
                print(f"round {number + 1} {system.key}: {rounds[system.key][-1]}", file=sys.stderr, flush=True)
    report.append("partitions", vars(options) | {"kafka_jvm": KAFKA_JVM}, rounds)
    print(report.heading(f"{options.partitions} partitions on one node"))
    print_medians(f"medians of {options.rounds}", systems, rounds, FIGURES)


if __name__ == "__main__":
    main()
