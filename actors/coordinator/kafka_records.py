"""Translates between the records of a group's machine and Kafka's records. Pure.

One record of the machine becomes one or more *parts*. What Kafka's schema has no field for is the part's ``extra``,
which is stored in a record header (docs/design/groups.md#the-records-of-groups).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from ..messages import GroupProtocol, TopicPartitions
from . import kafka_schemas as kafka
from .consumer import LEAVE_STATIC
from .members import to_partition_set
from .records import (
    ClassicValue,
    ConsumerValue,
    GroupKey,
    GroupRecord,
    Key,
    MemberKey,
    MemberValue,
    OffsetKey,
    OffsetValue,
    SavedMember,
    ShareMemberValue,
    ShareValue,
    Tenure,
    Value,
    convert_struct,
)

# Kafka's states of a member.
STABLE, UNREVOKED = 0, 1


class Part(NamedTuple):
    """One of Kafka's records. ``value`` is a struct of ``kafka_schemas``."""

    key: kafka.AnyKey
    value: Any
    extra: bytes = b""
    first_partitions: int = 0


class _MemberExtra(msgspec.Struct, array_like=True):
    # The metadata is None where it equals the subscription in Kafka's value.
    protocols: list[tuple[str, bytes | None]]
    behind: int


class _ClassicExtra(msgspec.Struct, array_like=True):
    assigned: bool
    members: list[_MemberExtra]
    tenure: Tenure | None = None


class _ConsumerExtra(msgspec.Struct, array_like=True):
    assignor: str
    topics: dict[str, tuple[str, int]]
    tenure: Tenure | None = None


def owning_record_key(kind: kafka.Kind, key: kafka.AnyKey) -> Key:
    """The key of the machine's record that this part belongs to."""
    if type(key) is kafka.OfPartition:
        return OffsetKey(key.group, key.topic, key.partition)
    if type(key) is kafka.OfMember and kind.value is not kafka.TargetMember:
        return MemberKey(key.group, key.member_id)
    return GroupKey(key.group)


def split_into_kafka_records(record: GroupRecord) -> list[Part]:
    """The parts of a record. A tombstone has none."""
    match record.key, record.value:
        case OffsetKey() as key, OffsetValue() as saved:
            value = kafka.OffsetCommit(saved.offset, saved.leader_epoch, saved.metadata, saved.commit_time_ms)
            place = kafka.OfPartition(key.group, key.topic, key.partition)
            return [Part(place, value, bytes.fromhex(saved.topic_id), saved.first_partitions)]
        case GroupKey(group), ClassicValue() as classic:
            return [_classic_group_to_kafka(group, classic)]
        case GroupKey(group), ConsumerValue() as consumer:
            return _consumer_group_to_kafka(group, consumer)
        case MemberKey(group, member_id), MemberValue() as member:
            return _consumer_member_to_kafka(kafka.OfMember(group, member_id), member)
        case GroupKey(group), ShareValue(group_epoch, topics, tenure):
            head = kafka.ShareGroupMetadata(group_epoch, tenure=msgspec.msgpack.encode(tenure) if tenure else None)
            return [Part(kafka.OfGroup(group), head, msgspec.msgpack.encode(topics))]
        case MemberKey(group, member_id), ShareMemberValue() as worker:
            return [_share_member_to_kafka(kafka.OfMember(group, member_id), worker)]
    return []


