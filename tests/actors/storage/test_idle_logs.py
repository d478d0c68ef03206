"""A log that rests or stops without a mark has a recovery point at its end, so no start reads it again."""

from __future__ import annotations

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.storage.shared_syncs import IDLE_LOGS
from logeion.log.config import LogConfig
from logeion.log.formats import checkpoints, names
from logeion.log.log import Log
from logeion.log.restart.durability import IDLE_CHECKPOINT_BYTES
from tests.actors.partition.test_late_open import Leader, World, in_world
from tests.actors.partition.test_leader import batch
from tests.harness.async_polling import until
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.sync_world import Served, SyncWorld
from tests.log.world import DIRECTORY, NOW, TOPIC_ID, append, records_of

VALUE, COUNT = b"v" * 10_000, 100


def open_large(disk: MemoryDisk, flush: str = "ack") -> Log:
    config = LogConfig(flush=flush)
    return Log.open(DIRECTORY, config, files=disk, now_ms=NOW, topic_id=TOPIC_ID, replicated=True)


def fill(disk: MemoryDisk, flush: str = "ack", count: int = COUNT) -> Log:
    log = open_large(disk, flush)
    log.become_leader(0)
    for sequence in range(count):
        append(log, VALUE, producer=(7, 0, sequence))
    log.advance_high_watermark(log.sync())
    return log


def let_rest(log: Log) -> None:
    for _ in range(5):
        log.request_point_if_idle()
        if log.close_files_if_idle():
            return
        if log.durability.is_point_requested:
            log.sync()
    raise AssertionError("the log does not rest")


def reopen_after_reboot(disk: MemoryDisk, flush: str = "ack") -> tuple[Log, int]:
    """The log, and the bytes that its start has read."""
    disk.crash_host("kept", "kept")
    sizes, honest = [], disk.pread

    def pread(fd: int, size: int, at: int) -> bytes:
        sizes.append(len(data := honest(fd, size, at)))
        return data

    disk.pread = pread  # type: ignore[method-assign]
    return open_large(disk, flush), sum(sizes)


@pytest.mark.parametrize("flush", ["ack", "interval", "os"])
def test_no_start_reads_an_idle_log_again(flush: str) -> None:
    disk = MemoryDisk()
    log = fill(disk, flush)
    for _ in range(3):
        let_rest(log)
        log.close()
        log, read = reopen_after_reboot(disk, flush)
        assert 0 < read < COUNT * len(VALUE) / 5
    assert append(log, VALUE, producer=(7, 0, COUNT - 1)).duplicate and len(records_of(log)) == COUNT


def test_a_log_that_was_truncated_below_its_point_is_not_read_again() -> None:
    disk = MemoryDisk()
    log = fill(disk)
    let_rest(log)
    log.truncate(COUNT - 1)
    let_rest(log)
    log, read = reopen_after_reboot(disk)
    assert log.end_offset == COUNT - 1 and read < COUNT * len(VALUE) / 5


def test_a_few_records_cost_no_sync_before_the_rest() -> None:
    disk = MemoryDisk()
    log = fill(disk)
    let_rest(log)
    append(log, VALUE)
    log.sync()
    before = disk.steps
    let_rest(log)
    assert disk.trace[before:] == []


@pytest.mark.parametrize(("content", "kept_names"), HOST_CRASHES)
def test_a_power_cut_while_the_point_is_raised_loses_nothing(content: str, kept_names: str) -> None:
    disk, copies = MemoryDisk(), []
    log, honest = fill(disk, count=8), disk._change
    disk._change = lambda *change: (copies.append(disk.fork()), honest(*change))  # type: ignore[method-assign]
    let_rest(log)
    assert log.durability.recovery_point == 8
    for copy in [*copies, disk.fork()]:
        copy.crash_host(content, kept_names)
        found = open_large(copy)
        assert len(records_of(found)) == 8 and append(found, VALUE, producer=(7, 0, 7)).duplicate


def test_records_behind_the_point_are_checked_after_a_power_cut() -> None:
    disk = MemoryDisk()
    log = fill(disk)
    let_rest(log)
    append(log, VALUE)
    log.store.write(log.active_segment.fd, "the segment", [b"torn"], log.active_segment.size - 100)
    assert reopen_after_reboot(disk)[0].end_offset == COUNT


def test_a_log_rests_also_if_the_disk_has_no_room_for_its_point() -> None:
    disk = MemoryDisk()
    log = fill(disk)
    disk.fail("write", "", errno.ENOSPC, times=100)
    let_rest(log)
    assert log.fatal_error is None and log.durability.recovery_point == 0


def test_idle_logs_share_their_syncs_and_an_append_waits_for_few_of_them() -> None:
    world = SyncWorld()
    served = [Served(world, number, segment_bytes=1 << 20) for number in range(2 * IDLE_LOGS)]
    for replica in served:
        replica.produce(bytes(IDLE_CHECKPOINT_BYTES))
    world.go_on()
    since = world.disk.steps
    for replica in served:
        replica.log.request_recovery_point()
        replica.syncer.sync_in_background()
    world.system.loop.run()
    assert sum(replica.syncer.sync_in_progress for replica in served) == IDLE_LOGS
    world.go_on()
    assert [what.split()[0] for what in world.synced(since)] == ["sync_all"] * 2
    assert {replica.log.durability.recovery_point for replica in served} == {1}


async def lead_with_lagging_point(world: World) -> Leader:
    leader, lane = await world.leader(), await world.lane()
    await lane.request(
        m.Append(epoch=3, acks=-1, timeout_ms=60_000), [batch(bytes(2 * IDLE_CHECKPOINT_BYTES))], timeout_s=60
    )
    return leader


def rests_after_a_round(leader: Leader) -> bool:
    leader._run_periodic_upkeep()
    return leader.serving.log.is_suspended


@pytest.mark.parametrize("end", ["rest", "stop of a full worker"])
@pytest.mark.parametrize("was_evicted", [False, True])
def test_an_actor_raises_the_point_of_a_log_that_gets_no_mark(tmp_path: Path, end: str, was_evicted: bool) -> None:
    async def body(world: World) -> None:
        leader = await lead_with_lagging_point(world)
        log = leader.serving.log
        if was_evicted:
            await until(leader.serving.close_files_if_idle)
            leader.open_logs.on_log_closed(leader.serving)
        if end == "rest":
            await until(lambda: rests_after_a_round(leader))
        else:
            leader.open_logs.closing_many = True
            await leader.stop()
        point = log.store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point)
        assert point.offset == log.end_offset > 0 and point.indexed is not None
        leader.serving.close(clean=False)

    in_world(tmp_path, body)


def test_a_worker_without_room_closes_a_log_at_once_and_does_not_open_it_for_its_point(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        leader = await lead_with_lagging_point(world)
        log, open_logs = leader.serving.log, leader.open_logs
        open_logs.most = 1
        open_logs.on_log_opened(Mock(close_files_if_idle=lambda: False))
        assert log.is_suspended and rests_after_a_round(leader)
        open_logs.closing_many = True
        await leader.stop()
        assert log.is_suspended

    in_world(tmp_path, body)
