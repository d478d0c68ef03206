"""A new log waits for the disk only when its first record must be durable; until then a start can do without its files.

That no crash in between does harm is shown by tests/log/test_crash_points.py.
"""

from __future__ import annotations

import contextlib
import errno

import pytest

from logeion.log.formats import checkpoints, names
from logeion.log.formats.epochs import EpochCache, is_append_only_change
from logeion.log.log import Log
from logeion.log.restart.opening import is_young
from logeion.log.restart.snapshots import SLOW_BATCHES
from logeion.wire.errors import MalformedError, StorageError
from tests.log.disk import MemoryDisk
from tests.log.world import DIRECTORY, NOW, TOPIC_ID, append, open_log, records_of

LOG_FILE = f"{DIRECTORY}/{0:020d}.log"
WHOLE = checkpoints.encode_topic_id(TOPIC_ID)


def synced(disk: MemoryDisk) -> list[str]:
    return [what for what in disk.trace if what.startswith("sync")]


def test_a_new_log_is_led_without_a_sync_and_durable_with_its_first_record() -> None:
    disk = MemoryDisk()
    log = open_log(disk)
    log.become_leader(1)
    append(log, b"first")
    assert synced(disk) == []
    assert log.sync() == 1
    assert synced(disk) == [
        f"sync {LOG_FILE}",
        f"sync {DIRECTORY}/{names.METADATA}",
        f"sync_dir {DIRECTORY}",
        "sync_dir /data",
    ]
    log.become_leader(2)
    append(log, b"second")
    log.sync()
    assert synced(disk)[4:] == [f"sync {LOG_FILE}"]


@pytest.mark.parametrize("before", ["nothing", "a crash of the process", "a sync of the names"])
def test_the_first_synced_record_survives_a_power_cut_together_with_its_topic_id(before: str) -> None:
    """Node takes a directory without an id for that of a deleted topic of the same name, and removes it."""
    disk = MemoryDisk()
    log = open_log(disk)
    if before == "a crash of the process":
        disk.crash_process()
        log = open_log(disk)
    elif before == "a sync of the names":
        log.store.sync_directory()
    log.become_leader(1)
    append(log, b"first")
    log.sync()
    assert "sync_dir /data" in synced(disk)
    disk.crash_host("lost", "lost")
    assert disk.read_file(f"{DIRECTORY}/{names.METADATA}", 100) == WHOLE
    assert records_of(open_log(disk)) == {0: b"first"}


def rolled() -> tuple[MemoryDisk, Log]:
    disk = MemoryDisk()
    log = open_log(disk)
    log.become_leader(1)
    append(log, b"first")
    log.roll()
    append(log, b"second")
    return disk, log


def test_a_roll_and_its_recovery_point_sync_only_through_the_handle() -> None:
    disk, log = rolled()
    handle = log.prepare_sync()
    assert synced(disk) == []
    handle.run()
    by_handle = synced(disk)
    log.on_synced(handle)
    assert synced(disk) == by_handle and not disk.exists(f"{DIRECTORY}/{names.ROLLED}")
    disk.crash_host("lost", "kept")
    assert log.store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point).offset == 2
    assert log.store.read_decoded(names.EPOCHS, EpochCache.decode).entries == [(1, 0)]
    assert log.store.read_small_file(names.METADATA, 100) == WHOLE


def test_a_power_cut_that_keeps_only_the_second_segment_leaves_no_gap() -> None:
    disk, log = rolled()
    disk.fdatasync(log.active_segment.fd)
    disk.crash_host("lost", "kept")
    assert log.store.read_small_file(names.RECOVERY_POINT, 100) == b""
    assert open_log(disk).end_offset == 0


def test_the_recovery_point_waits_for_an_epoch_that_began_during_its_sync() -> None:
    disk, log = rolled()
    handle = log.prepare_sync()
    handle.run()
    log.become_leader(2)
    log.on_synced(handle)
    assert log.durability.recovery_point == 0
    append(log, b"third")
    log.sync()
    assert log.durability.recovery_point == 3
    disk.crash_host("lost", "kept")
    assert open_log(disk).leader_epoch_cache.entries == [(1, 0), (2, 2)]


