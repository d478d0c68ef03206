"""A full segment, and more cold partitions than the cache holds, with a node's default settings."""

from __future__ import annotations

import os
import re
import tempfile
from pathlib import Path

import pytest

import logeion
from logeion.log.reading.lookup import EARLIEST_LOCAL
from tests.harness.cluster import running_cluster
from tests.harness.command import run_logeion
from tests.harness.minio import Minio
from tests.harness.polling import until
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.release

VALUE_BYTES, RECORDS, MEMORY_MAX_KB, WAIT_S = 1_000_000, 1_200, 400_000, 240


@pytest.mark.timeout(600)
@pytest.mark.parametrize("partitions", [1, 300])
def test_one_tiering_process_moves_over_a_gigabyte_both_ways_in_bounded_memory(partitions: int) -> None:
    value, end = os.urandom(VALUE_BYTES), RECORDS // partitions
    with (
        tempfile.TemporaryDirectory() as folder,
        Minio(Path(folder, "minio")) as minio,
        running_cluster(Path(folder), 1, environment=minio.environment()) as cluster,
        logeion.connect(cluster.bootstrap) as client,
        WireClient(cluster.bootstrap) as wire,
    ):
        client.admin.create_topic("t", partitions=partitions, configs={"remote.storage.enable": "true"})
        tiering = cluster.actor("tiering")
        with client.producer() as producer:
            for number in range(RECORDS):
                producer.send("t", value, partition=number % partitions)
        client.admin.alter_topic("t", set_values={"local.retention.ms": "1"})
        until(
            lambda: all(wire.find("t", partition, EARLIEST_LOCAL).offset == end for partition in range(partitions)),
            WAIT_S,
            pause_s=0.5,
        )

        read = run_logeion("consume", "t", "--raw", "--format", r"%p:%o\n", "-b", cluster.bootstrap, timeout=WAIT_S)
        expected = [f"{partition}:{offset}" for partition in range(partitions) for offset in range(end)]
        assert sorted(read.stdout.split()) == sorted(expected)
        assert cluster.actor("tiering") == tiering
        [peak_kb] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{tiering.pid}/status").read_text())
        assert int(peak_kb) < MEMORY_MAX_KB
