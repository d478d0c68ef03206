"""The history of groups' progress, from samples of their offsets and of the logs' ends. Pure.

See docs/design/groups.md#progress. All times are seconds of the monotonic clock.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from logeion.console.progress import STUCK_MS, History, Member
from logeion.log.steps import Steps
from logeion.wire.receipts import REDRIVE_PREFIX, is_receipt_group

from ..messages import Assignee, FetchGap, GroupPositions, LogEnds, OffsetsMissed
from ..metadata.image import Key, MetadataImage
from ..runtime.cluster.group_positions import committed_offsets_by_partition, members_by_partition
from .assignees import TEXT_MAX

STUCK_S = STUCK_MS / 1000
# Clients' default interval of commits. A consumer is behind if a record waits twice as long for its commit.
COMMIT_S, BEHIND_S = 5.0, 10.0
# After a longer absence, a member begins a new run and is no further attempt. Kubernetes waits up to five minutes.
NEW_RUN_S = 600.0
# How long missed offsets, and the absence of a young service, are shown.
SHOWN_S = 3600.0
# The shortest time between two reports of one group's missed offsets.
REPORT_S = 60.0
# The limits for groups without members: their number, their partitions, and the time since their last change.
EMPTY_GROUPS_MAX, EMPTY_PARTITIONS_MAX, EMPTY_S = 1_000, 20_000, 7 * 86_400.0


@dataclass(slots=True)
class _Partition:
    """One partition of a group, as of the last sample. ``History`` explains most fields."""

    committed: int | None
    end: int = -1
    lag: int = 0
    moved_at: float = -math.inf
    assigned: bool = False
    assigned_at: float = -math.inf
    member: Member | None = None
    standstill_at: float | None = None
    assigned_s: float = 0.0
    attempts: int = 0
    at_transaction: bool = False
    saw_transaction: bool = False
    # The end of the records at ``goal_at``. A new goal is set when the group reaches this one.
    goal: int = 0
    goal_at: float = math.inf
    # The last two commits that came without a member.
    standalone_at: tuple[float, float] = (-math.inf, -math.inf)
    # Whether the members commit here without an assignment, as processors do for their further inputs.
    indirect: bool = False
    read_to: int = 0
    missed: int = 0
    missed_to: int = 0
    missed_until: float = -math.inf
    arrivals: float = 0.0
    has_grown: bool = False

    def is_behind(self, now: float) -> bool:
        return now - self.goal_at >= BEHIND_S

    def is_idle_and_behind(self, now: float) -> bool:
        return self.is_behind(now) and now - self.moved_at >= STUCK_S

    def has_standalone_consumer(self, now: float) -> bool:
        """One commit alone may be an operator's reset."""
        before, last = self.standalone_at
        return now - last < STUCK_S and last - before < STUCK_S

    @property
    def was_read_by_cli_consumer(self) -> bool:
        return self.member is not None and self.member.is_cli_consumer

    def reset_stall_tracking(self) -> None:
        self.standstill_at, self.assigned_s, self.attempts = None, 0.0, 0

    def has_newly_missed_offsets(self, log: LogEnds) -> bool:
        """Whether offsets are gone that the last sample has neither seen committed nor counted as missed."""
        return self.committed is not None and max(self.committed, self.read_to, self.missed_to) < log.start

    def count_skipped_deleted_offsets(
        self, committed: int | None, gaps: Iterable[FetchGap], reader: Member | None, now: float
    ) -> int:
        """The deleted offsets that the consumer has asked for in vain, and that its new commit has passed."""
        if committed is None or self.committed is None:
            return 0
        members = [member for member in (reader, self.member if self.assigned else None) if member]
        new = 0
        for gap in gaps:
            if members:
                is_own = any(gap.client_id[:TEXT_MAX] == member.client_id for member in members)
            else:
                is_own = gap.offset == self.committed or self.indirect or self.has_standalone_consumer(now)
            first = max(gap.offset, self.read_to, self.missed_to)
            if is_own and self.committed <= gap.offset and first < gap.start <= committed:
                new, self.missed_to = new + gap.start - first, gap.start
        return self._add_missed_offsets(new, now)

    def count_deleted_unread_offsets(
        self, committed: int | None, log: LogEnds, now: float, *, had_members: bool
    ) -> int:
        """The newly deleted offsets after the committed one. A working consumer may have fetched them already."""
        if committed is None or committed >= log.start:
            return 0
        if had_members or self.assigned or self.has_standalone_consumer(now):
            if committed != self.committed or not self.is_idle_and_behind(now):
                return 0
        elif self.was_read_by_cli_consumer:
            return 0
        new = max(0, log.start - max(committed, self.read_to, self.missed_to))
        self.missed_to = log.start
        return self._add_missed_offsets(new, now)

    def _add_missed_offsets(self, new: int, now: float) -> int:
        if new == 1 and self.end < 0:
            return 0  # it was deleted before the first sample, and may have been a marker
        if new:
            self.missed, self.missed_until = new + (self.missed if now < self.missed_until else 0), math.inf
        return new

    def update_offsets(self, committed: int | None, log: LogEnds, now: float, elapsed: float) -> bool:
        """Take over the group's offset and the log's ends. Returns whether the offset has moved."""
        moved, self.committed = committed != self.committed, committed
        self.moved_at = now if moved or self.end < 0 else self.moved_at
        arrived = max(0, log.end - self.end) if self.end >= 0 else 0
        self.arrivals = self.arrivals * math.exp(-elapsed / 60) + arrived
        self.end, self.lag, self.has_grown = log.end, log.bounds.lag(committed), self.has_grown or arrived > 0
        offset = log.start if committed is None else committed
        if offset >= self.goal:
            self.goal, self.goal_at = log.end - log.trailing, now
        if offset >= log.start:
            self.read_to = log.end if not self.lag and offset < log.end else 0
            self.missed_until = min(self.missed_until, now + SHOWN_S)
        stable = log.end - log.held_back
        sees_transaction = log.held_back > 0 and stable - log.stable_trailing <= max(offset, log.start) <= stable
        # A leader tells of no transaction during a disk job, so one such sample ends nothing.
        at_transaction = sees_transaction or (self.saw_transaction and not moved)
        if moved or not self.lag or (self.at_transaction and not at_transaction):
            self.reset_stall_tracking()
        self.at_transaction, self.saw_transaction = at_transaction, sees_transaction
        return moved

    def update_member(self, member: Member | None, now: float, elapsed: float) -> None:
        """A member has had the partition since the last sample; None if it is not known which one."""
        if now - self.assigned_at > NEW_RUN_S and not self.make_history(now).members_left_stuck:
            self.reset_stall_tracking()
        if self.standstill_at is not None:
            self.assigned_s += elapsed
            self.attempts += member is not None and member != self.member
        elif self.lag:
            self.standstill_at, self.attempts = now, 1
        self.member, self.assigned_at = member or self.member, now

    def make_history(self, now: float) -> History:
        stands = self.standstill_at is not None
        since_sample = min(now - self.assigned_at, BEHIND_S) if stands and self.assigned else 0.0
        return History(
            standstill_ms=0 if self.standstill_at is None else round((now - self.standstill_at) * 1000),
            assigned_ms=round((self.assigned_s + since_sample) * 1000),
            attempts=self.attempts,
            at_transaction=self.at_transaction,
            last_member=self.member,
            standalone=self.has_standalone_consumer(now),
            read_to=self.read_to,
            missed=self.missed if now < self.missed_until else 0,
            arrivals=round(self.arrivals),
            behind=self.is_behind(now),
        )


