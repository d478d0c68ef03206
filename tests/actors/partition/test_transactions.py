"""A leader with transactions, over a real lane. The test plays Gateway and coordinator."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, RefusedError
from logeion.wire.records import Record, build_batch
from tests.actors.partition.test_leader import running, serving


class Peer:
    """Each request gives the base offset, or the error's code below zero."""

    def __init__(self, lane: Lane) -> None:
        self.lane = lane
        self.questions: asyncio.Queue[int] = asyncio.Queue()
        lane.on_message = lambda _lane, request, _message, _frame: self.questions.put_nowait(request)

    def _ask(self, message: m.Message, *payload: bytes) -> asyncio.Future[int]:
        result: asyncio.Future[int] = self.lane.loop.create_future()

        def on_reply(reply: Any) -> None:
            result.set_result(-reply.code if isinstance(reply, RefusedError) else reply.base_offset)

        self.lane.call(message, payload, on_reply=on_reply, timeout_s=10)
        return result

    def write(self, sequence: int, epoch: int = 0, size: int = 1, **fields: Any) -> asyncio.Future[int]:
        records = [Record(0, 1_000, None, bytes(size))]
        batch = build_batch(records, producer_id=7, producer_epoch=epoch, base_sequence=sequence, transactional=True)
        return self._ask(m.Append(epoch=1, acks=-1, timeout_ms=10_000, **fields), batch)

    def abort(self, epoch: int = 0, coordinator: int = 1, **fields: Any) -> asyncio.Future[int]:
        fields |= {"producer_id": 7, "producer_epoch": epoch, "coordinator_epoch": coordinator}
        return self._ask(m.WriteMarker(epoch=1, commit=False, timeout_ms=10_000, **fields))

    async def verified(self, *results: asyncio.Future[int], code: int = 0) -> list[int]:
        self.lane.reply(await self.questions.get(), m.Refused(code=code, reason="") if code else m.Done())
        return list(await asyncio.gather(*results))

    async def offset(self, timestamp: int, read_committed: bool) -> int:
        question = m.FindOffset(epoch=1, timestamp=timestamp, read_committed=read_committed)
        found = await self.lane.request(question, timeout_s=10)
        assert isinstance(found, m.OffsetFound)
        return found.offset


@running
async def test_only_the_first_batch_is_verified_and_the_others_keep_their_order(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, _ended):
        peer = Peer(lane)
        assert await peer.verified(peer.write(0), peer.write(1), peer.write(2)) == [0, 1, 2]
        assert await peer.write(3) == 3
        assert [await peer.offset(at, committed) for at in (-1, 5) for committed in (False, True)] == [4, 0, 0, -1]
        assert leader.describe_log().last_stable == 0
        assert [await peer.abort(), await peer.write(3), await peer.offset(-1, True)] == [4, 3, 5]
        assert peer.questions.empty()


@running
async def test_a_verification_that_a_marker_has_overtaken_is_repeated(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_leader, lane, _ended):
        peer = Peer(lane)
        late = peer.write(0)
        assert await peer.verified(peer.abort()) == [0]
        assert await peer.verified(late, code=48) == [-48]


@running
async def test_a_marker_with_the_next_epoch_fences_a_verified_batch(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_leader, lane, _ended):
        peer = Peer(lane)
        assert await peer.verified(peer.write(0), peer.abort(1, transaction_version=2)) == [-47, 0]


@running
async def test_no_batch_of_a_new_producer_passes_one_that_was_too_large(tmp_path: Path) -> None:
    async with serving(tmp_path, max_message_bytes="1000") as (_leader, lane, _ended):
        peer = Peer(lane)
        assert await peer.verified(peer.write(0, size=2000), peer.write(1)) == [-10, -45]
        assert await peer.verified(peer.write(0), peer.write(1)) == [0, 1]


@running
async def test_no_late_marker_ends_the_next_transaction(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, _ended):
        peer = Peer(lane)
        assert await peer.verified(peer.abort(1, serial=5), peer.write(0, epoch=1)) == [0, 1]
        late = [peer.abort(1, serial=5), peer.abort(1, 0), peer.abort(0), peer.abort(1, 2, transaction_version=2)]
        assert await asyncio.gather(*late, peer.abort(2**15)) == [0, -52, -47, -47, -42]
        assert (leader.log.last_stable_offset, leader.log.end_offset) == (1, 2)


@running
async def test_a_groups_batch_needs_a_verification_that_is_newer_than_the_last_marker(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_leader, lane, _ended):
        peer = Peer(lane)
        await lane.request(m.OpenWriter(epoch=1, writer="g", incarnation=0), timeout_s=10)
        sent = [peer.abort(), *(peer.write(0, writer="g", enlisted_at=at) for at in (-1, 0, 1, -1))]
        assert await asyncio.gather(*sent) == [0, -48, -48, 1, 2]
        # Offsets of the aborted transaction, which the group has held, do not join the open one.
        assert [await peer.write(0, writer="g", enlisted_at=at) for at in (0, 1)] == [-48, 3]


@running
async def test_a_transaction_of_version_2_must_begin_at_sequence_0(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_leader, lane, _ended):
        peer = Peer(lane)
        assert await peer.verified(*(peer.write(sequence, from_zero=True) for sequence in (5, 0, 1))) == [-45, 0, 1]
