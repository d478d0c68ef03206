"""A power cut in the middle of retention."""

from __future__ import annotations

import errno
import itertools
from pathlib import Path

import pytest

from logeion.log.checks.verify import verify_log_directory
from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.records import Record, build_batch
from tests.harness.disk import Crash
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.world import NOW, append, open_log

DIRECTORY = Path("/data/t-0")
BATCH = build_batch([Record(0, 1, b"key", b"value")])
CONFIG = LogConfig.from_topic({"retention.bytes": str(len(BATCH))})


def test_records_that_come_back_have_their_leader_epoch() -> None:
    for step in itertools.count():
        disk = MemoryDisk()
        log = Log.open(DIRECTORY, CONFIG, files=disk, now_ms=1)
        log.become_leader(5)
        for _ in range(2):
            log.append(BATCH, read_header(BATCH), epoch=5, now_ms=1)
            log.roll()
            log.sync()
        log.advance_high_watermark(2)
        disk.crash_at = disk.steps + step
        try:
            assert log.apply_retention(1)
            return
        except Crash:
            pass
        for crash in HOST_CRASHES:
            after = disk.fork()
            after.crash_host(*crash)
            found = Log.open(DIRECTORY, CONFIG, files=after, now_ms=1, replicated=True)
            assert found.leader_epoch_cache.epoch_at(found.start_offset) == 5, (step, crash)
            assert verify_log_directory(DIRECTORY, after).problems == [], (step, crash)


def test_expired_records_stay_deleted_if_a_power_cut_tears_the_state_file() -> None:
    log = open_log(disk := MemoryDisk(), retention_ms=10)
    log.become_leader(1)
    append(log, b"old")
    log.advance_high_watermark(log.sync())
    assert log.apply_retention(NOW + 100)
    disk.crash_host("kept", "lost")
    [state] = [inode for path, inode in disk.names.items() if path.endswith("/partition-state")]
    state.data[-1] ^= 1
    assert open_log(disk).start_offset == 1


def test_retention_goes_on_if_the_directory_cannot_be_synced() -> None:
    log = open_log(disk := MemoryDisk(), retention_ms=10)
    log.become_leader(1)
    append(log, b"old")
    log.advance_high_watermark(log.sync())
    disk.fail("sync_dir", str(log.store.directory), errno.EIO, times=100)
    assert log.apply_retention(NOW + 100)
    assert log.start_offset == 1 and log.store.names_dirty and log.store.warnings


@pytest.mark.second_tier
@pytest.mark.parametrize("has_snapshots", [True, False])
@pytest.mark.parametrize("cause", ["age", "DeleteRecords"])
def test_a_retry_of_a_removed_batch_is_not_stored_again(cause: str, has_snapshots: bool) -> None:
    for step in itertools.count():
        log = open_log(disk := MemoryDisk(), retention_ms=10)
        log.become_leader(1)
        for producer in range(3):
            log.roll()
            append(log, b"once", producer=(producer, 0, 0))
        log.advance_high_watermark(log.sync())
        if not has_snapshots:
            log.roll()
            log.producer_snapshots.drop_above(-1)
        disk.crash_at, done = disk.steps + step, True
        try:
            if cause == "age":
                log.apply_retention(NOW + 100)
            else:
                log.delete_records_before(3)
                log.retention.free_space_now()
        except Crash:
            done = False
        for crash in HOST_CRASHES:
            after = disk.fork()
            after.crash_host(*crash)
            found = open_log(after)
            for producer in range(3):
                append(found, b"once", producer=(producer, 0, 0))
            assert found.end_offset == 3, (step, crash)
        if done:
            assert log.size == 0
            return
