"""A real leader of a topic that is a copy: what it appends, what it refuses, and what it does when the mark goes."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, RefusedError
from logeion.actors.partition import leader as leader_module
from logeion.log.checks.verify import verify_log_directory
from logeion.log.disk.files import Files
from logeion.wire import errors
from logeion.wire.copies import ASK, COPIED_PRODUCER
from logeion.wire.markers import build_txn_marker_batch
from tests.harness.async_polling import until
from tests.log.test_copies import at, source

from .test_leader import batch, running, serving

OPEN = {"producer_id": 7, "producer_epoch": 3, "base_sequence": 0, "transactional": True}


async def copy(lane: Lane, end: int, *batches: bytes, pad_to: int = 0, mirror: str = "east") -> tuple[int, bool]:
    """The log's end, and whether it was the expected one before."""
    message = m.AppendCopy(epoch=1, mirror=mirror, expected_end=end, pad_to=pad_to, timeout_ms=60_000)
    reply: Any = await lane.request(message, batches, timeout_s=60)
    return reply.base_offset, not reply.differs


async def produce(lane: Lane, records: bytes) -> Any:
    return await lane.request(m.Append(epoch=1, acks=-1, timeout_ms=60_000), [records], timeout_s=60)


async def abort(lane: Lane, producer_id: int) -> None:
    marker = m.WriteMarker(
        epoch=1, producer_id=producer_id, producer_epoch=3, commit=False, coordinator_epoch=0, timeout_ms=60_000
    )
    await lane.request(marker, timeout_s=60)


@running
async def test_a_copy_is_appended_only_at_the_expected_end_and_answered_at_commit(tmp_path: Path) -> None:
    async with serving(tmp_path, logeion_mirror="east") as (leader, lane, _):
        assert await copy(lane, ASK) == (0, False)
        assert await copy(lane, 0, source(5, 6), source(9)) == (10, True)
        assert leader.log.high_watermark == leader.log.synced_end_offset == 10
        assert await copy(lane, 0, source(5, 6), source(9)) == (10, False)
        assert await copy(lane, 11, source(11), pad_to=20) == (10, False)
        assert await copy(lane, 10, pad_to=20) == (20, True)


@running
async def test_the_rules_for_producers_do_not_apply_to_a_copy(tmp_path: Path) -> None:
    rules = {"cleanup_policy": "compact", "compression_type": "zstd", "max_message_bytes": "10"}
    rules |= {"message_timestamp_type": "LogAppendTime", "confluent_value_schema_validation": "true"}
    async with serving(tmp_path, logeion_mirror="east", **rules) as (leader, lane, _):
        batches = [source(offset, leader_epoch=1) for offset in range(3)]
        await copy(lane, 0, *batches)
        assert leader.log.active_segment.read(0, leader.log.size) == b"".join(batches), (
            "one segment, though they are old"
        )


@running
async def test_only_its_mirror_moves_the_end_of_a_marked_topic(tmp_path: Path) -> None:
    async with serving(tmp_path, logeion_mirror="east") as (leader, lane, _):
        await copy(lane, 0, source(0, **OPEN))
        for request in (produce(lane, batch(b"a")), produce(lane, source(0, **OPEN)), abort(lane, 7 | COPIED_PRODUCER)):
            with pytest.raises(RefusedError, match="logeion mirror promote east") as refused:
                await request
            assert not errors.for_code(refused.value.code).retriable
        await abort(lane, 7)
        with pytest.raises(RefusedError, match="no copies from 'west'"):
            await copy(lane, 1, source(1), mirror="west")
        assert (leader.log.end_offset, leader.log.last_stable_offset) == (1, 0)
        leader.apply_topic_config({})
        for mirror in ("east", ""):
            with pytest.raises(RefusedError, match="takes no copies"):
                await copy(lane, 2, source(2), mirror=mirror)


@running
async def test_our_own_transaction_outlasts_a_mark_and_can_end_under_it(tmp_path: Path) -> None:
    async with serving(tmp_path) as (leader, lane, _):
        lane.on_message = lambda lane, request, *_: lane.reply(request, m.Done())
        await produce(lane, source(0, **OPEN))
        for configs in ({"logeion.mirror": "east"}, {}, {"logeion.mirror": "east"}):
            leader.apply_topic_config(configs)
        assert leader.log.end_offset == 1
        await abort(lane, 7)
        assert leader.log.last_stable_offset == 2


@running
async def test_a_new_producer_with_the_id_of_a_copied_one_is_no_duplicate(tmp_path: Path) -> None:
    first = source(0, producer_id=0, producer_epoch=0, base_sequence=0)
    async with serving(tmp_path, logeion_mirror="east") as (leader, lane, _):
        await copy(lane, 0, first)
        leader.apply_topic_config({})
        assert (await produce(lane, first)).base_offset == 1


@running
async def test_open_transactions_are_aborted_when_the_mark_goes_even_after_a_full_disk(tmp_path: Path) -> None:
    def full(*_: object) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    commit = at(1, build_txn_marker_batch(7, 3, commit=True, coordinator_epoch=40, timestamp=1_000))
    async with serving(tmp_path, logeion_mirror="east") as (leader, lane, ended):
        await copy(lane, 0, source(0, **OPEN), commit, source(2, **OPEN))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Files, "write_all", full)
            patch.setattr(leader_module, "ABORT_AGAIN_S", 0.01)
            with pytest.raises(RefusedError, match="No space"):
                await copy(lane, 3, source(3))
            leader.apply_topic_config({})
            assert (leader.log.last_stable_offset, leader.log.end_offset) == (2, 3)
        await until(lambda: leader.log.last_stable_offset == 4)
        assert [
            (abort.producer_id, abort.first_offset) for abort in leader.log.aborted_transactions.read_aborts_from(0)
        ] == [(7 | COPIED_PRODUCER, 2)]
        assert not ended


@running
async def test_a_leader_that_starts_without_the_mark_aborts_open_transactions(tmp_path: Path) -> None:
    async with serving(tmp_path, logeion_mirror="east") as (leader, lane, _):
        await copy(lane, 0, source(0, **OPEN))
    async with serving(tmp_path, epoch=2, logeion_mirror="east") as (leader, _, _):
        assert leader.log.end_offset == 1
    async with serving(tmp_path, epoch=3) as (leader, _, _):
        await until(lambda: leader.log.last_stable_offset == 2)
        assert leader.log.aborted_transactions.last_offset == 1


@running
async def test_two_producers_of_a_promoted_source_may_get_one_id(tmp_path: Path) -> None:
    copied = 7 | COPIED_PRODUCER
    commit = at(1, build_txn_marker_batch(copied, 9, commit=True, coordinator_epoch=40, timestamp=1_000))
    async with serving(tmp_path, logeion_mirror="east") as (_, lane, _):
        await copy(lane, 0, source(0, **OPEN | {"producer_id": copied, "producer_epoch": 9}), commit, source(2, **OPEN))
    for snapshot in (tmp_path / "t-0").glob("*.snapshot"):
        snapshot.unlink()
    async with serving(tmp_path, epoch=2) as (leader, _, _):
        await until(lambda: leader.log.last_stable_offset == 4)
        assert [abort.first_offset for abort in leader.log.aborted_transactions.read_aborts_from(0)] == [2]
    assert not verify_log_directory(tmp_path / "t-0").problems
