"""What a fetch may conclude from a leader that does not answer: nothing."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from logeion.actors.gateway.records.fetch import handle_fetch
from logeion.actors.gateway.records.held_batches import Held
from logeion.actors.gateway.records.produce import handle_produce
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.lane import LaneClosed, LaneTimeout
from logeion.actors.settings.config import Config
from logeion.wire.apis import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from logeion.wire.errors import KafkaError
from logeion.wire.records import Record, build_batch
from tests.actors.gateway.gateway_world import ORDERS, RECORDS
from tests.harness.error_codes import Code
from tests.harness.fetch_fakes import Leader, Request, state

OUT_OF_RANGE = 1


def fetching(offset: int, *, wait_ms: int = 60_000) -> FetchRequest:
    partition = FetchPartition(partition=0, fetch_offset=offset, current_leader_epoch=-1, partition_max_bytes=1 << 20)
    return FetchRequest(
        max_wait_ms=wait_ms, min_bytes=1, max_bytes=1 << 20, topics=[FetchTopic(topic="orders", partitions=[partition])]
    )


def producing(gateway: GatewayState, *, acks: int = -1, timeout_ms: int = 15_000, **header: int) -> Request:
    batch = PartitionProduceData(index=0, records=bytes(build_batch([Record(0, 1_000, None, b"value", [])], **header)))
    topics = [TopicProduceData(name="orders", partition_data=[batch])]
    return Request(gateway, handle_produce, ProduceRequest(acks=acks, timeout_ms=timeout_ms, topic_data=topics))


def produced(request: Request) -> list[int]:
    """The error code, once it is answered."""
    return [answer.responses[0].partition_responses[0].error_code for answer in request.answers]


async def world(tmp_path: Path) -> tuple[GatewayState, Leader]:
    """A gateway that knows of a leader whose log was empty when last heard of."""
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
    gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
    topic = gateway.cluster.image.topic_by_id(ORDERS)
    assert topic is not None
    return gateway, await Leader.of(gateway.partitions.get_or_create_link(topic, 0), state(0))


def test_an_offset_past_what_is_known_is_out_of_range_once_the_leader_has_said_so(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, leader = await world(tmp_path)
        reader = Request(gateway, handle_fetch, fetching(500))
        assert reader.answers == []
        leader.answer(state(100))
        assert reader.answers[0].responses[0].partitions[0].error_code == OUT_OF_RANGE
        gateway.close()
        leader.close()

    asyncio.run(run())


def test_a_leader_that_dies_over_the_question_does_not_put_the_consumers_offset_out_of_range(tmp_path: Path) -> None:
    async def run() -> None:
        for failure in (LaneClosed("killed"), LaneTimeout("hung")):
            gateway, leader = await world(tmp_path)
            reader = Request(gateway, handle_fetch, fetching(500))
            # A lane that closes tells those who asked before it tells the link.
            leader.answer(failure)
            assert reader.answers == []
            gateway.close()
            leader.close()

    asyncio.run(run())


def test_a_fetch_that_does_not_wait_is_answered_though_the_leader_does_not(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, leader = await world(tmp_path)
        reader = Request(gateway, handle_fetch, fetching(500, wait_ms=0))
        leader.answer(LaneTimeout("hung"))
        assert [partition.error_code for partition in reader.answers[0].responses[0].partitions] == [0]
        gateway.close()
        leader.close()

    asyncio.run(run())


@pytest.mark.plain_build
def test_a_batch_that_expires_may_make_its_client_speak_to_another_partition(tmp_path: Path) -> None:
    async def run() -> None:
        gateway, leader = await world(tmp_path)
        link = gateway.partitions.links[ORDERS, 0]
        link.on_disconnected(leader.lane)
        topic = gateway.cluster.image.topic_by_id(ORDERS)
        assert topic is not None
        failed: list[KafkaError] = []

        class Part:
            """What waits behind it in its connection is started as soon as it is answered."""

            def on_append_failed(self, error: KafkaError) -> None:
                failed.append(error)
                gateway.partitions.get_or_create_link(topic, 1)

        link.submit_batch(Held(Part(), True, -1, 0))  # type: ignore[arg-type]
        gateway.partitions.timers._on_timer()
        assert [error.code for error in failed] == [Code.NOT_LEADER_OR_FOLLOWER]
        assert (ORDERS, 1) in gateway.partitions.links
        gateway.close()
        leader.close()

    asyncio.run(run())
