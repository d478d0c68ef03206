"""One group, whichever protocol its members speak: the coordinator's machine. Pure.

``handle(token, request, now, fresh_id) -> Step`` and ``elapsed(now) -> Step`` while it serves, ``replay(record)`` while
it loads (then ``loaded(now)``). See ``Step`` for what the shell owes: records atomically, answers in order and only
after every record made before them is committed.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import assert_never

from logeion.wire import errors

from .. import messages as m
from ..rules.topic_patterns import Patterns
from ..settings.config import GroupsSection
from . import classic_members, migration
from .classic import ClassicGroup
from .classic import State as ClassicState
from .consumer import JOIN, ConsumerGroup, MayDescribe, refusal
from .offsets import Offsets
from .records import (
    ClassicValue,
    ConsumerValue,
    GroupKey,
    GroupRecord,
    MemberKey,
    MemberValue,
    OffsetKey,
    ShareMemberValue,
    ShareValue,
)
from .share import SHARE, ShareGroup, check_heartbeat
from .step import Now, PendingRecords, Step, Token, settings_for

Request = (
    m.JoinGroup
    | m.SyncGroup
    | m.HeartbeatGroup
    | m.LeaveGroup
    | m.CommitOffsets
    | m.FetchOffsets
    | m.DescribeGroup
    | m.ConsumerHeartbeat
    | m.ShareHeartbeat
    | m.ChangeShareTopics
    | m.DeleteGroup
    | m.DeleteOffsets
)

# A decision about more partitions than these may take longer than 20 ms.
MANY = 2_000

OFFSETS_CHECK_MS = 600_000
"""How often retention is looked at, as Kafka's offsets.retention.check.interval.ms."""


