"""A partition's leader with a real log and real lanes, in one loop; and what is told when the disk misbehaves."""

from __future__ import annotations

import asyncio
import errno
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, RefusedError, dial, set_process_hello
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.partition.leader import LeaderService
from logeion.actors.runtime.loop.turns import new_loop
from logeion.actors.runtime.system import System
from logeion.log.cleaner.compaction import is_compaction_due
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from logeion.wire.records import Record, build_batch
from tests.harness.error_codes import Code
from tests.harness.worker_parts import syncs_of

TOPIC = "a" * 32


def batch(*values: bytes) -> bytes:
    return bytes(build_batch([Record(n, 1_000 + n, None, value, []) for n, value in enumerate(values)]))


@asynccontextmanager
async def serving(
    tmp_path: Path, *, epoch: int = 1, **configs: str
) -> AsyncIterator[tuple[LeaderService, Lane, list[StorageError]]]:
    """A leader and a lane to it."""
    loop = asyncio.get_running_loop()
    hello = m.Hello(
        actor="partition/t-0", kind="partition", node=1, pid=os.getpid(), topic_id=TOPIC, partition=0, epoch=epoch
    )
    set_process_hello(hello)
    ended: list[StorageError] = []
    named = {name.replace("_", "."): value for name, value in configs.items()}
    log = Log.open(tmp_path / "t-0", LogConfig.from_topic(named), now_ms=0, topic_id=TOPIC)
    system = System(loop)
    leader = LeaderService(
        system, log=log, hello=hello, path=tmp_path / "p.sock", fatal=ended.append, syncs=syncs_of(system)
    )
    lane = await dial(loop, tmp_path / "p.sock")
    try:
        yield leader, lane, ended
    finally:
        lane.close()
        leader.close()


def running(test: Callable[[Path], Awaitable[None]]) -> Callable[[Path], None]:
    def run(tmp_path: Path) -> None:
        async def bounded() -> None:
            await asyncio.wait_for(test(tmp_path), 200)

        asyncio.run(bounded())

    run.__name__ = test.__name__
    run.__doc__ = test.__doc__
    return run


def append(epoch: int = 1, acks: int = -1) -> m.Append:
    return m.Append(epoch=epoch, acks=acks, timeout_ms=60_000)


@running
async def test_batches_of_one_turn_are_appended_in_order_and_found_again(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_leader, lane, _ended):
        asked = [lane.request(append(), [batch(b"%d" % n, b"x")], timeout_s=60) for n in range(5)]
        assert [reply.base_offset for reply in await asyncio.gather(*asked) if isinstance(reply, m.Appended)] == [
            0,
            2,
            4,
            6,
            8,
        ]
        state = await lane.request(m.Watch(epoch=1, offset=9), timeout_s=60)
        assert isinstance(state, m.Advanced) and (state.high_watermark, state.end, state.log_start) == (10, 10, 0)
        latest = await lane.request(m.FindOffset(epoch=1, timestamp=-1), timeout_s=60)
        by_time = await lane.request(m.FindOffset(epoch=1, timestamp=1_001), timeout_s=60)
        assert isinstance(latest, m.OffsetFound) and latest.offset == 10
        assert isinstance(by_time, m.OffsetFound) and by_time.offset == 1


@running
async def test_a_damaged_batch_is_refused_and_its_neighbours_are_not(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_leader, lane, _ended):
        bad = bytearray(batch(b"bad"))
        bad[-1] ^= 1
        good, refused = await asyncio.gather(
            lane.request(append(), [batch(b"good")], timeout_s=60),
            lane.request(append(), [bytes(bad)], timeout_s=60),
            return_exceptions=True,
        )
        assert isinstance(good, m.Appended) and good.base_offset == 0
        assert isinstance(refused, RefusedError) and refused.code == Code.CORRUPT_MESSAGE


@running
async def test_an_earlier_epoch_is_refused_with_the_one_that_leads_now(tmp_path: Path) -> None:
    async with serving(tmp_path, epoch=4) as (_leader, lane, _ended):
        with pytest.raises(RefusedError) as refused:
            await lane.request(append(epoch=3), [batch(b"late")], timeout_s=60)
        assert (refused.value.code, refused.value.leader_epoch) == (Code.NOT_LEADER_OR_FOLLOWER, 4)


