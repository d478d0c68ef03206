"""Measures the memory of each process of a node while short-lived queues come and go.

Each queue gets a new topic and one job. Then the topic is deleted, and the queue is abandoned.
The measure is anonymous memory: unlike PSS, it does not change when other processes start or exit.
`python -m bench.queue_memory` fails if the node grows by more than 1% during the second half of 2,000 queues.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import logeion
from bench.harness.processes import tree
from bench.harness.systems import SYSTEMS
from tests.harness.actors import Processes

MORE = 0.01
ROWS, THREADS = 8, 4


def use_queue(client: logeion.Client, producer: logeion.Producer, name: str, *, safe: bool, delete: bool) -> None:
    client.admin.create_topic(name, partitions=1)
    producer.send(name, b"job").result()
    with client.queue(name, group=name, safe=safe) as queue:
        queue.run(lambda job: queue.stop())
    if delete:
        client.admin.delete_queue(name)
    client.admin.delete_topic(name)


def anonymous_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/smaps_rollup").read_text().partition("Anonymous:")[2].split()[0]) / 1024


def mib_by_process(root: int) -> dict[str, float]:
    actors = sorted(Processes().actors(tree(root)), key=lambda actor: (actor.kind, actor.name))
    return {f"{actor.kind} {actor.name}".strip(): anonymous_mib(actor.pid) for actor in actors}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--queues", type=int, default=2_000)
    parser.add_argument("--idle-ms", type=int, default=5_000, help="groups.idle_exit_ms; much shorter than the run")
    parser.add_argument("--safe", action="store_true", help="each queue also leaves its topic for dead letters")
    parser.add_argument("--delete", action="store_true", help="delete each queue too, and not only its topic")
    options = parser.parse_args()
    os.environ["LOGEION_GROUPS__IDLE_EXIT_MS"] = str(options.idle_ms)
    totals = []
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        SYSTEMS["logeion-os"](Path(scratch)) as peer,
        logeion.connect(peer.bootstrap) as client,
        ThreadPoolExecutor(THREADS) as threads,
    ):
        use = partial(use_queue, client, client.producer(), safe=options.safe, delete=options.delete)
        began = time.monotonic()
        for row in range(ROWS + 1):
            first, end = (options.queues * part // ROWS for part in (max(row - 1, 0), row))
            list(threads.map(use, (f"queue-{number}" for number in range(first, end))))
            sizes = mib_by_process(peer.process.pid)
            totals.append(sum(sizes.values()))
            each = ", ".join(f"{name} {mib:.2f}" for name, mib in sizes.items())
            print(f"{end:6,} queues, {time.monotonic() - began:4.0f} s, {totals[-1]:.1f} MiB: {each}", flush=True)
    if (more := totals[-1] / totals[ROWS // 2] - 1) > MORE:
        sys.exit(f"the node grew by {more:.1%} in the second half; the limit is {MORE:.0%}")


if __name__ == "__main__":
    main()
