"""Checks that no failover after `kill -9` of a node waits for the session's timeout.

The load is that of `bench.failover`. The victims are, in turn, the leader of the metadata quorum and another voter.
The session is made long, so a kill that only the timeout detects stands out, also on a busy machine. The command
then fails. `fenced ms` ends when a survivor's metadata lacks the victim. The rest of `pause ms` is mostly the client's.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
import time
from pathlib import Path

from bench.failover import PARTITIONS, RATE, TOPIC
from bench.harness import report
from bench.harness.clusters import NODES, Trio
from bench.harness.processes import tree
from bench.harness.rounds import Figures, in_turn
from bench.loads.numbered import WITHIN_S, Numbered
from logeion.actors.runtime import signals
from tests.harness.polling import until
from tests.harness.served import Served

LEADER, FOLLOWER = "quorum leader", "other voter"


def is_balanced(cluster: Served) -> bool:
    """Whether all replicas are in sync, and each node leads its share of the partitions again."""
    views = [cluster.view(node) for node in cluster.nodes]
    preferred = all(partition.leader == partition.replicas[0] for partition in views[0].partitions.values())
    return preferred and all(view.whole(NODES) and view.controller == views[0].controller for view in views)


def kill_node(cluster: Served, load: Numbered, role: str, rest_s: float) -> Figures:
    until(lambda: is_balanced(cluster), WITHIN_S, "a balanced cluster")
    time.sleep(rest_s)
    load.catch_up()
    leader = cluster.view(1).controller
    victim = leader if role == LEADER else leader % NODES + 1
    processes = tree(cluster.commands[victim].pid)
    killed = time.monotonic()
    signals.send_signal(processes, signal.SIGKILL)
    until(lambda: victim not in cluster.view(victim % NODES + 1).brokers, WITHIN_S, "the victim is fenced")
    fenced = time.monotonic()
    # Each partition gets records in this time.
    time.sleep(2 * PARTITIONS / RATE)
    load.catch_up()
    pause_ms = max(load.waits_between(killed, time.monotonic()))
    cluster.kill(victim)
    cluster.start(victim)
    return {"fenced ms": (fenced - killed) * 1000, "pause ms": pause_ms}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=10, help="of two kills each (default 10)")
    parser.add_argument("--rest-seconds", type=float, default=1.0, help="of load before each kill (default 1)")
    parser.add_argument("--session-ms", type=int, default=10_000, help="the nodes' default is 1000")
    parser.add_argument("--tree", type=Path, help="run the nodes from this other checkout")
    options = parser.parse_args()
    settings = f"[controller]\nsession_ms = {options.session_ms}\nrebalance_ms = 1000\n"
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        cluster = Served(Path(folder), "abc", settings, voters=NODES)
        cluster.sources = dict.fromkeys(cluster.nodes, options.tree)
        try:
            cluster.start(*cluster.nodes)
            Trio(cluster.bootstrap, []).create_topic(TOPIC, PARTITIONS)
            with Numbered(cluster.bootstrap, TOPIC, PARTITIONS, RATE) as load:
                until(lambda: len(load.waits) > RATE, WITHIN_S, "the first acknowledgements")
                rest_s = options.rest_seconds
                rounds = in_turn(
                    [LEADER, FOLLOWER], options.rounds, lambda role, _: kill_node(cluster, load, role, rest_s)
                )
            load.check()
        finally:
            cluster.destroy()
    kills = rounds["all"] = rounds[LEADER] + rounds[FOLLOWER]
    rows = [
        [role, *(report.median([kill[name] for kill in found]) for name in kills[0])] for role, found in rounds.items()
    ]
    print(report.table(["medians", *kills[0]], rows))
    # The shortest session is that of the quorum's old leader: half of the setting.
    late = sum(kill["fenced ms"] >= options.session_ms / 2 for kill in kills)
    print(f"{late} of {len(kills)} kills took half a session or longer")
    sys.exit(1 if late else 0)


if __name__ == "__main__":
    main()
