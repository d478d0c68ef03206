"""A CRC does not cover a batch's offset and leader epoch. In the last batch, no later batch contradicts them either."""

from __future__ import annotations

import os

import pytest

from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.records import Record, build_batch
from tests.log.disk import MemoryDisk

DIRECTORY = "/data/t-0"
BATCH = build_batch([Record(0, 1, b"key", b"value")])
OFFSET_BITS, EPOCH_BITS = range(64), range(96, 128)


def after_a_power_cut(config: LogConfig, *, rolled: bool, bit: int | None) -> MemoryDisk:
    """Three synced batches in epoch 5. This bit of the last batch is flipped."""
    disk = MemoryDisk()
    log = Log.open(DIRECTORY, config, files=disk, now_ms=1)
    log.become_leader(5)
    for number in range(3):
        if rolled and number == 1:
            log.roll()
        log.append(BATCH, read_header(BATCH), epoch=5, now_ms=1)
        log.sync()
    if not rolled:
        log.advance_high_watermark(3)
    path, start = f"{DIRECTORY}/{log.active_segment.name}.log", log.active_segment.size - len(BATCH)
    disk.crash_host("kept", "kept")
    if bit is not None:
        fd, at = disk.open(path, os.O_RDWR), start + bit // 8
        disk.pwritev(fd, [bytes([disk.pread(fd, 1, at)[0] ^ 1 << bit % 8])], at)
        disk.close(fd)
    return disk


@pytest.mark.second_tier
@pytest.mark.parametrize("rolled", [False, True])
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_replica_does_not_believe_a_flipped_offset_or_epoch(policy: str, rolled: bool) -> None:
    config, believed = LogConfig.from_topic({"cleanup.policy": policy}), []
    for bit in (None, *OFFSET_BITS, *EPOCH_BITS):
        disk = after_a_power_cut(config, rolled=rolled, bit=bit)
        try:
            log = Log.open(DIRECTORY, config, files=disk, now_ms=1, replicated=True)
        except DamageError:
            continue
        # A batch that is cut off like a torn write does no harm: the shorter log loses the election.
        if (log.leader_epoch, log.end_offset) != (5, 2):
            believed.append((bit, log.leader_epoch, log.end_offset))
    assert believed == [(None, 5, 3)]


def test_the_only_copy_cuts_off_an_offset_that_no_segment_can_hold() -> None:
    disk = after_a_power_cut(LogConfig(), rolled=False, bit=16)
    assert Log.open(DIRECTORY, LogConfig(), files=disk, now_ms=1).end_offset == 2
