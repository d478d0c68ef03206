"""One classic consumer group: Join, Sync, Heartbeat, Leave (KIP-62, 134, 345, 389, 394, 429, 814). Pure.

A group rebalances in these steps:

1. A member joins, leaves, changes its subscription or times out. ``_prepare_rebalance`` enters PREPARING.
2. The other members get REBALANCE_IN_PROGRESS for their next heartbeat, and join again. Each join is *parked*: its
   answer waits.
3. When all have joined, or at the rebalance timeout, ``_begin_generation`` raises the generation, enters COMPLETING and
   answers the joins. One member is the group's leader, and gets all subscriptions.
4. That client computes the assignments. Its ``handle_sync_group`` stores them, enters STABLE and answers the parked
   syncs.

The state changes here at once. The answers are sent only when the records made before them are committed (``Step``).
So no client ever sees a state that the log does not hold. A refused append is sent again; after a doubtful one the
actor exits.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Container, Mapping
from enum import StrEnum

import msgspec

from logeion.wire import errors

from .. import messages as m
from ..rules.consumer_protocol import subscribed_topics
from ..settings.sections import GroupsSection
from .causes import CAUSES_MAX, record_rebalance_cause
from .records import ClassicValue, GroupKey, GroupRecord, SavedMember, convert_struct
from .step import Now, Step, Token

UNKNOWN_MEMBER = errors.UnknownMemberIdError.code
FENCED_INSTANCE = errors.FencedInstanceIdError.code
ILLEGAL_GENERATION = errors.IllegalGenerationError.code
REBALANCING = errors.RebalanceInProgressError.code
INCONSISTENT = errors.InconsistentGroupProtocolError.code


def member_error_code(
    members: Container[str], static: Mapping[str, str], member_id: str, instance_id: str | None
) -> int:
    """The error code for a request with these ids; 0 for a member. ``static`` has the member of each instance id."""
    owner = member_id if instance_id is None else static.get(instance_id)
    if owner is None or owner not in members:
        return UNKNOWN_MEMBER
    return 0 if owner == member_id else FENCED_INSTANCE


class State(StrEnum):
    """The states of Kafka's group, by the names its tools print."""

    EMPTY = "Empty"
    """No members, perhaps offsets. The first join begins a rebalance; the group ends when its last offset expires."""
    PREPARING = "PreparingRebalance"
    """Waits for every known member to join. The next generation begins when all have joined, or at the timeout."""
    COMPLETING = "CompletingRebalance"
    """The generation is known to its members; waits for the leader's assignments."""
    STABLE = "Stable"
    """Every member has its assignment or can ask for it. A join, a leave or a lapsed session begins a rebalance."""


class ClassicMember(msgspec.Struct, kw_only=True):
    """One member; ``joining`` and ``syncing`` hold its parked request."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: list[m.GroupProtocol]
    assignment: bytes = b""
    joining: Token | None = None
    syncing: Token | None = None
    expires: float = 0.0
    behind: int = -1
    """The member's epoch in the consumer group that this group was before (``SavedMember``). It is as good as the
    generation until the next generation begins, because no other member has got this member's partitions.
    Invariant: behind < generation; -1 if there is no such epoch."""
    replaced: tuple[str, str] = ("", "")
    """The client id and host that had this static member's place before. They are not in the log."""

    @property
    def has_parked_request(self) -> bool:
        return self.joining is not None or self.syncing is not None

    def refuse_parked_requests(self, code: int, step: Step) -> None:
        """Answer the requests that the member still waits for."""
        if self.joining is not None:
            step.queue_reply(self.joining, m.GroupJoined(code=code, member_id=self.member_id))
        if self.syncing is not None:
            step.queue_reply(self.syncing, m.GroupSynced(code=code))
        self.joining = self.syncing = None

    def protocol_metadata(self, protocol: str | None) -> bytes:
        return next((p.metadata for p in self.protocols if p.name == protocol), b"")