def merge_kafka_records(parts: Sequence[Part]) -> Value | None:
    """The value that ``split_into_kafka_records`` made these parts of, or None if a part is missing."""
    first = parts[0].value
    if type(first) is kafka.OffsetCommit:
        return OffsetValue(
            offset=first.offset,
            commit_time_ms=first.commit_timestamp,
            leader_epoch=first.leader_epoch,
            metadata=first.metadata,
            topic_id=parts[0].extra.hex(),
            first_partitions=parts[0].first_partitions,
        )
    if type(first) is kafka.ShareGroupMetadata:
        tenure = msgspec.msgpack.decode(first.tenure, type=Tenure) if first.tenure else None
        return ShareValue(first.epoch, msgspec.msgpack.decode(parts[0].extra, type=dict[str, tuple[str, int]]), tenure)
    if type(first) is kafka.ShareMemberMetadata:
        return _share_member_from_kafka(first, parts[0].extra)
    of = {type(part.value): part for part in parts}
    if kafka.GroupMetadata in of:
        return _classic_group_from_kafka(of[kafka.GroupMetadata])
    if kafka.ConsumerGroupMetadata in of and kafka.TargetMetadata in of:
        return _consumer_group_from_kafka(of[kafka.ConsumerGroupMetadata], of[kafka.TargetMetadata].value, parts)
    if kafka.MemberMetadata in of and kafka.CurrentAssignment in of:
        return _consumer_member_from_kafka(of[kafka.MemberMetadata].value, of[kafka.CurrentAssignment])
    return None


def validate_part(part: Part) -> None:
    """Raises ``ValueError`` or ``msgspec.DecodeError`` if ``merge_kafka_records`` cannot read the part's ``extra``."""
    if type(part.value) in (kafka.GroupMetadata, kafka.ShareGroupMetadata, kafka.ShareMemberMetadata):
        merge_kafka_records([part])
    elif type(part.value) is kafka.ConsumerGroupMetadata:
        msgspec.msgpack.decode(part.extra, type=_ConsumerExtra)


# Classic groups


def _classic_group_to_kafka(group: str, value: ClassicValue) -> Part:
    members, extras = [], []
    for member in value.members:
        chosen = next((offered.metadata for offered in member.protocols if offered.name == value.protocol), b"")
        timeouts = {"rebalance_timeout": member.rebalance_timeout_ms, "session_timeout": member.session_timeout_ms}
        members.append(convert_struct(member, kafka.ClassicMember, subscription=chosen, **timeouts))
        protocols = [(each.name, None if each.metadata == chosen else each.metadata) for each in member.protocols]
        extras.append(_MemberExtra(protocols, member.behind))
    metadata = kafka.GroupMetadata(
        value.protocol_type, value.generation, value.protocol, value.leader or None, value.time_ms, members
    )
    return Part(
        kafka.OfGroup(group), metadata, msgspec.msgpack.encode(_ClassicExtra(value.assigned, extras, value.tenure))
    )


def _classic_group_from_kafka(part: Part) -> ClassicValue:
    value: kafka.GroupMetadata = part.value
    extra = msgspec.msgpack.decode(part.extra, type=_ClassicExtra)
    return ClassicValue(
        generation=value.generation,
        protocol_type=value.protocol_type,
        time_ms=value.current_state_timestamp,
        protocol=value.protocol,
        leader=value.leader or "",
        assigned=extra.assigned,
        members=[_to_saved_member(*pair) for pair in zip(value.members, extra.members, strict=True)],
        tenure=extra.tenure,
    )


def _to_saved_member(member: kafka.ClassicMember, extra: _MemberExtra) -> SavedMember:
    return convert_struct(
        member,
        SavedMember,
        session_timeout_ms=member.session_timeout,
        rebalance_timeout_ms=member.rebalance_timeout,
        protocols=[
            GroupProtocol(name=name, metadata=member.subscription if metadata is None else metadata)
            for name, metadata in extra.protocols
        ],
        behind=extra.behind,
    )


# Consumer groups (KIP-848)


def _consumer_group_to_kafka(group: str, value: ConsumerValue) -> list[Part]:
    key, extra = (
        kafka.OfGroup(group),
        msgspec.msgpack.encode(_ConsumerExtra(value.assignor, value.topics, value.tenure)),
    )
    parts = [Part(key, kafka.ConsumerGroupMetadata(value.group_epoch), extra)]
    for member_id, topics in value.targets.items():
        target = kafka.TargetMember([kafka.Partitions(topic.topic_id, topic.partitions) for topic in topics])
        parts.append(Part(kafka.OfMember(group, member_id), target))
    return [*parts, Part(key, kafka.TargetMetadata(value.assignment_epoch, value.time_ms))]


