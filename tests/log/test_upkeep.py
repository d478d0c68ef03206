"""When a log closes its active segment by time, and what leaves it once compaction has emptied a segment."""

from __future__ import annotations

import os
from itertools import pairwise

from logeion.log.cleaner.compaction import QUIET_MS
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.records import Record, build_batch
from tests.log.disk import MemoryDisk
from tests.log.world import DIRECTORY, NOW, append, batches_of, compact, find_offset, open_log, records_of, settle

HOUR = 3_600_000
DAY = 24 * HOUR
_OPTIONS = {"compact": True, "timestamp_after_max_ms": 100 * DAY}


def _log(disk: MemoryDisk, **changes: object) -> Log:
    options = {**_OPTIONS, "segment_bytes": 400, "min_cleanable_dirty_ratio": 0.0, **changes}
    log = open_log(disk, **options)  # type: ignore[arg-type]
    log.become_leader(0)
    return log


def _emptied(disk: MemoryDisk) -> Log:
    """A log whose first segment has lost all of its records to compaction; its producer's last batch stays."""
    log = _log(disk, retention_ms=DAY)
    append(log, b"a" * 300, key=b"x", producer=(7, 0, 0))
    settle(log)
    append(log, b"b" * 300, key=b"x")
    settle(log)
    compact(log, NOW)
    headers = [header for header, _ in batches_of(log)]
    assert [header.count for header in headers] == [0, 1]
    return log


def test_a_batch_that_compaction_empties_keeps_its_newest_timestamp() -> None:
    log = _emptied(MemoryDisk())
    assert batches_of(log)[0][0].max_timestamp == NOW
    # its time finds no record: the one after it is the first, and the newest
    assert find_offset(log, NOW) == (1, NOW, 0)
    assert find_offset(log, -3) == (1, NOW, 0)


def test_retention_goes_on_over_a_segment_that_compaction_has_emptied() -> None:
    log = _emptied(MemoryDisk())
    log.update_config(LogConfig(compact=True, retention_ms=DAY, segment_bytes=400))
    log.apply_retention(NOW + DAY - 1)
    assert log.start_offset == 0
    log.apply_retention(NOW + DAY + 1)
    assert log.start_offset == 2


def test_a_segment_without_any_timestamp_is_as_old_as_its_last_write() -> None:
    """What an earlier release left of a compacted segment: a batch with neither records nor a time."""
    disk = MemoryDisk()
    log = _emptied(disk)
    log.close()
    name = f"{DIRECTORY}/{0:020d}"
    header = read_header(disk.names[name + ".log"].data)
    old = build_batch(
        [], base_offset=0, last_offset=0, leader_epoch=0, producer_id=7, producer_epoch=0, base_sequence=0
    )
    assert len(old) == header.size
    disk.names[name + ".log"].data[:] = old
    disk.names[name + ".log"].modified_ms = NOW + HOUR
    disk.names[name + ".timeindex"].data[:] = b""
    log = _log(disk, retention_ms=DAY)
    log.advance_high_watermark(log.end_offset)
    log.apply_retention(NOW + DAY + 1)
    assert log.start_offset == 0
    log.apply_retention(NOW + DAY + HOUR + 1)
    assert log.start_offset == 2


def test_compaction_does_not_make_a_segment_without_timestamps_younger() -> None:
    disk = MemoryDisk()
    disk.now_ms = NOW
    log = _log(disk, retention_ms=DAY)
    for value in (b"a", b"b"):
        data = build_batch([Record(0, -1, b"x", value)])
        log.append(data, read_header(data), epoch=0, now_ms=NOW)
    settle(log)
    disk.now_ms = NOW + DAY
    compact(log, NOW + DAY)
    assert records_of(log) == {1: b"b"}
    log.apply_retention(NOW + DAY + 1)
    assert log.start_offset == 2


