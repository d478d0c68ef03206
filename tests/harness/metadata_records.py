"""Records of the metadata log, in which a test names only the fields that matter to it."""

from __future__ import annotations

from typing import Any

from logeion.actors.metadata.image import BrokerRegistered, PartitionChanged


def broker_record(node: int, **changes: Any) -> BrokerRegistered:
    """The node's registration. Its broker epoch is its id."""
    fields = {"incarnation": "i", "directory_id": "d", "host": "h", "port": 1, "broker_epoch": node}
    return BrokerRegistered(node=node, **(fields | changes))


def partition_record(topic_id: str, partition: int, replicas: list[int], **changes: Any) -> PartitionChanged:
    """A new partition: all replicas are in sync, and the first one leads."""
    fields = {"isr": list(replicas), "leader": replicas[0], "leader_epoch": 0, "partition_epoch": 0}
    return PartitionChanged(topic_id=topic_id, partition=partition, replicas=replicas, **(fields | changes))
