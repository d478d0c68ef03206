"""A leader answers others while it reads a large batch, and keeps the order of its batches."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import patch

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane
from logeion.actors.partition import inspections, queries
from logeion.wire.records import Record, build_batch
from tests.actors.partition.test_leader import append, keyed, running, serving
from tests.harness.error_codes import Code

LARGE = build_batch([Record(0, 1, b"k", bytes(2**21), [("", None)] * 30_000), Record(1, 2, b"k", b"v")], codec=1)
SMALL = keyed((b"k", b"v"))


def ask(lane: Lane, message: m.Message, *payload: bytes) -> asyncio.Future[Any]:
    reply = lane.loop.create_future()
    lane.call(message, payload, on_reply=reply.set_result, timeout_s=20)
    return reply


async def answers_before(lane: Lane, slow: asyncio.Future[Any]) -> int:
    count = 0
    while not slow.done():
        count += isinstance(await ask(lane, m.FindOffset(epoch=1, timestamp=-1)), m.OffsetFound)
    return count


@running
async def test_questions_pass_a_large_batch_but_batches_and_a_new_writer_do_not(tmp_path: Path) -> None:
    async with serving(tmp_path, cleanup_policy="compact", logeion_flush="os") as (service, lane, _ended):
        service.upkeep.compaction.pacer.turn_s = 0.0
        large, keyless, small = (ask(lane, append(), batch) for batch in (LARGE, build_batch([Record()]), SMALL))
        opened = ask(lane, m.OpenWriter(epoch=1, writer="g", incarnation=1))
        assert await answers_before(lane, large) > 20
        assert [(await large).base_offset, (await keyless).code, (await small).base_offset] == [
            0,
            Code.INVALID_RECORD,
            2,
        ]
        assert (await opened).end == 3
        search = ask(lane, m.FindOffset(epoch=1, timestamp=2))
        assert await answers_before(lane, search) > 20 and (await search).offset == 1


@running
async def test_batches_and_searches_past_the_limits_get_an_error_that_clients_retry(tmp_path: Path) -> None:
    async with serving(tmp_path, cleanup_policy="compact") as (_service, lane, _ended):
        with patch.object(inspections, "BYTES_MAX", 1), patch.object(queries, "SLOW_JOBS_MAX", 1):
            taken, refused = await asyncio.gather(ask(lane, append(), LARGE), ask(lane, append(), SMALL))
            assert (taken.base_offset, refused.code, (await ask(lane, append(), SMALL)).base_offset) == (
                0,
                Code.NOT_ENOUGH_REPLICAS,
                2,
            )
            found, refused = await asyncio.gather(*(ask(lane, m.FindOffset(epoch=1, timestamp=2)) for _ in range(2)))
            assert (found.offset, refused.code) == (1, Code.REQUEST_TIMED_OUT)


@running
async def test_no_batch_passes_one_of_its_producer_that_found_the_queue_full(tmp_path: Path) -> None:
    """After OUT_OF_ORDER_SEQUENCE_NUMBER some clients send everything again under a new epoch."""
    async with serving(tmp_path, cleanup_policy="compact") as (_service, lane, _ended):

        def send(sequence: int, size: int = 1) -> asyncio.Future[Any]:
            records = [Record(0, 1, b"k", bytes(size))]
            batch = build_batch(records, codec=1, producer_id=7, producer_epoch=0, base_sequence=sequence)
            return ask(lane, append(), batch)

        await send(0)
        with patch.object(inspections, "BYTES_MAX", 1):
            taken, refused = await asyncio.gather(send(1, 2**21), send(2))
        assert (taken.base_offset, refused.code, (await send(3)).code) == (
            1,
            Code.NOT_ENOUGH_REPLICAS,
            Code.NOT_ENOUGH_REPLICAS,
        )
        assert [(await send(sequence)).base_offset for sequence in (2, 3)] == [2, 3]


@running
async def test_a_trim_waits_for_its_turn_and_spares_the_records_that_came_after_it(tmp_path: Path) -> None:
    async with serving(tmp_path, logeion_flush="os") as (service, lane, _ended):
        pacer = service.upkeep.compaction.pacer
        await ask(lane, append(), SMALL)
        with patch.object(pacer, "run_or_enqueue") as begin:
            trimmed = ask(lane, m.TrimLog(epoch=1, offset=-1))
            assert (await ask(lane, append(), SMALL)).base_offset == 1 and not trimmed.done()
        pacer.run_or_enqueue(*begin.call_args.args)
        assert (await trimmed).low_watermark == 1


@running
async def test_a_resting_log_wakes_in_its_turn_and_keeps_the_order_of_its_batches(tmp_path: Path) -> None:
    async with serving(tmp_path, logeion_flush="os") as (service, lane, _ended):
        pacer = service.upkeep.compaction.pacer
        pacer.turn_s = 0.0
        assert service.close_files_if_idle() or service.close_files_if_idle()
        with patch.object(pacer, "_schedule_time_slice"):
            asked = [ask(lane, append(), SMALL) for _ in range(3)]
            await lane.request(m.Watch(epoch=1, offset=-1), timeout_s=20)
            assert service.log.is_suspended
        pacer._schedule_time_slice()
        assert [(await request).base_offset for request in asked] == [0, 1, 2]
