"""One consumer group of the new protocol (KIP-848): the server assigns, members reconcile by heartbeat. Pure.

Three epochs: the *group epoch* grows whenever subscriptions or their topics change, the *assignment epoch* is the group
epoch the target was computed for, and a *member epoch* is the assignment epoch that member has reached. A partition is
given to its new owner only when the old owner has reported that it gave the partition up, or is no longer a member.

A group rebalances in these steps, while its members go on consuming the partitions that they keep:

1. Members, subscriptions or topics change. ``_compute_target_assignment`` raises the group epoch and runs the assignor.
2. At a member's next heartbeat, ``_reconcile_assignment`` revokes the partitions that are not in the member's target.
   The member must report within its rebalance timeout that it has released them, or it is removed.
3. Then ``advance_member_epoch`` raises the member's epoch. Each heartbeat gives it the free partitions of its target.

Invariant: ``member.previous_epoch <= member.epoch <= assignment_epoch <= group_epoch``.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Mapping

import msgspec

from logeion.wire import errors

from ..messages import (
    Cause,
    ConsumerHeartbeat,
    ConsumerHeartbeatAnswered,
    GroupDescribed,
    OffsetToCommit,
    RebalanceCaused,
    TopicPartitions,
)
from ..rules.topic_patterns import Patterns, compile_pattern
from ..settings.sections import GroupsSection
from .assignors import ASSIGNORS, DEFAULT, Partitions
from .causes import record_rebalance_cause
from .members import ConsumerMember, group_by_topic, to_partition_set
from .records import ConsumerValue, GroupKey, GroupRecord, MemberKey, MemberValue
from .step import Known, Now, Step

JOIN, LEAVE, LEAVE_STATIC = 0, -1, -2

MayDescribe = Callable[[str, str, str], bool]
"""With an authorizer: whether a principal at a host may describe a topic."""


class ConsumerGroup:
    """The group's state machine. ``topics`` maps names to (id, partition count), as in the metadata image."""

    def __init__(self, group: str, settings: GroupsSection) -> None:
        self.group = group
        self.settings = settings
        self.group_epoch: int = 0
        self.assignment_epoch: int = 0
        self.assignor: str = DEFAULT
        self.members: dict[str, ConsumerMember] = {}
        self.static: dict[str, str] = {}
        self.targets: dict[str, Partitions] = {}
        """The target assignment of ``assignment_epoch``, by member id."""
        self.topics: dict[str, tuple[str, int]] = {}
        """The subscribed topics, with their ids and sizes, for which the group epoch was made."""
        self.pending: dict[str, float] = {}
        """Unused member ids that were given out to members of the classic protocol, and when each is forgotten."""
        self.empty_since_ms: int = 0
        self.deadline: float = math.inf
        self.patterns: Patterns = Patterns()
        self.may_describe: MayDescribe | None = None

    @property
    def state(self) -> str:
        """The group's state by Kafka's names: Empty, Assigning, Reconciling or Stable."""
        if not self.members:
            return "Empty"
        if self.assignment_epoch < self.group_epoch:
            return "Assigning"
        if all(self._is_reconciled(m) for m in self.members.values()):
            return "Stable"
        return "Reconciling"

    @property
    def has_only_classic_members(self) -> bool:
        """Whether the group has members, but none of the consumer protocol. Then it must become a classic group."""
        return bool(self.members) and all(member.is_classic for member in self.members.values())

    def _is_reconciled(self, member: ConsumerMember) -> bool:
        return (
            member.epoch == self.assignment_epoch
            and not member.revoking
            and member.owned == self.target_assignment(member)
        )

    # Heartbeat ------------------------------------------------------------------------------------------------------

    def handle_heartbeat(
        self, request: ConsumerHeartbeat, known: Known, now: Now, fresh_id: str, step: Step
    ) -> ConsumerHeartbeatAnswered:
        """Answer a heartbeat that ``validate_heartbeat_request`` accepted. Raises ``KafkaError`` and changes nothing.

        ``known`` has every topic of the metadata image. ``fresh_id`` is for a member that brings no id (v0).
        """
        if request.member_epoch in (LEAVE, LEAVE_STATIC):
            return self._handle_leave_heartbeat(request, known, now, step)
        joined = request.member_epoch == JOIN
        member = self._join_member(request, fresh_id, step) if joined else self._validate_member(request)
        before = self.stored_fields(member)
        new_principal, member.principal = member.principal != request.principal, request.principal
        if self._update_member(member, request) or joined:
            self.record_rebalance_cause("joined" if joined else "resubscribed", member, step)
            self.recompute_assignment(known, now, step)
        elif new_principal and member.subscribed_regex:
            self.on_topics_changed(known, now, step)
        self._reconcile_assignment(member, request.owned, now)
        member.expires = now.mono + self.settings.consumer_session_timeout_ms / 1000
        self.wake_at(member.expires)
        if joined or self.stored_fields(member) != before:
            self.write_member_record(member, step)
        if request.owned is not None:
            member.confirmed = to_partition_set(request.owned) == member.owned
        full = request.owned is not None or request.subscribed_topics is not None
        return ConsumerHeartbeatAnswered(
            member_id=member.member_id,
            member_epoch=member.epoch,
            heartbeat_interval_ms=self.settings.consumer_heartbeat_interval_ms,
            assignment=group_by_topic(member.owned) if full or not member.confirmed else None,
        )

    def _join_member(self, request: ConsumerHeartbeat, fresh_id: str, step: Step) -> ConsumerMember:
        member_id = request.member_id or fresh_id
        if request.instance_id is not None:
            holder = self.static.get(request.instance_id)
            if holder is not None and holder != member_id:
                old = self.members[holder]
                # A static member of the classic protocol never says that it leaves.
                if not old.left and not old.is_classic:
                    raise errors.UnreleasedInstanceIdError(
                        f"instance id {request.instance_id} belongs to member {holder}, which has not left"
                    )
                return self.replace_static_member(old, member_id, step)
        member = self.members.get(member_id)
        if member is None:
            if len(self.members) >= self.settings.consumer_max_size:
                raise errors.GroupMaxSizeReachedError(
                    f"the group has {len(self.members)} members, and may not have more"
                )
            member = ConsumerMember(member_id=member_id, client_id=request.client_id, client_host=request.client_host)
            member.instance_id = request.instance_id
            self.members[member_id] = member
            if request.instance_id is not None:
                self.static[request.instance_id] = member_id
        else:
            # A known member that joins again has lost its assignment: the answer must have all of it.
            member.revoking, member.due = set(), math.inf
        member.left = False
        member.protocols, member.session_timeout_ms = [], 0
        return member

    def replace_static_member(self, old: ConsumerMember, member_id: str, step: Step) -> ConsumerMember:
        """Give a static member that is back under a new id its old place and partitions (KIP-848)."""
        assert old.instance_id is not None
        del self.members[old.member_id]
        step.records.append(GroupRecord(MemberKey(self.group, old.member_id), None))
        self.targets[member_id] = self.targets.pop(old.member_id, set())
        member = msgspec.structs.replace(
            old, member_id=member_id, left=False, confirmed=False, revoking=set(), since={}, due=math.inf
        )
        member.epoch = member.previous_epoch = 0
        member.protocols, member.session_timeout_ms = [], 0
        self.members[member_id] = member
        self.static[old.instance_id] = member_id
        return member

    def _validate_member(self, request: ConsumerHeartbeat) -> ConsumerMember:
        member = self.members.get(request.member_id)
        if member is None or member.left or member.is_classic:
            raise errors.UnknownMemberIdError(f"{request.member_id} is not a member of {self.group}")
        if request.instance_id is not None and self.static.get(request.instance_id) != request.member_id:
            raise errors.FencedInstanceIdError(f"instance id {request.instance_id} belongs to another member")
        if request.member_epoch == member.epoch:
            return member
        # The member lost the answer that raised its epoch: it may repeat its request with the partitions it had then.
        if request.member_epoch == member.previous_epoch and (
            request.owned is None or to_partition_set(request.owned) <= member.owned | member.revoking
        ):
            member.confirmed = False
            return member
        raise errors.FencedMemberEpochError(
            f"the request has member epoch {request.member_epoch}, but the member has {member.epoch}"
        )

    def _handle_leave_heartbeat(
        self, request: ConsumerHeartbeat, known: Known, now: Now, step: Step
    ) -> ConsumerHeartbeatAnswered:
        member_id = request.member_id
        if request.instance_id is not None:
            member_id = self.static.get(request.instance_id, "")
            if member_id and member_id != request.member_id:
                raise errors.FencedInstanceIdError("the instance id belongs to another member")
        member = self.members.get(member_id)
        if member is None:
            raise errors.UnknownMemberIdError(f"{request.member_id} is not a member")
        if request.member_epoch == LEAVE_STATIC:
            member.left = True
            self.write_member_record(member, step)
        else:
            self.record_rebalance_cause("left", member, step)
            self.remove_member(member, now, step)
            self.rebalance_after_removal(known, now, step)
        return ConsumerHeartbeatAnswered(member_id=member.member_id, member_epoch=request.member_epoch)

    def remove_member(self, member: ConsumerMember, now: Now, step: Step) -> None:
        """Remove a member. The caller must call ``rebalance_after_removal`` afterwards."""
        del self.members[member.member_id]
        self.targets.pop(member.member_id, None)
        if member.instance_id is not None and self.static.get(member.instance_id) == member.member_id:
            del self.static[member.instance_id]
        step.records.append(GroupRecord(MemberKey(self.group, member.member_id), None))
        if not self.members:
            self.empty_since_ms = now.wall_ms

    def record_rebalance_cause(self, cause: Cause, member: ConsumerMember, step: Step, reason: str = "") -> None:
        """Note that this member ends the group epoch."""
        topics = None if member.subscribed_regex else member.subscribed_topics
        session_ms = self._session_timeout_ms(member)
        record_rebalance_cause(
            step,
            self.group,
            self.group_epoch,
            cause,
            member,
            topics=topics,
            session_timeout_ms=session_ms,
            reason=reason,
        )

    def _session_timeout_ms(self, member: ConsumerMember) -> int:
        return member.session_timeout_ms if member.is_classic else self.settings.consumer_session_timeout_ms

    def _update_member(self, member: ConsumerMember, request: ConsumerHeartbeat) -> bool:
        """Take over what the request says about the member. Returns whether the target may change by it."""
        before = (member.subscribed_topics, member.subscribed_regex, member.assignor, member.rack_id)
        member.client_id, member.client_host = request.client_id, request.client_host
        if request.rebalance_timeout_ms != -1:
            member.rebalance_timeout_ms = request.rebalance_timeout_ms
        if request.subscribed_topics is not None:
            member.subscribed_topics = sorted(set(request.subscribed_topics))
        if request.subscribed_regex is not None:
            member.subscribed_regex = request.subscribed_regex or None
        if request.assignor is not None:
            member.assignor = request.assignor
        if request.rack_id is not None:
            member.rack_id = request.rack_id
        return before != (member.subscribed_topics, member.subscribed_regex, member.assignor, member.rack_id)

    # Target and reconciliation ----------------------------------------------------------------------------------------

    def recompute_assignment(self, known: Known, now: Now, step: Step) -> None:
        """Raise the group epoch and compute a new target, because members or their subscriptions have changed."""
        self._compute_target_assignment(self._topics_by_member(known), known, now, step)

    def rebalance_after_removal(self, known: Known, now: Now, step: Step) -> None:
        """Compute a new target after members were removed.

        A group that is about to become a classic one keeps its epoch, which its members know.
        """
        if not self.has_only_classic_members:
            self.recompute_assignment(known, now, step)

    def _topics_by_member(self, known: Known) -> dict[str, set[str]]:
        self.patterns.retain_only(m.subscribed_regex for m in self.members.values() if m.subscribed_regex)
        return {m.member_id: self._member_subscribed_topics(m, known) for m in self.members.values()}

    def _compute_target_assignment(self, wanted: Mapping[str, set[str]], known: Known, now: Now, step: Step) -> None:
        self.topics = {name: known[name] for names in wanted.values() for name in names}
        self.group_epoch += 1
        self.assignor = self._elect_assignor()
        self.targets = ASSIGNORS[self.assignor](
            {member: {known[name][0] for name in names} for member, names in wanted.items()},
            dict(self.topics.values()),
            self.targets,
        )
        self.assignment_epoch = self.group_epoch
        step.records.append(GroupRecord(GroupKey(self.group), self._to_record_value(now)))

    def on_topics_changed(self, known: Known, now: Now, step: Step) -> None:
        """Compute a new target if topics of this group were created, deleted, given more partitions or denied."""
        if not self.members:
            return
        wanted = self._topics_by_member(known)
        topics = {name: known[name] for names in wanted.values() for name in names}
        if topics != self.topics or (self.may_describe is not None and self._assigns_unauthorized_topic(wanted)):
            step.causes.append(RebalanceCaused(group=self.group, generation=self.group_epoch, cause="topics"))
            self._compute_target_assignment(wanted, known, now, step)

    def _assigns_unauthorized_topic(self, wanted: Mapping[str, set[str]]) -> bool:
        """Whether a member's target has a topic that only other members may still describe."""
        names = {topic_id: name for name, (topic_id, _) in self.topics.items()}
        return any(names.get(partition[0]) not in wanted[m] for m in wanted for partition in self.targets.get(m, ()))

    def _member_subscribed_topics(self, member: ConsumerMember, known: Known) -> set[str]:
        names = {name for name in member.subscribed_topics if name in known}
        if member.subscribed_regex:
            names |= self._describable_topics(member, self.patterns.matching_topics(member.subscribed_regex, known))
        return names

    def _describable_topics(self, member: ConsumerMember, names: frozenset[str]) -> frozenset[str]:
        """Those of a pattern's topics that the member may describe. A member of an unknown user gets no new topic."""
        may_describe, host = self.may_describe, member.client_host.removeprefix("/")
        if may_describe is None:
            return names
        if not member.principal:
            return names.intersection(self.topics)
        return frozenset(name for name in names if may_describe(member.principal, host, name))

    def _elect_assignor(self) -> str:
        votes = Counter(member.assignor for member in self.members.values() if member.assignor is not None)
        return max(sorted(votes), key=lambda name: votes[name]) if votes else DEFAULT

    def _reconcile_assignment(self, member: ConsumerMember, reported: list[TopicPartitions] | None, now: Now) -> None:
        """Move the member towards its target: first it gives up, then it reaches the epoch, then it takes what is
        free."""
        if member.revoking:
            if reported is None or to_partition_set(reported) & member.revoking:
                return
            member.revoking, member.due = set(), math.inf
        surplus = member.owned - self.target_assignment(member)
        if surplus:
            member.revoking = surplus
            member.set_owned_partitions(member.owned - surplus)
            member.due = now.mono + member.rebalance_timeout_ms / 1000
            self.wake_at(member.due)
            return
        self.advance_member_epoch(member)

    def target_assignment(self, member: ConsumerMember) -> Partitions:
        """The partitions that the member shall own."""
        return self.targets.get(member.member_id, set())

    def advance_member_epoch(self, member: ConsumerMember) -> None:
        """Raise the member to the epoch of its target, and give it what no other member holds of that target."""
        if member.epoch != self.assignment_epoch:
            member.previous_epoch, member.epoch = member.epoch, self.assignment_epoch
        member.set_owned_partitions(
            member.owned | self.unowned_partitions(member, self.target_assignment(member) - member.owned)
        )

    def unowned_partitions(self, member: ConsumerMember, partitions: Partitions) -> Partitions:
        """Those of the partitions that no other member holds."""
        if not partitions:
            return set()
        held = set[tuple[str, int]]()
        for other in self.members.values():
            if other is not member:
                held |= other.owned | other.revoking
        return partitions - held

    def validate_offset_commit(self, member_id: str, epoch: int, offsets: Collection[OffsetToCommit]) -> int:
        """The error code for a commit of this member and epoch; 0 if the commit is valid.

        A commit of an older epoch is valid if the member has held the partitions since then (KIP-1251).
        """
        if epoch < 0 and not self.members:
            return 0
        code = self.member_epoch_error_code(member_id, epoch)
        member = self.members.get(member_id)
        if member is None or member.left or epoch > member.epoch:
            return code
        held = all(member.has_held_since((offset.topic_id, offset.partition), epoch) for offset in offsets)
        return 0 if held else code

    def member_epoch_error_code(self, member_id: str, epoch: int) -> int:
        """The error code for a request of this member in this epoch; 0 if the member is in that epoch."""
        member = self.members.get(member_id)
        if member is None:
            return errors.UnknownMemberIdError.code
        if epoch == member.epoch and not member.left:
            return 0
        return errors.IllegalGenerationError.code if member.is_classic else errors.StaleMemberEpochError.code

    # Timers, log ------------------------------------------------------------------------------------------------------

    def wake_at(self, when: float) -> None:
        """Have ``on_timer`` called at this time at the latest."""
        self.deadline = min(self.deadline, when)

    def on_timer(self, known: Known, now: Now, step: Step) -> None:
        """Remove members whose session has lapsed, and those that did not give up partitions in time."""
        if now.mono < self.deadline:
            return
        gone = [m for m in self.members.values() if min(m.expires, m.due) <= now.mono]
        for member in gone:
            self.record_rebalance_cause("expired" if member.expires <= member.due else "late", member, step)
            self.remove_member(member, now, step)
        if gone:
            self.rebalance_after_removal(known, now, step)
        self.pending = {member_id: until for member_id, until in self.pending.items() if until > now.mono}
        self.deadline = min([min(m.expires, m.due) for m in self.members.values()] + [*self.pending.values(), math.inf])

    @staticmethod
    def stored_fields(member: ConsumerMember) -> tuple[object, ...]:
        """What the log has to hold of the member."""
        return (
            member.epoch,
            member.previous_epoch,
            member.subscribed_topics,
            member.subscribed_regex,
            member.assignor,
            member.rebalance_timeout_ms,
            frozenset(member.owned),
            frozenset(member.revoking),
            member.protocols,
            member.session_timeout_ms,
        )

    def write_member_record(self, member: ConsumerMember, step: Step) -> None:
        """Write the member's record to the log."""
        step.records.append(GroupRecord(MemberKey(self.group, member.member_id), member.to_record_value()))

    def _to_record_value(self, now: Now) -> ConsumerValue:
        return ConsumerValue(
            group_epoch=self.group_epoch,
            assignment_epoch=self.assignment_epoch,
            time_ms=now.wall_ms,
            assignor=self.assignor,
            targets={member: group_by_topic(partitions) for member, partitions in self.targets.items()},
            topics=self.topics,
        )

    def replay_group_record(self, value: ConsumerValue) -> None:
        self.group_epoch, self.assignment_epoch = value.group_epoch, value.assignment_epoch
        self.assignor, self.topics = value.assignor, value.topics
        self.targets = {member: to_partition_set(lists) for member, lists in value.targets.items()}
        self.empty_since_ms = value.time_ms

    def replay_member(self, member_id: str, value: MemberValue | None) -> None:
        old = self.members.get(member_id)
        if old is not None and old.instance_id is not None and self.static.get(old.instance_id) == member_id:
            del self.static[old.instance_id]
        if value is None:
            self.members.pop(member_id, None)
            return
        self.members[member_id] = ConsumerMember.from_record(member_id, value)
        if value.instance_id is not None:
            self.static[value.instance_id] = member_id

    def on_loaded(self, now: Now) -> None:
        """Start the clocks after the log is read.

        Each member has a whole session, and a whole rebalance timeout if it is giving up partitions.
        """
        for member in self.members.values():
            member.expires = now.mono + self._session_timeout_ms(member) / 1000
            if member.revoking:
                member.due = now.mono + member.rebalance_timeout_ms / 1000
            self.wake_at(min(member.expires, member.due))

    def tombstone_records(self) -> list[GroupRecord]:
        return [GroupRecord(MemberKey(self.group, m), None) for m in self.members] + [
            GroupRecord(GroupKey(self.group), None)
        ]

    def subscribed_topic_names(self) -> frozenset[str]:
        return frozenset(self.topics)

    def describe(self) -> GroupDescribed:
        names = {topic_id: name for name, (topic_id, _) in self.topics.items()}
        return GroupDescribed(
            group=self.group,
            group_type="consumer",
            state=self.state,
            protocol_type="consumer",
            protocol=self.assignor,
            assignor=self.assignor,
            group_epoch=self.group_epoch,
            assignment_epoch=self.assignment_epoch,
            members=[member.describe(self.target_assignment(member), names) for member in self.members.values()],
        )


