"""A start after a power cut reads from the recovery point on, and trusts only what was synced with that point."""

from __future__ import annotations

import errno

import msgspec
import pytest

from logeion.log.checks.verify import verify_log_directory
from logeion.log.config import LogConfig
from logeion.log.formats import checkpoints, names
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.test_transactions import committed, end, leader, settle, write
from tests.log.world import DIRECTORY, NOW, append, find_offset

# The newest timestamp lies far below the recovery point, where only the time index knows it.
NEWEST_AT, NEWEST = 40, NOW + 10**6


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logeion.log.restart.durability.CHECKPOINT_BYTES", 100_000)
    monkeypatch.setattr("logeion.log.restart.snapshots.CHECKPOINT_BYTES", 10_000)


def opened(disk: MemoryDisk) -> Log:
    return Log.open(DIRECTORY, LogConfig(), files=disk, now_ms=NOW, replicated=True)


def grow(log: Log, until: int, size: int = 1000) -> None:
    for offset in range(log.end_offset, until):
        timestamp = NEWEST if offset == NEWEST_AT else NOW + offset
        append(log, bytes(size), timestamp=timestamp, producer=(offset // 100, 0, offset % 100))
        if offset % 10 == 9:
            log.sync()


def filled() -> tuple[MemoryDisk, Log]:
    log = opened(disk := MemoryDisk())
    log.become_leader(1)
    grow(log, 330)
    assert log.durability.recovery_point == 300
    return disk, log


def restart(disk: MemoryDisk) -> float:
    """Open the log and check it. Returns the share of the segment that the start has skipped."""
    inode, read, positions = disk.names[f"{DIRECTORY}/{0:020d}.log"], disk.read_exactly, list[int]()

    def reading(fd: int, size: int, at: int) -> bytes:
        if disk.size(fd) == len(inode.data):
            positions.append(at)
        return read(fd, size, at)

    disk.read_exactly = reading
    log = opened(disk)
    skipped = min(positions) / log.size
    log.advance_high_watermark(log.end_offset)
    assert (log.end_offset, len(log.producer_states), log.leader_epoch_cache.entries) == (330, 4, [(1, 0)])
    assert (log.active_segment.first_batch_max_timestamp(), log.active_segment.max_timestamp_and_offset()) == (
        NOW,
        (NEWEST, NEWEST_AT),
    )
    assert [find_offset(log, NOW + delta)[0] for delta in (7, 320)] == [7, NEWEST_AT]
    log.close()
    assert verify_log_directory(DIRECTORY, disk).problems == []
    return skipped


pytestmark = pytest.mark.plain_build


@pytest.mark.parametrize("crash", HOST_CRASHES)
def test_a_start_after_a_power_cut_skips_the_records_below_the_recovery_point(crash: tuple[str, str]) -> None:
    disk, _ = filled()
    for _ in range(2):
        disk.crash_host(*crash)
        assert restart(disk) > 0.8
        opened(disk)


@pytest.mark.parametrize("suffix", [names.INDEX, names.TIME_INDEX])
@pytest.mark.parametrize("damage", ["zeros", "short", "missing"])
def test_an_index_that_does_not_match_the_recovery_point_is_written_anew(suffix: str, damage: str) -> None:
    disk, log = filled()
    name = log.active_segment.name + suffix
    data = log.store.read_small_file(name, 1 << 20)
    log.store.replace_file(name, data[:24] + bytes(24) + data[48:] if damage == "zeros" else data[:24], durable=True)
    if damage == "missing":
        log.store.unlink(name)
    disk.crash_host("lost", "kept")
    assert restart(disk) == 0


def test_the_indexes_of_an_earlier_release_are_not_trusted() -> None:
    disk, log = filled()
    point = log.store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point)
    earlier = {"offset": point.offset, "boot_id": point.boot_id, "version": 0}
    log.store.replace_file(names.RECOVERY_POINT, msgspec.json.encode(earlier), durable=True)
    disk.crash_host("lost", "kept")
    assert restart(disk) == 0


@pytest.mark.second_tier
@pytest.mark.parametrize("crash", HOST_CRASHES)
@pytest.mark.parametrize("offset", [150, 280, 300])
def test_a_power_cut_brings_back_no_index_entry_of_truncated_records(offset: int, crash: tuple[str, str]) -> None:
    disk, log = filled()
    disk.sync_all(str(DIRECTORY))
    log.truncate(offset)
    grow(log, 330, size=700)
    disk.crash_host(*crash)
    restart(disk)


@pytest.mark.parametrize("crash", HOST_CRASHES)
@pytest.mark.parametrize("rolls_first", [False, True])
def test_a_roll_at_the_recovery_point_leaves_complete_indexes(rolls_first: bool, crash: tuple[str, str]) -> None:
    log = leader(disk := MemoryDisk())
    append(log, b"a")
    log.sync()
    if rolls_first:
        log.roll()
    log.advance_recovery_point()
    log.roll()
    disk.crash_host(*crash)
    assert leader(disk).segments[0].max_timestamp_and_offset() == (NOW, 0)


@pytest.mark.parametrize("crash", HOST_CRASHES)
def test_a_snapshot_that_reached_the_disk_before_an_abort_does_not_hide_the_abort(crash: tuple[str, str]) -> None:
    log = leader(disk := MemoryDisk())
    assert [write(log, 1), end(log, 1, False), write(log, -1), log.sync()] == [0, 1, 2, 3]
    disk.trace.clear()
    log.producer_state.write_snapshot(3)
    assert not [step for step in disk.trace if step.startswith("sync")]
    with log.store.open_for_reading(name := names.segment_stem(3) + names.SNAPSHOT) as fd:
        log.store.sync(fd, name)
    disk.crash_host(*crash)
    settle(log := leader(disk))
    assert committed(log) == [2]


@pytest.mark.parametrize("rolls", [False, True])
def test_an_abort_survives_a_failed_sync_of_its_index_and_a_process_crash(rolls: bool) -> None:
    log = leader(disk := MemoryDisk())
    assert [write(log, 1), end(log, 1, False), write(log, -1), log.sync()] == [0, 1, 2, 3]
    log.producer_state.write_snapshot(3)
    if rolls:
        log.roll()
    disk.fail("sync", names.TXN_INDEX, errno.EIO)
    with pytest.raises(StorageError):
        log.sync() if rolls else log.advance_recovery_point()
    disk.crash_process()
    evicted = disk.names[log.store.file_path(names.segment_stem(0) + names.TXN_INDEX)]
    evicted.data[:] = bytes(len(evicted.data))
    settle(log := leader(disk))
    assert committed(log) == [2]


def test_an_abort_survives_a_failed_sync_of_its_index_whose_pages_are_dropped() -> None:
    log = leader(disk := MemoryDisk())
    assert [write(log, 1), end(log, 1, False), write(log, -1), log.sync()] == [0, 1, 2, 3]
    log.roll()
    disk.fail("sync", names.TXN_INDEX, errno.EIO)
    (handle := log.prepare_sync()).run()
    evicted = disk.names[log.store.file_path(names.segment_stem(0) + names.TXN_INDEX)]
    written, evicted.data[:] = bytes(evicted.data), bytes(len(evicted.data))
    with pytest.raises(StorageError):
        log.on_synced(handle)
    assert any(written) and evicted.data == written
