"""How long a worker's syncs take, for the metrics and the health check. Pure: the caller brings the time."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from typing import Final

# The upper bounds of the histogram, in seconds.
BOUNDS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
# The usual time is the median of recent syncs.
# These are their maximum number and age. Fewer than FEWEST say too little.
RECENT: Final = 9
RECENT_S: Final = 300.0
FEWEST: Final = 3


class SyncTimes:
    """``counts`` has the number of syncs for each of the bounds, and last that of the longer ones."""

    def __init__(self) -> None:
        self.counts: list[int] = [0] * (len(BOUNDS_S) + 1)
        self.total_s: float = 0.0
        self._recent: deque[tuple[float, float]] = deque(maxlen=RECENT)

    def record_duration(self, seconds: float, now: float, *, awaited: bool) -> None:
        """A sync has ended. One that no producer has ``awaited`` may have written gigabytes."""
        self.counts[bisect_left(BOUNDS_S, seconds)] += 1
        self.total_s += seconds
        if awaited:
            self._recent.append((now, seconds))

    def typical_wait_s(self, now: float) -> float:
        """How long producers have lately waited for a sync; 0 if that is not known."""
        times = sorted([seconds for at, seconds in self._recent if now - at <= RECENT_S])
        return times[len(times) // 2] if len(times) >= FEWEST else 0.0