def test_the_recovery_point_does_not_pass_a_truncation_during_its_sync() -> None:
    _, log = rolled()
    handle = log.prepare_sync()
    log.truncate(1)
    append(log, b"other")
    handle.run()
    log.on_synced(handle)
    assert log.store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point).offset == 0


@pytest.mark.parametrize("name", [names.EPOCHS, names.RECOVERY_POINT])
def test_a_small_file_that_cannot_be_synced_only_keeps_the_recovery_point_low(name: str) -> None:
    disk, log = rolled()
    disk.fail("sync", name, errno.EIO)
    with pytest.raises(StorageError, match=name):
        log.sync()
    assert (log.fatal_error, log.synced_end_offset, log.durability.recovery_point) == (None, 2, 0)
    log.roll()
    log.sync()
    disk.crash_host("lost", "kept")
    assert log.store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point).offset == 2
    assert log.store.read_decoded(names.EPOCHS, EpochCache.decode).entries == [(1, 0)]


def test_a_young_log_opens_and_begins_an_epoch_without_a_sync() -> None:
    disk = MemoryDisk()
    for epoch in range(3):
        assert is_young(disk, str(DIRECTORY))
        log = open_log(disk)
        log.become_leader(epoch)
        append(log, b"v")
        disk.crash_process()
    assert synced(disk) == []
    open_log(disk).roll()
    assert not is_young(disk, str(DIRECTORY))


@pytest.mark.parametrize("left", [b"", bytes(len(WHOLE)), WHOLE[:5], WHOLE[:30], WHOLE[:-1]])
def test_a_topic_id_that_a_host_crash_has_torn_is_written_again(left: bytes) -> None:
    disk = MemoryDisk()
    open_log(disk).close(clean=False)
    disk.crash_process()
    disk.replace_file(f"{DIRECTORY}/{names.METADATA}", left, durable=True)
    open_log(disk).close(clean=False)
    assert disk.read_file(f"{DIRECTORY}/{names.METADATA}", 100) == WHOLE


@pytest.mark.parametrize("damaged", [b"version: 1", b"what", WHOLE + b"x", WHOLE.replace(b"version", b"versiom")])
def test_a_topic_id_that_no_crash_has_torn_is_an_error(damaged: bytes) -> None:
    disk = MemoryDisk()
    log = open_log(disk)
    log.close(clean=False)
    disk.crash_process()
    disk.replace_file(f"{DIRECTORY}/{names.METADATA}", damaged, durable=True)
    with pytest.raises(StorageError, match=r"not a partition\.metadata file"):
        Log.open(DIRECTORY, log.config, files=disk, now_ms=NOW, topic_id=TOPIC_ID)


@pytest.mark.parametrize("known", range(22))
def test_epochs_that_are_half_written_in_place_are_never_taken_for_others(known: int) -> None:
    entries = [(epoch, 1234 * epoch) for epoch in range(known + 1)]
    old, new = EpochCache(entries[:-1]).encode(), EpochCache(entries).encode()
    assert is_append_only_change(new, old) == (known != 9), "the tenth entry moves all others by a digit"
    assert not is_append_only_change(old, new)
    for written in range(len(new) if is_append_only_change(new, old) else 0):
        with contextlib.suppress(MalformedError):
            assert EpochCache.decode(new[:written] + old[written:]).entries == entries[:-1]


def test_many_quick_restarts_leave_the_next_start_little_to_read_and_to_write_again() -> None:
    disk = MemoryDisk()
    for epoch in range(25):
        log = open_log(disk)
        assert log.end_offset - max(log.producer_snapshots.offsets, default=0) < SLOW_BATCHES
        assert log.end_offset - log.durability.saved_end <= 20
        log.become_leader(epoch)
        for _ in range(20):
            append(log, b"small")
            log.sync()
        disk.crash_process()