def _consumer_group_from_kafka(head: Part, target: kafka.TargetMetadata, parts: Sequence[Part]) -> ConsumerValue:
    extra = msgspec.msgpack.decode(head.extra, type=_ConsumerExtra)
    return ConsumerValue(
        group_epoch=head.value.epoch,
        assignment_epoch=target.assignment_epoch,
        time_ms=target.timestamp,
        assignor=extra.assignor,
        targets={
            part.key.member_id: _to_topic_partitions(part.value.topics)
            for part in parts
            if type(part.key) is kafka.OfMember
        },
        topics=extra.topics,
        tenure=extra.tenure,
    )


def _to_topic_partitions(topics: list[kafka.Partitions]) -> list[TopicPartitions]:
    return [TopicPartitions(topic_id=topic.topic_id, partitions=list(topic.partitions)) for topic in topics]


def _consumer_member_to_kafka(key: kafka.OfMember, value: MemberValue) -> list[Part]:
    protocols = [kafka.ClassicProtocol(protocol.name, protocol.metadata) for protocol in value.protocols]
    classic = kafka.ClassicMemberMetadata(1, value.session_timeout_ms, protocols) if protocols else None
    metadata = convert_struct(value, kafka.MemberMetadata, classic=classic)
    # Release 0.1.0 did not write ``since``.
    since = dict(zip(sorted(to_partition_set(value.owned + value.revoking)), value.since, strict=False))

    def partitions_with_epochs(topic: TopicPartitions) -> kafka.Partitions:
        epochs = [since.get((topic.topic_id, number), value.member_epoch) for number in topic.partitions]
        return kafka.Partitions(topic.topic_id, topic.partitions, epochs)

    current = kafka.CurrentAssignment(
        member_epoch=LEAVE_STATIC if value.left else value.member_epoch,
        previous_epoch=value.previous_epoch,
        state=UNREVOKED if value.revoking else STABLE,
        assigned=[partitions_with_epochs(topic) for topic in value.owned],
        revoking=[partitions_with_epochs(topic) for topic in value.revoking],
    )
    return [Part(key, metadata), Part(key, current, value.member_epoch.to_bytes(4, signed=True) if value.left else b"")]


def _consumer_member_from_kafka(metadata: kafka.MemberMetadata, part: Part) -> MemberValue:
    current: kafka.CurrentAssignment = part.value
    left, classic = current.member_epoch == LEAVE_STATIC, metadata.classic
    since = {
        (topic.topic_id, number): epoch
        for topic in current.assigned + current.revoking
        for number, epoch in zip(topic.partitions, topic.epochs or (), strict=False)
    }
    return convert_struct(
        metadata,
        MemberValue,
        member_epoch=int.from_bytes(part.extra, signed=True) if left else current.member_epoch,
        previous_epoch=current.previous_epoch,
        owned=_to_topic_partitions(current.assigned),
        revoking=_to_topic_partitions(current.revoking),
        since=[since[topic] for topic in sorted(since)],
        protocols=[GroupProtocol(name=protocol.name, metadata=protocol.metadata) for protocol in classic.protocols]
        if classic
        else [],
        session_timeout_ms=classic.session_timeout_ms if classic else 0,
        left=left,
    )


# Share groups (KIP-932). The assignments follow from the subscriptions, so Kafka's records for them are not written.


def _share_member_to_kafka(key: kafka.OfMember, value: ShareMemberValue) -> Part:
    metadata = convert_struct(value, kafka.ShareMemberMetadata)
    return Part(key, metadata, msgspec.msgpack.encode((value.member_epoch, value.previous_epoch)))


def _share_member_from_kafka(metadata: kafka.ShareMemberMetadata, extra: bytes) -> ShareMemberValue:
    member_epoch, previous_epoch = msgspec.msgpack.decode(extra, type=tuple[int, int])
    return convert_struct(metadata, ShareMemberValue, member_epoch=member_epoch, previous_epoch=previous_epoch)
