"""One partition of a reader: its offsets, its standstill, and the event that each sample gives it. Pure."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from .facts import Bounds, Fetch, Gap, Member, Reading
from .habits import CommitInterval, LongWaits
from .losses import Losses
from .states import ATTEMPTS, LEFT_STUCK_S, NEW_RUN_S, STUCK_S, Activity, Event, apply_event

# A member may fetch this long before a sample shows it. Gateways keep refused fetches for ``FETCHES_S``.
SLACK_S, FETCHES_S = 5.0, 120.0
# After this standstill, fetches and a rebalance are looked at.
SUSPECT_S = 8.0
# A member that has taken over a standstill must stay this long before its work elsewhere explains it.
TURN_S = 20.0
# Samples see at least this share of the stay of a member that leaves at the end of its poll interval.
POLL_SHARE = 0.75


class Change(NamedTuple):
    """The offsets by which a partition has changed since the last sample."""

    arrived: int = 0
    # Negative if the reader went back.
    read: int = 0
    missed: int = 0
    skipped: int = 0
    rewound: int = 0


class Context(NamedTuple):
    """What a partition's event depends on in the reader's other partitions."""

    interval: CommitInterval
    has_commits: bool
    # The members that have just committed in a backlog, with the seconds since they fetched there (inf if unknown).
    busy: dict[Member | None, float]
    # The same for all members that have just committed.
    active: dict[Member | None, float]
    # The members that a rebalance has waited for unusually long.
    awaited: Sequence[Member]
    # The reader's last sample, or else the beginning of its run.
    sampled_at: float


class _Arrival(NamedTuple):
    """A member has got a partition without a commit at ``at``, and its first fetch has not been seen yet."""

    member: Member
    at: float
    expected: int | None


class PartitionWatch:
    """Each sample calls ``update_offsets``, then ``update_consumer``, and then ``apply_sample_event``."""

    def __init__(self, committed: int | None, *, assigned: bool = False, by_command: bool = False) -> None:
        self.state: Activity = "caught_up"
        self.committed: int | None = committed
        # Where the consumer has begun without committing that, as after its reset policy.
        self.began: int | None = None
        self.log: Bounds | None = None
        self.lag: int = 0
        self.arrivals: float = 0.0
        self.read_to: int = 0
        self.losses: Losses = Losses()
        self.member: Member | None = None
        self.fetch: Fetch | None = None
        self.assigned: bool = assigned
        self.is_read_by_command: bool = by_command
        # Whether the members commit here without an assignment, as processors do for their further inputs.
        self.is_indirect: bool = False
        self.at_transaction: bool = False
        self.standstill_at: float | None = None
        self.assigned_s: float = 0.0
        self.attempts: int = 0
        self.consumer_at: float = -math.inf
        self.moved_at: float = -math.inf
        self.rewound_at: float = -math.inf
        self.rewound: int = 0
        self.was_behind: bool = False
        self.waits: LongWaits = LongWaits()
        # The part of ``assigned_s`` in which only one record has waited.
        self._single_s = 0.0
        # The end of the records at ``_goal_at``. A new goal is set when the reader reaches this one.
        self._goal, self._goal_at = 0, math.inf
        # The first sample with the present member, and the last one without it.
        self._member_at = self._before_member_at = -math.inf
        self._beyond_at = self._sampled_at = -math.inf
        self._standalone_until = self._unassigned_commit_at = -math.inf
        self._arrival: _Arrival | None = None
        self._deleted, self._poll_s = 0, math.inf
        self._saw_transaction = self._is_new_run = False

    @property
    def position(self) -> int | None:
        """The offset of the next record to read, if it is known."""
        return self.committed if self.began is None else self.began

    @property
    def unread(self) -> int:
        """The offsets that the reader has not got, also the deleted ones."""
        return self.log.end - (self.position or 0) + self._deleted if self.log else 0

    @property
    def _restart_offset(self) -> int | None:
        """Where the next consumer should begin."""
        return self.began if self.committed is None else self.committed

    def usual_s(self, interval: CommitInterval) -> float:
        """How long records usually wait here. A member that takes over a standstill begins that wait anew."""
        return max(interval.usual_s, self.waits.usual_s * (2 if self.attempts > 1 else 1))

    def _patience_s(self, interval: CommitInterval) -> float:
        """A longer standstill is unusual."""
        return max(STUCK_S, 1.5 * self.usual_s(interval))

    def is_behind(self, interval: CommitInterval, now: float) -> bool:
        """Whether records have lately waited twice as long for their commit as is usual."""
        return self.lag > 0 and (self.was_behind or now - self._goal_at >= 2 * self.usual_s(interval))

    def is_standalone(self, now: float) -> bool:
        """Whether a consumer keeps committing here without being a member."""
        return now < self._standalone_until

    def has_consumer(self, now: float) -> bool:
        """Whether anybody reads here now."""
        return self.assigned or self.is_indirect or self.is_standalone(now)

    def wants_fetches(self, start: int) -> bool:
        """Whether the next sample, in which the log begins at ``start``, needs the fetches and the gaps."""
        is_overtaken = self._restart_offset is not None and max(self._restart_offset, self.read_to) < start
        return is_overtaken or self.awaits_first_fetch or (self.assigned and self.was_behind) or self.is_suspect

    @property
    def awaits_first_fetch(self) -> bool:
        """Whether it is yet to be seen where a member without a commit has begun."""
        return self._arrival is not None

    @property
    def lacks_origin(self) -> bool:
        """Whether it is also unknown where that member should have begun."""
        return self._arrival is not None and self._arrival.expected is None

    @property
    def can_lose_records(self) -> bool:
        """Whether retention has deleted unread records, or may do so."""
        log = self.log
        is_limited = log is not None and max(log.retention_ms, log.capacity) >= 0
        return (is_limited and self.lag > 0) or self.losses.missed(self._sampled_at) > 0

    @property
    def is_suspect(self) -> bool:
        """Whether a member's standstill has lasted long enough to look for a cause."""
        return self.assigned and self.assigned_s >= SUSPECT_S

    @property
    def exceeded_poll_s(self) -> float:
        """The members' ``max.poll.interval.ms`` in seconds, if those of a crash loop have stayed about that long."""
        has_stayed = self.state == "failing" and self.assigned_s >= POLL_SHARE * self._poll_s * (self.attempts - 1)
        return self._poll_s if has_stayed else 0.0

    @property
    def may_be_idle(self) -> bool:
        """Whether a member without a commit is within its poll interval. It may be a viewer that was left open."""
        is_new = self.committed is None and self.state in ("reading", "standing")
        return is_new and not self._has_outlasted_poll(self._sampled_at)

    def _has_outlasted_poll(self, now: float) -> bool:
        return min(self.assigned_s, now - self._member_at) > 1.1 * self._poll_s + 2

    # Offsets

    def update_offsets(self, reading: Reading, log: Bounds, context: Context, now: float) -> Change:
        """Take over the reader's offset and the log's ends."""
        before, earlier_commit, earlier_log = self.position, self.committed, self.log or log
        self._single_s += now - self._sampled_at if self.lag == 1 and self.standstill_at is not None else 0.0
        if reading.jobs is None:
            missed, skipped = self._count_losses(reading, log, context, now)
        else:
            missed, skipped = self._count_deleted_jobs(reading.jobs.deleted, now), 0
        if reading.committed != self.committed:
            self.committed, self.began = reading.committed, None
        offset = log.start if self.position is None else self.position
        read = 0 if before is None and self.committed is None else offset - (log.start if before is None else before)
        if read < 0 and earlier_commit is not None and earlier_commit < offset < log.start:
            read = offset - earlier_commit  # a client that has jumped still commits what it had fetched before
        arrived = max(0, log.end - earlier_log.end)
        self.arrivals = self.arrivals * math.exp((self._sampled_at - now) / 60) + arrived
        self.log, self.lag = log, log.lag(offset)
        self._update_marks(offset, log, context.interval, now)
        # A leader tells of no transaction during a disk job, so one such sample ends nothing.
        self.at_transaction = reading.at_transaction or (self._saw_transaction and not read)
        self._saw_transaction = reading.at_transaction
        if reading.jobs is not None:
            return Change(arrived, max(0, read - missed), missed)
        rewound = self._record_rewind(offset - read, offset, log, now) if read < 0 else 0
        return Change(arrived, read, missed, skipped, rewound)

    def _record_rewind(self, before: int, offset: int, log: Bounds, now: float) -> int:
        """Returns the existing offsets between the two. A client may commit any number."""
        if self.committed is None:
            return 0
        self.rewound = max(0, min(before, log.end) - max(offset, log.start))
        self.rewound_at, self.was_behind = now, False
        self.losses.record_reset(offset, log.start)
        return self.rewound

    def _update_marks(self, offset: int, log: Bounds, interval: CommitInterval, now: float) -> None:
        is_late = now - self._goal_at >= 2 * self.usual_s(interval)
        if offset >= self._goal or self._goal_at == math.inf or not self.lag:
            self.was_behind = False
            self._goal, self._goal_at = log.end - log.trailing, now if self.lag else math.inf
        self.was_behind = self.lag > 0 and (self.was_behind or is_late)
        if offset >= log.start:
            self.read_to = log.end if not self.lag and offset < log.end else 0
            self.losses.record_going_on(now)
        if offset <= log.end or self._sampled_at == -math.inf:
            self._beyond_at = now

    def _count_deleted_jobs(self, deleted: int, now: float) -> int:
        known, self._deleted = self._deleted, max(deleted, self._deleted)
        return 0 if self.log is None else self.losses.record_deleted(known, deleted, now)

    def _count_losses(self, reading: Reading, log: Bounds, context: Context, now: float) -> tuple[int, int]:
        missed, skipped = 0, self._follow_first_fetch(reading, log, context, now)
        for gap in self._list_own_gaps(reading, now):
            deleted, passed = self.losses.record_gap(gap, self.read_to, log.start, now)
            missed, skipped = missed + deleted, skipped + passed
            self.began = max(gap.resumed, self.began or 0) if gap.resumed > log.start else self.began
        position = self.position if reading.committed == self.committed else reading.committed
        if position is not None and self._has_nothing_fetched(reading, context.interval, now):
            first = max(position, self.read_to)
            # One offset that was deleted before the first sample may have been a marker.
            # Under a member, the last one may be a record whose own offset it has committed.
            if log.start - first == 1 and (self.log is None or (self.assigned and not log.lag(first))):
                self.losses.missed_to = log.start
            missed += self.losses.record_deleted(first, log.start, now)
        return missed, skipped

    def _list_own_gaps(self, reading: Reading, now: float) -> list[Gap]:
        """The refused fetches after which this reader has gone on. Other groups may have its client id.

        A commit shows that it has gone on, or else a fetch since its member came.
        """
        if not reading.gaps or self._restart_offset is None:
            return []
        gaps = [gap for gap in reading.gaps if gap.offset >= self._restart_offset and self._may_own(gap, reading, now)]
        stay_s = SLACK_S + now - (self._before_member_at if reading.member == self.member else self._sampled_at)
        fresh = [gap for gap in gaps if reading.member and gap.age_s <= stay_s and gap.resumed >= gap.start]
        gaps = fresh or [gap for gap in gaps if (reading.committed or 0) >= max(gap.start, gap.resumed)]
        return _without_disputed_jumps(gaps)

    def _may_own(self, gap: Gap, reading: Reading, now: float) -> bool:
        if members := [member for member in (reading.member, self.member if self.assigned else None) if member]:
            return any(gap.client_id == member.client_id for member in members)
        return gap.offset == self.committed or self.has_consumer(now)

    def _has_nothing_fetched(self, reading: Reading, interval: CommitInterval, now: float) -> bool:
        """Whether deleted records are lost. A working consumer may have them in its memory."""
        if not self.has_consumer(now):
            return not self.is_read_by_command
        is_idle = reading.committed == self.committed and now - self.moved_at >= self._patience_s(interval)
        return is_idle and self.is_behind(interval, now) and self.state != "not_committing"

    def _follow_first_fetch(self, reading: Reading, log: Bounds, context: Context, now: float) -> int:
        """Without a commit, the member's first fetch shows where it has begun. Returns what it has skipped."""
        if (arrival := self._arrival) is None:
            return 0
        fetches = _of_member(reading.fetches, arrival.member)
        firsts = {fetch.first for fetch in fetches if now - fetch.first_s >= arrival.at}
        if len(firsts) != 1:
            self._arrival = arrival if now - self._member_at < FETCHES_S else None
            return 0
        self._arrival, (first,) = None, firsts
        self.began = first if self.committed is None else self.began
        expected = reading.origin if arrival.expected is None else arrival.expected
        if expected is None or not context.has_commits or arrival.member.is_cli_consumer:
            return 0
        return self.losses.record_skipped(max(expected, log.start), min(first, log.end - log.trailing), now)

    # Consumers

    def update_consumer(self, reading: Reading, change: Change, members: int, context: Context, now: float) -> float:
        """Take over who reads. Returns how long the records waited if the same consumer has committed, or else 0."""
        waited_s, member = 0.0, reading.member
        if member or reading.assigned:
            waited_s = self._update_member(member, context.sampled_at, now)
        elif change.read > 0 and not self.assigned and reading.jobs is None:
            waited_s = self._record_unassigned_commit(members, context.interval, now)
        self.moved_at = now if change.read or self._sampled_at == -math.inf else self.moved_at
        self.assigned, self.is_indirect = reading.assigned, self.is_indirect and members > 0 and not reading.assigned
        self.consumer_at = now if member or self.has_consumer(now) else self.consumer_at
        self.fetch, self._poll_s = _tell_apart(reading.fetches, member), reading.poll_s if member else self._poll_s
        self._sampled_at = now
        if waited_s and change.read > 0 and self.state in ("reading", "standing", "paused"):
            # A program that commits the offset of its last record seems to wait whenever its topic is quiet.
            self.waits.add(waited_s - self._single_s if self.lag else waited_s, now)
        return waited_s if change.read > 0 else 0.0

    def _update_member(self, member: Member | None, sampled_at: float, now: float) -> float:
        is_new = member is not None and member != self.member
        self._is_new_run = now - self.consumer_at > NEW_RUN_S and not self.assigned
        if self.standstill_at is not None:
            self.assigned_s += min(now - self._sampled_at, STUCK_S if self.assigned else SLACK_S)
            self.attempts += is_new
        if self.position is None and self.log and not self.lag:
            self.began = self.log.start  # an empty log leaves no choice
        if member is not None and is_new:
            if self.committed is None:
                self._arrival = _Arrival(member, sampled_at - SLACK_S, self.began)
            self.member, self._member_at, self.is_read_by_command = member, now, member.is_cli_consumer
            self._before_member_at = self._sampled_at
        return 0.0 if is_new else self.assigned_s

    def _record_unassigned_commit(self, members: int, interval: CommitInterval, now: float) -> float:
        """One commit alone may be an operator's reset."""
        pause_s = now - self._unassigned_commit_at
        self._unassigned_commit_at, self.is_indirect = now, members > 0
        if pause_s < self._patience_s(interval) or self.is_standalone(now):
            self._standalone_until = now + max(self._patience_s(interval), min(1.5 * pause_s, LEFT_STUCK_S))
        return pause_s if pause_s < NEW_RUN_S and not members else 0.0

    def expect_unassigned_commit(self, now: float) -> None:
        """A consumer without membership may be here. It counts as one until its commit is late."""
        self._standalone_until = now + LEFT_STUCK_S

    # The state

    def apply_sample_event(self, reading: Reading, change: Change, context: Context, now: float) -> None:
        """Go to the next state."""
        event = self._find_progress(reading, change, context, now) or self._find_cause(reading, context, now)
        self.state, ends = apply_event(self.state, event)
        if ends:
            self.standstill_at, self.assigned_s, self._single_s, self.attempts = None, 0.0, 0.0, 0
        if self.state == "reading" and self.standstill_at is None and (reading.member or reading.assigned):
            self.standstill_at, self.attempts = now, 1
        self._is_new_run = False

    def _find_progress(self, reading: Reading, change: Change, context: Context, now: float) -> Event | None:
        """The event that ends the standstill, if any."""
        if now - self._beyond_at >= STUCK_S:
            return "overshot"
        if not self.lag:
            return "drained"
        if not (reading.member or self.has_consumer(now)):
            return "moved" if change.read > 0 and reading.jobs is None else None  # jobs also end by dying
        if change.read or not (reading.member or reading.assigned) or self._waits_its_turn(context, now):
            return "advanced"
        if self._polls_without_commits(reading, context, now):
            return "polled"
        if self.state == "behind_transaction" and not self.at_transaction:
            return "unblocked"
        return "began" if self._is_new_run and self.state == "away" else None

    def _waits_its_turn(self, context: Context, now: float) -> bool:
        """Clients work through one partition's backlog while their other partitions wait."""
        has_stayed = self.attempts <= 1 or now - self._member_at >= TURN_S
        is_busy = self.member in context.busy
        return has_stayed and is_busy and not self.at_transaction and not self._is_passed_over(context.busy)

    def _is_passed_over(self, fetched_s: dict[Member | None, float]) -> bool:
        """Whether the member has fetched elsewhere long after it last asked for the records that wait here."""
        if self.fetch is None or self.log is None or not self.log.lag(self.fetch.last):
            return False
        return self.fetch.last_s > fetched_s.get(self.member, math.inf) + SUSPECT_S

    def _polls_without_commits(self, reading: Reading, context: Context, now: float) -> bool:
        """A client that hangs leaves after its poll interval. One that repeats a record fetches no further."""
        is_proven = self.state == "not_committing" and self._member_at < now
        if self.committed is not None or not reading.assigned or not (is_proven or self._has_outlasted_poll(now)):
            return False
        if self.fetch is None:
            return not context.has_commits or not self.arrivals
        return not context.has_commits and self.fetch.last > self.fetch.first

    def _find_cause(self, reading: Reading, context: Context, now: float) -> Event:
        """The event of a standstill that goes on."""
        patience_s = self._patience_s(context.interval)
        is_loop = self.attempts >= ATTEMPTS and now - (self.standstill_at or 0) >= STUCK_S and not self.at_transaction
        if not (reading.member or reading.assigned):
            return self._find_departure(is_loop, patience_s if context.has_commits else 0.9 * self._poll_s)
        if self.assigned_s < patience_s and not is_loop:
            return "waited"
        if context.awaited:
            return "stayed_out" if self.member in context.awaited else "held_up"
        if self.at_transaction:
            return "blocked"
        if is_loop:
            return "crashed"
        return "passed_over" if self._is_passed_over(context.active) else "stalled"

    def _find_departure(self, is_loop: bool, patience_s: float) -> Event:
        if self.member is None or self.is_read_by_command:
            return "left"
        if is_loop:
            return "crashed"
        return "gave_up" if self.assigned_s >= max(LEFT_STUCK_S, patience_s) else "left"


def _without_disputed_jumps(gaps: list[Gap]) -> list[Gap]:
    """If one client went on at the oldest record and another has jumped, either may be the reader's."""
    return [replace(gap, resumed=-1) for gap in gaps] if any(gap.resumed == gap.start for gap in gaps) else gaps


def _of_member(fetches: Sequence[Fetch], member: Member) -> list[Fetch]:
    return [fetch for fetch in fetches if (fetch.client_id, fetch.host) == (member.client_id, member.host)]


def _tell_apart(fetches: Sequence[Fetch], member: Member | None) -> Fetch | None:
    """The member's connection, unless another one with its client id and host has fetched in the same time."""
    if member is None or not (own := sorted(_of_member(fetches, member), key=lambda fetch: fetch.last_s)):
        return None
    return own[0] if len(own) == 1 or own[1].last_s >= own[0].first_s else None
