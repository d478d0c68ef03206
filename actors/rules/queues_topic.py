"""The topic of the queues' progress, and the names of the sockets for queues. Pure."""

from __future__ import annotations

import hashlib

# A group's progress in all partitions lies in the partition that ``offsets_topic.partition_for_group`` names.
QUEUES_TOPIC = "__share_group_state"

# The topic is neither compacted nor does it expire: its writer cuts it below the snapshots that are still needed.
QUEUES_CONFIGS: dict[str, str | None] = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "retention.bytes": "-1",
    "compression.type": "producer",
    "segment.bytes": "8388608",
    "max.message.bytes": "8388608",
    "unclean.leader.election.enable": "false",
}


def queue_socket_name(group: str, topic_id: str, partition: int) -> str:
    """The name of a Queue's socket: a hash, since a group's id may be long and hold any text."""
    name = f"{topic_id}-{partition}-{group}".encode("utf-8", "surrogatepass")
    return f"queue-{hashlib.sha256(name).hexdigest()[:32]}"


def queue_store_socket_name(topic_id: str, partition: int) -> str:
    """The name of the socket of this partition's QueueStore."""
    return f"queuestore-{topic_id}-{partition}"
