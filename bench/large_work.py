"""Measures a quiet partition beside the largest batches, and beside the compaction of many keys, in one worker.

`python -m bench.large_work` fails if a record of the quiet partition waits more than 100 ms, if an actor is restarted,
or if any kind of work takes more than 256 MiB. The batches are as large as a topic's default limits allow.
"""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, OffsetSpec

from bench.harness import report
from bench.harness.processes import cpu_seconds
from bench.loads.load import quantile
from bench.loads.numbered import Numbered
from logeion.log.config import LogConfig
from logeion.log.formats import checkpoints, names
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.compression import GZIP, LZ4, ZSTD, compress
from logeion.wire.records import Record, build_batch
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, varint

WAIT_MS, MORE_MIB, WITHIN_S = 100, 256, 600.0
LIMITS = LogConfig()
BODY = LIMITS.max_decompressed_bytes - 100
PARTITIONS, KEYS_EACH = 8, 10_000
COMPACT = {"cleanup.policy": "compact", "logeion.flush": "os"}


def largest_batches(now: int) -> dict[str, bytes]:
    """Made before the measurement, because this process also sends the quiet records."""
    header = replace(read_header(build_batch([Record(0, now)])), attributes=GZIP)
    record = b"\0\0\0\2k\2v" + varint(BODY // 2) + bytes(BODY)
    many = [Record(number, now + number // 1000, b"k", b"") for number in range(LIMITS.max_decoded_records)]
    return {
        "headers": pack_batch(header, compress(GZIP, varint(len(record)) + record)),
        "records": build_batch(many, codec=ZSTD, level=9),
        "key": build_batch([Record(0, now, bytes(BODY), None)], codec=LZ4),
        "excess": pack_batch(header, compress(GZIP, bytes(BODY + 1000))),
        "keys": build_batch([Record(number, now, b"@@@@@@-%d" % number, b"v") for number in range(KEYS_EACH)]),
    }


def work(cluster: Cluster, client: RawClient, batches: dict[str, bytes], keys: int) -> Iterator[str]:
    """Does each kind of work, and yields its name when it is done. An empty name follows a preparation."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})

    def send(topic: str, batch: bytes, partitions: int = 1, *, taken: bool = True) -> None:
        client.produce_to_all({topic: range(partitions)}, batch)
        if len(refused := client.refused().get(topic, ())) != (0 if taken else partitions):
            raise RuntimeError(f"{topic}: the partitions {refused} have refused a batch of {len(batch)} bytes")

    def begin_compaction(topic: str) -> None:
        configs = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}
        entries = [ConfigEntry(*entry, incremental_operation=AlterConfigOpType.SET) for entry in configs.items()]
        resource = ConfigResource("topic", topic, incremental_configs=entries)
        admin.incremental_alter_configs([resource])[resource].result(WITHIN_S)

    def await_compaction(topic: str) -> None:
        path = cluster.folder_of(1, f"{topic}-0") / names.CLEANER
        end = client.end_offset(topic, 0) - 1
        until(lambda: path.exists() and checkpoints.decode_offset_checkpoint(path.read_bytes()) >= end, WITHIN_S, topic)

    client.create_topic("checked", PARTITIONS, COMPACT)
    client.create_topic("forced", 1, {"compression.type": "gzip"})
    client.create_topic("large", 1)
    client.create_topic("keys", 1)
    for topic in ("forced", "large", "keys"):
        client.settle(topic, 1)
    send("large", batches["records"])
    send("large", batches["key"])
    header, body = read_header(batches["keys"]), batches["keys"][HEADER_SIZE:]
    # The first keys come twice, so that the segment is rewritten.
    for number in (0, *range(keys // KEYS_EACH)):
        send("keys", pack_batch(header, body.replace(b"@@@@@@", b"%06d" % number)))
    yield ""
    time.sleep(1)
    yield "nothing"
    send("checked", batches["records"])
    yield f"checks {LIMITS.max_decoded_records:,} records"
    send("checked", batches["key"], PARTITIONS)
    yield f"checks 64 MiB for each of {PARTITIONS} partitions"
    send("checked", batches["excess"], PARTITIONS, taken=False)
    yield f"refuses more than 64 MiB for each of {PARTITIONS} partitions"
    send("forced", batches["key"])
    yield "recompresses 64 MiB"
    for found in admin.list_offsets({TopicPartition("checked", 0): OffsetSpec.max_timestamp()}).values():
        found.result(WITHIN_S)
    yield f"searches {LIMITS.max_decoded_records:,} records by time"
    # A compaction begins 15 s after its setting.
    begin_compaction("large")
    begin_compaction("keys")
    time.sleep(0.2)
    for topic in ("large", "keys"):
        send(topic, build_batch([Record(0, int(time.time() * 1000), b"this record closes the segment", b"")]))
    send("checked", batches["headers"])
    yield f"checks {BODY // 2:,} headers"
    await_compaction("large")
    yield "compacts the largest batches"
    await_compaction("keys")
    yield f"compacts {keys:,} keys"


def peak_mib(pid: int) -> int:
    """The most resident memory of this process since the last call."""
    (kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return int(kib) // 1024


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=10_000_000, help="the different keys that are compacted")
    options = parser.parse_args()
    batches, spans = largest_batches(int(time.time() * 1000)), {}
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        running_cluster(Path(scratch), 1, environment={"LOGEION_NODE__WORKERS": "1"}) as cluster,
        RawClient(cluster.bootstrap, timeout_s=WITHIN_S) as client,
    ):
        client.create_topic("quiet", 1, {"logeion.flush": "os"})
        worker = cluster.leader("quiet-0").pid
        with Numbered(cluster.bootstrap, "quiet", 1, 100) as load:
            until(lambda: load.waits, WITHIN_S, "the start of the quiet producer")
            began, used, idle_mib = time.monotonic(), 0.0, peak_mib(worker)
            for name in work(cluster, client, batches, options.keys):
                cpu_s = -used + (used := cpu_seconds(worker))
                spans[name] = (began, began := time.monotonic(), cpu_s, peak_mib(worker) - idle_mib)
        load.check()
        restarts = sum(row["restarts"] for row in cluster.rows(1))
    del spans[""]
    rows = []
    for name, (begin, end, cpu_s, more_mib) in spans.items():
        waits = load.waits_between(begin, end) or [0.0]
        rows.append([name, end - begin, cpu_s, quantile(waits, 0.99), max(waits), more_mib])
    print(report.heading("A quiet partition beside the largest work"))
    print(report.table(["the worker", "s", "CPU s", "p99 ms", "longest ms", "more MiB"], rows))
    print(f"restarts: {restarts}")
    if restarts or any(row[-2] > WAIT_MS or row[-1] > MORE_MIB for row in rows):
        sys.exit(f"the limits are {WAIT_MS} ms, {MORE_MIB} MiB and no restart")


if __name__ == "__main__":
    main()