def validate_heartbeat_request(request: ConsumerHeartbeat) -> None:
    """Raises ``KafkaError`` for a heartbeat that no group could accept."""
    if request.member_epoch < LEAVE_STATIC:
        raise errors.InvalidRequestError(f"member epoch {request.member_epoch} is not valid")
    if request.member_epoch == LEAVE_STATIC and request.instance_id is None:
        raise errors.InvalidRequestError("only a member with an instance id can leave temporarily")
    if request.member_epoch == JOIN:
        if request.rebalance_timeout_ms == -1:
            raise errors.InvalidRequestError("a joining member must give its rebalance timeout")
        if request.owned is None or any(t.partitions for t in request.owned):
            raise errors.InvalidRequestError("a joining member must give an empty list of owned partitions")
        if request.subscribed_topics is None and request.subscribed_regex is None:
            raise errors.InvalidRequestError("a joining member must list its topics; the list may be empty")
    elif not request.member_id:
        raise errors.InvalidRequestError("a member that has joined must give its member id")
    if request.assignor is not None and request.assignor not in ASSIGNORS:
        raise errors.UnsupportedAssignorError(
            f"assignor {request.assignor} is not known; the assignors are {', '.join(sorted(ASSIGNORS))}"
        )
    if request.subscribed_regex:
        try:
            compile_pattern(request.subscribed_regex)
        except ValueError as error:
            raise errors.InvalidRegularExpressionError(
                f"pattern {request.subscribed_regex[:200]!r}: {error}"
            ) from error
