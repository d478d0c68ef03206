"""Kafka's schemas for the keys and values of ``__consumer_offsets``, and their bytes. Pure.

A key begins with the type of its record, and a value with its version. Both numbers have 16 bits.
"""

from __future__ import annotations

import re
import struct
from typing import Annotated, NamedTuple

from logeion.wire.errors import EncodeError, MalformedError
from logeion.wire.fields import Bytes, Int8, Int32, Int64, String, Struct, Tagged, Uuid
from logeion.wire.stored import decode_internal_topic_struct, encode_internal_topic_struct


class OfGroup(Struct):
    """The key of a record about a whole group."""

    group: String


class OfMember(Struct):
    """The key of a record about one member."""

    group: String
    member_id: String


class OfPartition(Struct):
    """The key of a committed offset."""

    group: String
    topic: String
    partition: Int32


class OffsetCommit(Struct):
    """A committed offset."""

    offset: Int64
    leader_epoch: Int32
    metadata: String
    commit_timestamp: Int64


class ClassicMember(Struct):
    """A member of a classic group. ``subscription`` is the member's metadata for the group's protocol."""

    member_id: String
    instance_id: String | None
    client_id: String
    client_host: String
    rebalance_timeout: Int32
    session_timeout: Int32
    subscription: Bytes
    assignment: Bytes


class GroupMetadata(Struct):
    """A generation of a classic group."""

    protocol_type: String
    generation: Int32
    protocol: String | None
    leader: String | None
    current_state_timestamp: Int64
    members: list[ClassicMember]


class ConsumerGroupMetadata(Struct):
    """The epoch of a consumer group."""

    epoch: Int32


class ClassicProtocol(Struct):
    """An assignor of a classic member, with its subscription."""

    name: String
    metadata: Bytes


class ClassicMemberMetadata(Struct):
    """What only a classic member of a consumer group has. Kafka writes a 1 before a tagged struct that may be null."""

    present: Int8
    session_timeout_ms: Int32
    protocols: list[ClassicProtocol]


class MemberMetadata(Struct):
    """A member of a consumer group, and its subscription."""

    instance_id: String | None
    rack_id: String | None
    client_id: String
    client_host: String
    subscribed_topics: list[String]
    subscribed_regex: String | None
    rebalance_timeout_ms: Int32
    assignor: String | None
    classic: Annotated[ClassicMemberMetadata | None, Tagged(0)] = None


class TargetMetadata(Struct):
    """The epoch of a consumer group's target assignment."""

    assignment_epoch: Int32
    timestamp: Annotated[Int64, Tagged(0)] = 0


class Partitions(Struct):
    """Partitions of one topic. In a current assignment, ``epochs`` tells since when the member holds each one."""

    topic_id: Uuid
    partitions: list[Int32]
    epochs: Annotated[list[Int32] | None, Tagged(0)] = None


class TargetMember(Struct):
    """One member's part of the target assignment."""

    topics: list[Partitions]


class CurrentAssignment(Struct):
    """What a member of a consumer group holds."""

    member_epoch: Int32
    previous_epoch: Int32
    state: Int8
    assigned: list[Partitions]
    revoking: list[Partitions]


class ShareMemberMetadata(Struct):
    """A member of a share group, and its subscription."""

    rack_id: String | None
    client_id: String
    client_host: String
    subscribed_topics: list[String]


class ShareGroupMetadata(Struct):
    """The epoch of a share group. Logeion compares the topics themselves, so it writes no hash of them."""

    epoch: Int32
    metadata_hash: Int64 = 0
    # Logeion's own, as msgpack. The header has no room for it that 0.4.0 would pass over, but all readers skip tags.
    tenure: Annotated[Bytes | None, Tagged(10_000)] = None


AnyKey = OfGroup | OfMember | OfPartition


class Kind(NamedTuple):
    """A type of record. A value is written in the first of ``versions`` that can hold it."""

    number: int
    key: type[AnyKey]
    value: type[Struct]
    versions: tuple[int, ...] = (0,)
    flexible_since: int = 0


