"""Compares how long a producer waits after `kill -9` of one of three nodes. Both systems have their default timeouts.

An idempotent producer (confluent-kafka) writes to 12 partitions with three replicas. Each round kills all processes of
the node that leads the most partitions. The node starts again only after the others have taken over. The pause is the
longest wait of a record. In the end the topic must have every record once, in order.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

from bench.harness import results
from bench.harness.clusters import NODES, Trio, kafka_trio
from bench.harness.processes import tree
from bench.harness.rounds import Figures, Rounds, finish, in_turn, parser_for
from bench.harness.systems import kill_tree
from bench.loads.numbered import WITHIN_S, Numbered
from tests.harness.cluster import view_at
from tests.harness.peers import running
from tests.harness.polling import until
from tests.harness.served import served

TOPIC, PARTITIONS, RATE = "failover", 12, 200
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


def busiest_node(trio: Trio) -> int:
    """The node that leads the most partitions, once all replicas are in sync."""
    nodes = trio.bootstrap.split(",")
    until(lambda: all(view_at(node, WITHIN_S).whole(NODES) for node in nodes), WITHIN_S, "all replicas are in sync")
    partitions = view_at(nodes[0], WITHIN_S).partitions
    return statistics.mode(partitions[f"{TOPIC}-{index}"].leader for index in range(PARTITIONS))


def measure(system: str, options: argparse.Namespace) -> Rounds:
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        SYSTEMS[system](Path(folder)) as (trio, restart),
    ):
        trio.create_topic(TOPIC, PARTITIONS)

        def one_kill(_system: str, number: int) -> Figures:
            time.sleep(options.rest_seconds)
            node = busiest_node(trio)
            victims = tree(trio.roots[node - 1])
            load.catch_up()
            killed = time.monotonic()
            kill_tree(victims)
            # Each partition gets records in this time.
            time.sleep(1.0)
            load.catch_up()
            pause_ms = max(load.waits_between(killed, time.monotonic()))
            if number < options.rounds:
                trio.roots[node - 1] = restart(node)
            return {"pause s": pause_ms / 1000}

        with Numbered(trio.bootstrap, TOPIC, PARTITIONS, RATE) as load:
            until(lambda: len(load.waits) > RATE, WITHIN_S, "the first acknowledgements")
            rounds = in_turn([system], options.rounds, one_kill)
        load.check()
    return rounds


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--rest-seconds", type=float, default=5.0, help="of load before each kill (default 5)")
    options, origin = parser.parse_args(), results.begin()
    finish("failover", origin, options, {system: measure(system, options)[system] for system in options.systems})


if __name__ == "__main__":
    main()
