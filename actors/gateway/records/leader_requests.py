"""A handler's request to a leader on this host, with Kafka's errors for its failures."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from logeion.wire.buffers import Buffer
from logeion.wire.errors import OffsetNotAvailableError, RequestTimedOutError, UnknownTopicOrPartitionError, for_code

from ...backoff import Backoff
from ...lanes.lane import LaneError
from ...messages import CheckTrim, LogTrimmed, Message
from ...metadata.image import PartitionChanged, Topic
from ...runtime.cluster.cluster_view import ClusterView
from ..core.lane_errors import PARTITION, check_reply_type, to_kafka_error
from ..core.requests import Deadline
from .partitions import Partitions

# How long requests wait for a new leader's high watermark, from the first of them on. A partition whose followers stay
# away must not delay every later request, and with it the other partitions of that request.
WATERMARK_S = 10.0
ASK_AGAIN_S = 0.05
# The first pause in the wait for the followers of a trim, and its growth up to ``ASK_AGAIN_S``.
TRIM_AGAIN_S, TRIM_GROWTH = 0.001, 1.5


def require_local_leader(cluster: ClusterView, name: str, index: int) -> tuple[Topic, PartitionChanged]:
    """The image's state of a partition that this node leads; raises Kafka's error if it does not lead it."""
    topic = cluster.image.topic(name)
    if topic is None:
        raise UnknownTopicOrPartitionError("there is no such topic")
    if code := cluster.leader_error_code(topic.topic_id, index):
        raise for_code(code)(f"partition {name}-{index}")
    return topic, topic.partitions[index]


async def call_partition_leader[Reply: Message](
    partitions: Partitions,
    topic_id: str,
    partition: int,
    make: Callable[[int], Message],
    expected: type[Reply],
    deadline: Deadline,
    payload: Sequence[Buffer] = (),
) -> Reply:
    """The answer of this host's leader to ``make(leader_epoch)``; raises KafkaError."""
    try:
        reply = await partitions.call_partition_leader(topic_id, partition, make, deadline.remaining_s, payload)
    except LaneError as error:
        raise to_kafka_error(error, PARTITION) from error
    return check_reply_type(reply, expected)


async def call_leader_await_watermark[Reply: Message](
    partitions: Partitions,
    topic_id: str,
    partition: int,
    make: Callable[[int], Message],
    expected: type[Reply],
    deadline: Deadline,
    patience: Deadline,
) -> Reply:
    """``call_partition_leader`` that waits until ``patience`` ends for a new leader to know its high watermark.

    librdkafka does not retry after OFFSET_NOT_AVAILABLE. The wait is here, because a leader that holds back its answer
    is suspected of hanging.
    """
    while True:
        try:
            return await call_partition_leader(partitions, topic_id, partition, make, expected, deadline)
        except OffsetNotAvailableError:
            link, now = partitions.links.get((topic_id, partition)), partitions.cluster.loop.time()
            if link is None:
                raise
            if link.watermark_wait[0] != link.epoch:
                link.watermark_wait = (link.epoch, now + WATERMARK_S)
            if now >= link.watermark_wait[1] or not patience.remaining_s:
                raise
        await asyncio.sleep(ASK_AGAIN_S)


async def await_replicated_trim(
    partitions: Partitions, topic_id: str, partition: int, offset: int, deadline: Deadline
) -> None:
    """Wait until all in-sync replicas have deleted the records below ``offset``; raises KafkaError."""

    def make(epoch: int) -> CheckTrim:
        return CheckTrim(epoch=epoch, offset=offset)

    pauses = Backoff(TRIM_AGAIN_S, ASK_AGAIN_S, TRIM_GROWTH)
    while not (await call_partition_leader(partitions, topic_id, partition, make, LogTrimmed, deadline)).replicated:
        if deadline.remaining_s <= ASK_AGAIN_S:
            raise RequestTimedOutError("the leader has deleted the records, but not all in-sync replicas have yet")
        await asyncio.sleep(pauses.next_delay_s())


def watermark_wait_deadline(deadline: Deadline) -> Deadline:
    """Until when one request waits for high watermarks. The client must still get the other partitions' results."""
    return Deadline(min(deadline.remaining_s / 2, WATERMARK_S))
