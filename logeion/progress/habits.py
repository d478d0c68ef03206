"""What is usual for a reader: how often it commits, whether it is always there, and how many jobs die. Pure."""

from __future__ import annotations

import math
from collections import deque

from .facts import Bounds, Past
from .states import LEFT_STUCK_S, NEW_RUN_S, STUCK_S

# Clients' default interval of commits.
COMMIT_S = 5.0
# How long losses, deaths, and the absence of a young service are shown.
SHOWN_S = 3600.0
# The presence counts over about two weeks. A new reader must outweigh up to half a day of its absence before.
SPAN_MAX_S, BEFORE_MAX_S = 14 * 86_400.0, 43_200.0
# A reader whose earlier runs are unknown must stay for this long to count as a service.
UNKNOWN_BEFORE_S = 3600.0
# The share of dead jobs covers this time or this number of jobs, whichever is more. Fewer deaths are no share.
DEATHS_S, DEATHS_JOBS, DEATHS_MIN = 120.0, 100, 5
# A partition's long waits are forgotten when none has come for this time.
LONG_WAITS_S = 7 * 86_400.0
# The findings of an absent reader last at least this long.
RETIRED_S = 14 * 86_400.0


class CommitInterval:
    """How long records usually wait for a commit. A long wait counts only when it repeats, as it may be a hang."""

    def __init__(self) -> None:
        self._waits: deque[float] = deque([0.0, 0.0], maxlen=6)
        self.usual_s: float = COMMIT_S

    def add(self, wait_s: float) -> None:
        """A commit has ended a standstill of this length."""
        self._waits.append(wait_s)
        second, longest = sorted(self._waits)[-2:]
        self.usual_s = max(COMMIT_S, second, min(longest, LEFT_STUCK_S) if longest == wait_s else 0.0)


class LongWaits:
    """The same for one partition, such as a sink's quiet one. Short waits do not displace its long ones."""

    __slots__ = ("_long_at", "_longest", "_second", "usual_s")

    def __init__(self) -> None:
        self._longest = self._second = self._long_at = 0.0
        self.usual_s: float = 0.0

    def add(self, wait_s: float, now: float) -> None:
        """A commit has ended a standstill of this length."""
        if now - self._long_at > LONG_WAITS_S:
            self._longest = self._second = 0.0
        if wait_s >= self._second / 2:
            _, self._second, self._longest = sorted((self._second, self._longest, wait_s))
            self._long_at = now
        self.usual_s = max(self._second, min(wait_s, LEFT_STUCK_S))


class Presence:
    """When a topic has had a consumer of this reader. A *service* has one for most of the time, and a *job* has not."""

    def __init__(self, past: Past, watched_s: float, now: float) -> None:
        self.present_s: float = past.run_s or 0.0
        self.pause_s: float = past.pause_s or 0.0
        self._span_s = self.present_s + self.pause_s
        is_old = self.present_s + past.absent_s > watched_s + STUCK_S
        self._before_s = 0.0 if past.pause_s is not None else BEFORE_MAX_S if past.run_s and is_old else watched_s
        self._before_s += UNKNOWN_BEFORE_S + past.absent_s if past.hides_runs else 0.0
        self._began_at = now
        # When a consumer without membership last committed, or had nothing to commit.
        self.excused_at: float = -math.inf
        self.seen_at: float | None = now - past.absent_s if past.run_s != 0 else None
        # Whether it was more than a short run. Where nothing is stored, the reader may be a service.
        self.has_settled: bool = past.run_s is None
        self.is_here: bool = False
        self.has_grown: bool = False
        # The last sign of use, and the time from the first known one until then.
        self._used_at, self._used_s = now - past.absent_s, self._span_s
        self._was_used = past.run_s != 0

    def record_use(self, now: float) -> None:
        """A consumer is there, or the offset has moved."""
        self._used_s += now - self._used_at if self._was_used else 0.0
        self._used_at, self._was_used = now, True

    def is_retired(self, log: Bounds, unread: int, now: float) -> bool:
        """Whether the reader has been away for two retention times, and for longer than it had been in use.

        By size, two retention times have passed when the log could not hold half of the ``unread`` offsets.
        """
        away_s = now - self._used_at
        if away_s < max(RETIRED_S, self._used_s):
            return False
        is_unlimited = max(log.retention_ms, log.capacity) < 0
        return is_unlimited or 0 <= 2 * log.retention_ms <= 1000 * away_s or 0 <= 2 * log.capacity <= unread

    def record_consumer(self, now: float, *, stayed: bool) -> None:
        """A consumer is there. ``stayed``: it has been there since the last call."""
        if self.seen_at is None:
            self._before_s, self.seen_at = self._before_s + now - self._began_at, now
        elapsed = now - self.seen_at
        if stayed:
            self.present_s += elapsed
        elif elapsed:
            self.pause_s = elapsed
        self._span_s += elapsed
        if self._span_s > SPAN_MAX_S:
            self.present_s, self._span_s = self.present_s / 2, self._span_s / 2
        self.seen_at, self.has_grown = now, False

    @property
    def share(self) -> float:
        """The share of the time with a consumer, from the first one to the last."""
        return self.present_s / self._span_s if self._span_s else 1.0

    @property
    def is_established(self) -> bool:
        """Whether it is a service also by the time before its first run. That run alone could be a job's."""
        return self.present_s > (self._span_s + min(self._before_s, BEFORE_MAX_S)) / 2

    def is_often_here(self, now: float) -> bool:
        """Whether it has had a consumer for over a third of the time until now, as a crashing service has."""
        return self.seen_at is not None and self.present_s > (self._span_s + now - self.seen_at) / 3

    def absent_s(self, now: float) -> float:
        """How long a service has had no consumer; 0 for a job."""
        if self.is_here or self.seen_at is None or self.share < 0.5:
            return 0.0
        is_lasting = self.is_established and self.present_s >= SHOWN_S / 2
        is_shown = is_lasting or now - self.seen_at < max(SHOWN_S, self.present_s)
        has_run = self.has_settled or self.present_s >= STUCK_S
        return now - max(self.seen_at, self.excused_at) if is_shown and has_run else 0.0

    def returns_in_s(self, now: float) -> float:
        """The time until a job's next run is overdue; 0 if none is expected. A service's deploy is no such pause."""
        if self.is_here or self.seen_at is None or (self.share >= 0.5 and self.pause_s < NEW_RUN_S):
            return 0.0
        return max(0.0, self.seen_at + 1.1 * self.pause_s - now)


class Deaths:
    """The share of a queue's recent jobs that have become dead letters."""

    def __init__(self) -> None:
        self._finished = self._dead = 0.0
        self._died_at = -math.inf

    def add(self, finished: int, dead: int, elapsed: float, now: float) -> None:
        """Count one sample."""
        kept = math.exp(-min(elapsed / DEATHS_S, finished / DEATHS_JOBS))
        self._finished, self._dead = self._finished * kept + max(finished, dead), self._dead * kept + dead
        self._died_at = now if dead else self._died_at

    def share(self, now: float) -> float | None:
        """None without enough recent deaths."""
        is_known = round(self._dead) >= DEATHS_MIN and now - self._died_at < SHOWN_S
        return round(self._dead / self._finished, 3) if is_known else None
