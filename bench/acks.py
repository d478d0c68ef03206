"""What a producer with `acks=1` pays for the guarantee of `acks=all`, on three nodes.

confluent-kafka writes records of 1 KB to one partition: one at a time, and then as fast as it can. The comparison is
release 0.6.0, whose leader acknowledges such records alone. Both clusters run plain Python, and take turns.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from pathlib import Path

from bench.harness import results
from bench.harness.clusters import NODES, Trio
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.loads import load
from tests.harness.served import Served, served

COMMITS = {"leader alone": "fb8e8aed", "all in sync": ""}
SETTINGS = {"acks": "1"}


def measure(cluster: Served, topic: str, single: int, records: int) -> Figures:
    Trio(cluster.bootstrap, []).create_topic(topic, 1)
    cluster.wait_healthy(60)
    waits = load.run("acks", cluster.bootstrap, topic, 1, single, SETTINGS)
    seconds = load.run("produce", cluster.bootstrap, topic, 1, records, SETTINGS)["seconds"]
    # Followers that are behind would take the processors from the next turn.
    cluster.ask("topic", "delete", topic, "--yes")
    return {"p50 ms": waits["p50_ms"], "p99 ms": waits["p99_ms"], "records/s": records / seconds}


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--single", type=int, default=2000, help="records that are sent one at a time")
    parser.add_argument("--records", type=int, default=500_000, help="records that are sent as fast as possible")
    options, origin = parser.parse_args(), results.begin(build="plain")
    os.environ["LOGEION_BUILD"] = "plain"
    with contextlib.ExitStack() as stack:
        clusters = {}
        for name, commit in COMMITS.items():
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-")))
            clusters[name] = stack.enter_context(served(folder, "abc", voters=NODES, commit=commit))
        rounds = in_turn(
            COMMITS,
            options.rounds,
            lambda name, number: measure(clusters[name], f"acks-{number}", options.single, options.records),
        )
    finish("acks", origin, options, rounds)


if __name__ == "__main__":
    main()
