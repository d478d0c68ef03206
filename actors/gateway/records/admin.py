"""DeleteRecords (21) and OffsetForLeaderEpoch (23): one request to each named partition's leader, several at once."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING

from logeion.log.config import LogConfig
from logeion.wire.apis import (
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderPartitionResult,
    OffsetForLeaderTopicResult,
)
from logeion.wire.errors import (
    FencedLeaderEpochError,
    InvalidTopicError,
    KafkaError,
    PolicyViolationError,
    UnknownLeaderEpochError,
    UnknownTopicOrPartitionError,
    for_code,
)

from ... import messages as m
from ..core.pace import paced
from ..core.requests import Deadline, ask_partition, each

if TYPE_CHECKING:
    from logeion.wire.codec import RequestHeader

    from ...metadata.image import PartitionChanged, Topic
    from ..port.connection import Connection
    from ..state import GatewayState

# OffsetForLeaderEpoch carries no timeout; its clients wait 30 s.
TIMEOUT_S = 10.0
# The partitions that one DeleteRecords trims at once. Each trim syncs files in its worker's loop.
# A trim that takes longer than ``STUCK_S`` waits for its leader or its followers, and no longer counts.
TRIMS, STUCK_S = 4, 0.1


def _partition(gateway: GatewayState, name: str, index: int) -> tuple[Topic, PartitionChanged]:
    """The image's state of a partition that this node leads; raises Kafka's error if it does not lead it."""
    topic = gateway.image.topic(name)
    partition = topic.partitions.get(index) if topic else None
    if topic is None or partition is None:
        raise UnknownTopicOrPartitionError(f"there is no partition {name}-{index}")
    code = gateway.leader_code(topic.topic_id, index)
    if code:
        raise for_code(code)(f"{name}-{index} is not led by node {gateway.node}")
    return topic, partition


async def delete_records(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: DeleteRecordsRequest
) -> DeleteRecordsResponse:
    """Handler of DeleteRecords: answers each partition's new log start once that is on disk; offset -1 deletes all."""
    deadline = Deadline.of_request(request.timeout_ms)

    async def trim(which: tuple[str, int, int]) -> DeleteRecordsPartitionResult:
        name, index, offset = which
        try:
            topic, _ = _partition(gateway, name, index)
            if topic.internal:
                raise InvalidTopicError(f"{name} is an internal topic: clients cannot delete its records")
            config = LogConfig.from_topic(gateway.image.topic_configs(name))
            if config.compact and not config.delete:
                raise PolicyViolationError(f"{name} has cleanup.policy=compact: its records cannot be deleted")
            trimmed = await ask_partition(
                gateway,
                topic.topic_id,
                index,
                lambda epoch: m.TrimLog(epoch=epoch, offset=offset),
                m.LogTrimmed,
                deadline,
            )
        except KafkaError as error:
            return DeleteRecordsPartitionResult(partition_index=index, low_watermark=-1, error_code=error.code)
        return DeleteRecordsPartitionResult(partition_index=index, low_watermark=trimmed.low_watermark)

    asked = [
        (topic.name, part.partition_index, part.offset)
        async for topic in paced(request.topics)
        async for part in paced(topic.partitions)
    ]
    places, patience_s = asyncio.Semaphore(TRIMS), min(STUCK_S, TRIMS * deadline.share(len(asked)))

    async def trim_in_turn(which: tuple[str, int, int]) -> DeleteRecordsPartitionResult:
        def make_way() -> None:
            if not timer.cancelled():
                timer.cancel()
                places.release()

        await places.acquire()
        timer = gateway.loop.call_later(patience_s, make_way)
        try:
            return await trim(which)
        finally:
            make_way()

    results = iter(await each(asked, trim_in_turn))
    return DeleteRecordsResponse(
        topics=[
            DeleteRecordsTopicResult(name=topic.name, partitions=list(islice(results, len(topic.partitions))))
            async for topic in paced(request.topics)
        ]
    )


async def offset_for_leader_epoch(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: OffsetForLeaderEpochRequest
) -> OffsetForLeaderEpochResponse:
    """Handler of OffsetForLeaderEpoch (KIP-320): an epoch's end offset, by which a consumer notices a truncation."""
    deadline = Deadline(TIMEOUT_S)

    async def end_of(which: tuple[str, OffsetForLeaderPartition]) -> OffsetForLeaderPartitionResult:
        name, asked = which
        try:
            topic, partition = _partition(gateway, name, asked.partition)
            if asked.current_leader_epoch >= 0:
                if asked.current_leader_epoch < partition.leader_epoch:
                    raise FencedLeaderEpochError()
                if asked.current_leader_epoch > partition.leader_epoch:
                    raise UnknownLeaderEpochError()
            found = await ask_partition(
                gateway,
                topic.topic_id,
                asked.partition,
                lambda epoch: m.FindEpochEnd(epoch=epoch, asked_epoch=asked.leader_epoch),
                m.EpochEndFound,
                deadline,
            )
        except KafkaError as error:
            return OffsetForLeaderPartitionResult(error_code=error.code, partition=asked.partition)
        return OffsetForLeaderPartitionResult(
            partition=asked.partition, leader_epoch=found.leader_epoch, end_offset=found.end_offset
        )

    results = iter(
        await each(
            [(topic.topic, asked) async for topic in paced(request.topics) async for asked in paced(topic.partitions)],
            end_of,
        )
    )
    return OffsetForLeaderEpochResponse(
        topics=[
            OffsetForLeaderTopicResult(topic=topic.topic, partitions=list(islice(results, len(topic.partitions))))
            async for topic in paced(request.topics)
        ]
    )