@running
async def test_a_full_disk_is_a_retriable_error_after_which_appends_resume(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, ended):
        await lane.request(append(), [batch(b"before")], timeout_s=60)
        files = leader.log.store.files

        class Full(Files):
            def pwritev(self, *_arguments: object) -> int:
                raise OSError(errno.ENOSPC, "No space left on device")

        full = Full()
        leader.log.store.files = full
        leader.log.active_segment.store.files = full
        with pytest.raises(RefusedError) as refused:
            await lane.request(append(), [batch(b"no room")], timeout_s=60)
        assert refused.value.code == Code.KAFKA_STORAGE_ERROR and "No space left" in refused.value.reason
        leader.log.store.files = files
        leader.log.active_segment.store.files = files
        reply = await lane.request(append(), [batch(b"after")], timeout_s=60)
        assert isinstance(reply, m.Appended) and reply.base_offset == 1
        assert ended == []


@running
async def test_a_sync_that_fails_ends_the_replica_and_acknowledges_nothing(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, ended):
        await lane.request(append(), [batch(b"before")], timeout_s=60)

        class Failing(Files):
            def fdatasync(self, fd: int) -> None:
                raise OSError(errno.EIO, "Input/output error")

        leader.log.store.files = Failing()
        asked = asyncio.ensure_future(lane.request(append(), [batch(b"lost")], timeout_s=60))
        while not ended:
            await asyncio.sleep(0.01)
        assert "Input/output error" in str(ended[0])
        assert not asked.done() and leader.machine.high_watermark == 1
        asked.cancel()


@running
async def test_deleted_records_move_the_start_and_gateways_alone_are_told(tmp_path: Path) -> None:
    """Others expect nothing that they have not asked for: they would close the lane."""
    async with serving(tmp_path) as (_leader, lane, _ended):
        told: list[object] = []
        set_process_hello(m.Hello(actor="gateway/1", kind="gateway", node=1, pid=os.getpid()))
        other = await dial(
            asyncio.get_running_loop(), tmp_path / "p.sock", on_message=lambda _l, _r, message, _f: told.append(message)
        )
        await lane.request(append(), [batch(b"0", b"1", b"2")], timeout_s=60)
        trimmed = await lane.request(m.TrimLog(epoch=1, offset=2), timeout_s=60)
        assert isinstance(trimmed, m.LogTrimmed) and trimmed.low_watermark == 2
        while not told:
            await asyncio.sleep(0.01)
        assert isinstance(told[0], m.Advanced) and told[0].log_start == 2
        described = await lane.request(m.DescribeLog(), timeout_s=60)
        assert isinstance(described, m.LogDescribed) and (described.log_start, described.end) == (2, 3)
        other.close()


@running
async def test_a_new_configuration_counts_from_the_next_append_on(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, _ended):
        leader.apply_topic_config({"max.message.bytes": "100"})
        with pytest.raises(RefusedError) as refused:
            await lane.request(append(), [batch(b"x" * 200)], timeout_s=60)
        assert refused.value.code == Code.MESSAGE_TOO_LARGE


def keyed(*pairs: tuple[bytes, bytes]) -> bytes:
    return bytes(build_batch([Record(n, 1_000 + n, key, value, []) for n, (key, value) in enumerate(pairs)]))


# An append must not wait for a sync: a whole compaction could pass during a slow one.
UNSYNCED = {"cleanup_policy": "compact", "segment_bytes": "2000", "logeion_flush": "os"}


async def until_due(leader: LeaderService) -> None:
    """Compaction takes only synced segments, and a thread syncs them after the appends are answered."""
    while leader.log.synced_end_offset < leader.log.active_segment.base or not is_compaction_due(
        leader.log, time.time_ns() // 1_000_000
    ):
        await asyncio.sleep(0.001)


@running
async def test_appends_are_answered_while_the_log_is_compacted(tmp_path: Path) -> None:
    async with serving(tmp_path, **UNSYNCED) as (leader, lane, ended):
        for n in range(60):
            await lane.request(append(), [keyed((b"key", b"%d" % n))], timeout_s=60)
        await until_due(leader)
        first = leader.log.segments[0].size
        leader.upkeep.compaction.pacer.turn_s = 0.0  # one step a turn of the loop
        leader.upkeep.compaction.start_now()
        answered = 0
        while leader.upkeep.compaction.is_running:
            await lane.request(append(), [keyed((b"key", b"more"))], timeout_s=60)
            answered += 1
        assert answered > 5
        assert leader.log.segments[0].size < first
        assert ended == []
        found = await lane.request(m.FindOffset(epoch=1, timestamp=-1), timeout_s=60)
        assert isinstance(found, m.OffsetFound) and found.offset == 60 + answered


