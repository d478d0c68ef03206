"""A real node on a small disk warns a reader before the disk takes its records, and not earlier."""

from __future__ import annotations

import os
import time

import pytest

import logeion
from tests.cluster.test_full_disk import MIB, small_disk
from tests.harness.broker import running_broker
from tests.harness.polling import until
from tests.steering.conftest import Commands

pytestmark = pytest.mark.release


def test_an_absent_group_is_at_risk_only_once_the_disk_nears_half(tmp_path):
    with (
        small_disk(tmp_path / "data", "tmpfs", 128),
        running_broker(tmp_path) as broker,
        logeion.connect(broker.bootstrap) as client,
        client.producer() as producer,
    ):
        run = Commands(broker.bootstrap)
        for _ in range(64):
            producer.send("old", os.urandom(MIB // 4), timestamp_ms=int(time.time() - 30 * 86_400) * 1000).result()
        client.admin.commit_group_offsets("late", {logeion.TopicPartition("old", 0): 1})
        idle = until(lambda: (group := run.json("group describe late"))["lag_ms"] and group, 30, "the age")
        assert (idle["time_left_ms"], idle["at_risk"]) == (None, False)

        def is_warned_after_more_load() -> bool:
            producer.send("new", os.urandom(MIB // 4)).result()
            return "To keep its disk half free, a node will delete the oldest of old-0" in run("group describe late")

        until(is_warned_after_more_load, 120, "the warning", pause_s=1)
        warned = run.json("group describe late")
        assert warned["by_disk"] and warned["time_left_ms"] > 0 and not warned["deleted_unread"]
        assert "will be full" not in run("top --once")
