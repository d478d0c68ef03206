"""A handler's request to a leader on this host, with Kafka's errors for its failures."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from logeion.wire.buffers import Buffer
from logeion.wire.errors import UnknownTopicOrPartitionError, for_code

from ...lanes.lane import LaneError
from ...messages import Message
from ...metadata.image import PartitionChanged, Topic
from ...runtime.cluster_view import ClusterView
from ..core.lane_errors import PARTITION, Reply, as_kafka, checked
from ..core.requests import Deadline
from .partitions import Partitions


def led_partition(cluster: ClusterView, name: str, index: int) -> tuple[Topic, PartitionChanged]:
    """The image's state of a partition that this node leads; raises Kafka's error if it does not lead it."""
    topic = cluster.image.topic(name)
    if topic is None:
        raise UnknownTopicOrPartitionError("there is no such topic")
    if code := cluster.leader_code(topic.topic_id, index):
        raise for_code(code)(f"partition {name}-{index}")
    return topic, topic.partitions[index]


async def ask_partition(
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
        reply = await partitions.ask_partition(topic_id, partition, make, deadline.left, payload)
    except LaneError as error:
        raise as_kafka(error, PARTITION) from error
    return checked(reply, expected)
