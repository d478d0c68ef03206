"""A volume is lost and mounted again, while its host keeps running. ``test_crash_points`` does so at every step."""

from __future__ import annotations

import errno

import pytest

from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.log.repair import mending
from logeion.log.restart.opening import is_young, needs_slow_recovery
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.world import DIRECTORY, NOW, append, records_of

pytestmark = pytest.mark.second_tier

SEGMENT = f"{DIRECTORY}/{names.segment_stem(0)}{names.LOG}"
SYNCED = [b"first", b"second", b"third"]


def open_on(disk: MemoryDisk, flush: str = "ack", *, replicated: bool = False) -> Log:
    config = LogConfig(flush=flush, index_interval_bytes=100)
    return Log.open(DIRECTORY, config, files=disk, now_ms=NOW, replicated=replicated)


def fill_volume(flush: str = "ack", *, has_id: bool = True) -> tuple[MemoryDisk, Log]:
    disk = MemoryDisk()
    disk.device.is_remote = True
    if not has_id:
        disk.mount_id = lambda path: ""
    log = open_on(disk, flush)
    log.become_leader(1)
    for value in SYNCED:
        append(log, value)
    log.advance_high_watermark(log.sync())
    disk.sync_all(str(DIRECTORY))
    return disk, log


@pytest.mark.parametrize("replicated", [False, True])
@pytest.mark.parametrize("has_id", [True, False])
@pytest.mark.parametrize("arrived", [0, 30, 100], ids=["nothing", "half a header", "half a batch"])
def test_zeros_in_place_of_an_unacknowledged_batch_are_truncated(arrived: int, has_id: bool, replicated: bool) -> None:
    disk, log = fill_volume(has_id=has_id)
    at = log.active_segment.size + arrived
    append(log, b"x" * 200)
    disk.names[SEGMENT].write(at, bytes(log.active_segment.size - at))
    disk.crash_host("kept", "kept")
    log = open_on(disk, replicated=replicated)
    append(log, b"next")
    assert list(records_of(log).values()) == [*SYNCED, b"next"]
    assert not needs_slow_recovery(disk, str(DIRECTORY))


@pytest.mark.parametrize("replicated", [False, True])
@pytest.mark.parametrize("crash", HOST_CRASHES)
def test_committed_records_may_be_lost_with_flush_os(crash: tuple[str, str], replicated: bool) -> None:
    disk, log = fill_volume("os")
    for _ in range(4):
        append(log, b"x" * 200)
    log.advance_high_watermark(log.end_offset)
    disk.names[log.store.file_path(names.STATE)].sync()
    disk.crash_host(*crash)
    assert list(records_of(open_on(disk, "os", replicated=replicated)).values())[:3] == SYNCED


@pytest.mark.parametrize("value", SYNCED)
def test_a_flipped_bit_in_an_acknowledged_record_is_refused_until_the_loss_is_accepted(value: bytes) -> None:
    disk, log = fill_volume()
    disk.crash_host("lost", "kept")
    data = disk.names[SEGMENT].data
    data[data.index(value)] ^= 1
    for _ in range(2):
        with pytest.raises(DamageError, match="in synced records"):
            open_on(disk)
    mending.remove_damaged_batches(Store(disk, str(DIRECTORY)), log.config)
    assert list(records_of(open_on(disk)).values()) == [other for other in SYNCED if other != value]


@pytest.mark.parametrize("has_id", [True, False])
def test_zeros_in_place_of_acknowledged_records_are_refused(has_id: bool) -> None:
    disk, log = fill_volume(has_id=has_id)
    at = log.segment_and_position_of(2)[1]
    disk.names[SEGMENT].write(at, bytes(log.active_segment.size - at))
    disk.crash_host("kept", "kept")
    with pytest.raises(DamageError):
        open_on(disk)


@pytest.mark.parametrize("replicated", [False, True])
@pytest.mark.parametrize("rebooted", [False, True])
def test_damage_below_the_synced_end_is_refused(rebooted: bool, replicated: bool) -> None:
    disk, log = fill_volume("interval")
    log.durability.advance_saved_synced_end()
    disk.device.is_remote = not rebooted
    disk.crash_host("kept", "kept")
    disk.names[SEGMENT].data[-3] ^= 1
    with pytest.raises(DamageError):
        open_on(disk, "interval", replicated=replicated)


def test_a_process_crash_needs_no_sync_even_if_the_last_value_ends_in_zeros() -> None:
    disk, log = fill_volume()
    append(log, bytes(100))
    disk.crash_process()
    before = disk.steps
    assert open_on(disk).end_offset == 4
    assert not [step for step in disk.trace[before:] if step.startswith("sync")]


def test_a_log_of_an_earlier_release_gets_the_mount_id_at_its_first_start_with_room() -> None:
    disk, _ = fill_volume(has_id=False)
    del disk.mount_id
    disk.fail("write", names.RECOVERY_POINT, errno.ENOSPC)
    for _ in range(2):
        disk.crash_process()
        assert not needs_slow_recovery(disk, str(DIRECTORY)) and not is_young(disk, str(DIRECTORY))
        open_on(disk)
    disk.crash_host("lost", "lost")
    assert needs_slow_recovery(disk, str(DIRECTORY))


@pytest.mark.parametrize("rebooted", [False, True])
@pytest.mark.parametrize("copied", [30, 65], ids=["half a header", "half a batch"])
def test_a_copy_of_a_running_log_may_end_inside_a_batch(copied: int, rebooted: bool) -> None:
    disk, log = fill_volume()
    log.durability.advance_saved_synced_end()
    disk.names[SEGMENT].cut(log.segment_and_position_of(2)[1] + copied)
    disk.device.is_remote = not rebooted
    disk.crash_host("kept", "kept")
    assert list(records_of(open_on(disk)).values()) == SYNCED[:2]


@pytest.mark.parametrize("rebooted", [False, True])
@pytest.mark.parametrize("offset", range(len(SYNCED)))
def test_a_wrong_length_of_a_synced_batch_is_not_taken_for_the_end_of_a_copy(offset: int, rebooted: bool) -> None:
    disk, log = fill_volume()
    log.durability.advance_saved_synced_end()
    at = log.segment_and_position_of(offset)[1]
    disk.device.is_remote = not rebooted
    disk.crash_host("kept", "kept")
    disk.names[SEGMENT].data[at + 9] ^= 1
    with pytest.raises(DamageError, match="in synced records"):
        open_on(disk)
