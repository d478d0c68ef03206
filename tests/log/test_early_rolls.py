"""Segments get smaller as the disk fills up, so that a shorter retention frees it."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.batch import copy_with_offset_and_epoch, read_header
from logeion.wire.records import Record, build_batch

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
        batch = build_batch([Record(0, offset, b"key", bytes(250_000))])
        if follows:
            log.append_fetched(copy_with_offset_and_epoch(batch, offset, 0), now_ms=1)
        else:
            log.append(batch, read_header(batch), epoch=0, now_ms=1)
    log.sync()
    log.advance_high_watermark(log.end_offset)
    return log


@pytest.mark.parametrize("follows", [False, True])
def test_half_the_retention_frees_half_of_a_log_on_a_small_disk(tmp_path: Path, follows: bool) -> None:
    with closing(fill_log(tmp_path, 100 * MIB, {}, 4, follows=follows)) as log:
        log.update_config(LogConfig(retention_ms=8))
        assert log.apply_retention(16) > 2_000_000
        assert log.start_offset == 8


def test_a_long_log_keeps_larger_segments(tmp_path: Path) -> None:
    with closing(fill_log(tmp_path, 100 * MIB, {}, 26)) as log:
        assert list(log.segments.values())[-2].size > MIB


@pytest.mark.parametrize(
    ("free", "configs"),
    [(1 << 30, {}), (0, {}), (9 * MIB, {"segment.bytes": "1073741823"}), (9 * MIB, {"cleanup.policy": "compact"})],
)
def test_other_logs_do_not_roll_early(tmp_path: Path, free: int, configs: dict[str, str]) -> None:
    with closing(fill_log(tmp_path, free, configs, 3)) as log:
        assert len(log.segments) == 1
