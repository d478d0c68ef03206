"""Where a partition is led, for a Queue, which has no image of the metadata. Pure."""

from __future__ import annotations

from logeion.wire.errors import LeaderNotAvailableError, UnknownTopicOrPartitionError

from ... import messages as m
from .state import NodeState


def find_leader(state: NodeState, question: m.FindLeader) -> m.LeaderFound | m.Refused:
    """The answer, as far as this Node has read the metadata log."""
    image = state.image
    topic = image.topic(question.topic)
    if topic is None or not topic.partitions:
        return m.Refused(code=UnknownTopicOrPartitionError.code, reason=f"the topic {question.topic} does not exist")
    partition = topic.partitions[question.number % len(topic.partitions)]
    broker = image.brokers.get(partition.leader)
    if broker is None:
        return m.Refused(code=LeaderNotAvailableError.code, reason=f"{topic.name}-{partition.partition} has no leader")
    return m.LeaderFound(
        topic_id=topic.topic_id,
        partition=partition.partition,
        leader=partition.leader,
        epoch=partition.leader_epoch,
        host=broker.cluster_host,
        port=broker.cluster_port,
        configs=image.effective_topic_configs(topic.name),
        applied=state.applied,
    )
