"""Slow leaders do not use up the time-out of a request's other partitions. The clock counts turns of the loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.records.admin import TRIMS, delete_records
from logeion.actors.gateway.records.produce import WINDOW, handle_large_produce
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.lane import LaneTimeout
from logeion.actors.settings.config import Config
from logeion.wire import apis
from tests.actors.gateway.gateway_world import RECORDS
from tests.actors.partition.test_leader import running


def gateway_in(directory: Path) -> Any:
    gateway = GatewayState(node=1, config=Config(), data_dir=directory, loop=asyncio.get_running_loop())
    gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
    return gateway


async def by_turns(work: Awaitable[Any]) -> Any:
    now = 0.0
    asyncio.get_running_loop().time = lambda: now
    task = asyncio.ensure_future(work)
    while not task.done():
        await asyncio.sleep(0)
        now += 0.001
    return task.result()


@pytest.mark.plain_build
@running
async def test_a_large_produce_sends_all_batches_in_time(tmp_path: Path) -> None:
    gateway, sent = gateway_in(tmp_path), list[float]()

    def submit(held: Any) -> None:
        sent.append(gateway.cluster.loop.time())
        gateway.cluster.loop.call_later(0.08, held.work.call.on_part_done)

    gateway.partitions.get_or_create_link = Mock(return_value=Mock(submit_batch=submit, key=("", 0)))
    batches = [apis.PartitionProduceData(index=0, records=b"batch")] * 3_000
    topics = [apis.TopicProduceData(name="orders", partition_data=batches)]
    request = apis.ProduceRequest(acks=-1, timeout_ms=2_000, topic_data=topics)
    await by_turns(handle_large_produce(gateway.partitions, Mock(header=Mock(api_version=9)), request))
    assert len(sent) == 3_000 and sent.count(sent[0]) == WINDOW and sent[-1] < 1.2


@pytest.mark.plain_build
@running
async def test_delete_records_goes_past_stalled_leaders(tmp_path: Path) -> None:
    gateway, asked = gateway_in(tmp_path), list[float]()

    async def ask_partition(topic_id: str, partition: int, make: Any, timeout_s: float, payload: Any) -> m.LogTrimmed:
        asked.append(gateway.cluster.loop.time())
        if make(0).offset < 10 or not timeout_s:
            await asyncio.wait([gateway.cluster.loop.create_future()], timeout=timeout_s)
            raise LaneTimeout("no answer")
        return m.LogTrimmed(low_watermark=1)

    gateway.partitions.call_partition_leader = ask_partition
    parts = [apis.DeleteRecordsPartition(partition_index=0, offset=number) for number in range(30)]
    topics = [apis.DeleteRecordsTopic(name="orders", partitions=parts)]
    request = apis.DeleteRecordsRequest(topics=topics, timeout_ms=1_000)
    response = await by_turns(delete_records(gateway.cluster, gateway.partitions, Mock(), request))
    assert [partition.low_watermark for partition in response.topics[0].partitions] == [-1] * 10 + [1] * 20
    assert asked.count(asked[0]) == TRIMS
