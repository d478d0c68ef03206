"""The records of a group's machine, and their encoding as msgpack.

A key is compacted to its newest value; no value is a tombstone. The log holds msgpack only until transactions are
finalised, and Kafka's format afterwards (``stored.py``). Old logs keep opening, so msgpack stays readable.
"""

from __future__ import annotations

import msgspec

from ..messages import GroupProtocol, TopicPartitions


def convert_struct[S: msgspec.Struct](source: msgspec.Struct, kind: type[S], /, **others: object) -> S:
    """A ``kind`` with these fields. Each further field that ``source`` has under the same name is taken from there."""
    same = {name: getattr(source, name) for name in kind.__struct_fields__ if name in source.__struct_fields__}
    return kind(**same | others)


class GroupKey(msgspec.Struct, frozen=True, tag="g", array_like=True, gc=False):
    """The group as a whole: what kind it is, its generation or epoch, a classic group's members."""

    group: str


class OffsetKey(msgspec.Struct, frozen=True, tag="o", array_like=True, gc=False):
    """One committed position of a group."""

    group: str
    topic: str
    partition: int


class MemberKey(msgspec.Struct, frozen=True, tag="m", array_like=True, gc=False):
    """One member of a consumer group (KIP-848) or of a share group."""

    group: str
    member_id: str


Key = GroupKey | OffsetKey | MemberKey


class OffsetValue(msgspec.Struct, frozen=True, kw_only=True, tag="o", omit_defaults=True, gc=False):
    """A committed position. Its retention begins at the commit time; it is removed with the topic of this id."""

    offset: int
    commit_time_ms: int
    leader_epoch: int = -1
    metadata: str = ""
    topic_id: str = ""
    first_partitions: int = 0
    """How many partitions the topic had at the group's first commit in it; 0 if an older release has written this."""


class SavedMember(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """One member of a classic generation."""

    member_id: str
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: list[GroupProtocol]
    instance_id: str | None = None
    assignment: bytes = b""
    behind: int = -1
    """The generation that the member still knows, if it has not joined since the group had another protocol."""


class Tenure(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A group's last time with members. ``left_ms`` is 0 while it lasts; ``pause_ms`` is -1 before the first."""

    joined_ms: int
    left_ms: int = 0
    pause_ms: int = -1
    by_command: bool = False
    """Whether the last members were those of ``logeion consume``."""


class ClassicValue(msgspec.Struct, frozen=True, kw_only=True, tag="c", omit_defaults=True, gc=False):
    """A classic generation: written when its members are complete, and again with their assignments.

    Kafka writes only the second; the first keeps a generation number from being given out twice across a crash.
    """

    generation: int
    protocol_type: str
    time_ms: int
    protocol: str | None = None
    leader: str = ""
    assigned: bool = False
    members: list[SavedMember] = []
    tenure: Tenure | None = None


class ConsumerValue(msgspec.Struct, frozen=True, kw_only=True, tag="n", omit_defaults=True, gc=False):
    """A consumer group's epochs, and the target assignment by member of ``assignment_epoch``."""

    group_epoch: int
    assignment_epoch: int
    time_ms: int
    assignor: str = "uniform"
    targets: dict[str, list[TopicPartitions]] = {}
    topics: dict[str, tuple[str, int]] = {}
    tenure: Tenure | None = None


class MemberValue(msgspec.Struct, frozen=True, kw_only=True, tag="m", omit_defaults=True, gc=False):
    """A consumer group's member: its subscription, its epochs, what it owns and what it still has to give up."""

    member_epoch: int
    previous_epoch: int
    client_id: str
    client_host: str
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    subscribed_topics: list[str] = []
    subscribed_regex: str | None = None
    assignor: str | None = None
    owned: list[TopicPartitions] = []
    revoking: list[TopicPartitions] = []
    since: list[int] = []
    """The epoch in which the member got each partition of ``owned`` and ``revoking`` together, in their order."""
    protocols: list[GroupProtocol] = []
    """Only for a member of the classic protocol. Older releases take it for a member of the other protocol."""
    session_timeout_ms: int = 0
    left: bool = False
    """Whether this static member has left for a while; older releases take it for one that is there."""


class ShareValue(msgspec.Struct, frozen=True, tag="s", omit_defaults=True, gc=False):
    """A share group's epoch, and the topics in which it may have state: (id, partition count) by name."""

    group_epoch: int
    topics: dict[str, tuple[str, int]]
    tenure: Tenure | None = None


class ShareMemberValue(msgspec.Struct, frozen=True, kw_only=True, tag="w", omit_defaults=True, gc=False):
    """A share group's member. Its assignment follows from its subscription."""

    client_id: str
    client_host: str
    member_epoch: int = 0
    previous_epoch: int = 0
    rack_id: str | None = None
    subscribed_topics: list[str] = []


Value = OffsetValue | ClassicValue | ConsumerValue | MemberValue | ShareValue | ShareMemberValue


class GroupRecord(msgspec.Struct, frozen=True, gc=False):
    """One record of the offsets topic; ``value`` None is a tombstone."""

    key: Key
    value: Value | None


_encoder = msgspec.msgpack.Encoder()
_keys: msgspec.msgpack.Decoder[Key] = msgspec.msgpack.Decoder(Key)
_values: msgspec.msgpack.Decoder[Value] = msgspec.msgpack.Decoder(Value)


def encode(record: GroupRecord) -> tuple[bytes, bytes | None]:
    """The record's key and value as they are stored."""
    return _encoder.encode(record.key), None if record.value is None else _encoder.encode(record.value)


def decode(key: bytes | memoryview, value: bytes | memoryview | None) -> GroupRecord:
    """A stored record, decoded. Raises ``msgspec.DecodeError`` on bytes that no coordinator wrote."""
    return GroupRecord(_keys.decode(key), None if value is None else _values.decode(value))
