"""The history of one group or queue, from samples of its partitions. Pure.

All times are seconds of a monotonic clock.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from .facts import Jobs, Key, Member, Past, Sample
from .habits import COMMIT_S, SHOWN_S, CommitInterval, Deaths, Presence
from .harm import Trend
from .partition import SUSPECT_S, Change, Context, PartitionWatch
from .states import NEW_RUN_S
from .verdict import History

# The most members that a history names as holding up a rebalance.
AWAITED_MAX = 3
# A shorter halt, as in a deploy, leaves a reader its pace.
HALT_S = NEW_RUN_S / 2


class ReaderWatch:
    """Call ``begin``, and then ``observe`` for each sample."""

    def __init__(self) -> None:
        self.partitions: dict[Key, PartitionWatch] = {}
        self.topics: dict[str, Presence] = {}
        self.past: Past = Past()
        self.members: int = 0
        self.sampled_at: float | None = None
        self._watched_s = 0.0
        self._interval, self._trend, self._deaths = CommitInterval(), Trend(), Deaths()
        self._jobs: dict[Key, Jobs] = {}
        self._awaited_at: dict[Member, float] = {}
        self._awaited: list[Member] = []
        # The lag of the partitions that the trend covers.
        self._backlog = 0
        # When the members of the stored run left, until another one comes.
        self._left_at: float | None = None

    def begin(self, past: Past, watched_s: float, now: float) -> None:
        """``watched_s`` is how long the cluster has been watched before."""
        self.past, self._watched_s, self._left_at = past, watched_s, now - past.absent_s

    def observe(self, sample: Sample, now: float) -> dict[Key, Change]:
        """Take one sample. Returns what has changed in each partition whose leader has answered."""
        context = self._begin_sample(sample, now)
        in_trend = [key for key, partition in self.partitions.items() if self._is_in_trend(partition, now)]
        changes = self._update_partitions(sample, context, now)
        for key, change in changes.items():
            self.partitions[key].apply_sample_event(sample.partitions[key], change, context, now)
        self._update_trend([changes[key] for key in in_trend if key in changes], now)
        self._update_presence(changes, now)
        self._count_deaths(sample, now)
        self.members, self.sampled_at = sample.members, now
        self._left_at = None if sample.members else self._left_at
        return changes

    def _begin_sample(self, sample: Sample, now: float) -> Context:
        self.partitions = {
            key: self.partitions.get(key) or PartitionWatch(reading.committed, by_command=self.past.by_command)
            for key, reading in sample.partitions.items()
        }
        if self.sampled_at is None and not sample.members and self.past.has_just_committed:
            for partition in self.partitions.values():
                partition.expect_unassigned_commit(now)
        self._awaited_at = {member: self._awaited_at.get(member, now) for member in sample.awaited}
        self._awaited = [member for member, at in self._awaited_at.items() if now - at >= SUSPECT_S]
        has_commits = any(reading.committed is not None for reading in sample.partitions.values())
        sampled_at = now - (self.past.run_s or 0.0) if self.sampled_at is None else self.sampled_at
        return Context(self._interval, has_commits, {}, {}, self._awaited, sampled_at)

    def _update_partitions(self, sample: Sample, context: Context, now: float) -> dict[Key, Change]:
        changes, waited_s = {}, 0.0
        for key, reading in sample.partitions.items():
            if reading.log is None:
                continue
            partition = self.partitions[key]
            change = changes[key] = partition.update_offsets(reading, reading.log, context, now)
            wait_s = partition.update_consumer(reading, change, max(sample.members, self.members), context, now)
            waited_s = max(waited_s, wait_s)
            if change.read > 0 and reading.member:
                fetched_s = partition.fetch.last_s if partition.fetch else math.inf
                for members in (context.active, context.busy) if partition.was_behind else (context.active,):
                    members[reading.member] = min(fetched_s, members.get(reading.member, math.inf))
        if waited_s:
            self._interval.add(waited_s)
        return changes

    def _is_in_trend(self, partition: PartitionWatch, now: float) -> bool:
        """A deploy's short absence does not end the trend."""
        is_read = partition.state in ("reading", "away") and now - partition.consumer_at < HALT_S
        return is_read and partition.was_behind

    def _update_trend(self, changes: list[Change], now: float) -> None:
        self._backlog = sum(known.lag for known in self.partitions.values() if self._is_in_trend(known, now))
        if any(change.read < 0 for change in changes):
            self._trend = Trend()
        elif not self._backlog:
            self._halt_trend(now)
        elif changes:
            arrived, read = sum(change.arrived for change in changes), sum(change.read for change in changes)
            self._trend.add(arrived, read, now, self._interval.usual_s)

    def _halt_trend(self, now: float) -> None:
        """No backlog is read. A reader that goes on is as much at risk as before, until its new pace is known."""
        behind = [known for known in self.partitions.values() if known.was_behind]
        if any(now - known.moved_at < HALT_S for known in behind):
            self._trend.interrupt()
            return
        self._trend = Trend()
        if behind and self.is_regular and all(now - known.moved_at >= HALT_S for known in self.partitions.values()):
            self._trend.read_rate = None if any(topic.returns_in_s(now) for topic in self.topics.values()) else 0.0

    def _update_presence(self, changes: Mapping[Key, Change], now: float) -> None:
        keys: dict[str, list[Key]] = {}
        for key in self.partitions:
            keys.setdefault(key[0], []).append(key)
        past = Past() if self.topics else self.past
        self.topics = {topic: self.topics.get(topic) or Presence(past, self._watched_s, now) for topic in keys}
        for topic, presence in self.topics.items():
            if found := [(self.partitions[key], changes[key]) for key in keys[topic] if key in changes]:
                self._update_topic(presence, found, now)

    def _update_topic(self, presence: Presence, found: list[tuple[PartitionWatch, Change]], now: float) -> None:
        """Members show that they are there at each sample, and other consumers by their commits."""
        is_here = any(partition.has_consumer(now) for partition, _ in found)
        for partition, change in found:
            presence.has_grown |= change.arrived > 0
            presence.has_settled |= partition.assigned_s > COMMIT_S
            if partition.consumer_at == now and (change.read > 0 or not partition.is_standalone(now)):
                presence.record_consumer(now, stayed=presence.is_here)
            if partition.consumer_at == now or (change.read and not self._jobs):
                presence.record_use(now)
        presence.is_here = is_here
        if not self.past.run_s and _commits_in_time(found):
            presence.excused_at = now

    def _count_deaths(self, sample: Sample, now: float) -> None:
        jobs = {key: reading.jobs for key, reading in sample.partitions.items() if reading.jobs}
        pairs = [(self._jobs[key], totals) for key, totals in jobs.items() if key in self._jobs]
        if pairs:
            finished = sum(new.finished - new.deleted - old.finished + old.deleted for old, new in pairs)
            dead = sum(new.dead - old.dead for old, new in pairs)
            self._deaths.add(max(0, finished), max(0, dead), now - (self.sampled_at or 0), now)
        self._jobs = jobs

    @property
    def is_regular(self) -> bool:
        """Whether somebody will come for waiting records: the reader is there, has returned, or has run for long."""
        runs = self.topics.values()
        return self.past.is_regular or any(run.is_here or run.pause_s or run.present_s >= NEW_RUN_S for run in runs)

    def is_retired(self, key: Key, now: float) -> bool:
        """Whether the reader has left this partition so long ago that its findings have ended.

        A disk may have had room for all that time. Its first deletion of unread records still gets a warning.
        """
        log, unread = self.partitions[key].log, self.partitions[key].unread
        if log is not None and 0 < unread <= log.end - log.start and log.scheduled_ms(log.end - unread) is not None:
            return False
        return self._is_long_gone(key, now)

    def _is_long_gone(self, key: Key, now: float) -> bool:
        partition, presence = self.partitions[key], self.topics.get(key[0])
        if partition.log is None or presence is None:
            return False
        return presence.is_retired(partition.log, partition.unread, now)

    def make_history(self, key: Key, now: float) -> History:
        """What is known of this partition's past."""
        partition, presence = self.partitions[key], self.topics[key[0]]
        if self.is_retired(key, now):
            return History(activity="away", read_to=partition.read_to, retired=True)
        is_finished = not partition.has_consumer(now) and partition.is_read_by_command
        stands = partition.standstill_at is not None
        unsampled_s = min(now - partition.consumer_at, 2 * COMMIT_S) if stands and partition.assigned else 0.0
        assigned_s, absent_s = (
            (0.0, 0.0) if is_finished else (partition.assigned_s + unsampled_s, presence.absent_s(now))
        )
        absent_s = 0.0 if self._is_long_gone(key, now) else absent_s
        history = History(
            activity=partition.state,
            standstill_ms=_to_ms(now - (partition.standstill_at or 0)) if stands else 0,
            assigned_ms=_to_ms(assigned_s),
            usual_ms=_to_ms(partition.usual_s(self._interval) - COMMIT_S),
            attempts=0 if is_finished else partition.attempts,
            exceeded_poll_ms=_to_ms(partition.exceeded_poll_s),
            may_be_idle=partition.may_be_idle,
            at_transaction=partition.at_transaction,
            last_member=partition.member,
            awaited=self._awaited[:AWAITED_MAX],
            standalone=partition.is_indirect or partition.is_standalone(now),
            began=partition.began,
            fetched=partition.fetch.last if partition.fetch else None,
            absent_ms=_to_ms(absent_s),
            present_ms=_to_ms(presence.present_s) if absent_s and presence.is_established and presence.has_grown else 0,
            dead_share=self._deaths.share(now),
        )
        if not is_finished:
            self._add_harm(history, partition, presence, now)
        return history

    def _add_harm(self, history: History, partition: PartitionWatch, presence: Presence, now: float) -> None:
        losses, trend = partition.losses, self._trend
        history.read_to, history.missed, history.skipped = partition.read_to, losses.missed(now), losses.skipped(now)
        history.skipped_from = losses.skipped_from if history.skipped else 0
        history.rewound = partition.rewound if now - partition.rewound_at < SHOWN_S else 0
        history.arrivals = round(partition.arrivals)
        history.behind = partition.is_behind(self._interval, now) and partition.state != "not_committing"
        if self._left_at is not None and self.past.silent_s:
            history.silent_ms, history.left_ms = _to_ms(self.past.silent_s), _to_ms(now - self._left_at)
        if not history.behind:
            return
        history.is_regular = self.is_regular
        if not self._is_in_trend(partition, now):
            history.pace = None if partition.state == "reading" else 0.0
            history.trend = "falling_behind" if history.arrivals else "steady"
        elif trend.read_rate is not None:
            history.pace = trend.read_rate * partition.lag / self._backlog
            history.trend, history.falling_ms = trend.direction, _to_ms(trend.falling_s)
            history.catch_up_ms = trend.catch_up_ms(self._backlog)
        elif partition.state == "away" and now - partition.moved_at >= HALT_S:
            history.pace = 0.0
        # The next run does not help a reader that fails, or that has just been too slow.
        if partition.state == "away" and partition.attempts < 2 and not history.pace:
            history.returns_ms = _to_ms(presence.returns_in_s(now))


def _commits_in_time(found: list[tuple[PartitionWatch, Change]]) -> bool:
    """Whether no member was ever seen, and either a commit has come or no record waits for one."""
    if any(partition.member for partition, _ in found):
        return False
    return any(change.read > 0 for _, change in found) or not any(partition.lag for partition, _ in found)


def _to_ms(seconds: float) -> int:
    return round(seconds * 1000)
