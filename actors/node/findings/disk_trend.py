"""When a disk will be full. Pure."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

SAMPLE_S = 10.0
# A trend over so many samples looks so many seconds ahead. A short one finds a flood, and a long one a slow growth.
HORIZONS_S = {4: 1_200, 60: 5 * 3_600, 360: 86_400}
# An emptier disk gets no forecast, so that an import into a new cluster is none.
USED_MIN = 0.5


class DiskSample(NamedTuple):
    """``room`` is the part of the ``free`` bytes that producers may use."""

    at_s: float
    free: int
    room: int
    size: int


class DiskTrend:
    """Keeps the samples of the last hour."""

    def __init__(self) -> None:
        self.samples: deque[DiskSample] = deque(maxlen=max(HORIZONS_S) + 1)

    def estimate_seconds_left(self) -> float | None:
        """The time until producers are refused, if the disk has filled in both halves of a trend's time.

        The slower half counts. So neither one large file nor the ups and downs of retention make a trend.
        """
        estimates = []
        for count, horizon_s in HORIZONS_S.items():
            if len(self.samples) > count:
                first, middle, last = (self.samples[-1 - back] for back in (count, count // 2, 0))
                halves = (first, middle), (middle, last)
                rate = min((old.free - new.free) / (new.at_s - old.at_s) for old, new in halves)
                if 0 < last.room < rate * horizon_s and last.free <= (1 - USED_MIN) * last.size:
                    estimates.append(last.room / rate)
        return min(estimates, default=None)
