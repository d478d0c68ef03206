"""Measures how long a producer waits when a leader crashes or moves, and when a worker is killed.

`python -m bench.pauses --fault actor` crashes one of 4 leaders, `--fault move` moves one. `--fault worker` kills the
only worker of a node with 100 leaders. A pause is the longest wait of a record between one fault and the next. In the
end the topic must have every record once, in order.
"""

from __future__ import annotations

import itertools
import signal
import statistics
import tempfile
import time
from pathlib import Path

from bench.harness import results
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.loads.numbered import Numbered
from logeion.testing.inject import inject_actor_fault
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.histories import create_topic
from tests.harness.polling import until

TOPIC = "pauses"
RATE = 600
# The leaders of a node, its workers, and the seconds from one fault to the next. Faster crashes would meet a back-off.
FAULTS = {"actor": (4, 2, 0.15), "move": (4, 2, 0.15), "worker": (100, 1, 0.3)}


def inject(cluster: Cluster, fault: str, number: int, leaders: int) -> float:
    """Causes the fault once all leaders run. Returns its time."""

    def running() -> list[dict[str, str]]:
        rows = [row for row in cluster.rows(1) if row["id"].startswith("partition/") and row["state"] == "running"]
        return rows if len(rows) == leaders else []

    victim = until(running, 30, "all leaders")[number % leaders]
    injected = time.monotonic()
    if fault == "worker":
        cluster.signal(victim["pid"], signal.SIGKILL)
    elif refusal := inject_actor_fault(cluster.folder_of(1), victim["id"], "move" if fault == "move" else "kill", 10):
        raise RuntimeError(refusal)
    return injected


def measure(fault: str, count: int) -> Figures:
    """So many faults on a new node."""
    leaders, workers, rest_s = FAULTS[fault]
    environment = {"LOGEION_NODE__WORKERS": str(workers)}
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        running_cluster(Path(scratch), 1, environment=environment) as cluster,
    ):
        create_topic(cluster.bootstrap, TOPIC, leaders, 1)
        with Numbered(cluster.bootstrap, TOPIC, leaders, RATE) as load:
            until(lambda: len(load.waits) > 2 * RATE, 30, "a warm producer")
            moments = []
            for number in range(count):
                moments.append(inject(cluster, fault, number, leaders))
                time.sleep(rest_s)
                # The second time for the records that have gathered during the pause.
                load.catch_up()
                load.catch_up()
            moments.append(time.monotonic())
        records = load.check()
    pauses = [max(load.waits_between(*span)) for span in itertools.pairwise(moments)]
    return {"records": records, "p50 ms": statistics.median(pauses), "longest ms": max(pauses)}


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--fault", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--count", type=int, default=8, help="faults a round (default %(default)s)")
    options, origin = parser.parse_args(), results.begin()
    finish(
        "pauses",
        origin,
        options,
        in_turn(options.fault, options.rounds, lambda fault, _: measure(fault, options.count)),
    )


if __name__ == "__main__":
    main()
