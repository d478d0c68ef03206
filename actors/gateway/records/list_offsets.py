"""ListOffsets (2): each partition's offset for a timestamp, or for one of Kafka's special ones, from its leader."""

from __future__ import annotations

from logeion.log.reading.records_end import RECORDS_END
from logeion.wire import apis, errors

from ...messages import FindOffset, OffsetFound
from ...metadata.image import Topic
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import CLUSTER, DELETE, DESCRIBE, TOPIC
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_concurrently
from ..port.connection import Exchange
from .fetch import READ_COMMITTED
from .leader_requests import call_leader_await_watermark, watermark_wait_deadline
from .links import leader_epoch_error
from .partitions import Partitions

# The time-out of requests that carry none (before version 10): clients wait 30 s by default.
DEFAULT_MS = 20_000

# The first versions of the special timestamps -3 (KIP-734), -4 (KIP-405), -5 (KIP-1005) and -6 (KIP-1075).
SPECIAL_SINCE = {-1: 1, -2: 1, -3: 7, -4: 8, -5: 9, -6: 11}

# Timestamps of the log's start, for which it need not be confirmed that this node still leads.
OLDEST = (-2, -4)
CONFIRM_S = 5.0

# Before version 5 clients do not know OFFSET_NOT_AVAILABLE (KIP-207).
NOT_AVAILABLE_SINCE = 5


async def list_offsets(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.ListOffsetsRequest
) -> apis.ListOffsetsResponse:
    """Handler of ListOffsets. With ``read_committed`` the log ends at its last stable offset."""
    deadline = Deadline.from_request_timeout(request.timeout_ms or DEFAULT_MS)
    version, began = exchange.header.api_version, cluster.loop.time()
    # A probe asks for the partition's health as it is now.
    patience = Deadline(0.0) if request.replica_id == apis.PROBE_REPLICA_ID else watermark_wait_deadline(deadline)

    def may_see_size(topic: Topic | None) -> bool:
        allows = exchange.connection.rights.allows
        return topic is not None and (allows(DELETE, TOPIC, topic.name) or allows(DESCRIBE, CLUSTER))

    async def list_partition_offset(
        item: tuple[Topic | None, apis.ListOffsetsPartition],
    ) -> apis.ListOffsetsPartitionResponse:
        topic, asked = item
        try:
            found = await _request_offset_from_leader(
                cluster, partitions, topic, asked, version, deadline, patience, began, request
            )
        except errors.KafkaError as error:
            code = error.code
            if code == errors.OffsetNotAvailableError.code and version < NOT_AVAILABLE_SINCE:
                code = errors.NotLeaderOrFollowerError.code
            return apis.ListOffsetsPartitionResponse(partition_index=asked.partition_index, error_code=code)
        return apis.ListOffsetsPartitionResponse(
            partition_index=asked.partition_index,
            timestamp=found.timestamp,
            offset=found.offset,
            leader_epoch=found.leader_epoch,
            freed_bytes=found.freed_bytes if found.freed_bytes >= 0 and may_see_size(topic) else -1,
        )

    items = [
        (cluster.image.topic(topic.name), asked)
        async for topic in iter_yielding(request.topics)
        async for asked in iter_yielding(topic.partitions)
    ]
    results = iter(await map_concurrently(items, list_partition_offset))
    return apis.ListOffsetsResponse(
        topics=[
            apis.ListOffsetsTopicResponse(
                name=topic.name, partitions=[next(results) async for _ in iter_yielding(topic.partitions)]
            )
            async for topic in iter_yielding(request.topics)
        ]
    )


async def _request_offset_from_leader(
    cluster: ClusterView,
    partitions: Partitions,
    topic: Topic | None,
    asked: apis.ListOffsetsPartition,
    version: int,
    deadline: Deadline,
    patience: Deadline,
    began: float,
    request: apis.ListOffsetsRequest,
) -> OffsetFound:
    if topic is None:
        raise errors.UnknownTopicOrPartitionError("there is no such topic")
    timestamp = asked.timestamp
    if timestamp < 0 and version < SPECIAL_SINCE.get(timestamp, 1 << 15):
        raise errors.UnsupportedVersionError(f"timestamp {timestamp} in version {version} of ListOffsets")
    code = cluster.leader_error_code(topic.topic_id, asked.partition_index)
    if code:
        raise errors.for_code(code)(f"partition {topic.name}-{asked.partition_index}")
    # A snapshot may have replaced the image since ``topic`` was found.
    present = cluster.image.topics[topic.topic_id].partitions[asked.partition_index]
    error = leader_epoch_error(asked.current_leader_epoch, present.leader_epoch)
    if error is not None:
        raise error

    if request.replica_id == apis.RECORDS_END_REPLICA_ID:
        timestamp = RECORDS_END
    needed = -1
    if timestamp not in OLDEST:
        if not await cluster.confirmation.wait_for_confirmation(min(deadline.remaining_s, CONFIRM_S), began=began):
            raise errors.OffsetNotAvailableError("this node cannot confirm that it still leads the partition")
        state = cluster.image.partition(topic.topic_id, asked.partition_index)
        needed = state.leader_epoch if state is not None else -1

    def make_find_offset_request(epoch: int) -> FindOffset:
        if epoch < needed:
            raise errors.NotLeaderOrFollowerError("the partition's new leader is not ready yet")
        read_committed, probe = request.isolation_level == READ_COMMITTED, request.replica_id == apis.PROBE_REPLICA_ID
        return FindOffset(
            epoch=epoch, timestamp=timestamp, read_committed=read_committed, probe=probe, trim_offset=asked.trim_offset
        )

    return await call_leader_await_watermark(
        partitions, topic.topic_id, asked.partition_index, make_find_offset_request, OffsetFound, deadline, patience
    )
