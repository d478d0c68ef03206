"""What the files beside a log say about removed records does not count for the records that take their place."""

from __future__ import annotations

from itertools import count

import pytest

from logeion.log.formats import checkpoints, names
from logeion.log.log import Log
from logeion.log.repair import mending
from tests.harness.disk import Crash
from tests.log.disk import MemoryDisk
from tests.log.test_reset_crashes import after_crashes
from tests.log.world import DIRECTORY, NOW, append, compact, open_log, records_of, settle

END = 8
CUTS = pytest.mark.parametrize(
    ("cut", "offset"), [(Log.clear_and_start_at, 0), (Log.clear_and_start_at, 2), (Log.truncate, 3)]
)


def open_compacted(disk: MemoryDisk) -> Log:
    return open_log(disk, compact=True, delete=False, min_cleanable_dirty_ratio=0.0, delete_retention_ms=10)


def fill_and_compact(disk: MemoryDisk) -> Log:
    log = open_compacted(disk)
    log.become_leader(1)
    for offset in range(END):
        append(log, b"old", key=b"%d" % offset)
    settle(log)
    compact(log, NOW)
    return log


def delete_key(log: Log) -> None:
    append(log, b"deleted", key=b"gone")
    append(log, None, key=b"gone")


def expire_tombstones(log: Log) -> set[bytes | None]:
    """Grow past the old end before the next compaction. Returns the values that are left."""
    for now_ms in (NOW, NOW + 100):
        append(log, *[b"new"] * END)
        settle(log)
        compact(log, now_ms)
    return set(records_of(log).values())


@CUTS
def test_a_key_that_is_deleted_after_a_cut_stays_deleted(cut, offset: int) -> None:
    log = fill_and_compact(disk := MemoryDisk())
    log.store.files.sync_all(str(DIRECTORY))
    cut(log, offset)
    delete_key(log)
    append(log, *[b"new"] * END)
    for found in [*map(open_compacted, after_crashes(disk)), log]:
        if found.end_offset > END:
            assert expire_tombstones(found) <= {b"old", b"new"}


@pytest.mark.second_tier
@CUTS
def test_a_crash_during_a_cut_loses_no_earlier_record_and_brings_no_key_back(cut, offset: int) -> None:
    images = {}
    for steps in count():
        log = fill_and_compact(disk := MemoryDisk())
        disk.crash_at = disk.steps + steps
        try:
            cut(log, offset)
            break
        except Crash:
            images |= {left.image(): left for left in after_crashes(disk)}
    for log in map(open_compacted, images.values()):
        assert log.end_offset >= offset
        assert list(records_of(log)) == list(range(log.start_offset, log.end_offset))
        log.become_leader(2)
        delete_key(log)
        assert expire_tombstones(log) <= {b"old", b"new"}


def test_a_start_drops_the_checkpoint_that_an_earlier_release_has_kept_through_a_reset() -> None:
    log = fill_and_compact(disk := MemoryDisk())
    log.clear_and_start_at(0)
    log.store.replace_file(names.CLEANER, checkpoints.encode_offset_checkpoint(END), durable=True)
    delete_key(log)
    log.close()
    assert expire_tombstones(open_compacted(disk)) == {b"new"}


def test_a_cut_above_the_compacted_records_causes_no_compaction() -> None:
    log = fill_and_compact(disk := MemoryDisk())
    append(log, b"uncommitted")
    log.truncate(END)
    before = disk.steps
    compact(log, NOW)
    assert disk.trace[before:] == []


@CUTS
def test_a_segment_that_is_lost_after_a_cut_is_not_taken_for_compaction(cut, offset: int) -> None:
    log = fill_and_compact(MemoryDisk())
    cut(log, offset)
    log.become_leader(2)
    for _ in range(3):
        append(log, b"new")
        settle(log)
    log.store.unlink(names.segment_stem(offset + 1) + names.LOG)
    assert [hole.start for hole in mending.scrub_whole_log(log.store, log.config).holes] == [offset + 1]


def test_a_start_lowers_a_recovery_point_above_the_end() -> None:
    log = open_log(disk := MemoryDisk())
    log.become_leader(1)
    append(log, b"kept")
    size = log.active_segment.size
    append(log, b"removed")
    log.close()
    disk.names[log.store.file_path(log.active_segment.name + names.LOG)].cut(size)
    disk.sync_all(str(DIRECTORY))
    append(open_log(disk), b"never synced")
    disk.crash_host("zeroed", "kept")
    assert records_of(open_log(disk)) == {0: b"kept"}


def test_a_truncation_syncs_the_synced_end_that_a_killed_process_has_lowered() -> None:
    log = open_log(disk := MemoryDisk())
    log.become_leader(1)
    append(log, b"kept")
    append(log, b"removed")
    log.sync()
    log.durability.advance_saved_synced_end()
    disk.sync_all(str(DIRECTORY))
    disk.names[log.store.file_path(names.SYNCED_END)].write(0, checkpoints.encode_synced_end(1))
    disk.crash_process()
    log = open_log(disk)
    log.truncate(1)
    disk.crash_host("lost", "kept")
    found = Log.open(DIRECTORY, log.config, files=disk, now_ms=NOW, replicated=True)
    assert records_of(found) == {0: b"kept"}


def test_a_power_cut_does_not_bring_back_the_checkpoint_that_a_start_has_dropped() -> None:
    log = fill_and_compact(disk := MemoryDisk())
    log.clear_and_start_at(0)
    log.store.replace_file(names.CLEANER, checkpoints.encode_offset_checkpoint(END), durable=True)
    log.store.replace_file(names.GAPS_END, checkpoints.encode_synced_end(END), durable=True)
    disk.sync_all(str(DIRECTORY))
    disk.crash_process()
    delete_key(log := open_compacted(disk))
    append(log, *[b"new"] * END)
    disk.crash_host("kept", "lost")
    log = open_compacted(disk)
    assert log.end_offset > END
    assert expire_tombstones(log) == {b"new"}


def test_a_start_syncs_the_checkpoint_that_a_killed_truncation_has_dropped(monkeypatch) -> None:
    log = fill_and_compact(disk := MemoryDisk())
    disk.sync_all(str(DIRECTORY))
    rename = disk.rename

    def rename_and_die(source, target):
        rename(source, target)
        if target.endswith(names.CLEANER):
            raise Crash

    with monkeypatch.context() as patch, pytest.raises(Crash):
        patch.setattr(disk, "rename", rename_and_die)
        log.truncate(3)
    disk.crash_process()
    delete_key(log := open_compacted(disk))
    append(log, *[b"new"] * END)
    disk.crash_host("kept", "lost")
    assert b"deleted" not in expire_tombstones(open_compacted(disk))