class _Group:
    """One watched group. ``before`` are its offsets from before the change that began the watch."""

    def __init__(self, before: GroupPositions | None) -> None:
        self.partitions: dict[Key, _Partition] = {
            (topic_id, partition): _Partition(offset, assigned=before.members > 0)
            for topic_id, positions in (before.topics.items() if before else ())
            for partition, offset in positions
            if before and offset >= 0
        }
        self.changed = True
        self.members = 0
        self.is_standalone = False
        # Members that were there since the last sample. One that crashes at once is gone before the next.
        self.visitors: list[Assignee] = []
        self.sampled_at: float | None = None
        self.active_at = self.reported_at = self.present_at = -math.inf
        self.first_present_at = math.inf
        self.present_s = 0.0
        self.unreported: Counter[str] = Counter()

    def is_active(self, now: float) -> bool:
        return self.changed or self.members > 0 or now - self.active_at < STUCK_S or bool(self.unreported)

    def sample_progress(
        self,
        group: GroupPositions,
        image: MetadataImage,
        logs: Mapping[Key, LogEnds],
        gaps: Mapping[Key, list[FetchGap]],
        now: float,
    ) -> None:
        has_rested = not self.members and now - self.active_at > STUCK_S
        elapsed = 0.0 if self.sampled_at is None or has_rested else min(now - self.sampled_at, STUCK_S)
        offsets, owners = committed_offsets_by_partition(group, image), members_by_partition(group.assignees, image)
        readers = members_by_partition(self.visitors, image) | owners
        unassigned = group.members > 0 and not group.assignees
        tried = (key for key, known in self.partitions.items() if known.committed is None and known.attempts)
        keys = [*offsets, *readers, *(key for key in tried if key[0] in image.topics and not group.assignees)]
        self.partitions = {key: self.partitions.get(key) or _Partition(offsets.get(key)) for key in keys}
        busy: set[Member | None] = set()
        for key, partition in self.partitions.items():
            if (log := logs.get(key)) is None:
                partition.assigned_at = now if partition.assigned else partition.assigned_at
                continue
            missed = partition.count_skipped_deleted_offsets(offsets.get(key), gaps.get(key, ()), readers.get(key), now)
            missed += partition.count_deleted_unread_offsets(offsets.get(key), log, now, had_members=self.members > 0)
            if missed:
                self.unreported[image.topics[key[0]].name] += missed
            has_backlog = partition.is_behind(now) and offsets.get(key, 0) < partition.end - log.trailing
            moved = partition.update_offsets(offsets.get(key), log, now, elapsed)
            if key in readers or unassigned:
                partition.update_member(readers.get(key), now, elapsed)
            elif moved and not partition.assigned and (group.members or self.members):
                partition.indirect = True
            elif moved and not partition.assigned:
                partition.standalone_at = (partition.standalone_at[1], now)
            elif group.members and partition.attempts and partition.member is None:
                partition.reset_stall_tracking()  # it has counted only during a rebalance
            partition.assigned = key in owners or unassigned
            if moved and has_backlog:
                busy.add(partition.member)
        for partition in self.partitions.values():
            # Clients work through one partition's backlog while their other partitions wait.
            waits_its_turn = partition.member in busy and not partition.at_transaction
            # A consumer that has begun at the end commits nothing until a record comes.
            is_quiet = partition.committed is None and not partition.has_grown and bool(offsets)
            if waits_its_turn or is_quiet or (partition.was_read_by_cli_consumer and not partition.assigned):
                partition.reset_stall_tracking()
        self.is_standalone = any(partition.has_standalone_consumer(now) for partition in self.partitions.values())
        if group.members:
            self.first_present_at, self.present_at = min(self.first_present_at, now), now
            self.present_s += elapsed
        if group.members or self.changed:
            self.active_at = now
        self.members, self.sampled_at, self.changed, self.visitors = group.members, now, False, []

    def seconds_without_members(self, now: float) -> float:
        """How long the group has had no members, if it usually has some; otherwise 0."""
        read = [known for known in self.partitions.values() if known.member and not known.member.is_cli_consumer]
        # A short run is a job's, unless it has ended in a standstill.
        has_settled = self.present_s >= STUCK_S or any(known.assigned_s > COMMIT_S for known in read)
        is_service = bool(read) and has_settled and self.present_s >= (self.present_at - self.first_present_at) / 2
        absent_s = now - self.present_at
        return absent_s if is_service and absent_s < max(SHOWN_S, self.present_s) else 0.0


