"""Compares how long clients pause when one of three nodes is lost. Systems and clients have their default timeouts.

A producer and a consumer in a group, each of confluent-kafka, of Java's client and of Logeion's, watch the same faults.
A kill is `kill -9` of all processes of a node. A silence is SIGSTOP: like a host without power, the node closes no
connection. The nodes take turns, and each leads a third of the partitions when it is lost. A pause is the longest
wait of a record. In the end, the topic of confluent-kafka's producer must have every record once, in order.

Java's client waits 30 s for a silent node. So only the first silences last until it has resumed, and count for it.
A kill ends a silence after two minutes at most. The result is saved after each system.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

from bench.figures import pages
from bench.harness import report, results
from bench.harness.clusters import NODES, Trio, kafka_trio
from bench.harness.processes import tree
from bench.harness.rounds import Figures, parser_for
from bench.harness.systems import kill_tree
from bench.loads.numbered import WITHIN_S, Numbered
from bench.loads.watchers import CONFLUENT, JAVA, NAMES, READ, WRITTEN, Watchers, watching
from bench.loads.watchers import PARTITIONS as WATCHED_PARTITIONS
from logeion.actors.runtime import signals
from logeion.wire import apis
from tests.harness.cluster import view_at
from tests.harness.peers import KAFKA_JVM, kafka_version, running
from tests.harness.polling import until
from tests.harness.served import served
from tests.harness.wire_client import ask

TOPIC, PARTITIONS, RATE = "failover", 12, 200
FAULTS = {"kill": signal.SIGKILL, "silence": signal.SIGSTOP}
# The seconds of undisturbed load before a fault.
REST_S = 0.5
# The seconds after a fault whose records count. Logeion closes connections of librdkafka up to 2.5 s after a silence.
WATCHED_S = {"kill": 1.5, "silence": 3.0}
ELECT_LEADERS = 43
# A cluster, and a function that starts a killed node again and returns its process id.
Restartable = tuple[Trio, Callable[[int], int]]


@contextlib.contextmanager
def logeion(folder: Path) -> Iterator[Restartable]:
    """Three times `logeion serve`, because `logeion up` would restart a killed node at once."""
    with served(folder, "abc", voters=NODES) as cluster:

        def restart(node: int) -> int:
            cluster.kill(node)
            cluster.start(node)
            return cluster.commands[node].pid

        yield Trio(cluster.bootstrap, [command.pid for command in cluster.commands.values()]), restart
        cluster.destroy()


@contextlib.contextmanager
def run_plain_logeion(folder: Path) -> Iterator[Restartable]:
    with mock.patch.dict(os.environ, LOGEION_BUILD="plain"), logeion(folder) as cluster:
        yield cluster


@contextlib.contextmanager
def kafka(folder: Path) -> Iterator[Restartable]:
    with kafka_trio(folder) as trio, contextlib.ExitStack() as stack:

        def restart(node: int) -> int:
            peer = trio.peers[node - 1]
            port = int(peer.bootstrap.rpartition(":")[2])
            return stack.enter_context(running(peer.name, peer.version, peer.process.args, port, peer.log)).process.pid

        yield trio, restart
        kill_tree(set(trio.roots))


SYSTEMS = {"plain-ack": run_plain_logeion, "logeion-ack": logeion, "kafka": kafka}


def restore_leaders(trio: Trio) -> None:
    """Waits until all replicas are in sync, and each partition has its preferred leader."""
    nodes = trio.bootstrap.split(",")
    until(lambda: all(view_at(node, WITHIN_S).whole(NODES) for node in nodes), WITHIN_S, "all replicas are in sync")

    def elect() -> bool:
        ask(nodes[0], ELECT_LEADERS, 2, apis.ElectLeadersRequest(0, None, 10_000), WITHIN_S)
        return all(state.leader == state.replicas[0] for state in view_at(nodes[0], WITHIN_S).partitions.values())

    until(elect, WITHIN_S, "the preferred leaders")


def watch_fault(fault: str, victims: set[int], load: Numbered, watchers: Watchers, names: list[str]) -> Figures:
    """The pauses of these watchers, and of confluent-kafka's producer."""

    def wait_for_clients(awaited: list[str], moment: float) -> None:
        until(lambda: not watchers.behind(awaited, moment), WITHIN_S, lambda: str(watchers.behind(awaited, moment)))
        load.catch_up()

    wait_for_clients(NAMES, time.monotonic() + REST_S)
    began = time.monotonic()
    ended = began + WATCHED_S[fault]
    try:
        signals.send_signal(victims, FAULTS[fault])
        wait_for_clients(names, ended)
    except AssertionError as error:
        print(f"The node is killed, so these pauses are lower bounds: {error}", file=sys.stderr)
    finally:
        kill_tree(victims)
    wait_for_clients(names, ended)
    # A record that was sent just before the fault may wait longest.
    span = began - 0.1, ended
    pauses = {name: watchers.longest_wait(name, *span) for name in names}
    return {f"{CONFLUENT} producer": max(load.waits_between(*span)) / 1000} | pauses


def measure(system: str, options: argparse.Namespace) -> dict[str, list[Figures]]:
    """The pauses of each fault, by its kind."""
    counts = dict.fromkeys(FAULTS, options.rounds)
    if system == "kafka":
        counts = {"kill": options.kafka_kills, "silence": options.kafka_silences}
    found: dict[str, list[Figures]] = {fault: [] for fault in FAULTS}
    faults = [fault for fault, count in counts.items() for _ in range(count)]
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        SYSTEMS[system](Path(folder)) as (trio, restart),
    ):
        for topic, partitions in ((TOPIC, PARTITIONS), (READ, WATCHED_PARTITIONS), (WRITTEN, WATCHED_PARTITIONS)):
            trio.create_topic(topic, partitions)
        with watching(trio.bootstrap) as watchers, Numbered(trio.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            until(lambda: not watchers.behind(NAMES, 0.0), WITHIN_S, "the first records")
            for number, fault in enumerate(faults):
                node = number % NODES + 1
                restore_leaders(trio)
                with_java = fault == "kill" or len(found[fault]) < options.java_silences
                names = [name for name in NAMES if with_java or not name.startswith(JAVA)]
                found[fault].append(watch_fault(fault, tree(trio.roots[node - 1]), load, watchers, names))
                shown = ", ".join(f"{name} {pause:.2f}" for name, pause in found[fault][-1].items())
                print(f"{system}, {fault} of node {node}: {shown}", file=sys.stderr, flush=True)
                if number + 1 < len(faults):
                    trio.roots[node - 1] = restart(node)
        load.check()
    return found


def main() -> None:
    parser = parser_for(__doc__)
    parser.set_defaults(rounds=20)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=["plain-ack", "kafka"])
    parser.add_argument("--java-silences", type=int, default=2, help="how many silences count for Java (default 2)")
    parser.add_argument("--kafka-kills", type=int, default=3)
    parser.add_argument("--kafka-silences", type=int, default=1)
    options, origin = parser.parse_args(), results.begin()
    parameters = vars(options).copy()
    figures: dict[str, dict[str, list[Figures]]] = {fault: {} for fault in FAULTS}
    for system in options.systems:
        for fault, pauses in measure(system, options).items():
            figures[fault][system] = pauses
        if system == "kafka":
            parameters |= {"kafka": kafka_version(), "kafka_jvm": KAFKA_JVM}
        results.save_step("failover", origin, parameters, figures)
    print(report.heading("failover"))
    print(pages.block("failover", {"failover": results.Result(origin, parameters, figures)}), flush=True)


if __name__ == "__main__":
    main()
