"""Measures how long another topic waits while many old logs roll or are deleted, on a cloud disk. Needs root.

`python -m bench.old_logs` runs a node with one worker. The other topic gets a record every 20 ms, with flush=ack.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from bench.harness import report
from bench.harness.cloud_disks import cloud_disks
from bench.loads.numbered import Numbered
from tests.harness.aged import KEEP_ALL, WITHIN_S, AgedTopic
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.histories import create_topic
from tests.harness.polling import until

WAIT_MAX_MS = 1000


def work(cluster: Cluster, old: AgedTopic) -> Iterator[str]:
    """Does each kind of work, and yields its name when it is done."""
    admin, data = AdminClient({"bootstrap.servers": cluster.bootstrap}), cluster.folder_of(1)
    time.sleep(2)
    yield "nothing"
    for name in "roll for the first time", "roll again":
        old.send(roll=True)
        old.flush()
        yield name
    oldest = list(data.glob(f"{old.topic}-*/{0:020}.log"))
    entry = ConfigEntry("retention.ms", "86400000", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", old.topic, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result(WITHIN_S)
    for segment in oldest:
        until(lambda segment=segment: not segment.exists(), WITHIN_S, f"{segment} is deleted")
    yield "lose segments by retention"
    admin.delete_topics([old.topic])[old.topic].result(WITHIN_S)
    until(lambda: not any(name.startswith(f"{old.topic}-") for name in os.listdir(data)), WITHIN_S, "no old log")
    yield "are deleted"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--sync-ms", type=float, default=10)
    options = parser.parse_args()
    rows, missed = [], []
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        cloud_disks(Path(scratch), ["node"], 0) as disks,
        running_cluster(disks["node"].path / "node", 1, environment={"LOGEION_NODE__WORKERS": "1"}) as cluster,
    ):
        create_topic(cluster.bootstrap, "other", 1, 1)
        create_topic(cluster.bootstrap, "old", options.partitions, 1, KEEP_ALL)
        old = AgedTopic(cluster.bootstrap, "old", options.partitions, rolls=2)
        old.send(roll=False)
        old.flush()
        os.sync()
        disks["node"].cloud(options.sync_ms)
        with Numbered(cluster.bootstrap, "other", 1, 50) as load:
            until(lambda: load.waits, WITHIN_S, "the first answer")
            began = time.monotonic()
            for name in work(cluster, old):
                seconds = time.monotonic() - began
                time.sleep(1)
                ended = time.monotonic()
                load.catch_up()
                waits, began = load.waits_between(began, ended), ended
                rows.append([name, seconds, statistics.median(waits), max(waits)])
                print(*map(report.show, rows[-1]), file=sys.stderr)
                missed += [f"{name}: over {WAIT_MAX_MS} ms"] * (max(waits) > WAIT_MAX_MS)
        load.check()
        missed += re.findall(r".*no sign of life.*", cluster.log.read_text())[:5]
        disks["node"].cloud(0)
    print(report.heading(f"Another topic beside {options.partitions:,} old logs, with syncs of {options.sync_ms:g} ms"))
    print(report.table(["the old logs", "seconds", "p50 ms", "longest ms"], rows))
    if missed:
        sys.exit(f"missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