class GroupWatch:
    """Watches the groups that have members, and a bounded number of others.

    ``read`` gives a group's present offsets and members, or None if the group is gone.
    """

    def __init__(self, read: Callable[[str], Steps[GroupPositions | None]]) -> None:
        self._read = read
        self.groups: dict[str, _Group] = {}
        self._logs: Mapping[Key, LogEnds] = {}
        self._gaps: dict[Key, list[FetchGap]] = {}
        self._trimmed: set[Key] = set()

    def watch_group(self, name: str, before: GroupPositions | None = None) -> None:
        """Watch this group. ``before`` are its offsets, if it is about to change."""
        if name not in self.groups and not is_receipt_group(name) and not name.startswith(REDRIVE_PREFIX):
            self.groups[name] = _Group(before)

    def mark_changed(self, name: str) -> bool:
        """The group changes. Returns whether it is new or returns after a pause, so that a sample is due."""
        if (group := self.groups.get(name)) is None:
            return False
        group.changed = True
        return not group.members and not group.is_standalone

    def lacks_recent_assignees(self, name: str) -> bool:
        """Whether no member with partitions was noted since the last sample."""
        return name in self.groups and not self.groups[name].visitors

    def record_recent_assignees(self, group: GroupPositions) -> None:
        """The group's members have changed."""
        self.groups[group.group].visitors = [assignee for assignee in group.assignees if assignee.topics]

    def list_notable_groups(self) -> list[str]:
        """The groups that may need attention: those that have had a consumer, or have missed offsets."""
        return [
            name
            for name, group in self.groups.items()
            if group.members
            or group.is_standalone
            or any(known.member or known.missed for known in group.partitions.values())
        ]

    def count_active_groups_and_partitions(self, now: float) -> int:
        """The number of groups and partitions that each sample has to look at."""
        return sum(1 + len(group.partitions) for group in self.groups.values() if group.is_active(now))

    def topic_ids_to_sample(self, names: Iterable[str], image: MetadataImage) -> Steps[set[str]]:
        """The ids of the topics whose logs the next sample of these groups needs."""
        topics: set[str] = set()
        for name in names:
            watched = self.groups[name]
            topics.update(key[0] for key in watched.partitions)
            if watched.changed and (group := (yield from self._read(name))):
                owners = members_by_partition([*group.assignees, *watched.visitors], image)
                topics.update(group.topics, (key[0] for key in owners))
                yield None
        return topics

    def begin_sample(self, logs: Mapping[Key, LogEnds]) -> None:
        """Begin a sample. The logs' figures must be older than the groups' offsets."""
        before, self._logs, self._gaps = self._logs, logs, {}
        self._trimmed = {key for key, log in logs.items() if key not in before or before[key].start != log.start}

    def list_topics_needing_gaps(self, now: float) -> list[str]:
        """The ids of the topics whose gaps this sample needs."""
        active = (entry for group in self.groups.values() if group.is_active(now) for entry in group.partitions.items())
        return sorted(
            {key[0] for key, known in active if key in self._logs and known.has_newly_missed_offsets(self._logs[key])}
        )

    def add_out_of_range_fetches(self, gaps: Iterable[FetchGap]) -> None:
        """Add the recent fetches of deleted offsets to this sample."""
        for gap in sorted(gaps, key=lambda gap: gap.offset):
            self._gaps.setdefault((gap.topic_id, gap.partition), []).append(gap)

    def sample_progress(self, names: Iterable[str], image: MetadataImage, now: float) -> Steps[list[OffsetsMissed]]:
        """Compare these groups with the logs. Returns new losses."""
        reports: list[OffsetsMissed] = []
        for name in names:
            watched = self.groups[name]
            if not watched.is_active(now) and self._trimmed.isdisjoint(watched.partitions):
                continue
            group = yield from self._read(name)
            if group is None or group.share:
                del self.groups[name]
                continue
            watched.sample_progress(group, image, self._logs, self._gaps, now)
            if watched.unreported and now - watched.reported_at >= REPORT_S:
                reports += (OffsetsMissed(group=name, topic=key, count=n) for key, n in watched.unreported.items())
                watched.reported_at, watched.unreported = now, Counter()
            yield None
        return reports

    def drop_empty_groups(self, now: float) -> None:
        """Groups whose members have stayed for a while are dropped last, so throwaway groups displace no service."""
        empty = [(name, group) for name, group in self.groups.items() if not group.members and not group.changed]
        empty.sort(key=lambda entry: (entry[1].present_s < STUCK_S, -entry[1].active_at))
        partitions = 0
        for number, (name, group) in enumerate(empty):
            partitions += len(group.partitions)
            if number >= EMPTY_GROUPS_MAX or partitions > EMPTY_PARTITIONS_MAX or now - group.active_at > EMPTY_S:
                del self.groups[name]

    def with_progress_history(self, group: GroupPositions, now: float) -> GroupPositions:
        """The group with what is known of its past."""
        if (watched := self.groups.get(group.group)) is None:
            return group
        offsets = {(topic_id, n): offset for topic_id, found in group.topics.items() for n, offset in found}
        histories = []
        for key, partition in watched.partitions.items():
            history = partition.make_history(now)
            if offsets.get(key) != partition.committed:
                history = history.with_stall_counters_reset()
            if partition.indirect and group.members:
                history = replace(history, standalone=True)
            histories.append((*key, history))
        absent_s = 0.0 if group.members else watched.seconds_without_members(now)
        usually_present = watched.present_s > max(0.0, now - watched.first_present_at) / 3
        return replace(group, histories=histories, absent_ms=round(absent_s * 1000), usually_present=usually_present)
