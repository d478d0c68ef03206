"""A crash at any step of a reset leaves a log that a replica opens without a repair."""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Callable, Iterator
from itertools import count
from unittest import mock

import pytest

from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.harness.disk import Crash
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.world import DIRECTORY, NOW, append, records_of

START = 5


def replica(disk: MemoryDisk) -> Log:
    return Log.open(DIRECTORY, LogConfig(), files=disk, now_ms=NOW, replicated=True)


def filled(disk: MemoryDisk, base: int, end: int) -> Log:
    """A log from ``START`` to ``end``, whose first segment begins at ``base``."""
    log = replica(disk)
    log.clear_and_start_at(base)
    log.become_leader(1)
    for offset in range(base, end):
        if offset == START + 1:
            log.roll()
        append(log, b"old")
    log.sync()
    log.advance_high_watermark(end)
    log.delete_records_before(START)
    log.close()
    return replica(disk)


def after_crashes(disk: MemoryDisk) -> Iterator[MemoryDisk]:
    """What a crash of the process leaves, and each kind of power cut."""
    yield disk.fork()
    for crash in HOST_CRASHES:
        left = disk.fork()
        left.crash_host(*crash)
        yield left


@pytest.mark.second_tier
@pytest.mark.parametrize("offset", [2, 4, START, 6, 9])
@pytest.mark.parametrize(("base", "end"), [(START, START), (3, 8)], ids=["empty", "with deleted records"])
def test_a_crash_leaves_a_prefix_of_the_old_log_or_the_new_log(base: int, end: int, offset: int) -> None:
    seen = set()
    for steps in count():
        log = filled(disk := MemoryDisk(), base, end)
        disk.crash_at, allowed = disk.steps + steps, {(offset, offset)}
        try:
            log.clear_and_start_at(offset)
            done = True
        except Crash:
            done = False
            allowed.add((START, end))
            allowed |= {(start, cut) for start in (START, max(START, offset)) for cut in range(start + 1, end + 1)}
        for left in after_crashes(disk):
            if (image := (left.image(), done)) not in seen:
                seen.add(image)
                log = replica(left)
                assert (log.start_offset, log.end_offset) in allowed, steps
                assert list(records_of(log)) == list(range(log.start_offset, log.end_offset)), steps
                assert not left.exists(f"{DIRECTORY}/{names.LOWER_START}")
        if done:
            break


def test_a_start_that_completes_a_reset_may_crash_too() -> None:
    log = filled(interrupted := MemoryDisk(), 3, 8)
    interrupted.fail("create", names.segment_stem(2), errno.EIO)
    with pytest.raises(StorageError):
        log.clear_and_start_at(2)
    interrupted.heal()
    interrupted.sync_dir(str(DIRECTORY))
    images = {}
    for steps in count():
        disk = interrupted.fork()
        disk.crash_at = disk.steps + steps
        try:
            replica(disk)
            break
        except Crash:
            images |= {left.image(): left for left in after_crashes(disk)}
    assert {(log.start_offset, log.end_offset) for log in map(replica, images.values())} == {(2, 2)}


def killed_before_the_state_is_synced(change: Callable[[Log], object], *, tiered: bool = False) -> MemoryDisk:
    log = filled(disk := MemoryDisk(), 3, 8)
    if tiered:
        log.set_tier_id("a")
    log.state.persist_log_start(START)

    def sync(fd: int, name: str, honest=log.store.sync) -> None:
        if name == names.STATE:
            raise Crash
        honest(fd, name)

    with pytest.raises(Crash), mock.patch.object(log.store, "sync", sync):
        change(log)
    return disk.fork()


@pytest.mark.parametrize("tiered", [False, True])
def test_a_trim_that_is_repeated_after_a_kill_outlasts_a_power_cut(tiered: bool) -> None:
    disk = killed_before_the_state_is_synced(lambda log: log.delete_records_before(7), tiered=tiered)
    assert replica(disk).delete_records_before(7) == 7
    assert {replica(left).start_offset for left in after_crashes(disk)} == {7}


def test_only_a_full_disk_lets_a_log_open_with_an_unsynced_start() -> None:
    disk = killed_before_the_state_is_synced(lambda log: log.delete_records_before(7))
    disk.fail("sync", names.STATE, errno.EIO)
    with pytest.raises(StorageError):
        replica(disk)
    disk.fail("sync", names.STATE, errno.ENOSPC)
    log = replica(disk)
    assert log.start_offset == 7
    disk.fail("sync", names.STATE, errno.ENOSPC)
    with pytest.raises(StorageError):
        log.delete_records_before(7)
    assert log.delete_records_before(7) == 7
    assert {replica(left).start_offset for left in after_crashes(disk)} == {7}