@running
async def test_a_leader_that_ends_while_it_compacts_leaves_a_log_that_opens_again(tmp_path: Path) -> None:
    async with serving(tmp_path, **UNSYNCED) as (leader, lane, _ended):
        for n in range(100):
            await lane.request(append(), [keyed((b"key", b"%d" % n))], timeout_s=60)
        await until_due(leader)
        leader.upkeep.compaction.pacer.turn_s = 0.0
        leader.upkeep.compaction.start_now()
        await lane.request(append(), [keyed((b"key", b"last"))], timeout_s=60)
        assert leader.upkeep.compaction.is_running
    async with serving(tmp_path, epoch=2, cleanup_policy="compact", segment_bytes="2000") as (leader, lane, _ended):
        assert leader.log.was_clean and leader.log.end_offset == 101
        assert not list((tmp_path / "t-0").glob("*.cleaned"))


@running
async def test_a_compaction_that_cannot_be_undone_ends_the_replica(tmp_path: Path) -> None:
    async with serving(tmp_path, cleanup_policy="compact", segment_bytes="2000") as (leader, lane, ended):
        for n in range(100):
            await lane.request(append(), [keyed((b"key", b"%d" % n))], timeout_s=60)

        class Full(Files):
            def link(self, source: str, target: str) -> None:
                raise OSError(errno.ENOSPC, "No space left on device")

        leader.log.store.files = Full()
        leader.upkeep.compaction.start_now()
        while not ended:
            await asyncio.sleep(0.01)
        assert leader.log.fatal_error is not None
        leader.log.store.files = Files()


@pytest.mark.parametrize("call", ["duplicate_descriptor", "sync_dir"])
def test_a_sync_that_finds_no_descriptor_ends_the_replica_but_does_not_condemn_its_directory(
    tmp_path: Path, call: str
) -> None:
    running(lambda tmp_path: sync_without_descriptors(tmp_path, call))(tmp_path)


async def sync_without_descriptors(tmp_path: Path, call: str) -> None:
    async with serving(tmp_path) as (leader, lane, ended):
        await lane.request(append(), [batch(b"before")], timeout_s=60)

        def exhausted(*_: object) -> None:
            raise OSError(errno.EMFILE, "Too many open files")

        leader.log.store.files = type("Exhausted", (Files,), {call: exhausted})()
        leader.log.store.names_dirty = True
        asked = asyncio.ensure_future(lane.request(append(), [batch(b"unsynced")], timeout_s=60))
        while not ended:
            await asyncio.sleep(0.01)
        assert "Too many open files" in str(ended[0]) and not leader.is_log_fenced
        assert not asked.done() and leader.machine.high_watermark == 1
        asked.cancel()
        leader.log.store.files = Files()
    async with serving(tmp_path, epoch=2) as (leader, _lane, _ended):
        assert leader.log.end_offset == 2 and leader.machine.high_watermark == 2


@running
async def test_a_fenced_log_ends_the_replica_even_if_a_full_disk_fenced_it(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, ended):
        error = StorageError("the log is fenced", leader.log.store.file_path("x"))
        error.__cause__ = OSError(errno.ENOSPC, "No space left on device")
        leader.log.durability.mark_log_failed(error)
        with pytest.raises(RefusedError) as refused:
            await lane.request(append(), [batch(b"never")], timeout_s=60)
        assert refused.value.code == Code.KAFKA_STORAGE_ERROR
        assert ended == [error]


def test_a_partition_that_could_not_open_its_log_can_be_stopped() -> None:
    shell = object.__new__(PartitionShell)
    asyncio.run(shell.stop())


@pytest.mark.plain_build
def test_the_appends_of_one_turn_are_one_write(tmp_path: Path) -> None:
    async def body() -> None:
        async with serving(tmp_path) as (leader, lane, _ended):
            others = [await dial(leader.loop, tmp_path / "p.sock") for _ in range(2)]
            for each in (lane, *others):
                await each.request(m.Watch(epoch=1, offset=-1), timeout_s=60)
            with mock.patch.object(leader.log, "append_many", wraps=leader.log.append_many) as write:
                asked = [each.request(append(), [batch(b"x")], timeout_s=60) for each in (lane, *others) * 3]
                offsets = sorted(reply.base_offset for reply in await asyncio.gather(*asked))
            assert offsets == [*range(9)] and write.call_count == 1
            for each in others:
                each.close()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(body())
