"""Requests for the end of a log wait until a new leader knows its high watermark: librdkafka does not ask again."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.core.requests import Deadline
from logeion.actors.gateway.records import leader_requests
from logeion.actors.gateway.records.admin import delete_records
from logeion.actors.gateway.records.list_offsets import list_offsets
from logeion.actors.lanes.lane import RefusedError
from logeion.wire import apis
from logeion.wire.errors import OffsetNotAvailableError, RequestTimedOutError
from tests.actors.gateway.gateway_world import ORDERS, World
from tests.harness import waiting_clock
from tests.harness.polling import until

REFUSED = (OffsetNotAvailableError.code, -1)


class NewLeader(World):
    """Its leader refuses a given number of requests."""

    def __init__(self, refusals: int) -> None:
        super().__init__()
        self.refusals, self.partition = refusals, self._answer
        self.links = {(ORDERS, 0): SimpleNamespace(epoch=3, watermark_wait=(-1, 0.0))}

    def _answer(self, topic_id: str, index: int, message: m.Message) -> m.Message:
        if self.refusals:
            self.refusals -= 1
            raise RefusedError(OffsetNotAvailableError.code, "not yet")
        return m.LogTrimmed(low_watermark=42) if isinstance(message, m.TrimLog) else m.OffsetFound(offset=42)

    def latest(self, replica_id: int = -1) -> tuple[int, int]:
        asked = [apis.ListOffsetsPartition(partition_index=0, timestamp=-1)]
        topics = [apis.ListOffsetsTopic(name="orders", partitions=asked)]
        request = apis.ListOffsetsRequest(replica_id=replica_id, topics=topics)
        [row] = asyncio.run(self.ask(list_offsets, 2, 7, request))[0].topics[0].partitions
        return row.error_code, row.offset


def test_list_offsets_waits_but_a_probe_does_not() -> None:
    assert NewLeader(2).latest() == (0, 42)
    assert NewLeader(1).latest(apis.PROBE_REPLICA_ID) == REFUSED


def test_delete_records_waits() -> None:
    topic = apis.DeleteRecordsTopic(name="orders", partitions=[apis.DeleteRecordsPartition(0, -1)])
    request = apis.DeleteRecordsRequest(topics=[topic], timeout_ms=30_000)
    [row] = asyncio.run(NewLeader(2).ask(delete_records, 21, 2, request))[0].topics[0].partitions
    assert (row.error_code, row.low_watermark) == (0, 42)


@pytest.mark.parametrize(
    ("lagging", "timeout_ms", "expected"), [(3, 30_000, (0, 42)), (10**6, 200, (RequestTimedOutError.code, -1))]
)
def test_delete_records_waits_for_the_followers(lagging: int, timeout_ms: int, expected: tuple[int, int]) -> None:
    def answer(topic_id: str, index: int, message: m.Message) -> m.Message:
        asked.append(message)
        return m.LogTrimmed(low_watermark=42, replicated=len(asked) > lagging)

    world, asked = World(), []
    world.partition = answer
    topic = apis.DeleteRecordsTopic(name="orders", partitions=[apis.DeleteRecordsPartition(0, -1)])
    request = apis.DeleteRecordsRequest(topics=[topic], timeout_ms=timeout_ms)
    [row] = waiting_clock.run(world.ask(delete_records, 21, 2, request))[0].topics[0].partitions
    assert (row.error_code, row.low_watermark) == expected
    assert asked[:2] == [m.TrimLog(epoch=3, offset=-1), m.CheckTrim(epoch=3, offset=42)]
    assert row.error_code or len(asked) == lagging + 1


def test_delete_records_asks_soon_for_quick_followers_and_seldom_for_slow_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """Tools and streams trim one partition after another, so each pause adds up."""

    async def note_pause(seconds: float) -> None:
        pauses.append(seconds)

    async def check_trim(*_: object) -> m.LogTrimmed:
        return m.LogTrimmed(low_watermark=42, replicated=len(pauses) == 20)

    async def await_trim() -> None:
        await leader_requests.await_replicated_trim(Mock(call_partition_leader=check_trim), "", 0, 42, Deadline(60))

    pauses: list[float] = []
    monkeypatch.setattr(asyncio, "sleep", note_pause)
    asyncio.run(await_trim())
    assert sum(pauses[:3]) < 0.01 and pauses[-1] == leader_requests.ASK_AGAIN_S


def test_a_leader_without_its_followers_delays_requests_once_in_each_epoch(monkeypatch: pytest.MonkeyPatch) -> None:
    world = NewLeader(10**6)
    with monkeypatch.context() as patch:
        patch.setattr(leader_requests, "WATERMARK_S", 0.01)
        assert world.latest() == REFUSED
    until(lambda: time.monotonic() > world.links[ORDERS, 0].watermark_wait[1], 10)
    world.refusals = 2
    assert world.latest() == REFUSED
    world.links[ORDERS, 0].epoch += 1
    assert world.latest() == (0, 42)