def test_a_trim_that_a_start_has_synced_needs_no_room_for_a_new_file() -> None:
    disk = killed_before_the_state_is_synced(lambda log: log.delete_records_before(7))
    disk.capacity = disk.used()
    assert replica(disk).delete_records_before(7) == 7
    assert {replica(left).start_offset for left in after_crashes(disk)} == {7}


@pytest.mark.parametrize("flush", ["ack", "os"])
@pytest.mark.parametrize("full", [False, True])
@pytest.mark.parametrize("restarted", [False, True])
def test_an_interrupted_trim_outlasts_a_power_cut_in_a_log_that_was_never_synced(
    flush: str, full: bool, restarted: bool
) -> None:
    def opened(disk: MemoryDisk) -> Log:
        return Log.open(DIRECTORY, LogConfig(flush=flush), files=disk, now_ms=NOW)

    for steps in count(1):
        log = opened(killed := MemoryDisk())
        log.become_leader(1)
        for _ in range(8):
            append(log, b"x")
        log.advance_high_watermark(8)
        killed.crash_at = killed.steps + steps
        with contextlib.suppress(Crash):
            log.delete_records_before(7)
            break
        disk = killed.fork()
        capacity, disk.capacity = disk.capacity, disk.used() if full else disk.capacity
        log = opened(disk)
        disk.capacity = capacity
        if restarted:
            log.close()
            log = opened(disk)
        if log.start_offset < 7:  # a follower does not repeat a trim whose result it sees
            assert log.delete_records_before(7) == 7
        assert {opened(left).start_offset for left in after_crashes(disk)} == {7}, steps


def test_a_repeated_trim_writes_the_checkpoint_that_a_full_disk_has_refused() -> None:
    disk = killed_before_the_state_is_synced(lambda log: log.delete_records_before(7))
    capacity, disk.capacity = disk.capacity, disk.used()
    log = replica(disk)
    log.delete_records_before(7)
    disk.capacity = capacity
    log.delete_records_before(7)
    (left := disk.fork()).unlink(f"{DIRECTORY}/{names.STATE}")
    assert replica(left).start_offset == 7


@pytest.mark.parametrize("tiered", [False, True])
def test_a_start_writes_an_interrupted_trim_into_both_files(tiered: bool) -> None:
    disk = killed_before_the_state_is_synced(lambda log: log.delete_records_before(7), tiered=tiered)
    replica(disk)
    (left := disk.fork()).unlink(f"{DIRECTORY}/{names.STATE}")
    assert replica(left).start_offset == 7


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("cut", "offset"), [(Log.clear_and_start_at, 2), (Log.clear_and_start_at, START), (Log.truncate, 7)]
)
def test_offsets_that_fell_before_a_kill_do_not_return_with_a_power_cut(
    cut: Callable[[Log, int], object], offset: int
) -> None:
    for steps in count():
        log = filled(killed := MemoryDisk(), 3, 8)
        log.state.persist_log_start(START)
        killed.crash_at = killed.steps + steps
        with contextlib.suppress(Crash):
            cut(log, offset)
            break
        try:
            log = replica(disk := killed.fork())
        except DamageError:
            assert cut is Log.truncate  # the log ends below its watermark, so the replica is copied anew
            continue
        if log.end_offset != offset:
            cut(log, offset)
        log.become_leader(2)
        while log.end_offset < 10:
            append(log, b"new")
        log.sync()
        for log in map(replica, after_crashes(disk)):
            assert log.start_offset == min(START, offset), steps
            assert log.high_watermark <= offset, steps


@pytest.mark.parametrize("offset", [START, 7])
def test_a_reset_that_is_repeated_after_a_kill_may_lose_power(offset: int) -> None:
    killed = killed_before_the_state_is_synced(lambda log: log.clear_and_start_at(offset))
    for steps in count():
        log = replica(disk := killed.fork())
        disk.crash_at = disk.steps + steps
        with contextlib.suppress(Crash):
            log.clear_and_start_at(offset)
            break
        assert {replica(left).start_offset for left in after_crashes(disk)} <= {START, offset}, steps


def test_a_first_segment_that_is_lost_after_a_reset_is_damage() -> None:
    log = filled(disk := MemoryDisk(), 3, 8)
    log.clear_and_start_at(4)
    log.become_leader(2)
    append(log, b"new")
    log.roll()
    log.close()
    disk.unlink(f"{DIRECTORY}/{names.segment_stem(4)}{names.LOG}")
    with pytest.raises(DamageError, match="the segment is missing"):
        replica(disk)
