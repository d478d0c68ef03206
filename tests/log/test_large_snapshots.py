"""A snapshot of many producers is written in steps, while the log goes on."""

from __future__ import annotations

import errno

import pytest
from msgspec.structs import replace

from logeion.log.checks.verify import verify_log_directory
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.log.disk import MemoryDisk
from tests.log.world import NOW, append, open_log, settle


@pytest.fixture
def log(monkeypatch: pytest.MonkeyPatch) -> Log:
    """A log that has just rolled at offset 20, with ten producers."""
    monkeypatch.setattr("logeion.log.formats.producer_snapshot.PIECE_PRODUCERS", 3)
    log = open_log(MemoryDisk(), segment_bytes=1 << 20)
    log.become_leader(1)
    log.producer_state.enable_chunked_snapshots()
    for number in range(20):
        append(log, b"v", producer=(number % 10, 0, number // 10))
    settle(log)
    return log


def write_pieces(log: Log, most: int = 1000) -> None:
    for _ in range(most):
        if log.producer_snapshots.pending:
            log.producer_snapshots.write_next_chunk(log.segments)


def snapshot_files(log: Log) -> list[str]:
    return [entry.name for entry in log.store.list_entries() if names.SNAPSHOT in entry.name]


def test_the_snapshot_has_the_state_as_of_its_offset(log: Log) -> None:
    expected, steps = log.producer_states.encode_snapshot(), 0
    while log.producer_snapshots.pending:
        append(log, b"v", producer=(9, 0, 2 + steps))
        write_pieces(log, 1)
        steps += 1
    assert steps > 4
    assert [log.store.read_small_file(name, 1 << 20) for name in snapshot_files(log)] == [expected]


def test_a_truncation_gives_the_snapshot_up(log: Log) -> None:
    write_pieces(log, 6)
    assert snapshot_files(log)
    log.truncate(5)
    assert (log.producer_snapshots.pending, snapshot_files(log), len(log.producer_states)) == ([], [], 5)


def test_a_full_disk_gives_the_snapshot_up(log: Log) -> None:
    log.store.files.fail("write", names.SNAPSHOT, errno.ENOSPC)
    with pytest.raises(StorageError):
        write_pieces(log)
    assert (log.producer_snapshots.pending, snapshot_files(log)) == ([], [])


def test_deleted_segments_stay_until_a_snapshot_has_their_producers(log: Log) -> None:
    disk = log.store.files
    log.delete_records_before(20)
    write_pieces(log, 6)
    disk.crash_process()
    log = open_log(disk)
    log.producer_state.enable_chunked_snapshots()
    log.apply_retention(NOW)
    assert list(log.segments) == [0, 20]
    write_pieces(log)
    log.apply_retention(NOW)
    assert list(log.segments) == [20]
    disk.crash_process()
    assert len(open_log(disk).producer_states) == 10


@pytest.mark.parametrize("full", [False, True])
def test_a_snapshot_that_was_given_up_is_written_when_its_records_are_deleted(log: Log, full: bool) -> None:
    disk = log.store.files
    log.producer_snapshots.cancel_pending()
    if full:
        disk.fail("write", names.SNAPSHOT, errno.ENOSPC)
    log.delete_records_before(20)
    assert list(log.segments) == [20]
    write_pieces(log)
    disk.crash_process()
    assert len(open_log(disk).producer_states) == 10


def test_local_retention_on_a_full_disk_removes_the_segments_before_the_last_snapshot(log: Log) -> None:
    write_pieces(log)
    log.set_tier_id("a" * 32)
    append(log, b"v")
    settle(log)
    log.producer_snapshots.cancel_pending()
    log.update_config(replace(log.config, local_retention_bytes=0))
    log.tier.allow_local_delete_below(21)
    log.store.files.fail("write", names.TEMPORARY, errno.ENOSPC, times=100)
    log.apply_retention(NOW)
    assert list(log.segments) == [20, 21]
    log.store.files.heal()
    log.apply_retention(NOW)
    assert list(log.segments) == [21]


def test_an_old_snapshot_that_a_power_cut_has_torn_is_no_damage(log: Log) -> None:
    disk = log.store.files
    append(log, b"v")
    settle(log)
    write_pieces(log)
    append(log, b"v")
    settle(log)
    disk.crash_host("torn", "kept")
    open_log(disk).close()
    assert verify_log_directory(log.store.directory, disk).problems == []
