"""kafka-python's named tuples, with the same fields."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, NamedTuple

from logeion.client.positions import TopicPartition as TopicPartition


class OffsetAndMetadata(NamedTuple):
    """A position to commit, or a committed one."""

    offset: int
    """The offset of the next record to read."""
    metadata: str | None = ""
    """A text that is stored with the offset."""
    leader_epoch: int = -1
    """The leader epoch of the last record read; -1 if unknown."""


class OffsetAndTimestamp(NamedTuple):
    """The first record that is not older than the requested time."""

    offset: int
    """The record's position in its partition."""
    timestamp: int
    """The record's timestamp, in milliseconds since 1970."""
    leader_epoch: int = -1
    """The record's leader epoch; -1 if unknown."""


class ConsumerGroupMetadata(NamedTuple):
    """The consumer's identity in its group."""

    group_id: str | None = None
    """The group's name; None without a group."""
    generation_id: int = -1
    """The group's generation, by which the broker fences an outdated member."""
    member_id: str = ""
    """The consumer's member id."""
    group_instance_id: str | None = None
    """The id of a static member, else None."""
    state: str = "<unjoined>"
    """Kept for kafka-python's signature; this client leaves it at its default."""


class RecordMetadata(NamedTuple):
    """Where an acknowledged record is stored."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number, from 0."""
    topic_partition: TopicPartition
    """The topic and the partition together."""
    offset: int
    """The record's position in its partition."""
    timestamp: int
    """The record's timestamp, in milliseconds since 1970."""
    checksum: int | None
    """Always None: only batches have checksums."""
    serialized_key_size: int
    """The key's size in bytes; -1 without a key."""
    serialized_value_size: int
    """The value's size in bytes; -1 without a value."""
    serialized_header_size: int
    """The headers' size in bytes; -1 without headers."""


class ConsumerRecord(NamedTuple):
    """A record that was read."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number, from 0."""
    leader_epoch: int | None
    """Always None in this client."""
    offset: int
    """The record's position in its partition."""
    timestamp: int
    """The record's timestamp, in milliseconds since 1970."""
    timestamp_type: int
    """Always 0, the time of creation."""
    key: Any
    """The record's key; None if it has none."""
    value: Any
    """The record's decoded value."""
    headers: list[tuple[str, bytes | None]]
    """The headers as (name, value), in order. Names may repeat."""
    checksum: int | None
    """Always None: only batches have checksums."""
    serialized_key_size: int
    """The key's size in bytes; -1 without a key."""
    serialized_value_size: int
    """The value's size in bytes; -1 without a value."""
    serialized_header_size: int
    """The headers' size in bytes; -1 without headers."""


class ConsumerRebalanceListener:
    """Callbacks for changes of the assignment. A thread of the client calls them while ``poll`` waits."""

    def on_partitions_revoked(self, revoked: Collection[TopicPartition]) -> None:
        """Called before other members get these partitions. They are given up when this returns."""

    def on_partitions_assigned(self, assigned: Collection[TopicPartition]) -> None:
        """Called when the consumer starts to read these partitions."""

    def on_partitions_lost(self, lost: Collection[TopicPartition]) -> None:
        """Called when other members may already have these partitions."""
        self.on_partitions_revoked(lost)


def serialized_size(data: bytes | None) -> int:
    """The size of a key or value as kafka-python reports it: -1 for None."""
    return -1 if data is None else len(data)


def headers_size(headers: Collection[tuple[str, bytes | None]]) -> int:
    """The size of the headers as kafka-python reports it: -1 for none."""
    if not headers:
        return -1
    return sum(len(key.encode("utf-8", "surrogateescape")) + len(value or b"") for key, value in headers)
