"""DeleteRecords (21), OffsetForLeaderEpoch (23) and WriteTxnMarkers (27): requests to the named partitions' leaders."""

from __future__ import annotations

import asyncio
from itertools import islice

from logeion.log.config import LogConfig
from logeion.wire import apis, errors

from ... import messages as m
from ...rules.transactions_topic import TRANSACTIONS_TOPIC
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_concurrently
from ..port.connection import Exchange
from ..transactions.routing import Transactions
from .leader_requests import (
    await_replicated_trim,
    call_leader_await_watermark,
    call_partition_leader,
    require_local_leader,
    watermark_wait_deadline,
)
from .links import leader_epoch_error
from .partitions import Partitions

# OffsetForLeaderEpoch and WriteTxnMarkers carry no timeout; their clients wait 30 s.
TIMEOUT_S = 10.0
# The partitions that one DeleteRecords trims at once. Each trim syncs files in its worker's loop.
# A trim that takes longer than ``STUCK_S`` waits for its leader, and no longer counts.
TRIMS, STUCK_S = 4, 0.1


async def delete_records(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.DeleteRecordsRequest
) -> apis.DeleteRecordsResponse:
    """Handler of DeleteRecords: answers each partition's new log start; offset -1 deletes all.

    The answer waits until that start is on the disks of all in-sync replicas (L19).
    """
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    patience = watermark_wait_deadline(deadline)

    # The leaders' results that wait for followers, each with its topic's id.
    unreplicated: list[tuple[str, apis.DeleteRecordsPartitionResult]] = []

    async def trim_partition(which: tuple[str, int, int]) -> apis.DeleteRecordsPartitionResult:
        name, index, offset = which
        try:
            topic, _ = require_local_leader(cluster, name, index)
            if topic.internal:
                raise errors.InvalidTopicError(f"{name} is an internal topic: clients cannot delete its records")
            config = LogConfig.from_topic(cluster.image.effective_topic_configs(name))
            if config.compact and not config.delete:
                raise errors.PolicyViolationError(f"{name} has cleanup.policy=compact: its records cannot be deleted")
            trimmed = await call_leader_await_watermark(
                partitions,
                topic.topic_id,
                index,
                lambda epoch: m.TrimLog(epoch=epoch, offset=offset),
                m.LogTrimmed,
                deadline,
                patience,
            )
        except errors.KafkaError as error:
            return apis.DeleteRecordsPartitionResult(partition_index=index, low_watermark=-1, error_code=error.code)
        result = apis.DeleteRecordsPartitionResult(partition_index=index, low_watermark=trimmed.low_watermark)
        if not trimmed.replicated:
            unreplicated.append((topic.topic_id, result))
        return result

    async def await_followers(which: tuple[str, apis.DeleteRecordsPartitionResult]) -> None:
        topic_id, result = which
        try:
            await await_replicated_trim(partitions, topic_id, result.partition_index, result.low_watermark, deadline)
        except errors.KafkaError as error:
            result.low_watermark, result.error_code = -1, error.code

    asked = [
        (topic.name, part.partition_index, part.offset)
        async for topic in iter_yielding(request.topics)
        async for part in iter_yielding(topic.partitions)
    ]
    places, patience_s = asyncio.Semaphore(TRIMS), min(STUCK_S, TRIMS * deadline.seconds_per_item(len(asked)))

    async def trim_when_slot_free(which: tuple[str, int, int]) -> apis.DeleteRecordsPartitionResult:
        def release_slot() -> None:
            if not timer.cancelled():
                timer.cancel()
                places.release()

        await places.acquire()
        timer = cluster.start_timer(patience_s, release_slot)
        try:
            return await trim_partition(which)
        finally:
            release_slot()

    results = iter(await map_concurrently(asked, trim_when_slot_free))
    await map_concurrently(unreplicated, await_followers)
    return apis.DeleteRecordsResponse(
        topics=[
            apis.DeleteRecordsTopicResult(name=topic.name, partitions=list(islice(results, len(topic.partitions))))
            async for topic in iter_yielding(request.topics)
        ]
    )


