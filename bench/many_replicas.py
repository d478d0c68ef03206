"""Measures many partitions on three nodes of one machine: `python -m bench.many_replicas` uses 3,000 of RF 3.

It creates the partitions, writes a record to each with acks=all, and leaves them idle. Then it kills all processes of
one node, starts that node again, and at last restarts all nodes. Only the killed node may be fenced.

"created" and "whole" mean that all replicas run and are in sync. After the kill, "elected" means that Metadata names a
new leader for each partition of the dead node, "led" that these leaders run, "written again" that each has taken a
record.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from bench.harness import report
from bench.harness.processes import cpu_seconds, pss_bytes, tree
from tests.harness.cluster import view_at
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch
from tests.harness.served import Served

NODES = 3
TOPIC = "many"
WITHIN_S = 120.0
# The partitions in one Produce request.
AT_ONCE = 100
PHASES = ("idle", "kill", "return", "restart")


def wait_for(condition: Callable[[], bool], pause_s: float, what: str) -> None:
    """A node that does not answer is asked again. The pauses are long, because each check loads the same machine."""

    def holds() -> bool:
        with contextlib.suppress(OSError):
            return condition()
        return False

    until(holds, WITHIN_S, what, pause_s=pause_s)


class Nodes(Served):
    """Three voters with one large topic."""

    def leaders(self, asked: int) -> dict[int, int]:
        """The leader of each partition, in the view of this node."""
        return {partition.number: partition.leader for partition in view_at(self.listener(asked)).partitions.values()}

    def running(self, node: int, *kinds: str) -> int:
        """How many actors of these kinds run on this node."""
        address = self.commands[node].read_node_details()["nodes"][0]["admin"][0]
        with urllib.request.urlopen(f"http://{address}/api/actors", timeout=10) as answer:
            return sum(row["kind"] in kinds and row["state"] == "running" for row in json.load(answer))

    def wait_whole(self, partitions: int) -> None:
        """Waits until all replicas run and are in sync."""

        def whole() -> bool:
            there = all(self.running(node, "partition", "replica") == partitions for node in self.nodes)
            return there and view_at(self.listener(1)).whole(NODES)

        wait_for(whole, 0.5, "all replicas in sync")

    def write(self, partitions: Iterable[int], asked: int) -> None:
        """Has one record acknowledged in each of these partitions."""
        left = set(partitions)

        def attempt() -> bool:
            leaders = self.leaders(asked)
            for node in self._running:
                led = [partition for partition in left if leaders[partition] == node]
                with RawClient(self.listener(node), timeout_s=WITHIN_S) as client:
                    for first in range(0, len(led), AT_ONCE):
                        some = led[first : first + AT_ONCE]
                        client.produce_to_all({TOPIC: some}, batch(1, b"one"))
                        left.difference_update(set(some) - set(client.refused().get(TOPIC, ())))
            return not left

        wait_for(attempt, 0.1, "a record in each partition")

    def total(self, measure: Callable[[int], float]) -> float:
        """The sum over the process trees of all nodes."""
        return sum(measure(self.commands[node].pid) for node in self._running)

    def said(self, words: str, node: int) -> int:
        """How often this node's log has these words."""
        return self.commands[node].log.read_text(errors="replace").count(words)


def open_segments(root: int) -> int:
    """How many segments of the topic this process tree has open."""
    found = 0
    for descriptor in (descriptor for pid in tree(root) for descriptor in Path(f"/proc/{pid}/fd").iterdir()):
        with contextlib.suppress(OSError):
            found += descriptor.readlink().match(f"{TOPIC}-*/*.log")
    return found


def phases(cluster: Nodes, options: argparse.Namespace) -> Iterator[tuple[str, float]]:
    """Each figure as soon as it is known."""
    partitions, began = options.partitions, time.monotonic()
    with RawClient(cluster.listener(1), timeout_s=WITHIN_S) as client:
        client.create_topic(TOPIC, partitions, {"min.insync.replicas": "2"}, factor=NODES)
    cluster.wait_whole(partitions)
    yield "created s", time.monotonic() - began
    cluster.write(range(partitions), 1)
    yield "created and written s", time.monotonic() - began
    yield "CPU s until then", cluster.total(cpu_seconds)
    yield "ISR changes until then", sum(cluster.said("asks for the ISR", node) for node in cluster.nodes)
    cluster.wait_whole(partitions)
    if "idle" in options.phases:
        before = cluster.total(cpu_seconds)
        time.sleep(options.idle_seconds)
        yield "idle CPU %", 100 * (cluster.total(cpu_seconds) - before) / options.idle_seconds
        yield "open segments", cluster.total(open_segments)
    yield "PSS MiB", cluster.total(pss_bytes) / 2**20
    if "kill" in options.phases:
        yield from kill(cluster, options)
    if "restart" in options.phases:
        cluster.destroy()
        began = time.monotonic()
        for node in cluster.nodes:
            cluster.launch(node)
        cluster.wait_whole(partitions)
        yield "whole after a kill of all s", time.monotonic() - began


def kill(cluster: Nodes, options: argparse.Namespace) -> Iterator[tuple[str, float]]:
    """Kills the node whose Controller leads, which is the slower case."""
    victim = view_at(cluster.listener(1)).controller
    others = [node for node in cluster.nodes if node != victim]
    orphans = [partition for partition, leader in cluster.leaders(others[0]).items() if leader == victim]
    began = time.monotonic()
    cluster.kill(victim)
    wait_for(lambda: set(cluster.leaders(others[0]).values()) <= set(others), 0.2, "new leaders")
    yield "elected s", time.monotonic() - began
    wait_for(lambda: sum(cluster.running(node, "partition") for node in others) == options.partitions, 0.2, "all led")
    yield "led s", time.monotonic() - began
    cluster.write(orphans, others[0])
    yield "written again s", time.monotonic() - began
    if "return" in options.phases:
        began = time.monotonic()
        cluster.launch(victim)
        cluster.wait_whole(options.partitions)
        yield "whole after the node's start s", time.monotonic() - began
    yield "fencings", cluster.said(" is fenced", others[0])


def measure(folder: Path, options: argparse.Namespace) -> dict[str, Any]:
    """All figures of one cluster."""
    figures = {}
    cluster = Nodes(folder, ["a", "b", "c"], f'[storage]\nflush = "{options.flush}"\n', voters=NODES)
    try:
        cluster.start(*cluster.nodes)
        for name, figure in phases(cluster, options):
            figures[name] = figure
            print(f"{name}: {figure:.2f}", file=sys.stderr, flush=True)
    finally:
        cluster.destroy()
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--partitions", type=int, default=3000)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--idle-seconds", type=float, default=70.0)
    parser.add_argument("--phases", nargs="*", choices=PHASES, default=PHASES, help="after the creation; default: all")
    parser.add_argument("--flush", choices=["ack", "interval", "os"], default="ack")
    options = parser.parse_args()
    found = []
    for _ in range(options.rounds):
        with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
            found.append(measure(Path(scratch), options))
    print(report.heading(f"{options.partitions} partitions, RF 3, three nodes"))
    rows = [[name, *(figures[name] for figures in found)] for name in found[0]]
    print(report.table(["", *(f"round {number + 1}" for number in range(len(found)))], rows))


if __name__ == "__main__":
    main()
