"""One group, whichever protocol its members speak: the coordinator's machine. Pure.

``handle(token, request, now, fresh_id) -> Step`` and ``elapsed(now) -> Step`` while it serves, ``replay(record)`` while
it loads (then ``on_loaded(now)``). See ``Step`` for what the shell must do: append the records atomically, and answer
in order, only after every record made before them is committed.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import assert_never

from msgspec.structs import replace

from logeion.wire import errors

from .. import messages as m
from ..rules.expiry_delay import ExpiryDelay
from ..rules.topic_patterns import Patterns
from ..settings.group_settings import effective_group_settings
from ..settings.sections import GroupsSection
from . import classic_members, consumer, migration
from .classic import INCONSISTENT, UNKNOWN_MEMBER, ClassicGroup
from .classic import State as ClassicState
from .consumer import JOIN, ConsumerGroup, MayDescribe
from .offsets import Offsets
from .outside_commits import OutsideCommits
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
    Tenure,
)
from .refusals import REFUSALS, describe_refusal
from .share import SHARE, ShareGroup, validate_heartbeat_request
from .step import Known, Now, PendingRecords, Step, Token
from .tenure import update_tenure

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

IDLE_MS = 7 * 24 * 3600 * 1000
"""A group is idle after this time without members and commits."""


class GroupMachine:
    """The group's membership (none, classic, consumer or share) and its offsets."""

    def __init__(self, group: str, settings: GroupsSection, may_describe: MayDescribe | None = None) -> None:
        self.group = group
        self._may_describe = may_describe
        self._node_settings = settings
        self.settings: GroupsSection = settings
        self.membership: ClassicGroup | ConsumerGroup | ShareGroup | None = None
        self.offsets: Offsets = Offsets(group, settings)
        self._outside_commits = OutsideCommits()
        self.topics: Known = {}
        """Name to (id, partitions) of every topic, from the metadata image; ``on_topics_changed`` replaces it."""
        self.partitions: int = 0
        """How many partitions the cluster has."""
        self.expiry_delay: ExpiryDelay = ExpiryDelay(settings.offsets_retention_ms)
        self.surplus_since_ms: int | None = None
        """The group's last use, if the group must go because of ``groups.idle_max``."""
        self._tenure: Tenure | None = None
        self._check_at = math.inf
        self._patterns = Patterns()

    def apply_group_configs(self, configs: Mapping[str, str]) -> None:
        """Take over the settings of this group itself. They apply from each member's next heartbeat on."""
        self.settings = effective_group_settings(self._node_settings, configs)
        if self.membership is not None:
            self.membership.settings = self.settings

    @property
    def exists(self) -> bool:
        """Whether the group has any members, offsets or records."""
        return self.membership is not None or bool(self.offsets)

    @property
    def has_no_members(self) -> bool:
        """Whether the group has neither members nor member ids that were given out: then its process may end."""
        group = self.membership
        return group is None or not (group.members or (isinstance(group, ClassicGroup) and group.pending))

    @property
    def deadline(self) -> float:
        """Not later than the next moment at which ``on_timer`` has something to do; infinite if never."""
        group = math.inf if self.membership is None else self.membership.deadline
        return min(group, self._check_at)

    def may_take_long(self, request: Request | None = None) -> bool:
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
        if (answer := self._dispatch_request(token, request, now, fresh_id, step)) is not None:
            step.queue_reply(token, answer)
        for asker, reply in step.replies:
            code = getattr(reply, "code", 0) if asker == token else 0
            if code in REFUSALS and (refusal := describe_refusal(self.group, self.membership, request, code)):
                step.causes.append(refusal)
        self._downgrade_if_only_classic(now, step)
        return step if isinstance(request, m.CommitOffsets) else self._add_tenure(step, now)

    def _add_tenure(self, step: Step, now: Now) -> Step:
        """Note in the group's own record, under each protocol, since when it has members or has none."""
        group, had_members = self.membership, self._tenure is not None and not self._tenure.left_ms
        if step.records and isinstance(group, ShareGroup) and bool(group.members) != had_members:
            # A worker that comes or goes changes only its own record.
            step.records.append(GroupRecord(GroupKey(self.group), ShareValue(group.group_epoch, group.topics)))
        for at, record in enumerate(step.records):
            if self.membership is None:
                self._tenure = None
            elif isinstance(record.value, (ClassicValue, ConsumerValue, ShareValue)):
                clients = (member.client_id for member in self.membership.members.values())
                self._tenure = update_tenure(self._tenure, clients, now.wall_ms)
                step.records[at] = GroupRecord(record.key, replace(record.value, tenure=self._tenure))
        return step

    def _dispatch_request(
        self, token: Token, request: Request, now: Now, fresh_id: str, step: Step
    ) -> m.Message | None:
        """The answer. None if a classic group has taken the token, because it may have to park the request."""
        group = self.membership
        match request:
            case m.JoinGroup():
                return self._handle_join_group(token, request, now, fresh_id, step)
            case m.ConsumerHeartbeat() | m.ShareHeartbeat():
                try:
                    if isinstance(request, m.ShareHeartbeat):
                        return self._handle_share_heartbeat(request, now, step)
                    return self._handle_consumer_heartbeat(request, now, fresh_id, step)
                except errors.KafkaError as error:
                    return m.ConsumerHeartbeatAnswered(code=error.code, reason=str(error))
            case m.ChangeShareTopics():
                return m.GroupAnswered(code=self._change_share_topics(request, step))
            case m.SyncGroup():
                if isinstance(group, ClassicGroup):
                    group.handle_sync_group(token, request, now, step)
                    return None
                if isinstance(group, ConsumerGroup):
                    return classic_members.handle_sync_group(group, request, now)
                return m.GroupSynced(code=UNKNOWN_MEMBER)
            case m.HeartbeatGroup():
                if isinstance(group, ConsumerGroup):
                    return m.GroupAnswered(code=classic_members.handle_heartbeat(group, request, now))
                code = group.handle_heartbeat(request, now) if isinstance(group, ClassicGroup) else UNKNOWN_MEMBER
                return m.GroupAnswered(code=code)
            case m.LeaveGroup():
                if isinstance(group, ClassicGroup):
                    return group.handle_leave_group(request, now, step)
                if isinstance(group, ConsumerGroup):
                    return classic_members.handle_leave_group(group, request, self.topics, now, step)
                return m.GroupLeft(members=[replace(member, code=UNKNOWN_MEMBER) for member in request.members])
            case m.CommitOffsets():
                return self._commit_offsets(token, request, now, step)
            case m.FetchOffsets():
                return self.fetch_offsets(request)
            case m.DescribeGroup():
                return self.describe()
            case m.DeleteGroup():
                if request.only_idle and not self._is_idle(now):
                    return m.GroupAnswered(code=errors.NonEmptyGroupError.code)
                return m.GroupAnswered(code=self._delete_group(step))
            case m.DeleteOffsets():
                return self._delete_offsets(request, step)
            case _:
                assert_never(request)

    def on_timer(self, now: Now) -> Step:
        """Do what is due by the clock."""
        step = Step()
        if isinstance(self.membership, (ClassicGroup, ShareGroup)):
            self.membership.on_timer(now, step)
        elif self.membership is not None:
            self.membership.on_timer(self.topics, now, step)
            self._downgrade_if_only_classic(now, step)
        if now.mono >= self._check_at:
            self._check_at = now.mono + OFFSETS_CHECK_MS / 1000
            expiry = self.expire_offsets(now)
            step.records += expiry.records
            step.expired = expiry.expired
        return self._add_tenure(step, now)

    def expire_offsets(self, now: Now) -> Step:
        """Drop the positions that are past their retention. An empty group without positions is deleted, too."""
        step, group = Step(), self.membership
        if isinstance(group, ShareGroup):
            return step  # its state is elsewhere, and stays until the group is deleted
        idle_since: int | None = None
        subscribed: frozenset[str] | None = frozenset()
        if group is None:
            idle_since = 0
        elif self.has_no_members:
            idle_since = group.empty_since_ms
        else:
            subscribed = group.subscribed_topic_names()
        if not self.expiry_delay.update_remaining_delay(now.mono, now.wall_ms):
            expired = self.offsets.expired_partitions(now, idle_since_ms=idle_since, subscribed=subscribed)
            cause = f"they were unused for longer than groups.offsets_retention_ms={self.settings.offsets_retention_ms}"
            if self._is_chosen_for_eviction(idle_since):
                expired, cause = list(self.offsets.committed), "there are more idle groups than groups.idle_max allows"
            if expired:
                step.expired = m.OffsetsExpired(group=self.group, offsets=len(expired), cause=cause)
            step.records += self.offsets.forget_positions(expired)
        if group is not None and self.has_no_members and not self.offsets:
            self._write_tombstones(step)
        return step

    def _is_chosen_for_eviction(self, idle_since_ms: int | None) -> bool:
        """Whether the index has chosen this group to go, and nobody has used the group since."""
        if self.surplus_since_ms is None or idle_since_ms is None or self.offsets.in_doubt:
            return False
        commits = (value.commit_time_ms for value in self.offsets.committed.values())
        return max([idle_since_ms, *commits]) == self.surplus_since_ms

    def on_topics_deleted(self, topic_ids: Collection[str]) -> Step:
        """Drop the positions in these topics, which were deleted."""
        return Step(records=self.offsets.delete_with_tombstones(self.offsets.partitions_of_topics(topic_ids)))

    def on_topics_changed(self, topics: Known, now: Now) -> Step:
        """Take over the topics of the newest metadata image. A classic group does not depend on them."""
        step = Step()
        self.topics = topics
        if isinstance(self.membership, (ConsumerGroup, ShareGroup)):
            self.membership.on_topics_changed(topics, now, step)
        return self._add_tenure(step, now)

    def prematch_topic_patterns(self, topics: Collection[str], new_pattern: str | None = None) -> Iterator[None]:
        """Match the members' patterns in steps, so that the next decision need not. One match may take milliseconds."""
        members = self.membership.members.values() if isinstance(self.membership, ConsumerGroup) else ()
        patterns = sorted(filter(None, {new_pattern, *(member.subscribed_regex for member in members)}))
        self._patterns.retain_only(patterns)
        for pattern in patterns:
            yield from self._patterns.match_new_topics(pattern, topics)

    def restore_from_records(self, settled: Iterable[GroupRecord], pending: Iterable[GroupRecord]) -> None:
        """Take over the group's records, and the positions of open transactions."""
        for record in settled:
            self.replay(record)
        for record in pending:
            self.offsets.apply_record(record, pending=True)

    def replay(self, record: GroupRecord) -> None:
        """Take over one record of the log."""
        match record.key:
            case OffsetKey():
                self.offsets.apply_record(record)
            case GroupKey():
                self._replay_group(record.value)
            case MemberKey(member_id=member_id) if isinstance(record.value, ShareMemberValue):
                self._ensure_share_group().members[member_id] = record.value
            case MemberKey(member_id=member_id) if record.value is None and isinstance(self.membership, ShareGroup):
                self.membership.members.pop(member_id, None)
            case MemberKey(member_id=member_id):
                assert record.value is None or isinstance(record.value, MemberValue)
                if record.value is None and not isinstance(self.membership, ConsumerGroup):
                    return
                self._ensure_consumer_group().replay_member(member_id, record.value)
            case _:
                assert_never(record.key)

    def _replay_group(self, value: object) -> None:
        self._tenure = value.tenure if isinstance(value, (ClassicValue, ConsumerValue, ShareValue)) else None
        match value:
            case None:
                self.membership = None
            case ClassicValue():
                if not isinstance(self.membership, ClassicGroup):
                    self.membership = ClassicGroup(self.group, self.settings)
                self.membership.replay_group_record(value)
            case ConsumerValue():
                self._ensure_consumer_group().replay_group_record(value)
            case ShareValue():
                share = self._ensure_share_group()
                share.group_epoch, share.topics = value.group_epoch, value.topics
            case _:
                raise AssertionError(f"a group's record cannot hold {type(value).__name__}")

    def _ensure_consumer_group(self) -> ConsumerGroup:
        if isinstance(self.membership, ConsumerGroup):
            return self.membership
        return self._set_consumer_group(ConsumerGroup(self.group, self.settings))

    def _set_consumer_group(self, group: ConsumerGroup) -> ConsumerGroup:
        self.membership, group.patterns, group.may_describe = group, self._patterns, self._may_describe
        return group

    def _ensure_share_group(self) -> ShareGroup:
        if not isinstance(self.membership, ShareGroup):
            self.membership = ShareGroup(self.group, self.settings)
        return self.membership

    def on_loaded(self, now: Now) -> None:
        """Start the clocks, now that the log is read to its end."""
        self.expiry_delay.update_remaining_delay(now.mono, now.wall_ms)
        self._check_at = now.mono + OFFSETS_CHECK_MS / 1000
        if self.membership is not None:
            self.membership.on_loaded(now)

    # Requests -------------------------------------------------------------------------------------------------------

    def _handle_join_group(
        self, token: Token, request: m.JoinGroup, now: Now, fresh_id: str, step: Step
    ) -> m.GroupJoined | None:
        group = self.membership
        if isinstance(group, ShareGroup):
            return m.GroupJoined(code=INCONSISTENT, member_id=request.member_id)
        if isinstance(group, ConsumerGroup) and group.members:
            if not classic_members.replaces_last_consumer_member(group, request):
                return classic_members.handle_join_group(group, request, self.topics, now, fresh_id, step)
            group.remove_member(group.members[group.static[request.instance_id or ""]], now, step)
            self._downgrade_if_only_classic(now, step)
            assert not isinstance(self.membership, ShareGroup)
            group = self.membership
        if isinstance(group, ConsumerGroup):
            self.membership = group = migration.downgrade_empty_group(group, now, step)
        elif group is None:
            if request.member_id and request.instance_id is None:
                return m.GroupJoined(code=UNKNOWN_MEMBER, member_id=request.member_id)
            self.membership = group = ClassicGroup(self.group, self.settings)
        group.handle_join_group(token, request, now, fresh_id, step)
        return None

    def _handle_consumer_heartbeat(
        self, request: m.ConsumerHeartbeat, now: Now, fresh_id: str, step: Step
    ) -> m.Message:
        consumer.validate_heartbeat_request(request)
        group = self.membership
        if isinstance(group, ConsumerGroup):
            return group.handle_heartbeat(request, self.topics, now, fresh_id, step)
        if isinstance(group, ShareGroup):
            raise errors.GroupIdNotFoundError(f"{self.group} is a share group: choose another group id")
        if request.member_epoch != JOIN:
            # For a member that was expelled before the group became a classic one, GROUP_ID_NOT_FOUND would be fatal.
            # With UNKNOWN_MEMBER_ID it joins again, and the group becomes a consumer group. A member that leaves has
            # left already.
            error = errors.UnknownMemberIdError if request.member_epoch > JOIN else errors.GroupIdNotFoundError
            raise error(f"{self.group} is not a consumer group")
        if group is not None and group.state is not ClassicState.EMPTY:
            return self._upgrade_and_join(group, request, now, fresh_id, step)
        fresh = self._ensure_consumer_group()
        fresh.group_epoch = fresh.assignment_epoch = group.generation if group is not None else 0
        return fresh.handle_heartbeat(request, self.topics, now, fresh_id, step)

    def _handle_share_heartbeat(self, request: m.ShareHeartbeat, now: Now, step: Step) -> m.Message:
        validate_heartbeat_request(request)
        if not isinstance(self.membership, ShareGroup):
            if self.exists:
                raise errors.GroupIdNotFoundError(f"{self.group} is not a share group: choose another group id")
            if request.member_epoch != JOIN:
                # The group was deleted after it had expelled this member. With this error the member joins again.
                raise errors.UnknownMemberIdError(f"there is no group {self.group}")
        return self._ensure_share_group().handle_heartbeat(request, self.topics, now, step)

    def _change_share_topics(self, request: m.ChangeShareTopics, step: Step) -> int:
        if not isinstance(self.membership, ShareGroup) and (self.exists or not request.add):
            return errors.GroupIdNotFoundError.code
        if not self.has_no_members:
            return errors.NonEmptyGroupError.code
        self._ensure_share_group().add_topics(request.add, self.topics, step)
        self._ensure_share_group().drop_topics(set(request.drop), step)
        return 0

    def _upgrade_and_join(
        self, classic: ClassicGroup, request: m.ConsumerHeartbeat, now: Now, fresh_id: str, step: Step
    ) -> m.Message:
        """Let the first member of the consumer protocol join a classic group that has members, and change its
        protocol."""
        try:
            group = migration.upgrade_to_consumer_group(classic, self.topics, now, step)
        except ValueError as error:
            reason = f"{self.group} is a classic group and cannot become a consumer group now: {error}"
            raise errors.GroupIdNotFoundError(reason) from error
        self._set_consumer_group(group)
        try:
            return group.handle_heartbeat(request, self.topics, now, fresh_id, step)
        finally:
            for syncing in migration.parked_sync_tokens(classic):
                step.queue_reply(syncing, m.GroupSynced(code=errors.RebalanceInProgressError.code))
            for joining, again in migration.parked_join_requests(classic):
                step.queue_reply(joining, classic_members.handle_join_group(group, again, self.topics, now, "", step))

    def _downgrade_if_only_classic(self, now: Now, step: Step) -> None:
        """Make this a classic group, if its last member of the consumer protocol is gone."""
        if isinstance(self.membership, ConsumerGroup) and self.membership.has_only_classic_members:
            self.membership = migration.downgrade_to_classic_group(self.membership, now, step)

    def _commit_offsets(self, token: Token, request: m.CommitOffsets, now: Now, step: Step) -> m.OffsetsCommitted:
        transaction = request.transaction
        code = (
            self._validate_offset_commit(request, now)
            if transaction is None
            else self._check_transactional_commit(request)
        )
        if code:
            return m.OffsetsCommitted(code=code)
        if request.quiet_ms > 0 and self._outside_commits.is_too_soon(request, self.offsets.committed, now):
            return m.OffsetsCommitted(code=errors.NonEmptyGroupError.code)
        self._outside_commits.note(request, now)
        records, codes = self.offsets.commit(request.offsets, now, pending=transaction is not None)
        if transaction is None:
            step.records += records
        elif records:
            step.pending = PendingRecords(token, transaction, records)
        return m.OffsetsCommitted(codes=codes)

    def _validate_offset_commit(self, request: m.CommitOffsets, now: Now) -> int:
        match self.membership:
            case ClassicGroup() as classic:
                return classic.validate_offset_commit(request.member_id, request.instance_id, request.generation, now)
            case ConsumerGroup() as group:
                return group.validate_offset_commit(request.member_id, request.generation, request.offsets)
            case ShareGroup():
                return errors.GroupIdNotFoundError.code
        if request.generation < 0:
            return 0
        return (errors.UnknownMemberIdError if self.exists else errors.GroupIdNotFoundError).code

    def _check_transactional_commit(self, request: m.CommitOffsets) -> int:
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
            return group.check_member_generation(request.member_id, request.instance_id, request.generation)
        code = group.validate_offset_commit(request.member_id, request.generation, request.offsets)
        return illegal if code == errors.StaleMemberEpochError.code else code

    def fetch_offsets(self, request: m.FetchOffsets) -> m.OffsetsFetched:
        """The committed positions. A member of a consumer group (KIP-848) gets an error if its id or epoch is
        unknown."""
        code = 0
        if request.member_id is not None and request.member_epoch >= 0 and isinstance(self.membership, ConsumerGroup):
            code = self.membership.member_epoch_error_code(request.member_id, request.member_epoch)
        return m.OffsetsFetched(code=code) if code else self.offsets.answer_fetch(request)

    def _is_idle(self, now: Now) -> bool:
        group = self.membership
        if isinstance(group, ShareGroup) or self.offsets.in_doubt or not self.has_no_members:
            return False
        commits = (value.commit_time_ms for value in self.offsets.committed.values())
        return now.wall_ms - max([0 if group is None else group.empty_since_ms, *commits]) > IDLE_MS

    def _delete_group(self, step: Step) -> int:
        if not self.exists:
            return errors.GroupIdNotFoundError.code
        if not self.has_no_members:
            return errors.NonEmptyGroupError.code
        self._write_tombstones(step)
        return 0

    def _write_tombstones(self, step: Step) -> None:
        step.records += self.offsets.delete_with_tombstones(self.offsets.newest_offsets)
        if isinstance(self.membership, ConsumerGroup):
            step.records += self.membership.tombstone_records()
        elif self.membership is not None:
            step.records.append(GroupRecord(GroupKey(self.group), None))
        self.membership = None

    def _delete_offsets(self, request: m.DeleteOffsets, step: Step) -> m.OffsetsDeleted:
        if not self.exists or isinstance(self.membership, ShareGroup):
            return m.OffsetsDeleted(code=errors.GroupIdNotFoundError.code)
        subscribed: frozenset[str] | None = frozenset()
        group = self.membership
        if isinstance(group, ClassicGroup) and group.state is not ClassicState.EMPTY:
            if group.protocol_type != "consumer":
                return m.OffsetsDeleted(code=errors.NonEmptyGroupError.code)
            subscribed = group.subscribed_topic_names()
        elif isinstance(group, ConsumerGroup):
            subscribed = group.subscribed_topic_names() if group.members else frozenset()
        in_use = errors.GroupSubscribedToTopicError.code
        codes = [in_use if subscribed is None or topic in subscribed else 0 for topic, _ in request.partitions]
        free = [p for p, code in zip(request.partitions, codes, strict=True) if not code]
        step.records += self.offsets.forget_positions(free)
        return m.OffsetsDeleted(codes=codes)

    def describe(self) -> m.GroupDescribed:
        """The group's description, with Kafka's states; an unknown group is Dead."""
        if self.membership is not None:
            return self.membership.describe()
        if self.offsets:
            return m.GroupDescribed(group=self.group, state=ClassicState.EMPTY.value)
        return m.GroupDescribed(group=self.group, code=errors.GroupIdNotFoundError.code)

    def to_list_groups_entry(self) -> m.GroupEntry:
        """The group's entry in a list of groups."""
        group = self.membership
        if group is None:
            return m.GroupEntry(group=self.group, state=ClassicState.EMPTY.value if self.exists else "Dead")
        if isinstance(group, ClassicGroup):
            return m.GroupEntry(group=self.group, state=group.state.value, protocol_type=group.protocol_type)
        kind = SHARE if isinstance(group, ShareGroup) else "consumer"
        return m.GroupEntry(group=self.group, group_type=kind, state=group.state, protocol_type=kind)