class GroupMachine:
    """The group's membership (none, classic, consumer or share) and its offsets."""

    def __init__(self, group: str, settings: GroupsSection, may_describe: MayDescribe | None = None) -> None:
        self.group = group
        self._may_describe = may_describe
        self._of_node = settings
        self.settings: GroupsSection = settings
        self.membership: ClassicGroup | ConsumerGroup | ShareGroup | None = None
        self.offsets: Offsets = Offsets(group, settings)
        self.topics: Mapping[str, tuple[str, int]] = {}
        """Name to (id, partitions) of every topic, from the metadata image; ``topics_changed`` replaces it."""
        self.partitions: int = 0
        """How many partitions the cluster has."""
        self.migrates: bool = False
        """Whether a group with members may change its protocol: all nodes that may coordinate it must support that."""
        self._check_at = math.inf
        self._patterns = Patterns()

    def configure(self, configs: Mapping[str, str]) -> None:
        """Take over the settings of this group itself. They apply from each member's next heartbeat on."""
        self.settings = settings_for(self._of_node, configs)
        if self.membership is not None:
            self.membership.settings = self.settings

    @property
    def exists(self) -> bool:
        """Whether the group has any members, offsets or records."""
        return self.membership is not None or bool(self.offsets)

    @property
    def idle(self) -> bool:
        """Whether the group has neither members nor member ids that were given out: then its process may end."""
        group = self.membership
        return group is None or not (group.members or (isinstance(group, ClassicGroup) and group.pending))

    @property
    def deadline(self) -> float:
        """Not later than the next moment at which ``elapsed`` has something to do; infinite if never."""
        group = math.inf if self.membership is None else self.membership.deadline
        return min(group, self._check_at)

    def takes_long(self, request: Request | None = None) -> bool:
        """Whether this request, or a change of the time or the topics, may concern many partitions."""
        if isinstance(request, m.CommitOffsets):
            return len(request.offsets) > MANY
        if max(self.partitions, len(self.topics)) <= MANY:
            return False
        if isinstance(request, m.ConsumerHeartbeat):
            subscribes = request.subscribed_topics is not None or request.subscribed_regex is not None
            return subscribes or request.member_epoch <= JOIN
        often = isinstance(request, (m.FetchOffsets, m.HeartbeatGroup))
        return isinstance(self.membership, ConsumerGroup) and not often

    def handle(self, token: Token, request: Request, now: Now, fresh_id: str) -> Step:
        """Handle one request. ``fresh_id`` is an unused member id, in case the request needs one."""
        step = Step()
        match request:
            case m.JoinGroup():
                self._join(token, request, now, fresh_id, step)
            case m.ConsumerHeartbeat():
                self._consumer_heartbeat(token, request, now, fresh_id, step)
            case m.ShareHeartbeat():
                step.reply(token, self._share_heartbeat(request, now, step))
            case m.ChangeShareTopics():
                step.reply(token, m.GroupAnswered(code=self._change_share_topics(request, step)))
            case m.SyncGroup():
                match self.membership:
                    case ClassicGroup() as classic:
                        classic.sync(token, request, now, step)
                    case ConsumerGroup() as consumer:
                        classic_members.sync(consumer, token, request, now, step)
                    case _:
                        step.reply(token, m.GroupSynced(code=errors.UnknownMemberIdError.code))
            case m.HeartbeatGroup():
                match self.membership:
                    case ClassicGroup() as classic:
                        classic.heartbeat(token, request, now, step)
                    case ConsumerGroup() as consumer:
                        classic_members.heartbeat(consumer, token, request, now, step)
                    case _:
                        step.reply(token, m.GroupAnswered(code=errors.UnknownMemberIdError.code))
            case m.LeaveGroup():
                self._leave(token, request, now, step)
            case m.CommitOffsets():
                self._commit(token, request, now, step)
            case m.FetchOffsets():
                step.reply(token, self.fetch(request))
            case m.DescribeGroup():
                step.reply(token, self.describe())
            case m.DeleteGroup():
                self._delete(token, step)
            case m.DeleteOffsets():
                self._delete_offsets(token, request, step)
            case _:
                assert_never(request)
        self._give_back(now, step)
        return step

    def elapsed(self, now: Now) -> Step:
        """Do what is due by the clock."""
        step = Step()
        if isinstance(self.membership, (ClassicGroup, ShareGroup)):
            self.membership.elapsed(now, step)
        elif self.membership is not None:
            self.membership.elapsed(self.topics, now, step)
            self._give_back(now, step)
        if now.mono >= self._check_at:
            self._check_at = now.mono + OFFSETS_CHECK_MS / 1000
            self._expire(now, step)
        return step

    def expire(self, now: Now) -> Step:
        """Drop the positions that are past their retention. An empty group without positions is deleted, too."""
        step = Step()
        self._expire(now, step)
        return step

    def topics_gone(self, topic_ids: Collection[str]) -> Step:
        """Drop the positions in these topics, which were deleted."""
        return Step(records=self.offsets.drop(self.offsets.of_topics(topic_ids)))

    def topics_changed(self, topics: Mapping[str, tuple[str, int]], now: Now) -> Step:
        """Take over the topics of the newest metadata image. A classic group does not depend on them."""
        step = Step()
        self.topics = topics
        if isinstance(self.membership, (ConsumerGroup, ShareGroup)):
            self.membership.topics_changed(topics, now, step)
        return step

    def match_ahead(self, topics: Collection[str], new_pattern: str | None = None) -> Iterator[None]:
        """Match the members' patterns in steps, so that the next decision need not. One match may take milliseconds."""
        members = self.membership.members.values() if isinstance(self.membership, ConsumerGroup) else ()
        patterns = sorted(filter(None, {new_pattern, *(member.subscribed_regex for member in members)}))
        self._patterns.keep(patterns)
        for pattern in patterns:
            yield from self._patterns.learn(pattern, topics)

    def restore(self, settled: Iterable[GroupRecord], pending: Iterable[GroupRecord]) -> None:
        """Take over the group's records, and the positions of open transactions."""
        for record in settled:
            self.replay(record)
        for record in pending:
            self.offsets.apply(record, pending=True)

    def replay(self, record: GroupRecord) -> None:
        """Take over one record of the log."""
        match record.key:
            case OffsetKey():
                self.offsets.apply(record)
            case GroupKey():
                self._replay_group(record.value)
            case MemberKey(member_id=member_id) if isinstance(record.value, ShareMemberValue):
                self._share().members[member_id] = record.value
            case MemberKey(member_id=member_id) if record.value is None and isinstance(self.membership, ShareGroup):
                self.membership.members.pop(member_id, None)
            case MemberKey(member_id=member_id):
                assert record.value is None or isinstance(record.value, MemberValue)
                if record.value is None and not isinstance(self.membership, ConsumerGroup):
                    return
                self._consumer().replay_member(member_id, record.value)
            case _:
                assert_never(record.key)

    def _replay_group(self, value: object) -> None:
        match value:
            case None:
                self.membership = None
            case ClassicValue():
                if not isinstance(self.membership, ClassicGroup):
                    self.membership = ClassicGroup(self.group, self.settings)
                self.membership.replay(value)
            case ConsumerValue():
                self._consumer().replay(value)
            case ShareValue():
                share = self._share()
                share.group_epoch, share.topics = value.group_epoch, value.topics
            case _:
                raise AssertionError(f"a group's record cannot hold {type(value).__name__}")

    def _consumer(self) -> ConsumerGroup:
        if isinstance(self.membership, ConsumerGroup):
            return self.membership
        return self._become(ConsumerGroup(self.group, self.settings))

    def _become(self, group: ConsumerGroup) -> ConsumerGroup:
        self.membership, group.patterns, group.may_describe = group, self._patterns, self._may_describe
        return group

    def _share(self) -> ShareGroup:
        if not isinstance(self.membership, ShareGroup):
            self.membership = ShareGroup(self.group, self.settings)
        return self.membership

    def loaded(self, now: Now) -> None:
        """Start the clocks, now that the log is read to its end."""
        self._check_at = now.mono + OFFSETS_CHECK_MS / 1000
        if self.membership is not None:
            self.membership.loaded(now)

    # Requests -------------------------------------------------------------------------------------------------------

    def _join(self, token: Token, request: m.JoinGroup, now: Now, fresh_id: str, step: Step) -> None:
        group = self.membership
        if isinstance(group, ShareGroup):
            code = errors.InconsistentGroupProtocolError.code
            step.reply(token, m.GroupJoined(code=code, member_id=request.member_id))
            return
        if isinstance(group, ConsumerGroup) and group.members:
            if not self.migrates and not any(member.classic for member in group.members.values()):
                code = errors.InconsistentGroupProtocolError.code
                step.reply(token, m.GroupJoined(code=code, member_id=request.member_id))
                return
            if not classic_members.takes_the_last_place(group, request):
                classic_members.join(group, token, request, self.topics, now, fresh_id, step)
                return
            group.remove(group.members[group.static[request.instance_id or ""]], now, step)
            self._give_back(now, step)
            assert not isinstance(self.membership, ShareGroup)
            group = self.membership
        if isinstance(group, ConsumerGroup):
            self.membership = group = migration.emptied(group, now, step)
        elif group is None:
            if request.member_id and request.instance_id is None:
                code = errors.UnknownMemberIdError.code
                step.reply(token, m.GroupJoined(code=code, member_id=request.member_id))
                return
            self.membership = group = ClassicGroup(self.group, self.settings)
        group.join(token, request, now, fresh_id, step)

    def _consumer_heartbeat(
        self, token: Token, request: m.ConsumerHeartbeat, now: Now, fresh_id: str, step: Step
    ) -> None:
        refused = refusal(request)
        if refused is not None:
            step.reply(token, m.ConsumerHeartbeatAnswered(code=refused[0], reason=refused[1]))
            return
        group = self.membership
        if isinstance(group, ConsumerGroup):
            group.heartbeat(token, request, self.topics, now, fresh_id, step)
            return
        if isinstance(group, ShareGroup):
            reason = f"{self.group} is a share group: choose another group id"
            step.reply(token, m.ConsumerHeartbeatAnswered(code=errors.GroupIdNotFoundError.code, reason=reason))
            return
        if request.member_epoch != JOIN:
            # For a member that was expelled before the group became a classic one, GROUP_ID_NOT_FOUND would be fatal.
            # With UNKNOWN_MEMBER_ID it joins again, and the group becomes a consumer group. A member that leaves has
            # left already.
            code = (errors.UnknownMemberIdError if request.member_epoch > JOIN else errors.GroupIdNotFoundError).code
            step.reply(token, m.ConsumerHeartbeatAnswered(code=code, reason=f"{self.group} is not a consumer group"))
            return
        if group is not None and group.state is not ClassicState.EMPTY:
            self._take_along(group, token, request, now, fresh_id, step)
            return
        fresh = self._consumer()
        fresh.group_epoch = fresh.assignment_epoch = group.generation if group is not None else 0
        fresh.heartbeat(token, request, self.topics, now, fresh_id, step)

    def _share_heartbeat(self, request: m.ShareHeartbeat, now: Now, step: Step) -> m.ConsumerHeartbeatAnswered:
        try:
            check_heartbeat(request)
            if not isinstance(self.membership, ShareGroup):
                if self.exists:
                    raise errors.GroupIdNotFoundError(f"{self.group} is not a share group: choose another group id")
                if request.member_epoch != JOIN:
                    # The group was deleted after it had expelled this member. With this error the member joins again.
                    raise errors.UnknownMemberIdError(f"there is no group {self.group}")
            return self._share().heartbeat(request, self.topics, now, step)
        except errors.KafkaError as error:
            return m.ConsumerHeartbeatAnswered(code=error.code, reason=str(error))

    def _change_share_topics(self, request: m.ChangeShareTopics, step: Step) -> int:
        if not isinstance(self.membership, ShareGroup) and (self.exists or not request.add):
            return errors.GroupIdNotFoundError.code
        if not self.idle:
            return errors.NonEmptyGroupError.code
        self._share().add_topics(request.add, self.topics, step)
        self._share().drop_topics(set(request.drop), step)
        return 0

    def _take_along(
        self, classic: ClassicGroup, token: Token, request: m.ConsumerHeartbeat, now: Now, fresh_id: str, step: Step
    ) -> None:
        """Let the first member of the consumer protocol join a classic group that has members, and change its
        protocol."""
        try:
            if not self.migrates:
                raise ValueError("the cluster has a node of an older release")
            group = migration.upgraded(classic, self.topics, now, step)
        except ValueError as error:
            reason = f"{self.group} is a classic group and cannot become a consumer group now: {error}"
            step.reply(token, m.ConsumerHeartbeatAnswered(code=errors.GroupIdNotFoundError.code, reason=reason))
            return
        self._become(group).heartbeat(token, request, self.topics, now, fresh_id, step)
        for syncing in migration.syncing(classic):
            step.reply(syncing, m.GroupSynced(code=errors.RebalanceInProgressError.code))
        for joining, again in migration.joining(classic):
            classic_members.join(group, joining, again, self.topics, now, "", step)

    def _give_back(self, now: Now, step: Step) -> None:
        """Make this a classic group, if its last member of the consumer protocol is gone."""
        if isinstance(self.membership, ConsumerGroup) and self.membership.only_classic:
            self.membership = migration.downgraded(self.membership, now, step)

    def _leave(self, token: Token, request: m.LeaveGroup, now: Now, step: Step) -> None:
        if isinstance(self.membership, ClassicGroup):
            self.membership.leave(token, request, now, step)
            return
        if isinstance(self.membership, ConsumerGroup):
            classic_members.leave(self.membership, token, request, self.topics, now, step)
            return
        unknown = errors.UnknownMemberIdError.code
        members = [
            m.LeavingMember(member_id=member.member_id, instance_id=member.instance_id, code=unknown)
            for member in request.members
        ]
        step.reply(token, m.GroupLeft(members=members))

    def _commit(self, token: Token, request: m.CommitOffsets, now: Now, step: Step) -> None:
        transaction = request.transaction
        code = self._check_commit(request, now) if transaction is None else self._check_transactional(request)
        if code:
            step.reply(token, m.OffsetsCommitted(code=code))
            return
        records, codes = self.offsets.commit(request.offsets, now, pending=transaction is not None)
        if transaction is None:
            step.records += records
        elif records:
            step.pending = PendingRecords(token, transaction, records)
        step.reply(token, m.OffsetsCommitted(codes=codes))

    def _check_commit(self, request: m.CommitOffsets, now: Now) -> int:
        match self.membership:
            case ClassicGroup() as classic:
                return classic.check_commit(request.member_id, request.instance_id, request.generation, now)
            case ConsumerGroup() as consumer:
                return consumer.check_commit(request.member_id, request.generation, request.offsets)
            case ShareGroup():
                return errors.GroupIdNotFoundError.code
        if request.generation < 0:
            return 0
        return (errors.UnknownMemberIdError if self.exists else errors.GroupIdNotFoundError).code

    def _check_transactional(self, request: m.CommitOffsets) -> int:
        """Fence a producer whose consumer is no longer a member of this generation (KIP-447).

        A producer that names no member is not checked. A rebalance refuses nothing: the next owner of the partition
        waits for the marker.
        """
        group, illegal = self.membership, errors.IllegalGenerationError.code
        if isinstance(group, ShareGroup):
            return errors.GroupIdNotFoundError.code
        anonymous = not request.member_id and request.instance_id is None
        if request.generation < 0 and (anonymous or group is None or not group.members):
            return 0
        if group is None:
            return errors.UnknownMemberIdError.code if self.exists else illegal
        if isinstance(group, ClassicGroup):
            return group.check(request.member_id, request.instance_id, request.generation)
        code = group.check_commit(request.member_id, request.generation, request.offsets)
        return illegal if code == errors.StaleMemberEpochError.code else code

    def fetch(self, request: m.FetchOffsets) -> m.OffsetsFetched:
        """The committed positions. A member of a consumer group (KIP-848) gets an error if its id or epoch is
        unknown."""
        code = 0
        if request.member_id is not None and request.member_epoch >= 0 and isinstance(self.membership, ConsumerGroup):
            code = self.membership.check_member(request.member_id, request.member_epoch)
        return m.OffsetsFetched(code=code, offsets=[] if code else self.offsets.fetch(request.partitions))

    def _delete(self, token: Token, step: Step) -> None:
        if not self.exists:
            step.reply(token, m.GroupAnswered(code=errors.GroupIdNotFoundError.code))
        elif not self.idle:
            step.reply(token, m.GroupAnswered(code=errors.NonEmptyGroupError.code))
        else:
            self._bury(step)
            step.reply(token, m.GroupAnswered())

    def _bury(self, step: Step) -> None:
        step.records += self.offsets.drop(self.offsets.newest)
        if isinstance(self.membership, ConsumerGroup):
            step.records += self.membership.tombstones()
        elif self.membership is not None:
            step.records.append(GroupRecord(GroupKey(self.group), None))
        self.membership = None

    def _delete_offsets(self, token: Token, request: m.DeleteOffsets, step: Step) -> None:
        if not self.exists or isinstance(self.membership, ShareGroup):
            step.reply(token, m.OffsetsDeleted(code=errors.GroupIdNotFoundError.code))
            return
        subscribed: frozenset[str] | None = frozenset()
        group = self.membership
        if isinstance(group, ClassicGroup) and group.state is not ClassicState.EMPTY:
            if group.protocol_type != "consumer":
                step.reply(token, m.OffsetsDeleted(code=errors.NonEmptyGroupError.code))
                return
            subscribed = group.subscribed()
        elif isinstance(group, ConsumerGroup):
            subscribed = group.subscribed() if group.members else frozenset()
        in_use = errors.GroupSubscribedToTopicError.code
        codes = [in_use if subscribed is None or topic in subscribed else 0 for topic, _ in request.partitions]
        free = [p for p, code in zip(request.partitions, codes, strict=True) if not code]
        step.records += self.offsets.drop(free)
        step.reply(token, m.OffsetsDeleted(codes=codes))

    def describe(self) -> m.GroupDescribed:
        """The group's description, with Kafka's states; an unknown group is Dead."""
        if self.membership is not None:
            return self.membership.describe()
        if self.offsets:
            return m.GroupDescribed(group=self.group, state=ClassicState.EMPTY.value)
        return m.GroupDescribed(group=self.group, code=errors.GroupIdNotFoundError.code)

    def entry(self) -> m.GroupEntry:
        """The group's entry in a list of groups."""
        group = self.membership
        if group is None:
            return m.GroupEntry(group=self.group, state=ClassicState.EMPTY.value if self.exists else "Dead")
        if isinstance(group, ClassicGroup):
            return m.GroupEntry(group=self.group, state=group.state.value, protocol_type=group.protocol_type)
        kind = SHARE if isinstance(group, ShareGroup) else "consumer"
        return m.GroupEntry(group=self.group, group_type=kind, state=group.state, protocol_type=kind)

    def _expire(self, now: Now, step: Step) -> None:
        group = self.membership
        if isinstance(group, ShareGroup):
            return  # its state is elsewhere, and stays until the group is deleted
        idle_since: int | None = None
        subscribed: frozenset[str] | None = frozenset()
        if group is None:
            idle_since = 0
        elif self.idle:
            idle_since = group.empty_since_ms
        else:
            subscribed = group.subscribed()
        step.records += self.offsets.drop(self.offsets.expired(now, idle_since_ms=idle_since, subscribed=subscribed))
        if group is not None and self.idle and not self.offsets:
            self._bury(step)