class ClassicGroup:
    """The group's state machine. ``deadline`` is never later than the next moment at which ``on_timer`` is needed."""

    def __init__(self, group: str, settings: GroupsSection) -> None:
        self.group = group
        self.settings = settings
        self.state: State = State.EMPTY
        self.generation: int = 0
        """Grows by one at the end of each join phase. It fences the requests of members that missed a rebalance."""
        self.protocol_type: str = ""
        self.protocol: str | None = None
        self.leader: str = ""
        self.members: dict[str, ClassicMember] = {}
        self.static: dict[str, str] = {}
        """The member id of each static member, by instance id (KIP-345)."""
        self.pending: dict[str, float] = {}
        """Member ids that were given out (KIP-394) and not used yet, each with the time at which it is forgotten."""
        self.unsynced: set[str] = set()
        """The members that have not sent SyncGroup in this generation. They are removed at the rebalance timeout."""
        self.empty_since_ms: int = 0
        self.deadline: float = math.inf
        self._join_deadline = math.inf
        self._initial_limit: float | None = None
        """While set, the first rebalance of an empty group still gathers members, at most until then."""
        self._joined_during_delay = False
        self._sync_deadline = math.inf

    # Join ---------------------------------------------------------------------------------------------------------

    def handle_join_group(self, token: Token, request: m.JoinGroup, now: Now, fresh_id: str, step: Step) -> None:
        """Handle a JoinGroup. ``fresh_id`` is an unused member id, in case the request needs one."""
        code = self._join_error_code(request)
        if code:
            step.queue_reply(token, m.GroupJoined(code=code, member_id=request.member_id))
            return
        if request.member_id:
            self._join_known_member(token, request, now, step)
        elif request.instance_id is not None:
            self._join_static_member(token, request, now, fresh_id, step)
        elif request.require_member_id:
            self.add_pending_member(fresh_id, now.mono + request.session_timeout_ms / 1000)
            step.queue_reply(token, m.GroupJoined(code=errors.MemberIdRequiredError.code, member_id=fresh_id))
        else:
            self._add_member(token, request, fresh_id, now, step)

    def _join_error_code(self, request: m.JoinGroup) -> int:
        settings = self.settings
        if not settings.min_session_timeout_ms <= request.session_timeout_ms <= settings.max_session_timeout_ms:
            return errors.InvalidSessionTimeoutError.code
        if not request.protocol_type or not request.protocols:
            return INCONSISTENT
        others = [member for member in self.members.values() if member.member_id != request.member_id]
        if others:
            supported = {p.name for p in request.protocols}
            for member in others:
                supported &= {p.name for p in member.protocols}
            if request.protocol_type != self.protocol_type or not supported:
                return INCONSISTENT
        is_new = request.member_id not in self.members and request.instance_id not in self.static
        if is_new and len(self.members) + len(self.pending.keys() - {request.member_id}) >= settings.max_size:
            return errors.GroupMaxSizeReachedError.code
        return 0

    def _join_known_member(self, token: Token, request: m.JoinGroup, now: Now, step: Step) -> None:
        if request.instance_id is None and self.pending.pop(request.member_id, None) is not None:
            self._add_member(token, request, request.member_id, now, step)
            return
        code = member_error_code(self.members, self.static, request.member_id, request.instance_id)
        if code:
            step.queue_reply(token, m.GroupJoined(code=code, member_id=request.member_id))
            return
        member = self.members[request.member_id]
        same = member.protocols == request.protocols
        if same and (
            self.state is State.COMPLETING or (self.state is State.STABLE and member.member_id != self.leader)
        ):
            # The member lost the answer to its join, or it reconnected. Its generation is still the current one.
            self._renew_session(member, now)
            step.queue_reply(token, self._join_response(member))
        else:
            if self.state is not State.PREPARING:
                same = self._same_subscription(member.protocols[0].metadata, request.protocols[0].metadata)
                self._record_rebalance_cause("rejoined" if same else "resubscribed", member, step, request.reason)
            self._park_join_and_rebalance(token, member, request, now, step)

    def _join_static_member(self, token: Token, request: m.JoinGroup, now: Now, fresh_id: str, step: Step) -> None:
        assert request.instance_id is not None
        old_id = self.static.get(request.instance_id)
        if old_id is None:
            self._add_member(token, request, fresh_id, now, step)
            return
        member = self.members.pop(old_id)
        old_leader = self.leader
        member.refuse_parked_requests(FENCED_INSTANCE, step)
        brought = next((p.metadata for p in request.protocols if p.name == self.protocol), None)
        unchanged = brought is not None and self._same_subscription(member.protocol_metadata(self.protocol), brought)
        member.member_id, member.replaced = fresh_id, (member.client_id, member.client_host)
        self.members[fresh_id] = member
        self.static[request.instance_id] = fresh_id
        if old_id in self.unsynced:
            self.unsynced.discard(old_id)
            self.unsynced.add(fresh_id)
        if self.leader == old_id:
            self.leader = fresh_id
        self._update_member(member, request)
        if self.state is State.STABLE and unchanged:
            # KIP-345: a static member that comes back takes its old place without a rebalance. A leader that cannot be
            # told to skip the assignment (before v9, KIP-814) is given its old member id as the leader's, so it acts as
            # a follower.
            self._renew_session(member, now)
            self._write_group_record(now, step)
            leads = self.leader == fresh_id
            answer = self._join_response(member, skip=leads and request.can_skip_assignment)
            if leads and not request.can_skip_assignment:
                answer = msgspec.structs.replace(answer, leader=old_leader, members=[])
            step.queue_reply(token, answer)
        else:
            self._record_rebalance_cause("joined", member, step, request.reason)
            self._park_join_and_rebalance(token, member, request, now, step)

    def _same_subscription(self, before: bytes, now: bytes) -> bool:
        """Whether two subscriptions name the same topics.

        Their other fields (owned partitions, and since which generation) always differ when a client restarts. That is
        no reason to rebalance.
        """
        if before == now:
            return True
        try:
            return self.protocol_type == "consumer" and set(subscribed_topics(before)) == set(subscribed_topics(now))
        except ValueError:
            return False

    def _add_member(self, token: Token, request: m.JoinGroup, member_id: str, now: Now, step: Step) -> None:
        member = convert_struct(request, ClassicMember, member_id=member_id)
        if not self.members:
            self.protocol_type = request.protocol_type
        self.members[member_id] = member
        if member.instance_id is not None:
            self.static[member.instance_id] = member_id
        self._joined_during_delay = True
        self._record_rebalance_cause("joined", member, step, request.reason)
        self._park_join_and_rebalance(token, member, request, now, step)

    def _park_join_and_rebalance(
        self, token: Token, member: ClassicMember, request: m.JoinGroup, now: Now, step: Step
    ) -> None:
        self._update_member(member, request)
        if member.joining is not None:
            # The same member joins again on another connection; its first request must not stay unanswered.
            step.queue_reply(member.joining, m.GroupJoined(code=REBALANCING, member_id=member.member_id))
        member.joining = token
        self._renew_session(member, now)
        if self.state is State.PREPARING:
            self._try_complete_join(now, step)
        else:
            self._prepare_rebalance(now, step)

    @staticmethod
    def _update_member(member: ClassicMember, request: m.JoinGroup) -> None:
        member.client_id, member.client_host = request.client_id, request.client_host
        member.session_timeout_ms = request.session_timeout_ms
        member.rebalance_timeout_ms = request.rebalance_timeout_ms
        member.protocols = request.protocols

    def _prepare_rebalance(self, now: Now, step: Step) -> None:
        """Begin a rebalance. Members that wait for an assignment are told to join again."""
        for member in self.members.values():
            if member.syncing is not None:
                step.queue_reply(member.syncing, m.GroupSynced(code=REBALANCING))
                member.syncing = None
                self._renew_session(member, now)
        self.unsynced.clear()
        self._sync_deadline = math.inf
        first = self.state is State.EMPTY
        self.state = State.PREPARING
        timeout = self._rebalance_timeout()
        delay = self.settings.initial_rebalance_delay_ms / 1000
        if first and delay > 0:
            self._initial_limit = now.mono + timeout
            self._joined_during_delay = False
            self._join_deadline = now.mono + min(delay, timeout)
        else:
            self._initial_limit = None
            self._join_deadline = now.mono + timeout
        self._wake_at(self._join_deadline)
        self._try_complete_join(now, step)

    def _try_complete_join(self, now: Now, step: Step) -> None:
        if (
            self.state is State.PREPARING
            and self._initial_limit is None
            and not self.pending
            and all(member.joining is not None for member in self.members.values())
        ):
            self._begin_generation(now, step)

    def _begin_generation(self, now: Now, step: Step) -> None:
        """End the join phase. Dynamic members that did not join are removed; the others are the next generation."""
        for member in [
            member for member in self.members.values() if member.joining is None and member.instance_id is None
        ]:
            self._record_rebalance_cause("late", member, step)
            self._remove_member(member, step)
        if self.members and all(member.joining is None for member in self.members.values()):
            # Only static members are left, and none has joined yet: they have their whole session to return.
            self._join_deadline = now.mono + self._rebalance_timeout()
            self._wake_at(self._join_deadline)
            return
        self._join_deadline = math.inf
        self._initial_limit = None
        self.generation += 1
        if not self.members:
            self.state, self.protocol, self.leader = State.EMPTY, None, ""
            self.empty_since_ms = now.wall_ms
            self._write_group_record(now, step)
            return
        present = [member for member in self.members.values() if member.joining is not None]
        if self.leader not in self.members or self.members[self.leader].joining is None:
            self.leader = present[0].member_id
        self.protocol = self._elect_protocol()
        self.state = State.COMPLETING
        self.unsynced = set(self.members)
        for member in self.members.values():
            member.assignment, member.behind = b"", -1
        self._sync_deadline = now.mono + self._rebalance_timeout()
        self._wake_at(self._sync_deadline)
        self._write_group_record(now, step)
        for member in present:
            assert member.joining is not None
            step.queue_reply(member.joining, self._join_response(member))
            member.joining = None
            self._renew_session(member, now)

    def _elect_protocol(self) -> str:
        """Each member votes for the first of its protocols that all support."""
        members = list(self.members.values())
        common = set.intersection(*({p.name for p in member.protocols} for member in members))
        votes = Counter(next(p.name for p in member.protocols if p.name in common) for member in members)
        return max(sorted(votes), key=lambda name: votes[name])

    def _join_response(self, member: ClassicMember, *, skip: bool = False) -> m.GroupJoined:
        members = []
        if member.member_id == self.leader:
            members = [
                m.JoinedMember(
                    member_id=member.member_id,
                    instance_id=member.instance_id,
                    metadata=member.protocol_metadata(self.protocol),
                )
                for member in self.members.values()
            ]
        return m.GroupJoined(
            generation=self.generation,
            protocol_type=self.protocol_type,
            protocol=self.protocol,
            leader=self.leader,
            member_id=member.member_id,
            skip_assignment=skip,
            members=members,
        )

    # Sync, heartbeat, leave -----------------------------------------------------------------------------------------

    def handle_sync_group(self, token: Token, request: m.SyncGroup, now: Now, step: Step) -> None:
        code = self.check_member_generation(request.member_id, request.instance_id, request.generation)
        if not code and self.state is State.PREPARING:
            code = REBALANCING
        if not code and (
            request.protocol_type not in (None, self.protocol_type) or request.protocol not in (None, self.protocol)
        ):
            code = INCONSISTENT
        if code:
            step.queue_reply(token, m.GroupSynced(code=code))
            return
        member = self.members[request.member_id]
        self.unsynced.discard(member.member_id)
        self._renew_session(member, now)
        if self.state is State.STABLE:
            step.queue_reply(token, self._sync_response(member))
            return
        if member.syncing is not None:
            step.queue_reply(member.syncing, m.GroupSynced(code=REBALANCING))
        member.syncing = token
        if member.member_id == self.leader:
            for other in self.members.values():
                other.assignment = request.assignments.get(other.member_id, b"")
            self.state = State.STABLE
            self._write_group_record(now, step)
            for other in self.members.values():
                if other.syncing is not None:
                    step.queue_reply(other.syncing, self._sync_response(other))
                    other.syncing = None
                    self._renew_session(other, now)

    def _sync_response(self, member: ClassicMember) -> m.GroupSynced:
        return m.GroupSynced(protocol_type=self.protocol_type, protocol=self.protocol, assignment=member.assignment)

    def handle_heartbeat(self, request: m.HeartbeatGroup, now: Now) -> int:
        code = self.check_member_generation(request.member_id, request.instance_id, request.generation)
        if not code:
            self._renew_session(self.members[request.member_id], now)
            if self.state is State.PREPARING:
                code = REBALANCING
        return code

    def handle_leave_group(self, request: m.LeaveGroup, now: Now, step: Step) -> m.GroupLeft:
        results = [
            msgspec.structs.replace(each, code=self._remove_leaving_member(each, step)) for each in request.members
        ]
        if any(not result.code for result in results):
            self._rebalance_after_removal(now, step)
        return m.GroupLeft(members=results)

    def _remove_leaving_member(self, leaving: m.LeavingMember, step: Step) -> int:
        if leaving.instance_id is not None and not leaving.member_id:
            member_id = self.static.get(leaving.instance_id)
            if member_id is None:
                return UNKNOWN_MEMBER
        elif leaving.instance_id is None and self.pending.pop(leaving.member_id, None) is not None:
            self._record_abandoned_cause(step)
            return 0
        else:
            member_id = leaving.member_id
            code = member_error_code(self.members, self.static, member_id, leaving.instance_id)
            if code:
                return code
        self._record_rebalance_cause("left", self.members[member_id], step, leaving.reason)
        self._remove_member(self.members[member_id], step)
        return 0

    def evict_member(self, member_id: str, now: Now, step: Step) -> None:
        """Remove this member; the others rebalance."""
        self._remove_member(self.members[member_id], step)
        self._rebalance_after_removal(now, step)

    def _remove_member(self, member: ClassicMember, step: Step) -> None:
        member.refuse_parked_requests(UNKNOWN_MEMBER, step)
        del self.members[member.member_id]
        self.unsynced.discard(member.member_id)
        if member.instance_id is not None:
            self.static.pop(member.instance_id, None)

    def _rebalance_after_removal(self, now: Now, step: Step) -> None:
        """Begin a rebalance, or go on with the one under way, because a member is gone."""
        if self.state in (State.STABLE, State.COMPLETING):
            self._prepare_rebalance(now, step)
        elif self.state is State.PREPARING:
            self._try_complete_join(now, step)

    def _record_rebalance_cause(self, cause: m.Cause, member: ClassicMember, step: Step, reason: str = "") -> None:
        topics: Collection[str] | None = ()
        if self.protocol_type == "consumer" and len(step.causes) < CAUSES_MAX:
            try:
                topics = subscribed_topics(member.protocols[0].metadata)
            except ValueError:
                topics = None
        session_ms = member.session_timeout_ms
        record_rebalance_cause(
            step,
            self.group,
            self.generation,
            cause,
            member,
            topics=topics,
            session_timeout_ms=session_ms,
            reason=reason,
        )

    def _record_abandoned_cause(self, step: Step) -> None:
        if self.state in (State.STABLE, State.COMPLETING) and not step.causes:
            step.causes.append(m.RebalanceCaused(group=self.group, generation=self.generation, cause="abandoned"))

    # Checks, timers, log --------------------------------------------------------------------------------------------

    def check_member_generation(self, member_id: str, instance_id: str | None, generation: int) -> int:
        """The error code for a request of this member and generation; 0 if the request is valid."""
        code = member_error_code(self.members, self.static, member_id, instance_id)
        if not code and generation != self.generation:
            known = generation >= 0 and generation == self.members[member_id].behind
            code = 0 if known else ILLEGAL_GENERATION
        return code

    def validate_offset_commit(self, member_id: str, instance_id: str | None, generation: int, now: Now) -> int:
        """The error code for a commit; 0 if it is valid. A valid commit counts as a heartbeat."""
        if generation < 0 and (self.state is State.EMPTY or (not member_id and instance_id is None)):
            return 0 if self.state is State.EMPTY else UNKNOWN_MEMBER
        code = self.check_member_generation(member_id, instance_id, generation)
        if not code and self.state is State.COMPLETING:
            code = REBALANCING
        if not code:
            self._renew_session(self.members[member_id], now)
        return code

    def _renew_session(self, member: ClassicMember, now: Now) -> None:
        member.expires = now.mono + member.session_timeout_ms / 1000
        self._wake_at(member.expires)

    def add_pending_member(self, member_id: str, until: float) -> None:
        """Remember a member id that was given out, until its owner joins with it or the time is over."""
        self.pending[member_id] = until
        self._wake_at(until)

    def _wake_at(self, when: float) -> None:
        self.deadline = min(self.deadline, when)

    def _rebalance_timeout(self) -> float:
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0) / 1000

    def on_timer(self, now: Now, step: Step) -> None:
        """Remove members whose session has lapsed, end overdue phases, and set the next deadline."""
        if now.mono < self.deadline:
            return
        self.deadline = math.inf
        gone = [name for name, until in self.pending.items() if until <= now.mono]
        for name in gone:
            del self.pending[name]
        lapsed = [
            member for member in self.members.values() if not member.has_parked_request and member.expires <= now.mono
        ]
        for member in lapsed:
            self._record_rebalance_cause("expired", member, step)
            self._remove_member(member, step)
        # An unused member id causes no rebalance, but a join phase may have waited for it.
        if lapsed or (gone and self.state is State.PREPARING):
            self._rebalance_after_removal(now, step)
        if self.state is State.PREPARING and self._join_deadline <= now.mono:
            self._on_join_timeout(now, step)
        if self.unsynced and self._sync_deadline <= now.mono:
            self._sync_deadline = math.inf
            for member in [self.members[name] for name in sorted(self.unsynced)]:
                self._record_rebalance_cause("late", member, step)
                self._remove_member(member, step)
            self._rebalance_after_removal(now, step)
        for when in self._pending_deadlines():
            self._wake_at(when)

    def _on_join_timeout(self, now: Now, step: Step) -> None:
        if self._initial_limit is not None:
            delay = self.settings.initial_rebalance_delay_ms / 1000
            if self._joined_during_delay and now.mono < self._initial_limit:
                self._joined_during_delay = False
                self._join_deadline = min(now.mono + delay, self._initial_limit)
                return
            self._initial_limit = None
        self._begin_generation(now, step)

    def _pending_deadlines(self) -> list[float]:
        waits = [member.expires for member in self.members.values() if not member.has_parked_request]
        waits.extend(self.pending.values())
        if self.state is State.PREPARING:
            waits.append(self._join_deadline)
        if self.unsynced:
            waits.append(self._sync_deadline)
        return waits

    def _write_group_record(self, now: Now, step: Step) -> None:
        value = ClassicValue(
            generation=self.generation,
            protocol_type=self.protocol_type,
            time_ms=now.wall_ms,
            protocol=self.protocol,
            leader=self.leader,
            assigned=self.state is State.STABLE,
            members=[convert_struct(member, SavedMember) for member in self.members.values()],
        )
        step.records.append(GroupRecord(GroupKey(self.group), value))

    def replay_group_record(self, value: ClassicValue) -> None:
        """Take over a generation from the log; ``on_loaded`` starts the clocks when the whole log is read."""
        self.generation = value.generation
        self.protocol_type, self.protocol, self.leader = value.protocol_type, value.protocol, value.leader
        self.members = {member.member_id: convert_struct(member, ClassicMember) for member in value.members}
        self.static = {
            member.instance_id: member.member_id for member in value.members if member.instance_id is not None
        }
        if not self.members:
            self.state, self.empty_since_ms = State.EMPTY, value.time_ms
        else:
            self.state = State.STABLE if value.assigned else State.COMPLETING

    def on_loaded(self, now: Now) -> None:
        """Start the clocks after the log is read. Each member has a whole session, an open sync phase a whole
        timeout."""
        for member in self.members.values():
            self._renew_session(member, now)
        if self.state is State.COMPLETING:
            self.unsynced = set(self.members)
            self._sync_deadline = now.mono + self._rebalance_timeout()
            self._wake_at(self._sync_deadline)

    def subscribed_topic_names(self) -> frozenset[str] | None:
        """The topics its members subscribe to; None when that cannot be read from their metadata."""
        if self.state is State.EMPTY:
            return frozenset()
        if self.protocol_type != "consumer":
            return None
        topics: set[str] = set()
        for member in self.members.values():
            try:
                topics.update(subscribed_topics(member.protocol_metadata(self.protocol or member.protocols[0].name)))
            except ValueError:
                return None
        return frozenset(topics)

    def describe(self) -> m.GroupDescribed:
        settled = self.state is State.STABLE
        assigner = self.leader if self.state is State.COMPLETING else None
        return m.GroupDescribed(
            group=self.group,
            group_type="classic",
            state=self.state.value,
            protocol_type=self.protocol_type,
            protocol=self.protocol or "" if settled else "",
            members=[
                convert_struct(
                    member,
                    m.DescribedMember,
                    metadata=member.protocol_metadata(self.protocol) if settled else b"",
                    assignment=member.assignment if settled else b"",
                    awaited=member.joining is None if self.state is State.PREPARING else member.member_id == assigner,
                )
                for member in self.members.values()
            ],
        )
