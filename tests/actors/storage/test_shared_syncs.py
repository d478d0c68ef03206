"""Logs of one process become durable together, and each hears its own result."""

from __future__ import annotations

import asyncio
import errno
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from logeion.actors.runtime.system import System
from logeion.actors.storage import shared_syncs
from logeion.actors.storage.shared_syncs import SharedSyncs
from logeion.actors.storage.sync_pace import BACKOFF_FACTOR
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.harness.disk import Crash
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.sync_world import Served, SyncWorld
from tests.log.world import append, open_log, records_of

GIGABYTE = 1 << 30


@pytest.fixture
def world() -> SyncWorld:
    return SyncWorld()


def quiet(served: list[Served], world: SyncWorld) -> int:
    """All logs are old and synced; returns the disk's next step."""
    for replica in served:
        replica.produce()
    world.go_on()
    for replica in served:
        replica.ends.clear()
    return world.disk.steps


def test_all_logs_that_wait_are_synced_by_one_call(world: SyncWorld) -> None:
    served = world.serve(5)
    since = quiet(served, world)
    for replica in served[:4]:
        replica.produce()
    world.go_on()
    assert world.synced(since) == ["sync_all /data/orders-0"]
    assert [replica.ends for replica in served] == [[2], [2], [2], [2], []]


def test_new_logs_are_durable_by_the_same_call(world: SyncWorld) -> None:
    for replica in world.serve(3):
        replica.produce(b"first")
    world.go_on()
    assert world.synced(0) == ["sync_all /data/orders-0"]
    world.disk.crash_host("lost", "lost")
    for number in range(3):
        assert records_of(open_log(world.disk, Path(f"/data/orders-{number}"))) == {0: b"first"}


def test_new_logs_that_a_late_turn_leaves_to_the_next_are_durable(world, monkeypatch):
    monkeypatch.setattr(world.disk, "can_sync_all", lambda path: False)
    served = world.serve(3)
    for replica in served:
        replica.produce(b"first")
    world.system.loop.run()
    world.system.loop.pass_time(shared_syncs.LATE_S)
    world.go_on()
    assert [replica.ends for replica in served] == [[1]] * 3
    world.disk.crash_host("lost", "lost")
    for replica in served:
        assert records_of(open_log(world.disk, Path(replica.directory))) == {0: b"first"}


def test_a_backlog_behind_a_late_turn_tries_one_call_for_all_but_no_second(world: SyncWorld) -> None:
    slow, *others = served = world.serve(1 + shared_syncs.BACKLOG)
    quiet(served, world)
    slow.produce()
    world.system.loop.run()
    for replica in others:
        replica.produce()
    threads = []
    for _ in range(2):
        world.system.loop.run()
        world.system.loop.pass_time(shared_syncs.LATE_S)
        threads.append(len(world.system.pool.given))
    assert threads == [2, 2 + shared_syncs.SIDE_BY_SIDE]
    world.go_on()
    assert [replica.ends for replica in served] == [[2]] * len(served)


def test_what_is_written_during_a_sync_is_covered_by_the_next_one(world: SyncWorld) -> None:
    first, second = world.serve(2)
    quiet([first, second], world)
    first.produce()
    second.produce()
    world.system.loop.run()
    first.produce()
    world.go_on()
    assert (first.ends, second.ends) == ([2, 3], [2])


def test_one_log_alone_is_synced_by_its_file(world: SyncWorld) -> None:
    served = world.serve(2)
    since = quiet(served, world)
    served[1].produce()
    world.go_on()
    assert world.synced(since) == [f"sync /data/orders-1/{0:020d}.log"]