def test_real_files_tell_when_they_were_written_last(tmp_path) -> None:
    files = Files()
    fd = files.open(str(tmp_path / "file"), os.O_RDWR | os.O_CREAT)
    files.set_modified_ms(fd, NOW)
    assert files.modified_ms(fd) == NOW
    files.close(fd)


def test_max_compaction_lag_closes_the_active_segment_when_a_later_record_comes() -> None:
    log = _log(MemoryDisk(), segment_bytes=10_000, max_compaction_lag_ms=HOUR)
    append(log, b"a", key=b"x")
    append(log, b"b", key=b"x", timestamp=NOW + HOUR)
    assert len(log.segments) == 1
    append(log, b"c", key=b"x", timestamp=NOW + HOUR + 1)
    assert list(log.segments) == [0, 2]
    # a topic that is not compacted minds segment.ms alone
    log.update_config(LogConfig(max_compaction_lag_ms=HOUR, segment_bytes=10_000, timestamp_after_max_ms=DAY))
    append(log, b"c", key=b"x", timestamp=NOW + HOUR * 3)
    assert list(log.segments) == [0, 2]


def test_max_compaction_lag_closes_the_active_segment_although_nothing_is_written_any_more() -> None:
    log = _log(MemoryDisk(), segment_bytes=10_000, max_compaction_lag_ms=HOUR, min_cleanable_dirty_ratio=1.0)
    append(log, b"secret", key=b"x")
    append(log, None, key=b"x")
    log.sync()
    log.advance_high_watermark(log.end_offset)
    compact(log, NOW + HOUR)
    assert list(log.segments) == [0]
    compact(log, NOW + HOUR + 1)
    assert list(log.segments) == [0, 2] and len(records_of(log)) == 2
    # only what is synced is compacted, so the next turn does it
    log.sync()
    compact(log, NOW + HOUR + 1)
    assert records_of(log) == {1: None}


def test_old_records_that_are_loaded_into_a_topic_do_not_have_it_compacted_again_and_again() -> None:
    disk = MemoryDisk()
    log = _log(disk, segment_bytes=10_000, max_compaction_lag_ms=HOUR)
    for seconds in range(0, 60, 10):
        disk.now_ms = NOW + DAY + seconds * 1_000
        append(log, b"a", key=b"x", timestamp=NOW)
        compact(log, disk.now_ms + 9_000)
    assert list(log.segments) == [0]
    compact(log, disk.now_ms + QUIET_MS + 1)
    assert list(log.segments) == [0, 6]


def test_the_jitter_of_segment_ms_differs_from_segment_to_segment_and_is_a_part_of_it() -> None:
    log = _log(MemoryDisk(), compact=False, segment_bytes=10**6, segment_ms=HOUR, segment_jitter_ms=HOUR // 2)
    lengths = []
    for minute in range(3_000):
        before = len(log.segments)
        append(log, b"a", timestamp=NOW + minute * 60_000)
        if len(log.segments) > before:
            lengths.append(minute)
    spans = [two - earlier for earlier, two in pairwise(lengths)]
    assert all(30 <= span <= 61 for span in spans)
    assert len(set(spans)) > 10


def test_a_jitter_as_long_as_segment_ms_does_not_begin_a_segment_with_each_record() -> None:
    log = _log(MemoryDisk(), compact=False, segment_bytes=10**6, segment_ms=HOUR, segment_jitter_ms=HOUR)
    for second in range(10):
        append(log, b"a", timestamp=NOW + second)
    assert len(log.segments) == 1


def test_a_jitter_longer_than_the_wait_for_compaction_does_not_either() -> None:
    log = _log(
        MemoryDisk(), segment_bytes=10**6, segment_ms=7 * DAY, segment_jitter_ms=DAY, max_compaction_lag_ms=HOUR // 60
    )
    for millisecond in range(10):
        append(log, b"a", key=b"x", timestamp=NOW + millisecond)
    assert len(log.segments) == 1
