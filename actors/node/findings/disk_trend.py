"""When a disk will be full, and when it will lose the records that stay only while it has room. Pure.

See docs/design/groups.md#progress.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from logeion.progress.facts import Schedule

from ...kinds import ActorId
from ...messages import OldSegment
from ...storage.oldest_first import bytes_over_half, take_oldest

SAMPLE_S, HOUR_S = 10.0, 3_600
# A trend over so many samples looks so many seconds ahead. A short one finds a flood, and a long one a slow growth.
HORIZONS_S = {4: 1_200, 60: 5 * HOUR_S, 360: 24 * HOUR_S}
# Only a trend over days finds a load that comes each night. It covers so many hours, and looks as far ahead.
LONG_HOURS = 48
# A disk that deletes old records passes half by less than this share. Until then it gets no forecast of being full.
OVERSHOOT = 1 / 64
# The old segments are listed again after this time, or sooner if the trend has outgrown the list.
LISTED_S = 60.0
# More than any offset or number of bytes.
MOST = 2**62


class DiskSample(NamedTuple):
    """``room`` is the part of the ``free`` bytes that producers may use. ``withheld`` is neither used nor free.
    ``freed`` counts the old records that the node has deleted to make room."""

    at_s: float
    free: int
    room: int
    size: int
    withheld: int = 0
    freed: int = 0

    @property
    def excess(self) -> int:
        """The bytes over half; negative below."""
        return bytes_over_half(self.size - self.free - self.withheld, self.free)

    @property
    def growth(self) -> int:
        """The same if no old record had gone."""
        return self.excess + self.freed


class DiskTrend:
    """Keeps the samples of the last hour, and one for each hour before."""

    def __init__(self) -> None:
        self.samples: deque[DiskSample] = deque(maxlen=max(HORIZONS_S) + 1)
        self._hours: deque[DiskSample] = deque(maxlen=LONG_HOURS + 1)

    def add(self, sample: DiskSample) -> None:
        """Take the newest sample."""
        self.samples.append(sample)
        if not self._hours or sample.at_s >= self._hours[-1].at_s + HOUR_S:
            self._hours.append(sample)

    def estimate_seconds_left(self) -> float | None:
        """The time until producers are refused, if the disk has filled in both halves of a trend's time.

        The slower half counts. So neither one large file nor the ups and downs of retention make a trend.
        """
        estimates = []
        for count, horizon_s in HORIZONS_S.items():
            if halves := _split_in_halves(self.samples, count):
                last = self.samples[-1]
                rate = min((old.free - new.free) / (new.at_s - old.at_s) for old, new in halves)
                if 0 < last.room < rate * horizon_s and last.excess > OVERSHOOT * last.size:
                    estimates.append(last.room / rate)
        return min(estimates, default=None)

    def growth_rates(self) -> Iterator[tuple[float, int]]:
        """The bytes that come in a second by each trend, with the seconds that this trend looks ahead."""
        trends = [(self.samples, count, horizon_s) for count, horizon_s in HORIZONS_S.items()]
        for samples, count, horizon_s in (*trends, (self._hours, LONG_HOURS, LONG_HOURS * HOUR_S)):
            halves = _split_in_halves(samples, count)
            if (rate := min(((new.growth - old.growth) / (new.at_s - old.at_s) for old, new in halves), default=0)) > 0:
                yield rate, horizon_s


def _split_in_halves(samples: Sequence[DiskSample], count: int) -> list[tuple[DiskSample, DiskSample]]:
    if len(samples) <= count:
        return []
    first, middle, last = (samples[-1 - back] for back in (count, count // 2, 0))
    return [(first, middle), (middle, last)]


class DeletionForecast:
    """When the oldest segments of this node will go, if its disk follows the trend."""

    def __init__(self, trend: DiskTrend) -> None:
        self._trend = trend
        # For each log's directory: the ends of its old segments, each with the ``growth`` at which it goes.
        self._ends: dict[str, list[tuple[int, int]]] = {}
        # The ``growth`` from which all records go as they pass their minimum; None if that is beyond the list.
        self._all_go_at: int | None = None
        self._listed_at, self._listed_until = -LISTED_S, 0
        self._rates: list[tuple[float, int]] = []

    def update(self) -> int:
        """Take the trend's last sample. Returns how many bytes of old segments are to be listed now, if any."""
        last, self._rates = self._trend.samples[-1], list(self._trend.growth_rates())
        wanted = last.excess + round(max((rate * horizon_s for rate, horizon_s in self._rates), default=0))
        if wanted <= 0:
            self._ends, self._all_go_at, self._listed_until = {}, None, 0
            return 0
        wanted = min(wanted, MOST)
        is_current = last.at_s < self._listed_at + LISTED_S and last.freed + wanted <= self._listed_until
        # The list reaches further, so that it lasts while the trend wavers.
        return 0 if is_current else min(wanted + wanted // 4, MOST)

    def on_segments_listed(self, segments: Iterable[OldSegment], wanted_bytes: int, *, is_complete: bool) -> None:
        """Take the old segments of all logs. Unless ``is_complete``, a log or a worker has not answered."""
        last, taken = self._trend.samples[-1], take_oldest(segments, wanted_bytes)
        self._listed_at, self._listed_until = last.at_s, last.freed + wanted_bytes
        ends, growth = defaultdict(list), last.freed
        for segment in taken:
            ends[ActorId.parse(segment.actor).directory].append((segment.end, growth))
            growth += segment.size
        if is_complete:
            has_all = growth < self._listed_until and not (taken and taken[-1].has_more)
            self._ends, self._all_go_at = dict(ends), growth if has_all else None
        else:
            self._ends |= ends

    def schedule_of(self, directory: str) -> Schedule:
        """When the records of this log will go, as far as a trend looks ahead."""
        steps = self._ends.get(directory, [])
        if self._all_go_at is not None:
            steps = [*steps, (MOST, self._all_go_at)]
        return tuple((end, left_ms) for end, growth in steps if (left_ms := self._estimate_ms(growth)) is not None)

    def _estimate_ms(self, growth: int) -> int | None:
        if (missing := growth - self._trend.samples[-1].growth) < 0:
            return 0
        seconds = (missing / rate for rate, horizon_s in self._rates if missing <= rate * horizon_s)
        return min((round(1000 * left_s) for left_s in seconds), default=None)
