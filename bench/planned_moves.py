"""The pause of an `acks=all` producer when leaders move as planned.

An idempotent producer of confluent-kafka writes to six partitions. An election moves their leaders to one node, and
its orderly stop moves them on. The pause is the longest wait of a record in that time. With `--tree`, a cluster of that
checkout runs beside this one, and the two take turns.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.harness import report
from bench.harness.clusters import NODES, Trio
from bench.harness.rounds import Figures, in_turn
from bench.loads.numbered import WITHIN_S, Numbered
from tests.harness.polling import until
from tests.harness.served import Served

TOPIC, PARTITIONS, RATE = "moves", 6, 600
# The load before a move, and after it.
REST_S = 0.5


@contextlib.contextmanager
def loaded_cluster(tree: Path | None) -> Iterator[tuple[Served, Numbered]]:
    """Three nodes whose leaders move only on request. At the end the topic must have each record once."""
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        cluster = Served(Path(folder), "abc", "[controller]\nrebalance_ms = 0\n", voters=NODES)
        cluster.sources = dict.fromkeys(cluster.nodes, tree)
        try:
            cluster.start(*cluster.nodes)
            Trio(cluster.bootstrap, []).create_topic(TOPIC, PARTITIONS)
            with Numbered(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
                until(lambda: len(load.waits) > RATE, WITHIN_S, "the first acknowledgements")
                yield cluster, load
            load.check()
        finally:
            cluster.destroy()


def longest_wait_since(began: float, load: Numbered) -> float:
    time.sleep(REST_S)
    load.catch_up()
    return max(load.waits_between(began, time.monotonic()))


def move_leaders(cluster: Served, load: Numbered, number: int) -> Figures:
    """Elect one node for all partitions. Then stop it in order, and start it again."""
    node = number % NODES + 1
    # The next round's node is last, so that this round's stop gives it no leader.
    order = [node, (node + 1) % NODES + 1, node % NODES + 1]
    cluster.ask("cluster", "reassign", TOPIC, "--to", ",".join(map(str, order)), "--wait")
    cluster.wait_healthy(WITHIN_S)
    time.sleep(REST_S)
    began = time.monotonic()
    cluster.ask("cluster", "elect", TOPIC)
    election_ms = longest_wait_since(began, load)
    began = time.monotonic()
    cluster.stop(node)
    stop_ms = longest_wait_since(began, load)
    cluster.start(node)
    return {"election": election_ms, "orderly stop": stop_ms}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=12, help="of an election and a stop each (default 12)")
    parser.add_argument("--tree", type=Path, help="also run nodes from this other checkout")
    options = parser.parse_args()
    trees = {"this checkout": None} | ({str(options.tree): options.tree} if options.tree else {})
    with contextlib.ExitStack() as stack:
        clusters = {name: stack.enter_context(loaded_cluster(tree)) for name, tree in trees.items()}
        rounds = in_turn(list(trees), options.rounds, lambda name, number: move_leaders(*clusters[name], number))
    rows = []
    for name, found in rounds.items():
        for move in found[0]:
            pauses = [each[move] for each in found]
            rows.append([f"{name}: {move}", *(f"{of(pauses):.0f}" for of in (min, statistics.median, max))])
    print(report.table(["pause, ms", "shortest", "median", "longest"], rows))


if __name__ == "__main__":
    main()
