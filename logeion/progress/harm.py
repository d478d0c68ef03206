"""Whether harm is coming: a reader's trend, and the time until retention deletes what it has not read. Pure.

Only offsets, timestamps and retention count here, whoever the members are.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NamedTuple

from .facts import Bounds

# The worst comes first.
Direction = Literal["falling_behind", "steady", "gaining"]
Limit = Literal["time", "size"]
# The age in ms of the record at an offset, if it is known.
AgeAt = Callable[[int], int | None]

# A trend covers the newer half of the time for which the reader has been behind, within these limits.
WINDOW_MIN_S, WINDOW_MAX_S = 20.0, 1200.0
# A smaller change, as a share of the arrivals or of the time, is no trend.
NOISE = 0.05
# A record is near its deletion in this last share of the retention, and at most for this time.
NEAR, NEAR_MAX_MS = 0.25, 2 * 86_400_000
# The look ahead covers at least this time, because the committed offset trails the reader.
AHEAD_MIN_MS = 60_000
# A reader stays behind from this age on, if its backlog takes at least this share of the time in which it has come.
OLD_MS, SLOW = 2 * 3_600_000, 0.85


class _Point(NamedTuple):
    at: float
    arrived: int
    read: int


class Trend:
    """The records that arrive and are read while a reader is behind.

    All its partitions count together, because clients work through one backlog while the others wait.
    """

    def __init__(self) -> None:
        self.direction: Direction | None = None
        # Records in a second; None until it is known.
        self.read_rate: float | None = None
        self.arrival_rate: float = 0.0
        self.falling_s: float = 0.0
        self._points: list[_Point] = []
        self._arrived = self._read = 0
        self._began_at = self._falling_at = 0.0

    def add(self, arrived: int, read: int, now: float, commit_s: float) -> None:
        """Count one sample. Points are taken at commits, because the lag rises between them."""
        self._arrived += arrived
        self._read += read
        points = self._points
        self._began_at = self._began_at if points else now
        window_s = min(max((now - self._began_at) / 2, WINDOW_MIN_S), WINDOW_MAX_S)
        if not read or (points and now - points[-1].at < max(WINDOW_MIN_S / 2, window_s / 8)):
            return
        points.append(_Point(now, self._arrived, self._read))
        while len(points) > 3 and now - points[1].at >= window_s:
            del points[0]
        if len(points) >= 3:
            self._judge(points[0], points[len(points) // 2], points[-1], commit_s)

    def interrupt(self) -> None:
        """The reader halts. The last result holds until there is a new one."""
        self._points = []

    def _judge(self, first: _Point, middle: _Point, last: _Point, commit_s: float) -> None:
        """The lag must grow in both halves of the window, so one burst is no trend. It must shrink over all of it."""
        older, newer = _compare_lags(first, middle, commit_s), _compare_lags(middle, last, commit_s)
        if self.direction != "falling_behind":
            self._falling_at = first.at
        before = older if newer == "falling_behind" else _compare_lags(first, last, commit_s)
        self.direction = newer if before == newer else "steady"
        self.falling_s = last.at - self._falling_at if self.direction == "falling_behind" else 0.0
        self.read_rate = (last.read - first.read) / (last.at - first.at)
        self.arrival_rate = (last.arrived - first.arrived) / (last.at - first.at)

    def catch_up_ms(self, lag: int) -> int | None:
        """When a reader that gains will have read all."""
        if self.direction != "gaining" or self.read_rate is None:
            return None
        return round(1000 * lag / (self.read_rate - self.arrival_rate))


def _compare_lags(before: _Point, after: _Point, commit_s: float) -> Direction:
    """A sample comes some time after a commit. What arrives in that time is noise."""
    arrived = after.arrived - before.arrived
    growth = arrived - (after.read - before.read)
    noise = arrived * max(NOISE, min(0.5, commit_s / 2 / (after.at - before.at)))
    if growth > max(noise, 1):
        return "falling_behind"
    return "gaining" if growth < -noise else "steady"


class Deletion(NamedTuple):
    """When retention may delete a record at the earliest, by which limit, and whether that is near."""

    left_ms: int
    limit: Limit
    is_near: bool


def find_deletions(log: Bounds, position: int, age_ms: int | None, arrivals_per_s: float) -> list[Deletion]:
    """What each limit of the log means for the record at ``position``."""
    found = []
    earliest_ms = 0 if log.schedule is None else log.scheduled_ms(position)
    if log.retention_ms >= 0 and age_ms is not None and earliest_ms is not None:
        left_ms = max(earliest_ms, log.retention_ms - age_ms)
        found.append(Deletion(left_ms, "time", left_ms <= min(NEAR * log.retention_ms, NEAR_MAX_MS)))
    unread = log.end - position
    rate = max(arrivals_per_s, 1000 * unread / age_ms if age_ms else 0.0)
    if log.capacity >= 0 and rate:
        room = max(0, log.capacity - unread)
        found.append(Deletion(round(1000 * room / rate), "size", room <= NEAR * log.capacity))
    return found


def outruns_retention_time(log: Bounds, position: int, left_ms: int, pace: float, age_at: AgeAt) -> bool | None:
    """Whether the reader is at younger records, or done, by the time at which its present record expires.

    ``pace`` is in records a second. The lag cannot tell that: it shrinks while a reader works through one old burst.
    """
    # A disk takes whole segments, at its own pace. The reader must be through each in time.
    if segments := [(end, due_ms) for end, due_ms in log.schedule or () if position < end <= log.end]:
        return all(position + pace * due_ms / 1000 >= end for end, due_ms in segments)
    ahead_ms = max(left_ms, AHEAD_MIN_MS)
    ahead = position + max(1, int(pace * ahead_ms / 1000))
    if ahead >= log.end - log.trailing:
        return True
    age_ms, ahead_age_ms = age_at(position), age_at(ahead)
    if age_ms is None or ahead_age_ms is None:
        return None
    return age_ms - ahead_age_ms > (1 + NOISE) * ahead_ms


def stays_behind(position: int, lag: int, age_ms: int, pace: float, age_at: AgeAt) -> bool:
    """Whether the reader is hours behind, and the newest record will wait about as long as the oldest has.

    The trend cannot tell that: its window may lie between two imports. One old burst does not count, as it ends.
    """
    if age_ms < OLD_MS or 1000 * lag < SLOW * pace * age_ms:
        return False
    middle_age_ms = age_at(position + lag // 2)
    return middle_age_ms is not None and middle_age_ms < 2 / 3 * age_ms
