"""Topics without a chosen retention on a small real file system, with the default size of segments."""

from __future__ import annotations

import os
import shutil
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from tests.cluster.test_full_disk import MIB, WAIT_S, small_disk
from tests.harness.broker import running_broker
from tests.harness.histories import create_topic
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

DAY_MS = 86_400_000


class Load:
    """A producer that sends nothing twice, so that it sees each refusal."""

    def __init__(self, bootstrap: str) -> None:
        self._admin = AdminClient({"bootstrap.servers": bootstrap})
        self._producer = Producer({"bootstrap.servers": bootstrap, "retries": 0})
        self._errors: list[object] = []

    def send_mib(self, topic: str, age_days: float, partition: int = 0) -> None:
        timestamp = int(time.time() * 1000 - age_days * DAY_MS)
        for _ in range(16):
            self._producer.produce(
                topic,
                os.urandom(MIB // 16),
                partition=partition,
                timestamp=timestamp,
                on_delivery=lambda error, _: self._errors.append(error),
            )
        assert self._producer.flush(WAIT_S) == 0 and not any(self._errors)

    def log_start(self, topic: str) -> int:
        (answer,) = self._admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.earliest()}).values()
        return int(answer.result(WAIT_S).offset)


def used_share(disk: Path) -> float:
    usage = shutil.disk_usage(disk)
    return usage.used / (usage.used + usage.free)


@pytest.mark.parametrize("kind", ["ext4", pytest.param("xfs", marks=pytest.mark.release)])
def test_a_steady_load_of_old_records_stays_near_half_of_the_disk(tmp_path: Path, kind: str) -> None:
    mib = 128 if kind == "ext4" else 320
    with small_disk(tmp_path / "data", kind, mib) as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "idle", 1, 1)
        create_topic(broker.bootstrap, "busy", 2, 1)
        load = Load(broker.bootstrap)
        for _ in range(4):
            load.send_mib("idle", 100)
        while used_share(disk) < 0.45:
            load.send_mib("busy", 30)
        assert (load.log_start("idle"), load.log_start("busy")) == (0, 0)

        shares = []
        for number in range(2 * mib):
            load.send_mib("busy", 20, number % 2)
            shares.append(used_share(disk))
            # The load is steady, not as quick as this machine can write.
            until(lambda: used_share(disk) < 0.6, WAIT_S, "the node keeps up")
        assert min(shares) > 0.4
        until(lambda: used_share(disk) < 0.52, WAIT_S, "the disk is back at half")
        assert load.log_start("idle") == 64 and load.log_start("busy") > 0
        assert "no retention.ms is set" in broker.log_tail()


def test_no_producer_is_refused_when_another_program_fills_a_disk_with_old_records(tmp_path: Path) -> None:
    with small_disk(tmp_path / "data", "tmpfs", 64) as disk, running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "old", 1, 1)
        create_topic(broker.bootstrap, "new", 1, 1)
        load = Load(broker.bootstrap)
        load.send_mib("new", 0)
        for _ in range(20):
            load.send_mib("old", 8)
        assert load.log_start("old") == 0
        (disk / "other").write_bytes(bytes(shutil.disk_usage(disk).free - MIB))
        for _ in range(12):
            load.send_mib("new", 0)
        assert (load.log_start("old"), load.log_start("new")) == (20 * 16, 0)
