"""Measures tiered storage against MinIO, with a short history and with one that is ten times as long.

The run fails unless a cold read of the long history reaches half the rate of a plain download. It also fails if memory,
or the time until a new replica is in sync, grows by half with the long history.
"""

from __future__ import annotations

import os
import re
import statistics
import sys
import tempfile
import time
from pathlib import Path

from obstore.store import S3Store

import logeion
from bench.harness import results
from bench.harness.processes import pss_bytes
from bench.harness.rounds import Figures, Rounds, finish, in_turn, parser_for
from logeion.cli.kit.common import run_with_cluster_client
from logeion.client.admin.operations import Operations
from logeion.log.reading.lookup import EARLIEST_LOCAL
from logeion.tiering.names import CHUNK
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.minio import ACCESS_KEY, BUCKET, SECRET_KEY, Minio
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch
from tests.harness.wire_client import WireClient

TOPIC, KEY = "history", "history-0"
SHORT, LONG = "short-history", "long-history"
SEGMENT_BYTES, LOCAL_BYTES, BATCH_RECORDS = 16 * 2**20, 32 * 2**20, 64
SETTINGS = {
    "remote.storage.enable": "true",
    "segment.bytes": str(SEGMENT_BYTES),
    "local.retention.bytes": str(LOCAL_BYTES),
}
LAST_TIERED = -5
RATIO_MIN, GROWTH_MAX, WAIT_S = 0.5, 1.5, 300.0


def fill(address: str, segments: int) -> int:
    """Writes until ``segments`` segments are only in the store, behind a fixed local tail. Returns the local start."""
    records = batch(BATCH_RECORDS, os.urandom(1000))
    batches = segments * (SEGMENT_BYTES // len(records))
    with RawClient(address) as client, WireClient(address) as wire:
        until(lambda: wire.latest(TOPIC, 0) == 0, WAIT_S, "the leader")
        client.produce_many(TOPIC, 1, records, batches + LOCAL_BYTES // len(records) + 2)
        until(lambda: wire.find(TOPIC, 0, EARLIEST_LOCAL).offset == batches * BATCH_RECORDS, WAIT_S, "local retention")
        end = (segments + LOCAL_BYTES // SEGMENT_BYTES) * (batches // segments) * BATCH_RECORDS
        until(lambda: wire.find(TOPIC, 0, LAST_TIERED).offset == end - 1, WAIT_S, "the last upload")
    return batches * BATCH_RECORDS


def download_rate(minio: Minio) -> float:
    """The MB/s at which the library alone gets all chunks."""
    keys = {"access_key_id": ACCESS_KEY, "secret_access_key": SECRET_KEY}
    store = S3Store(BUCKET, endpoint=minio.endpoint, client_options={"allow_http": True}, **keys)
    paths = [meta["path"] for page in store.list() for meta in page if meta["path"].endswith(CHUNK)]
    began = time.monotonic()
    size = sum(len(store.get(path).bytes()) for path in paths)
    return size / 1e6 / (time.monotonic() - began)


def in_sync_s(cluster: Cluster, leader: int) -> float:
    """The mean time in which each of the other nodes joins the ISR with a new replica."""
    replicas, times = [leader], []
    plan = {logeion.TopicPartition(TOPIC, 0): replicas}
    for node in sorted(set(cluster.nodes) - {leader}):
        replicas.append(node)
        began = time.monotonic()
        refusals = run_with_cluster_client(
            cluster.bootstrap, WAIT_S, lambda to: Operations(to).reassign_partitions(plan)
        )
        assert not any(refusals.values()), refusals
        until(lambda: len(cluster.isr(KEY)) == len(replicas), WAIT_S, "a new replica")
        times.append(time.monotonic() - began)
    return statistics.mean(times)


def peak_mib(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def measure(segments: int) -> Figures:
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        Minio(Path(folder, "minio")) as minio,
        running_cluster(Path(folder, "nodes"), 3, environment=minio.environment()) as cluster,
    ):
        with RawClient(cluster.listener(1)) as client:
            client.create_topic(TOPIC, 1, SETTINGS)
        leader = cluster.leader(KEY).node
        local_start = fill(cluster.listener(leader), segments)
        plain = download_rate(minio)
        with RawClient(cluster.listener(leader)) as client:
            began = time.monotonic()
            megabytes = client.fetch_many(TOPIC, 0, 0, local_start) / 1e6
            cold = megabytes / (time.monotonic() - began)
        return {
            "remote MB": megabytes,
            "download MB/s": plain,
            "cold MB/s": cold,
            "ratio": cold / plain,
            "MiB": pss_bytes(cluster.root()) / 2**20,
            "tiering MiB": peak_mib(cluster.actor("tiering", node=leader).pid),
            "in sync s": in_sync_s(cluster, leader),
        }


def faults(rounds: Rounds) -> list[str]:
    def median(case: str, name: str) -> float:
        return statistics.median(figures[name] for figures in rounds[case])

    growths = {name: median(LONG, name) / median(SHORT, name) for name in ("MiB", "tiering MiB", "in sync s")}
    found = [f"'{name}' grows {growth:.2f} times" for name, growth in growths.items() if growth >= GROWTH_MAX]
    if (ratio := median(LONG, "ratio")) < RATIO_MIN:
        found.append(f"a cold read has only {ratio:.2f} of the rate of a plain download")
    return found


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--segments", type=int, default=10, help="of 16 MiB, in the short history")
    options, origin = parser.parse_args(), results.begin()
    sizes = {SHORT: options.segments, LONG: 10 * options.segments}
    rounds = in_turn(sizes, options.rounds, lambda case, _: measure(sizes[case]))
    finish("tiering", origin, options, rounds)
    sys.exit("\n".join(faults(rounds)) or None)


if __name__ == "__main__":
    main()
