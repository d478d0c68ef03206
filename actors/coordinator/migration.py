"""Changes the protocol of a group with members, from classic to consumer and back, as its members restart. Pure.

This is what Kafka does with group.consumer.migration.policy=bidirectional, its default. The group becomes a consumer
group when the first member of the consumer protocol joins, and a classic group when the last such member leaves. In
both directions every member keeps what it holds until it has joined again, and epochs go on as generations.
"""

from __future__ import annotations

from ..messages import JoinGroup
from ..rules.consumer_protocol import (
    PROTOCOL_TYPE,
    decode_assignment,
    decode_subscription,
    encode_assignment,
    topic_ids_to_names,
    topic_names_to_ids,
)
from .classic import ClassicGroup, ClassicMember
from .consumer import ConsumerGroup
from .members import ConsumerMember
from .records import ClassicValue, GroupKey, GroupRecord, SavedMember, convert_struct
from .step import Known, Now, Step, Token

# How the notes of our client's incremental members begin. Such members need none where the coordinator assigns.
INCREMENTAL_NOTE = b"logeion:"


def upgrade_to_consumer_group(classic: ClassicGroup, known: Known, now: Now, step: Step) -> ConsumerGroup:
    """The consumer group of the same members. Raises ``ValueError`` with the reason if there cannot be one.

    The caller adds the first member of the consumer protocol, and answers the requests in ``parked_sync_tokens`` and
    ``parked_join_requests``.
    """
    if classic.protocol_type != PROTOCOL_TYPE:
        raise ValueError(f"the members have protocol type {classic.protocol_type!r}, not that of consumers")
    if len(classic.members) >= classic.settings.consumer_max_size:
        raise ValueError(f"the group has {len(classic.members)} members, and a consumer group may not have more")
    group = ConsumerGroup(classic.group, classic.settings)
    group.group_epoch = group.assignment_epoch = classic.generation
    for old in classic.members.values():
        member = _upgrade_member(classic, old, known)
        group.members[member.member_id] = member
        group.targets[member.member_id] = set(member.owned)
        if member.instance_id is not None:
            group.static[member.instance_id] = member.member_id
        member.expires = now.mono + member.session_timeout_ms / 1000
        group.wake_at(member.expires)
    for member in group.members.values():
        group.write_member_record(member, step)
    return group


def _upgrade_member(classic: ClassicGroup, old: ClassicMember, known: Known) -> ConsumerMember:
    metadata = old.protocol_metadata(classic.protocol) or old.protocols[0].metadata
    try:
        subscription, assignment = decode_subscription(metadata), decode_assignment(old.assignment)
    except ValueError as error:
        raise ValueError(f"the metadata of member {old.member_id} cannot be read: {error}") from error
    if assignment.user_data and not assignment.user_data.startswith(INCREMENTAL_NOTE):
        raise ValueError("the members' assignor adds its own data to assignments")
    member = convert_struct(
        old, ConsumerMember, rack_id=subscription.rack, subscribed_topics=sorted(set(subscription.topics))
    )
    member.epoch = member.previous_epoch = classic.generation
    owned = topic_names_to_ids(assignment.partitions, known)
    # The member may just be giving up what it held when it joined and has not been assigned again.
    member.revoking = topic_names_to_ids(subscription.owned, known) - owned
    member.set_owned_partitions(owned)
    return member


def parked_sync_tokens(classic: ClassicGroup) -> list[Token]:
    """The requests that wait for the group leader's assignments, which do not count any more."""
    return [member.syncing for member in classic.members.values() if member.syncing is not None]


def parked_join_requests(classic: ClassicGroup) -> list[tuple[Token, JoinGroup]]:
    """The joins that waited for the classic group's next generation; the consumer group answers them at once."""
    of_group = {"group": classic.group, "protocol_type": classic.protocol_type}
    return [
        (member.joining, convert_struct(member, JoinGroup, require_member_id=False, **of_group))
        for member in classic.members.values()
        if member.joining is not None
    ]


def downgrade_empty_group(group: ConsumerGroup, now: Now, step: Step) -> ClassicGroup:
    """The classic group that follows a consumer group without members.

    Its generations go on from the group epoch, because generations must only grow.
    """
    value = ClassicValue(generation=group.group_epoch, protocol_type="", time_ms=now.wall_ms)
    return _replace_with_classic_group(group, value, now, step)


def _replace_with_classic_group(group: ConsumerGroup, value: ClassicValue, now: Now, step: Step) -> ClassicGroup:
    step.records += [*group.tombstone_records(), GroupRecord(GroupKey(group.group), value)]
    classic = ClassicGroup(group.group, group.settings)
    classic.replay_group_record(value)
    classic.on_loaded(now)
    for member_id, until in group.pending.items():
        classic.add_pending_member(member_id, until)
    return classic


def downgrade_to_classic_group(group: ConsumerGroup, now: Now, step: Step) -> ClassicGroup:
    """The classic group of the remaining members, all of the classic protocol; it rebalances at once.

    The log gets one more member, which is gone already. A Coordinator of any release that reads the log finds this
    member missing, and rebalances. So the partitions of the members that left are shared among the others.
    """
    members = list(group.members.values())
    common = set.intersection(*({protocol.name for protocol in member.protocols} for member in members))
    protocol = next(
        (protocol.name for protocol in members[0].protocols if protocol.name in common), members[0].protocols[0].name
    )
    saved = [
        convert_struct(
            member,
            SavedMember,
            assignment=encode_assignment(
                decode_subscription(member.protocols[0].metadata).version,
                topic_ids_to_names(member.owned, group.topics),
            ),
            behind=member.epoch if member.epoch < group.group_epoch else -1,
        )
        for member in members
    ]
    gone = SavedMember(
        member_id=f"{group.group}-{group.group_epoch}-gone",
        client_id="",
        client_host="",
        session_timeout_ms=group.settings.min_session_timeout_ms,
        rebalance_timeout_ms=group.settings.min_session_timeout_ms,
        protocols=members[0].protocols,
    )
    value = ClassicValue(
        generation=group.group_epoch,
        protocol_type=PROTOCOL_TYPE,
        time_ms=now.wall_ms,
        protocol=protocol,
        leader=members[0].member_id,
        assigned=True,
        members=[*saved, gone],
    )
    classic = _replace_with_classic_group(group, value, now, step)
    classic.evict_member(gone.member_id, now, step)
    return classic