# Version 3 comes first because Burrow reads no later version. Only version 4 holds a string of 32 KiB or more.
OFFSET_COMMIT: Kind = Kind(1, OfPartition, OffsetCommit, (3, 4), 4)
KINDS: tuple[Kind, ...] = (
    OFFSET_COMMIT,
    Kind(2, OfGroup, GroupMetadata, (3,), 4),
    Kind(3, OfGroup, ConsumerGroupMetadata),
    Kind(5, OfMember, MemberMetadata),
    Kind(6, OfGroup, TargetMetadata),
    Kind(7, OfMember, TargetMember),
    Kind(8, OfMember, CurrentAssignment),
    Kind(10, OfMember, ShareMemberMetadata),
    Kind(11, OfGroup, ShareGroupMetadata),
)
# Version 3, offset and leader epoch, an empty string, the time.
_USUAL_COMMIT = re.compile(b"\0\3.{12}\0\0.{8}", re.DOTALL)
_USUAL_FIELDS = struct.Struct(">2xqi2xq")
_COMMIT_KEY = OFFSET_COMMIT.number.to_bytes(2)
_BY_NUMBER = {kind.number.to_bytes(2): kind for kind in KINDS}
_BY_VALUE = {kind.value: kind for kind in KINDS}


def encode_key(kind: Kind, key: AnyKey) -> bytes:
    """The bytes of a key. Raises ``EncodeError`` if a string is too long."""
    return kind.number.to_bytes(2) + encode_internal_topic_struct(key, 0, False)


def encode_record(key: AnyKey, value: Struct) -> tuple[bytes, bytes]:
    """The bytes of a key and its value. Raises ``EncodeError`` if a string is too long."""
    kind = _BY_VALUE[type(value)]
    named = encode_key(kind, key)
    for version in kind.versions:
        try:
            return named, version.to_bytes(2) + encode_internal_topic_struct(
                value, version, version >= kind.flexible_since
            )
        except EncodeError:
            continue
    raise EncodeError(f"no version of {type(value).__name__} can hold this value")


def plain_commit_group(key: bytes, value: bytes | None) -> str | None:
    """The group, if this is a readable committed offset without metadata. This is quicker than decoding it."""
    if value is None or not _USUAL_COMMIT.fullmatch(value) or not key.startswith(b"\0\1"):
        return None
    end = 4 + int.from_bytes(key[2:4])
    topic = key[end + 2 : -4]
    whole = len(key) < 2**15 and 0 < len(topic) == int.from_bytes(key[end : end + 2]) and topic.isascii()
    return key[4:end].decode() if whole else None


def plain_commit_time(key: bytes, value: bytes | None) -> int | None:
    """The time of the commit, if this readable record is a committed offset without metadata."""
    if value is None or not key.startswith(b"\0\1") or not _USUAL_COMMIT.fullmatch(value):
        return None
    return int.from_bytes(value[-8:], signed=True)


def is_commit_key(key: bytes) -> bool:
    """Whether this is the key of a committed offset."""
    return key.startswith(_COMMIT_KEY)


def decode_plain_commit(key: bytes, value: bytes | None) -> tuple[str, int, int, int, int] | None:
    """Topic, partition, offset, leader epoch and time, if this readable record is a commit without metadata."""
    if value is None or not key.startswith(_COMMIT_KEY) or not _USUAL_COMMIT.fullmatch(value):
        return None
    at = 6 + int.from_bytes(key[2:4])
    end = at + int.from_bytes(key[at - 2 : at])
    offset, epoch, time_ms = _USUAL_FIELDS.unpack(value)
    return key[at:end].decode(), int.from_bytes(key[end : end + 4], signed=True), offset, epoch, time_ms


def decode_key(key: bytes) -> tuple[Kind, AnyKey]:
    """The record's type and its key. Raises ``WireError``."""
    kind = _BY_NUMBER.get(key[:2])
    if kind is None:
        raise MalformedError(f"record type {int.from_bytes(key[:2])} is unknown")
    return kind, decode_internal_topic_struct(kind.key, key, 0, False, 2)


def decode_value(kind: Kind, value: bytes) -> Struct:
    """The value of a record of this type. Raises ``WireError``."""
    version = int.from_bytes(value[:2])
    if version not in kind.versions:
        raise MalformedError(f"version {version} of {kind.value.__name__} is unknown")
    return decode_internal_topic_struct(kind.value, value, version, version >= kind.flexible_since, 2)
