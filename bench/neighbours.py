"""Measures how long a partition's heavy work holds up another partition of the same worker.

`python -m bench.neighbours` runs a node with one worker. A quiet partition with flush=os gets a record every 5 ms, and
the table shows how long these records wait while the neighbour does each kind of work.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from bench.harness import report
from bench.loads.load import quantile
from bench.loads.numbered import Numbered
from logeion.log.formats.names import RECOVERY_POINT
from logeion.testing.inject import inject_actor_fault
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch

WITHIN_S = 120.0
KEYED = 300_000
WAIT_MAX_MS = 50


def drop_cache(folder: Path) -> None:
    """Syncs every segment and drops it from the page cache."""
    for path in folder.rglob("*.log"):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def size_of(folder: Path) -> int:
    """The bytes of all files in a partition's directory."""
    while True:
        try:
            return sum(entry.stat().st_size for entry in os.scandir(folder))
        except FileNotFoundError:
            if not folder.exists():
                raise


def work(cluster: Cluster, client: RawClient, megabytes: int) -> Iterator[str]:
    """Does each kind of work, and yields its name when it is done. An empty name follows a preparation."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})

    def shrink(topic: str, configs: dict[str, str]) -> None:
        entries = [ConfigEntry(*entry, incremental_operation=AlterConfigOpType.SET) for entry in configs.items()]
        resource = ConfigResource("topic", topic, incremental_configs=entries)
        folder = cluster.folder_of(1, f"{topic}-0")
        before = size_of(folder)
        admin.incremental_alter_configs([resource])[resource].result(WITHIN_S)
        until(lambda: size_of(folder) < before / 2, WITHIN_S, f"a smaller {topic}")

    client.create_topic("heavy", 1)
    client.create_topic("cold", 1)
    client.create_topic("keyed", 1, {"segment.bytes": str(8 << 20)})
    client.settle("heavy", 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "queue.buffering.max.messages": KEYED})
    for number in range(KEYED):
        producer.produce("keyed", bytes(100), str(number % 1000))
    producer.flush(WITHIN_S)
    time.sleep(1)
    yield ""
    time.sleep(2)
    yield "nothing"
    client.produce_many("heavy", 1, batch(1000, bytes(1000)), megabytes)
    yield "appends and syncs batches of 1 MB"
    shrink("heavy", {"retention.ms": "0", "file.delete.delay.ms": "0"})
    time.sleep(1)
    yield "deletes its log by retention"
    client.produce_many("cold", 1, batch(1000, bytes(1000)), megabytes)
    drop_cache(cluster.folder_of(1))
    yield ""
    client.fetch_many("cold", 0, 0, client.end_offset("cold", 0))
    yield "is read from the disk"
    # Without a recovery point the next start checks every batch, as after a power cut.
    (cluster.folder_of(1, "cold-0") / RECOVERY_POINT).unlink()
    if refusal := inject_actor_fault(cluster.folder_of(1), "partition/cold-0", "kill", WITHIN_S):
        raise RuntimeError(refusal)
    client.settle("cold", 1)
    yield "crashes, and its whole log is checked"
    shrink("keyed", {"cleanup.policy": "compact", "file.delete.delay.ms": "0"})
    yield f"compacts {KEYED:,} records"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mb", type=int, default=1000, help="the size of the neighbour's log")
    options = parser.parse_args()
    spans = {}
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        running_cluster(Path(scratch), 1, environment={"LOGEION_NODE__WORKERS": "1"}) as cluster,
        RawClient(cluster.bootstrap) as client,
    ):
        client.create_topic("quiet", 1, {"logeion.flush": "os"})
        with Numbered(cluster.bootstrap, "quiet", 1, 200) as load:
            began = time.monotonic()
            for name in work(cluster, client, options.mb):
                spans[name] = (began, began := time.monotonic())
        load.check()
    waits = {name: load.waits_between(*span) for name, span in spans.items() if name}
    rows = [[name, statistics.median(ms), quantile(ms, 0.99), max(ms)] for name, ms in waits.items()]
    print(report.heading("A quiet partition beside a busy one"))
    print(report.table(["the neighbour", "p50 ms", "p99 ms", "longest ms"], rows))
    if missed := [name for name, ms in waits.items() if max(ms) > WAIT_MAX_MS]:
        sys.exit(f"missed {WAIT_MAX_MS} ms: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