@pytest.mark.parametrize("why", ["file system", "dirty pages", "two volumes"])
def test_each_file_is_synced_where_one_call_would_not_do(
    world: SyncWorld, why: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if why == "file system":
        monkeypatch.setattr(world.disk, "can_sync_all", lambda path: False)
    served = world.serve(3)
    if why == "two volumes":
        served[2].syncer.device = 7
    if why == "dirty pages":
        monkeypatch.setattr(world.disk, "dirty_page_cache_bytes", lambda: GIGABYTE)
    for replica in served:
        replica.log.sync()
    since = world.disk.steps
    for replica in served:
        replica.produce()
    world.go_on()
    assert world.synced(since) == [f"sync /data/orders-{number}/{0:020d}.log" for number in range(3)]
    assert [replica.ends for replica in served] == [[1], [1], [1]]


def test_a_few_dirty_megabytes_are_written_along_but_not_again_and_again(
    world: SyncWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    served = world.serve(2)
    since = quiet(served, world)
    monkeypatch.setattr(world.disk, "dirty_page_cache_bytes", lambda: 16 << 20)
    for _ in range(2):
        for replica in served:
            replica.produce()
        world.go_on()
    world.system.loop.now += 1
    for replica in served:
        replica.produce()
    world.go_on()
    assert [what.split()[0] for what in world.synced(since)] == ["sync_all", "sync", "sync", "sync_all"]


@pytest.mark.parametrize("together", [True, False])
def test_only_the_log_whose_bytes_were_not_written_is_lost(
    world: SyncWorld, together: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(world.disk, "can_sync_all", lambda path: together)
    served = world.serve(3)
    quiet(served, world)
    world.disk.fail("sync", f"orders-1/{0:020d}.log", errno.EIO)
    for replica in served:
        replica.produce()
    world.go_on()
    assert [replica.ends for replica in served] == [[2], [], [2]]
    assert [len(replica.errors) for replica in served] == [0, 1, 0]
    assert served[1].log.fatal_error is not None
    assert world.disk.exists("/data/orders-1/storage-failed")


def test_an_error_of_somebody_elses_file_is_no_error_of_a_log(world: SyncWorld) -> None:
    served = world.serve(2)
    quiet(served, world)
    world.disk.replace_file("/data/other", b"of another program", durable=True)
    world.disk.fail("sync", "/data/other", errno.EIO)
    for replica in served:
        replica.produce()
    world.go_on()
    assert [replica.ends for replica in served] == [[2], [2]]


def test_a_lone_small_batch_is_synced_in_the_loop_only_if_no_other_actor_has_work(world: SyncWorld) -> None:
    first, second = world.serve(2)
    quiet([first, second], world)
    world.busy = False
    first.produce()
    assert first.ends == [2]
    world.busy = True
    first.produce()
    assert first.ends == [2]
    world.busy = False
    second.produce()
    assert second.ends == []
    world.go_on()
    assert (first.ends, second.ends) == ([2, 3], [2])


def test_a_producer_does_not_wait_behind_syncs_that_nobody_waits_for(world: SyncWorld) -> None:
    first, second = world.serve(2)
    quiet([first, second], world)
    append(first.log, b"v")
    first.syncer.sync_in_background()
    world.system.loop.run()
    append(second.log, b"v")
    second.syncer.sync_in_background()
    world.system.loop.run()
    second.syncer.sync(2, 2)
    world.system.loop.run()
    held = world.system.pool.given.popleft()
    world.go_on()
    assert (first.ends, second.ends) == ([], [2])
    world.system.pool.given.append(held)
    world.go_on()
    assert first.log.synced_end_offset == 2 and first.ends == []


def test_a_segment_that_is_closed_during_a_sync_is_synced_without_a_further_append(world: SyncWorld) -> None:
    replica = Served(world, 0, flush="os")
    for _ in range(2):
        append(replica.log, b"v")
        replica.log.roll()
        replica.syncer.sync_in_background()
        world.system.loop.run()
    world.go_on()
    assert replica.log.synced_end_offset == 2 and not replica.log.unsynced_segments


def test_who_drains_hears_when_the_sync_has_returned_and_its_failure_is_noted(world: SyncWorld) -> None:
    first, second = world.serve(2)
    quiet([first, second], world)
    drained: list[str] = []
    second.syncer.drain(lambda: drained.append("idle"))
    assert drained == ["idle"]
    world.disk.fail("sync", f"orders-0/{0:020d}.log", errno.EIO)
    first.produce()
    world.system.loop.run()
    first.syncer.drain(lambda: drained.append("busy"))
    assert drained == ["idle"]
    world.go_on()
    assert drained == ["idle", "busy"] and first.log.fatal_error is not None
    assert (first.ends, first.errors) == ([], [])
    world.busy = False
    second.produce()
    world.go_on()
    assert (second.ends, second.log.synced_end_offset) == ([], 1)


def test_close_waits_for_the_sync_under_way_and_notes_its_failure(world: SyncWorld) -> None:
    first, second = world.serve(2)
    quiet([first, second], world)
    world.disk.fail("sync", f"orders-0/{0:020d}.log", errno.EIO)
    first.produce()
    second.produce()
    world.system.loop.run()
    first.syncer.close()
    first.log.close()
    assert second.log.synced_end_offset == 2
    assert not world.disk.exists("/data/orders-0/clean-shutdown")
    with pytest.raises(StorageError, match="a sync failed here"):
        open_log(world.disk, Path("/data/orders-0"))


# With threads ---------------------------------------------------------------------------------------------------------


class HangingFiles(Files):
    """The syncs of one log hang until they are let go."""

    def __init__(self, part: str) -> None:
        self.part = part
        self.go = threading.Event()
        self.hangs = threading.Event()
        self._paths: dict[int, str] = {}

    def open(self, path: str, flags: int, mode: int = 0o644) -> int:
        fd = super().open(path, flags, mode)
        self._paths[fd] = path
        return fd

    def duplicate_descriptor(self, fd: int) -> int:
        own = super().duplicate_descriptor(fd)
        self._paths[own] = self._paths[fd]
        return own

    def can_sync_all(self, path: str) -> bool:
        return False

    def fdatasync(self, fd: int) -> None:
        if self.part in self._paths[fd]:
            self.hangs.set()
            assert self.go.wait(200)
        super().fdatasync(fd)


def test_a_sync_that_hangs_holds_up_no_other_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_syncs, "LATE_S", 0.02)
    files = HangingFiles("orders-0")

    async def scenario() -> None:
        system = System(asyncio.get_running_loop())
        system.files = files
        syncs = SharedSyncs(system, others_busy=lambda: True)
        logs = [open_log(files, tmp_path / f"orders-{number}") for number in range(3)]
        told = [asyncio.Event() for _ in logs]
        syncers = [_syncer(log, system, syncs, event.set) for log, event in zip(logs, told, strict=True)]
        for _ in range(3):
            for number, log in enumerate(logs):
                log.become_leader(1)
                append(log, b"v")
                syncers[number].sync(1, 1)
            await asyncio.wait_for(told[1].wait(), 60)
            await asyncio.wait_for(told[2].wait(), 60)
            told[1].clear()
            told[2].clear()
        assert files.hangs.wait(60) and not told[0].is_set() and logs[0].synced_end_offset == 0
        files.go.set()
        await asyncio.wait_for(told[0].wait(), 60)
        for syncer, log in zip(syncers, logs, strict=True):
            syncer.close()
            log.close()

    asyncio.run(scenario())


def test_a_sync_is_overdue_while_it_hangs() -> None:
    world = SyncWorld()
    [replica] = world.serve(1)
    world.system.loop.now = 100.0
    replica.produce()
    world.system.loop.run()
    assert replica.syncer.sync_in_progress and not replica.syncer.is_sync_overdue
    world.system.loop.now += 11
    assert replica.syncer.is_sync_overdue
    world.go_on()
    assert not replica.syncer.is_sync_overdue


def _syncer(log: Log, system: System, syncs: SharedSyncs, done: Callable[[], None]) -> LogSyncer:
    def fatal(error: StorageError) -> None:
        raise error

    return LogSyncer(log, system, done=lambda end: done(), fatal=fatal, syncs=syncs)


# Crash points ---------------------------------------------------------------------------------------------------------


def _life(disk: MemoryDisk, durable: dict[str, int]) -> None:
    """Three logs are created, grow, roll, and are opened again; ``durable`` has what each was told last."""
    for start in range(2):
        world = SyncWorld(disk)
        served = world.serve(3)
        for turn in range(4):
            for number, replica in enumerate(served):
                if turn != number:
                    replica.produce(b"%d-%d" % (start, turn) * 60)
            world.system.loop.run()
            served[0].produce(b"late")
            world.go_on()
            for replica in served:
                if replica.ends:
                    durable[replica.directory] = replica.ends[-1]
        for replica in served:
            replica.syncer.close()
            replica.log.close(clean=False)
        disk.crash_process()


@pytest.mark.second_tier
@pytest.mark.parametrize("together", [True, False])
def test_no_crash_point_of_shared_syncs_loses_what_a_log_was_told(together: bool) -> None:
    def crashed_at(step: int | None) -> tuple[MemoryDisk, dict[str, int]]:
        disk, durable = MemoryDisk(), dict[str, int]()
        disk.can_sync_all = lambda path: together  # type: ignore[method-assign]
        disk.crash_at = step
        try:
            _life(disk, durable)
        except Crash:
            assert step is not None
        return disk, durable

    steps = crashed_at(None)[0].steps
    assert steps > 100
    seen = set()
    for step in range(steps):
        disk, durable = crashed_at(step)
        for content, names in HOST_CRASHES:
            again = disk.fork()
            again.crash_host(content, names)
            case = again.image(), tuple(durable.items())
            if case in seen:
                continue
            seen.add(case)
            for directory, end in durable.items():
                log = open_log(again, Path(directory))
                assert log.end_offset >= end, (step, content, names, disk.trace[-4:])
                assert list(records_of(log)) == list(range(log.end_offset)), (step, content, names)


def test_a_slow_disk_holds_up_the_loop_once_and_then_only_threads(world, monkeypatch):
    served = world.serve(2)
    quiet(served, world)
    loop = world.system.loop
    monkeypatch.setattr(world.disk, "fdatasync", lambda fd: setattr(loop, "now", loop.now + 0.1))
    world.busy = False
    for replica in served:
        replica.produce(b"v")
    assert [replica.ends for replica in served] == [[2], []]
    world.go_on()
    assert [replica.ends for replica in served] == [[2]] * 2 and not world.syncs.may_sync_in_loop()
    loop.now += 0.1 * BACKOFF_FACTOR
    assert world.syncs.may_sync_in_loop()


def test_a_sync_that_fails_in_the_loop_ends_its_own_log_alone(world, monkeypatch):
    served = world.serve(3)
    quiet(served, world)
    sync, fails = world.disk.fdatasync, iter([False, True])

    def fdatasync(fd):
        if next(fails, False):
            raise OSError(errno.EIO, "the disk fails")
        sync(fd)

    monkeypatch.setattr(world.disk, "fdatasync", fdatasync)
    world.busy = False
    for replica in served:
        replica.produce(b"v")
    assert [(replica.ends, len(replica.errors)) for replica in served] == [([2], 0), ([], 1), ([2], 0)]


def test_logs_that_have_rolled_share_a_sync_for_which_no_other_log_waits() -> None:
    world = SyncWorld()
    *rolled, other = world.serve(4)
    for served in rolled:
        served.produce()
    world.go_on()
    world.busy, since = False, world.disk.steps
    for served in rolled:
        served.log.roll()
        served.produce()
    world.system.loop.run()
    slow = world.system.pool.given.popleft()
    assert world.synced(since) == []
    other.produce()
    world.go_on()
    assert other.ends == [1] and rolled[0].ends == [1]
    since = world.disk.steps
    world.system.pool.given.append(slow)
    world.go_on()
    assert world.synced(since) == [f"sync_all {rolled[0].directory}"]
    assert [(served.ends[-1], served.log.durability.recovery_point) for served in rolled] == [(2, 2)] * 3


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize(("logs", "each_s", "slow"), [(40, 0.004, False), (3, 0.2, True)])
def test_only_slow_syncs_show_a_slow_disk(world, monkeypatch, together, logs, each_s, slow):
    monkeypatch.setattr(world.disk, "can_sync_all", lambda path: together)
    quiet(served := world.serve(logs), world)
    spent, time = [], world.system.loop.time
    monkeypatch.setattr(world.system.loop, "time", lambda: time() + sum(spent))
    monkeypatch.setattr(world.disk, "fdatasync", lambda fd: spent.append(each_s))
    monkeypatch.setattr(world.disk, "sync_all", lambda path: spent.append(logs * each_s))
    for _ in range(3):
        quiet(served, world)
    assert (world.syncs.times.typical_wait_s(world.system.loop.time()) > 0.1) == slow
