"""Measures how long a producer waits when a leader crashes or moves, and when a worker is killed.

`python -m bench.pauses --fault actor` crashes one of 4 leaders, `--fault move` moves one. `--fault worker` kills the
only worker of a node with 100 leaders. A pause is the longest wait of a record between one fault and the next. In the
end the topic must have every record once, in order.

`--old-logs` kills the worker of 100 logs that have rolled, on this disk and on a cloud disk. That needs root.
"""

from __future__ import annotations

import contextlib
import itertools
import signal
import statistics
import tempfile
import time
from pathlib import Path

from bench.harness import results
from bench.harness.cloud_disks import cloud_disks
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.loads.numbered import Numbered
from logeion.testing.inject import inject_actor_fault
from tests.harness.aged import KEEP_ALL, AgedTopic
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.histories import create_topic
from tests.harness.polling import until

TOPIC = "pauses"
RATE = 600
# The leaders of a node, its workers, and the seconds from one fault to the next. Faster crashes would meet a back-off.
FAULTS = {"actor": (4, 2, 0.15), "move": (4, 2, 0.15), "worker": (100, 1, 0.3)}
# The cases of --old-logs, with the milliseconds of a cloud disk's sync.
OLD_LOGS = {"old-logs": 0, "old-logs-cloud": 2}
# The seconds between two kills of old logs, and the records that make a log old.
OLD_REST_S, OLD_RECORDS = 1.5, 2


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


def measure(case: str, count: int) -> Figures:
    """Causes ``count`` faults on a new node. ``case`` is a key of ``FAULTS`` or ``OLD_LOGS``."""
    is_old = case in OLD_LOGS
    fault = "worker" if is_old else case
    leaders, workers, rest_s = FAULTS[fault]
    environment = {"LOGEION_NODE__WORKERS": str(workers)}
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-")))
        if sync_ms := OLD_LOGS.get(case):
            folder = stack.enter_context(cloud_disks(folder, ["disk"], sync_ms))["disk"].path
        cluster = stack.enter_context(running_cluster(folder, 1, environment=environment))
        create_topic(cluster.bootstrap, TOPIC, leaders, 1, KEEP_ALL if is_old else None)
        if is_old:
            AgedTopic(cluster.bootstrap, TOPIC, leaders, rolls=1).age()
        with Numbered(cluster.bootstrap, TOPIC, leaders, RATE) as load:
            until(lambda: len(load.waits) > 2 * RATE, 30, "a warm producer")
            moments = []
            for number in range(count):
                moments.append(inject(cluster, fault, number, leaders))
                time.sleep(OLD_REST_S if is_old else rest_s)
                # The second time for the records that have gathered during the pause.
                load.catch_up()
                load.catch_up()
            moments.append(time.monotonic())
        records = load.check(OLD_RECORDS if is_old else 0)
    pauses = [max(load.waits_between(*span)) for span in itertools.pairwise(moments)]
    return {"records": records, "p50 ms": statistics.median(pauses), "longest ms": max(pauses)}


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--fault", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--count", type=int, default=8, help="faults a round (default %(default)s)")
    parser.add_argument("--old-logs", action="store_true", help="instead of --fault")
    options, origin = parser.parse_args(), results.begin()
    step, cases = ("old-pauses", list(OLD_LOGS)) if options.old_logs else ("pauses", options.fault)
    finish(step, origin, options, in_turn(cases, options.rounds, lambda case, _: measure(case, options.count)))


if __name__ == "__main__":
    main()
