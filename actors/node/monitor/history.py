"""The last hour of the figures that the console draws. Pure.

See docs/design/operations.md#the-history-of-charts.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Hashable, Sequence
from typing import Literal, NamedTuple

Kind = Literal["cluster", "topic", "group", "queue", "mirror"]
Subject = tuple[Kind, str]

KEPT_MS = 3_600_000
# The pause between two samples grows with their size. That bounds both the CPU time and the points of an hour.
PAUSE_MIN_S, PAUSE_MAX_S, PAUSE_PER_ITEM_S = 15.0, 300.0, 0.015
SERIES_MAX = 20_000
# A negative value is unknown.
UNKNOWN = -1.0


class Figures(NamedTuple):
    """The names of a kind's figures. A counter is kept as its growth in a second."""

    gauges: tuple[str, ...]
    counters: tuple[str, ...]


FIGURES: dict[Kind, Figures] = {
    "cluster": Figures((), ("records_in", "bytes_in", "bytes_out")),
    "topic": Figures((), ("written",)),
    "group": Figures(("lag",), ("arrived", "committed")),
    "queue": Figures(("waiting", "locked", "delayed"), ("arrived", "finished", "dead")),
    "mirror": Figures(("lag",), ()),
}


class Reading(NamedTuple):
    """One subject's figures now, in the order of ``FIGURES``.

    ``parts`` stands for what the counters sum up. When it changes, their growth is unknown. ``topics`` are the topics
    that a user must be allowed to describe.
    """

    gauges: Sequence[int] = ()
    counters: Sequence[int] = ()
    parts: Hashable = None
    topics: Sequence[str] = ()


def pause_after(items: int) -> float:
    """The seconds until the next sample, after one that has looked at this number of partitions."""
    return min(max(items * PAUSE_PER_ITEM_S, PAUSE_MIN_S), PAUSE_MAX_S)


class _Series:
    """``points`` has a time and then each figure, point after point. Of equal points only the ends are kept."""

    __slots__ = ("at_ms", "counters", "parts", "points", "topics", "width")

    def __init__(self, width: int) -> None:
        self.width, self.points, self.at_ms = width, array("d"), 0
        self.counters: Sequence[int] = ()
        self.parts: Hashable = None
        # When each topic was last part of the figures.
        self.topics: dict[str, int] = {}

    def add_reading(self, at_ms: int, reading: Reading) -> None:
        rates = [UNKNOWN] * len(reading.counters)
        if self.counters and self.parts == reading.parts:
            pairs, seconds = zip(self.counters, reading.counters, strict=True), (at_ms - self.at_ms) / 1000
            rates = [(new - old) / seconds if 0 <= old <= new else UNKNOWN for old, new in pairs]
        self.add_point(at_ms, [*reading.gauges, *rates])
        self.at_ms, self.counters, self.parts = at_ms, reading.counters, reading.parts
        self.topics.update(dict.fromkeys(reading.topics, at_ms))

    def add_point(self, at_ms: int, values: list[float]) -> None:
        points, width, new = self.points, self.width, array("d", values)
        if len(points) >= 2 * width and points[1 - width :] == new == points[1 - 2 * width : -width]:
            points[-width] = at_ms
        else:
            points.append(at_ms)
            points.extend(new)

    def forget_before(self, first_ms: int) -> None:
        points, width = self.points, self.width
        while points and points[0] < first_ms:
            if len(points) > width and points[width] > first_ms and points[1:width] == points[width + 1 : 2 * width]:
                points[0] = first_ms
            else:
                del points[:width]
        if len(self.topics) > 1:
            self.topics = {topic: at_ms for topic, at_ms in self.topics.items() if at_ms >= first_ms}


class History:
    """All series. A sample is ``begin_sample``, ``add`` for each reading, and then ``age`` for each subject."""

    def __init__(self) -> None:
        self.series: dict[Subject, _Series] = {}
        self._at_ms = 0

    def begin_sample(self, at_ms: int) -> None:
        """A clock that has gone back ends all series."""
        if at_ms <= self._at_ms:
            self.series = {}
        self._at_ms = at_ms

    def add(self, subject: Subject, reading: Reading) -> None:
        """Add a subject's figures to this sample."""
        if subject not in self.series and len(self.series) < SERIES_MAX:
            self.series[subject] = _Series(1 + sum(map(len, FIGURES[subject[0]])))
        if (series := self.series.get(subject)) is not None:
            series.add_reading(self._at_ms, reading)

    def age(self, subject: Subject) -> None:
        """Forget what is older than an hour. A subject that this sample lacks gets a gap, or makes room."""
        series, first_ms = self.series[subject], self._at_ms - KEPT_MS
        if series.at_ms < self._at_ms:
            series.add_point(self._at_ms, [UNKNOWN] * (series.width - 1))
            if series.at_ms < first_ms or len(self.series) >= SERIES_MAX:
                del self.series[subject]
        series.forget_before(first_ms)

    def topics_of(self, subject: Subject) -> list[str]:
        """The topics that the subject's figures tell of."""
        return list(self.series[subject].topics) if subject in self.series else []

    def read(self, subject: Subject) -> dict[str, list[float | None]]:
        """The times as ``at_ms``, and each figure's values at these times."""
        figures, series = FIGURES[subject[0]], self.series.get(subject)
        names, points = ("at_ms", *figures.gauges, *figures.counters), series.points if series else ()
        return {name: list(map(_for_json, points[at :: len(names)])) for at, name in enumerate(names)}

    def latest(self, subject: Subject, figure: str) -> float | None:
        """The figure's value in the last sample."""
        figures, series = FIGURES[subject[0]], self.series.get(subject)
        names = (*figures.gauges, *figures.counters)
        return _for_json(series.points[names.index(figure) - len(names)]) if series and series.points else None


def _for_json(value: float) -> float | None:
    if value < 0:
        return None
    return math.floor(value) if value.is_integer() else round(value, 2)
