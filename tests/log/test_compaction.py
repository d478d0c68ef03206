"""Compaction: the last value of every key, tombstones for a while, producers' last sequences."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from logeion.log.checks.verify import verify_log_directory
from logeion.log.cleaner.compaction import compaction
from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.errors import StorageError
from logeion.wire.records import Record, build_batch
from tests.log.disk import MemoryDisk
from tests.log.world import (
    NOW,
    append,
    batches_of,
    compact,
    compact_as_0_4_0,
    find_offset,
    open_log,
    records_of,
    settle,
)

HOUR = 3_600_000


def _log(disk: MemoryDisk | None = None, **changes: object) -> Log:
    options = {"compact": True, "delete": False, "segment_bytes": 700, "min_cleanable_dirty_ratio": 0.0, **changes}
    log = open_log(disk or MemoryDisk(), **options)  # type: ignore[arg-type]
    log.become_leader(0)
    return log


def _latest(log: Log) -> dict[int, bytes | None]:
    return records_of(log)


@pytest.mark.parametrize("codec", [0, 4])
def test_the_last_value_of_each_key_is_kept_at_its_offset(codec: int) -> None:
    disk = MemoryDisk()
    log = _log(disk)
    for number in range(40):
        append(log, b"%d" % number * 30, key=b"key-%d" % (number % 4) * (1 + number % 4 * 3), codec=codec)
    settle(log)
    before, segments = log.size, len(log.segments)
    assert compact(log, NOW) == before - log.size > 0
    assert sorted(records_of(log)) == [36, 37, 38, 39]
    assert log.end_offset == 40 and log.start_offset == 0
    assert len(log.segments) <= segments
    assert compact(log, NOW) == 0
    log.close()
    again = open_log(disk, compact=True)
    assert sorted(records_of(again)) == [36, 37, 38, 39]
    assert find_offset(again, 0) == (36, NOW, 0)
    assert again.segment_and_position_of(0) == again.segment_and_position_of(36)


def test_a_batch_with_some_records_kept_keeps_its_offsets_and_sequences() -> None:
    log = _log()
    append(log, b"a", b"b", b"c", key=b"x", producer=(7, 1, 0))
    append(log, b"d", key=b"y", producer=(7, 1, 3))
    settle(log)
    compact(log, NOW)
    first = batches_of(log)[0][0]
    assert (first.base_offset, first.last_offset, first.base_sequence, first.count) == (0, 2, 0, 1)
    assert records_of(log) == {2: b"c", 3: b"d"}


def test_a_producers_last_batches_stay_without_records_so_that_its_sequences_are_known() -> None:
    disk = MemoryDisk()
    log = _log(disk)
    append(log, b"a", key=b"x", producer=(7, 1, 0))
    append(log, b"b", key=b"x", producer=(7, 1, 1))
    append(log, b"c", key=b"x")
    settle(log)
    compact(log, NOW)
    assert records_of(log) == {2: b"c"}
    assert [(header.base_offset, header.count) for header, _data in batches_of(log)] == [(0, 0), (1, 0), (2, 1)]
    for name in [name for name in disk.names if name.endswith(".snapshot")]:
        disk.unlink(name)
    log.close(clean=False)
    disk.crash_process()
    again = _log(disk)
    assert again.producer_states.get(7).batches[-1].last_sequence == 1  # type: ignore[union-attr]


def test_tombstones_are_kept_until_their_horizon_has_passed() -> None:
    log = _log(delete_retention_ms=HOUR)
    append(log, b"a", key=b"x")
    append(log, None, key=b"x")
    append(log, b"b", key=b"y")
    settle(log)
    compact(log, NOW)
    assert records_of(log) == {1: None, 2: b"b"}
    assert batches_of(log)[0][0].delete_horizon_ms == NOW + HOUR
    append(log, b"c", key=b"z")
    settle(log)
    compact(log, NOW + HOUR)
    assert records_of(log) == {1: None, 2: b"b", 3: b"c"}
    append(log, b"d", key=b"w")
    settle(log)
    compact(log, NOW + HOUR + 1)
    assert records_of(log) == {2: b"b", 3: b"c", 4: b"d"}


def test_a_tombstone_far_into_a_large_batch_gets_a_horizon() -> None:
    log = _log(segment_bytes=100_000, delete_retention_ms=HOUR)
    records = [Record(number, NOW, b"%d" % number, b"v" if number < 599 else None) for number in range(600)]
    data = build_batch(records)
    log.append(data, read_header(data), epoch=0, now_ms=NOW)
    settle(log)
    compact(log, NOW)
    assert batches_of(log)[0][0].delete_horizon_ms == NOW + HOUR


def test_tombstones_outlast_their_horizon_while_a_replica_is_out_of_sync() -> None:
    log = _log(delete_retention_ms=HOUR)
    append(log, b"a", key=b"x")
    append(log, None, key=b"x")
    left = []
    for hours, behind in (0, True), (2, True), (4, False):
        log.replica_is_behind = behind
        append(log, b"b", key=b"y")
        settle(log)
        compact(log, NOW + hours * HOUR)
        left.append(records_of(log))
    assert left == [{1: None, 2: b"b"}, {1: None, 3: b"b"}, {4: b"b"}]


def test_nothing_unsynced_above_the_watermark_or_in_the_active_segment_is_touched() -> None:
    log = _log()
    for number in range(12):
        append(log, b"%d" % number * 100, key=b"x")
    everything = records_of(log)
    compact(log, NOW)
    assert records_of(log) == everything
    log.sync()
    compact(log, NOW)
    assert records_of(log) == everything
    log.advance_high_watermark(4)
    compact(log, NOW)
    assert max(everything.keys() - records_of(log).keys(), default=-1) < 4


def test_a_log_is_compacted_only_when_it_is_dirty_enough_or_overdue() -> None:
    log = _log(min_cleanable_dirty_ratio=0.6)
    for number in range(10):
        append(log, b"%d" % number * 30, key=b"%d" % number)
    settle(log)
    compact(log, NOW)
    append(log, b"x" * 100, key=b"1")
    settle(log)
    assert compact(log, NOW) == 0
    assert 1 in records_of(log)
    log.update_config(
        LogConfig(compact=True, segment_bytes=700, min_cleanable_dirty_ratio=0.6, max_compaction_lag_ms=HOUR)
    )
    assert compact(log, NOW) == 0
    compact(log, NOW + HOUR + 1)
    assert 1 not in records_of(log)


def test_young_records_are_left_alone() -> None:
    log = _log(min_compaction_lag_ms=HOUR)
    append(log, b"a", key=b"x")
    append(log, b"b", key=b"x")
    settle(log)
    compact(log, NOW + HOUR - 1)
    assert len(records_of(log)) == 2
    compact(log, NOW + HOUR + 1)
    assert records_of(log) == {1: b"b"}


def test_appends_and_rolls_between_the_steps_of_a_compaction_are_safe_and_a_truncation_ends_it() -> None:
    log = _log()
    for number in range(12):
        append(log, b"%d" % number * 60, key=b"x")
    settle(log)
    for number, _ in enumerate(compaction(log, NOW)):
        append(log, b"new", key=b"n%d" % number)
    records = records_of(log)
    assert [offset for offset in records if offset < 12] == [11]
    assert sorted(records)[1:] == list(range(12, log.end_offset))
    settle(log)
    expected = records_of(log)
    steps = compaction(log, NOW)
    next(steps)
    log.truncate(log.end_offset - 1)
    assert list(steps) == [] or records_of(log).keys() <= expected.keys()
    assert records_of(log).keys() == expected.keys() - {max(expected)}


def test_a_swap_that_fails_half_way_ends_this_start_and_the_next_one_finishes_it() -> None:
    disk = MemoryDisk()
    log = _log(disk)
    for number in range(12):
        append(log, b"%d" % number * 60, key=b"x")
    settle(log)
    disk.fail("link", ".swap", errno.EIO)
    with pytest.raises(StorageError):
        compact(log, NOW)
    with pytest.raises(StorageError):
        append(log, b"y", key=b"y")
    log.close(clean=False)
    disk.crash_process()
    again = _log(disk)
    # the first group was decided, the others had not begun
    assert min(records_of(again)) == list(again.segments)[1] > 0
    compact(again, NOW)
    assert records_of(again) == {11: b"11" * 60}
    assert again.end_offset == 12


def test_compact_and_delete_together_remove_old_segments_too() -> None:
    log = _log(delete=True, retention_ms=HOUR, segment_bytes=200)
    append(log, b"a" * 100, key=b"x", timestamp=NOW - 2 * HOUR)
    settle(log)
    append(log, b"b", key=b"y")
    settle(log)
    compact(log, NOW)
    log.apply_retention(NOW)
    assert records_of(log) == {1: b"b"}
    assert log.start_offset == 1


def _snapshots(disk: MemoryDisk) -> dict[int, str]:
    return {int(name[-29:-9]): name for name in disk.names if name.endswith(".snapshot")}


def _with_a_producer_in_each_segment(disk: MemoryDisk) -> Log:
    log = _log(disk)
    for number in range(20):
        append(log, b"v", key=b"x", producer=(number, 0, 0))
        settle(log)
    return log


def test_the_producer_snapshots_of_merged_segments_are_removed() -> None:
    disk = MemoryDisk()
    log = _with_a_producer_in_each_segment(disk)
    compact(log, NOW)
    assert 2 < len(log.segments) < 10
    assert sorted(_snapshots(disk)) == log.producer_snapshots.offsets == list(log.segments)[1:]


@pytest.mark.plain_build
def test_a_start_removes_the_snapshots_that_a_compaction_has_left(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = MemoryDisk()
    log = _with_a_producer_in_each_segment(disk)
    monkeypatch.setattr("logeion.log.cleaner.passes.drop_orphaned_snapshots", lambda *arguments: None)
    compact(log, NOW)
    append(log, b"v", key=b"x", producer=(20, 0, 0))
    log.close()
    assert len(_snapshots(disk)) == 21
    again = _log(disk)
    assert sorted(_snapshots(disk)) == [*list(again.segments)[1:], again.end_offset]
    assert len(again.producer_states) == 21


@pytest.mark.plain_build
def test_verify_accepts_an_epoch_whose_first_batch_is_compacted_away(tmp_path: Path) -> None:
    log = open_log(None, tmp_path / "t-0", compact=True)
    log.become_leader(6)
    append(log, b"stays", key=b"a")
    log.become_leader(7)
    for value in (b"goes", b"stays"):
        append(log, value, key=b"b")
    settle(log)
    compact_as_0_4_0(log)
    assert [header.base_offset for header, _data in batches_of(log)] == [0, 2]
    log.close()
    assert verify_log_directory(tmp_path / "t-0").problems == []
