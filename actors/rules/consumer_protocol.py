"""The protocol that consumers speak through a classic group: what JoinGroup and SyncGroup carry as opaque bytes. Pure.

A member sends a subscription (versions 0 to 3, each with one field more), the group's leader sends assignments. A
coordinator reads them where members of the classic and of the consumer protocol share a group, because there it assigns
to both.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

PROTOCOL_TYPE = "consumer"
OWNED_SINCE, GENERATION_SINCE, RACK_SINCE = 1, 2, 3
ASSIGNMENT_VERSION_MAX = 3
# A client chooses the bytes of an assignment. Monitoring reads no longer one.
MONITORED_BYTES_MAX = 100_000

TopicPartition = tuple[str, int]


# The most topics and partitions that are read of one subscription or assignment. One step reads them all.
ITEMS_MAX = 60_000


class Subscription(NamedTuple):
    """What a member wants, and what it holds while it joins; ``generation`` is the one in which it got that."""

    version: int
    topics: list[str]
    owned: list[TopicPartition] = []
    generation: int = -1
    rack: str | None = None


class Assignment(NamedTuple):
    """The partitions that a leader gave to a member; ``user_data`` belongs to the leader's assignor."""

    partitions: list[TopicPartition]
    user_data: bytes = b""


class _Reader:
    """Reads fields from the front. Raises ``ValueError`` if a field does not fit into what is left."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0
        self._items = 0

    def _read_exactly(self, size: int) -> bytes:
        end = self.at + size
        if end > len(self.data):
            raise ValueError(f"{size} bytes from byte {self.at} on do not fit into {len(self.data)} bytes")
        taken, self.at = self.data[self.at : end], end
        return taken

    def read_int16(self) -> int:
        return int.from_bytes(self._read_exactly(2), "big", signed=True)

    def read_int32(self) -> int:
        return int.from_bytes(self._read_exactly(4), "big", signed=True)

    def read_array_length(self, least: int) -> int:
        """The length of an array whose items take ``least`` bytes or more each."""
        count = self.read_int32()
        if count < 0 or count * least > len(self.data) - self.at:
            raise ValueError(f"{count} items do not fit into {len(self.data) - self.at} bytes")
        self._items += count
        if self._items > ITEMS_MAX:
            raise ValueError(f"{self._items} topics and partitions; {ITEMS_MAX} are allowed")
        return count

    def read_string(self) -> str | None:
        length = self.read_int16()
        return None if length < 0 else self._read_exactly(length).decode()

    def read_topic_name(self) -> str:
        name = self.read_string()
        if name is None:
            raise ValueError("a topic without a name")
        return name

    def read_bytes(self) -> bytes:
        length = self.read_int32()
        return b"" if length < 0 else self._read_exactly(length)

    def read_partitions(self) -> list[TopicPartition]:
        found = []
        for _ in range(self.read_array_length(6)):
            topic = self.read_topic_name()
            found += [(topic, self.read_int32()) for _ in range(self.read_array_length(4))]
        return found


def subscribed_topics(metadata: bytes) -> list[str]:
    """The topics of a subscription, whatever follows them. Raises ``ValueError`` if it is malformed."""
    reader = _Reader(metadata)
    reader.read_int16()
    return [reader.read_topic_name() for _ in range(reader.read_array_length(2))]


def decode_subscription(metadata: bytes) -> Subscription:
    """A subscription of any version. Raises ``ValueError`` if it is malformed."""
    reader = _Reader(metadata)
    version = reader.read_int16()
    if version < 0:
        raise ValueError(f"a subscription cannot have version {version}")
    topics = [reader.read_topic_name() for _ in range(reader.read_array_length(2))]
    reader.read_bytes()
    owned = reader.read_partitions() if version >= OWNED_SINCE else []
    generation = reader.read_int32() if version >= GENERATION_SINCE else -1
    rack = reader.read_string() if version >= RACK_SINCE else None
    return Subscription(version, topics, owned, generation, rack)


def decode_assignment(data: bytes) -> Assignment:
    """An assignment of any version; no bytes mean no partitions. Raises ``ValueError`` if it is malformed."""
    if not data:
        return Assignment([])
    reader = _Reader(data)
    reader.read_int16()
    return Assignment(reader.read_partitions(), reader.read_bytes())


def decode_assigned_topics(data: bytes) -> dict[str, list[int]]:
    """The partitions of an assignment by topic; none if it is malformed or very long."""
    topics: dict[str, list[int]] = {}
    with suppress(ValueError):
        for topic, partition in decode_assignment(data).partitions if len(data) <= MONITORED_BYTES_MAX else ():
            topics.setdefault(topic, []).append(partition)
    return topics


def _encode_string(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">h", len(data)) + data


def _encode_partitions(partitions: Iterable[TopicPartition]) -> bytes:
    grouped: dict[str, list[int]] = {}
    for topic, number in sorted(partitions):
        grouped.setdefault(topic, []).append(number)
    rows = [_encode_string(topic) + struct.pack(f">i{len(some)}i", len(some), *some) for topic, some in grouped.items()]
    return struct.pack(">i", len(rows)) + b"".join(rows)


def encode_assignment(version: int, partitions: Iterable[TopicPartition]) -> bytes:
    """The bytes of an assignment, for a member whose subscription has this version."""
    head = struct.pack(">h", min(version, ASSIGNMENT_VERSION_MAX))
    return head + _encode_partitions(partitions) + struct.pack(">i", -1)


def topic_names_to_ids(
    partitions: Iterable[TopicPartition], known: Mapping[str, tuple[str, int]]
) -> set[tuple[str, int]]:
    """The partitions by their topics' ids; those of topics that are gone are left out."""
    return {(known[topic][0], number) for topic, number in partitions if topic in known}


def topic_ids_to_names(
    partitions: Iterable[tuple[str, int]], known: Mapping[str, tuple[str, int]]
) -> list[TopicPartition]:
    """The partitions by their topics' names; those of topics that are gone are left out."""
    names = {topic_id: name for name, (topic_id, _) in known.items()}
    return [(names[topic_id], number) for topic_id, number in partitions if topic_id in names]