async def offset_for_leader_epoch(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.OffsetForLeaderEpochRequest
) -> apis.OffsetForLeaderEpochResponse:
    """Handler of OffsetForLeaderEpoch (KIP-320): an epoch's end offset, by which a consumer notices a truncation."""
    deadline = Deadline(TIMEOUT_S)

    async def find_epoch_end_offset(
        which: tuple[str, apis.OffsetForLeaderPartition],
    ) -> apis.OffsetForLeaderPartitionResult:
        name, asked = which
        try:
            topic, partition = require_local_leader(cluster, name, asked.partition)
            if stale := leader_epoch_error(max(asked.current_leader_epoch, -1), partition.leader_epoch):
                raise stale
            found = await call_partition_leader(
                partitions,
                topic.topic_id,
                asked.partition,
                lambda epoch: m.FindEpochEnd(epoch=epoch, asked_epoch=asked.leader_epoch),
                m.EpochEndFound,
                deadline,
            )
        except errors.KafkaError as error:
            return apis.OffsetForLeaderPartitionResult(error_code=error.code, partition=asked.partition)
        return apis.OffsetForLeaderPartitionResult(
            partition=asked.partition, leader_epoch=found.leader_epoch, end_offset=found.end_offset
        )

    results = iter(
        await map_concurrently(
            [
                (topic.topic, asked)
                async for topic in iter_yielding(request.topics)
                async for asked in iter_yielding(topic.partitions)
            ],
            find_epoch_end_offset,
        )
    )
    return apis.OffsetForLeaderEpochResponse(
        topics=[
            apis.OffsetForLeaderTopicResult(topic=topic.topic, partitions=list(islice(results, len(topic.partitions))))
            async for topic in iter_yielding(request.topics)
        ]
    )


async def write_txn_markers(
    cluster: ClusterView,
    partitions: Partitions,
    transactions: Transactions,
    exchange: Exchange,
    request: apis.WriteTxnMarkersRequest,
) -> apis.WriteTxnMarkersResponse:
    """Handler of WriteTxnMarkers, by which an operator aborts a hanging transaction. Coordinators use lanes."""
    deadline = Deadline(TIMEOUT_S)

    async def write_marker(which: tuple[apis.WritableTxnMarker, str, int]) -> apis.WritableTxnMarkerPartitionResult:
        marker, name, index = which

        def make_marker_request(epoch: int) -> m.WriteMarker:
            return m.WriteMarker(
                epoch=epoch,
                producer_id=marker.producer_id,
                producer_epoch=marker.producer_epoch,
                commit=marker.transaction_result,
                coordinator_epoch=marker.coordinator_epoch,
                timeout_ms=int(deadline.remaining_s * 1000),
                transaction_version=marker.transaction_version,
            )

        try:
            transactions.check_transactions_enabled()
            topic = cluster.image.topic(name)
            if topic is None:
                raise errors.UnknownTopicOrPartitionError(f"there is no topic {name!r}")
            if name == TRANSACTIONS_TOPIC:
                raise errors.InvalidTopicError(f"{name} is part of no transaction")
            if marker.producer_id < 0 or marker.producer_epoch < 0:
                raise errors.InvalidRequestError("a marker needs a producer id and its epoch")
            await call_partition_leader(partitions, topic.topic_id, index, make_marker_request, m.Appended, deadline)
        except errors.KafkaError as error:
            return apis.WritableTxnMarkerPartitionResult(partition_index=index, error_code=error.code)
        return apis.WritableTxnMarkerPartitionResult(partition_index=index)

    response = apis.WriteTxnMarkersResponse(markers=[])
    async for marker in iter_yielding(request.markers):
        asked = [
            (marker, topic.name, index)
            async for topic in iter_yielding(marker.topics)
            async for index in iter_yielding(topic.partition_indexes)
        ]
        results = iter(await map_concurrently(asked, write_marker))
        topics = [
            apis.WritableTxnMarkerTopicResult(
                name=topic.name, partitions=list(islice(results, len(topic.partition_indexes)))
            )
            async for topic in iter_yielding(marker.topics)
        ]
        response.markers.append(apis.WritableTxnMarkerResult(producer_id=marker.producer_id, topics=topics))
    return response
