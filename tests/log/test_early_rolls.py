"""Segments get smaller as the disk fills up, so that retention or compaction frees it. They also end by age."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.batch import copy_with_offset_and_epoch, read_header
from logeion.wire.records import Record, build_batch
from tests.log.disk import MemoryDisk
from tests.log.world import NOW, batch, compact, open_log

MIB = 1 << 20


class SizedDisk(Files):
    free = 0

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        return self.free, 1 << 40


def fill_log(directory: Path, free: int, configs: dict[str, str], mib: int, *, follows: bool = False) -> Log:
    """Each batch is a millisecond newer than the last."""
    disk = SizedDisk()
    disk.free = free
    log = Log.open(directory / "t-0", LogConfig.from_topic(configs), files=disk, now_ms=1)
    if not follows:
        log.become_leader(0)
    for offset in range(mib * 4):
        data = build_batch([Record(0, offset, b"key", bytes(250_000))])
        if follows:
            log.append_fetched(copy_with_offset_and_epoch(data, offset, 0), now_ms=1)
        else:
            log.append(data, read_header(data), epoch=0, now_ms=1)
    log.sync()
    log.advance_high_watermark(log.end_offset)
    return log


@pytest.mark.parametrize("follows", [False, True])
def test_half_the_retention_frees_half_of_a_log_on_a_small_disk(tmp_path: Path, follows: bool) -> None:
    with closing(fill_log(tmp_path, 100 * MIB, {}, 4, follows=follows)) as log:
        log.update_config(LogConfig(retention_ms=8))
        assert log.apply_retention(16) > 2_000_000
        assert log.start_offset == 8


@pytest.mark.parametrize("follows", [False, True])
@pytest.mark.parametrize("policy", ["compact", "compact,delete"])
def test_a_compacted_log_on_a_small_disk_has_segments_to_compact(tmp_path: Path, policy: str, follows: bool) -> None:
    with closing(fill_log(tmp_path, 100 * MIB, {"cleanup.policy": policy}, 4, follows=follows)) as log:
        assert compact(log, 1) > 2_000_000


@pytest.mark.parametrize("timestamp", [-1, -5])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_segment_without_a_first_timestamp_ages_by_the_clock(timestamp: int, restarts: bool) -> None:
    disk, bases = MemoryDisk(), []
    disk.now_ms = NOW
    log = open_log(disk, segment_bytes=MIB, segment_ms=1_000)
    log.become_leader(0)
    for disk.now_ms in range(NOW, NOW + 3_000, 400):
        if restarts:
            log.close()
            log = open_log(disk, segment_bytes=MIB, segment_ms=1_000)
        log.append(*batch(b"v", timestamp=timestamp), epoch=0, now_ms=disk.now_ms)
        bases.append(log.active_segment.base)
    # A log's first recovery point writes the file again whose time stands in for the first segment's start.
    assert bases == ([0, 0, 0, 0, 4, 4, 4, 7] if restarts else [0, 0, 0, 3, 3, 3, 6, 6])


@pytest.mark.parametrize(("first", "later"), [(-1, NOW + 2_000), (NOW, -1)])
def test_a_segment_gets_old_though_only_some_batches_have_timestamps(first: int, later: int) -> None:
    log = open_log(MemoryDisk(), segment_ms=1_000)
    log.become_leader(0)
    log.append(*batch(b"v", timestamp=first), epoch=0, now_ms=NOW)
    log.append(*batch(b"v", timestamp=later), epoch=0, now_ms=NOW + 2_000)
    assert log.active_segment.base == 1


def test_a_long_log_keeps_larger_segments(tmp_path: Path) -> None:
    with closing(fill_log(tmp_path, 100 * MIB, {}, 26)) as log:
        assert list(log.segments.values())[-2].size > MIB


@pytest.mark.parametrize(
    ("free", "configs"),
    [(1 << 30, {}), (0, {}), (9 * MIB, {"segment.bytes": "1073741823"}), (9 * MIB, {"cleanup.policy": ""})],
)
def test_other_logs_do_not_roll_early(tmp_path: Path, free: int, configs: dict[str, str]) -> None:
    with closing(fill_log(tmp_path, free, configs, 3)) as log:
        assert len(log.segments) == 1
