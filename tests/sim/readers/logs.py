"""One partition and one reader's place in it, as they truly are. Times are seconds from the simulation's start."""

from __future__ import annotations

import math
from bisect import bisect_right


class Log:
    """It has had ``rate`` records a second for ``old_s`` before the start. The reader has read them all."""

    def __init__(self, rate: float, old_s: float) -> None:
        self.start, self.end = 0, int(rate * old_s)
        self._times, self._ends = [-old_s, 0.0], [0, self.end]
        # Transaction markers behind the records, and the offset of an open transaction.
        self.markers = 0
        self.open_at: int | None = None
        # The reader has finished the records below ``position``. Its fraction is a record in work.
        self.position = float(self.end)
        self.committed: int | None = self.end
        self.is_paused = False
        # Its share of the topic's usual traffic, and how long a sink keeps a file open before it commits.
        self.share, self.file_s = 1.0, 0.0
        # The two longest waits for a commit that the present coordinator has seen whole, with one consumer.
        self.longest_waits, self.committed_at = [0.0, 0.0], 0.0
        # Only for a queue: the times at which retries are due, with their numbers, and its counters.
        self.retries: list[tuple[float, int]] = []
        self.dead = self.deleted = 0

    def append(self, count: int, since: float, now: float) -> None:
        """Records that have come evenly between these times."""
        if count:
            self._times += (since, now)
            self._ends += (self.end, self.end + count)
            self.end += count

    def insert_burst(self, count: int, time: float) -> None:
        """Before the start, these records have come within a second."""
        before = self.end_at(time)
        self.end += count
        self._times[1:] = time, time + 1, 0.0
        self._ends[1:] = before, before + count, self.end

    def time_of(self, offset: int) -> float | None:
        """When this record was written."""
        at = bisect_right(self._ends, offset)
        return None if at == len(self._ends) else _interpolate(offset + 1, self._ends, self._times, at)

    def end_at(self, time: float) -> int:
        """The log's end at this time."""
        at = bisect_right(self._times, time)
        if at in (0, len(self._times)):
            return self.end if at else 0
        return math.floor(_interpolate(time, self._times, self._ends, at))

    def delete_old_records(self, before: float, capacity: float) -> None:
        """Retention by time and by size."""
        self.start = int(max(self.start, self.end_at(before), self.end - capacity))
        if self.markers and self._times[-1] < before:
            self.start = self.end + self.markers

    @property
    def waits_since(self) -> float:
        """Since when records have waited for the next commit."""
        return max(self.time_of(self.committed or 0) or 0.0, self.committed_at)

    @property
    def has_lost_records(self) -> bool:
        return int(self.position) < min(self.start, self.end)

    @property
    def readable(self) -> float:
        """The records that the reader could work on now."""
        end = self.end if self.open_at is None else self.open_at
        return 0.0 if self.is_paused else max(0.0, end - self.position)


def _interpolate(x: float, xs: list[float] | list[int], ys: list[float] | list[int], at: int) -> float:
    return ys[at - 1] + (ys[at] - ys[at - 1]) * (x - xs[at - 1]) / (xs[at] - xs[at - 1])
