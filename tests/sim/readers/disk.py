"""A node's disk, for a topic without a chosen retention. Its forecast is the real one."""

from __future__ import annotations

from logeion.actors.messages import OldSegment
from logeion.actors.node.findings.disk_trend import HOUR_S, SAMPLE_S, DeletionForecast, DiskSample, DiskTrend
from logeion.progress.facts import Schedule

from .logs import Log

MINIMUM_S = 7 * 86_400.0


class Disk:
    """A record takes one byte. The disk is half full with ``half`` of them."""

    def __init__(self, logs: list[Log], half: int, segment_records: int) -> None:
        self._logs, self._half, self._segment = logs, half, segment_records
        self._freed = 0
        self.restart(-HOUR_S)

    def restart(self, now: float) -> None:
        """The node forgets its trend."""
        self._trend = DiskTrend()
        self._forecast, self._sampled_at = DeletionForecast(self._trend), now

    def schedule_of(self, partition: int) -> Schedule:
        return self._forecast.schedule_of(f"orders-{partition}")

    def pass_time(self, now: float) -> None:
        """Take the samples that are due, and delete the oldest segments while the disk is over half full."""
        while self._sampled_at + SAMPLE_S <= now:
            self._sampled_at += HOUR_S if now - self._sampled_at > 2 * HOUR_S else SAMPLE_S
            free = 2 * self._half - sum(log.end_at(self._sampled_at) - log.start for log in self._logs)
            self._trend.add(DiskSample(self._sampled_at, free, free, 2 * self._half, freed=self._freed))
        if self._trend.samples and (wanted := self._forecast.update()):
            self._forecast.on_segments_listed(self._list_old_segments(now), wanted, is_complete=True)
        excess = sum(log.end - log.start for log in self._logs) - self._half
        for segment in self._list_old_segments(now) if excess > 0 else ():
            if excess > 0:
                self._logs[int(segment.actor[-1])].start = segment.end
                excess, self._freed = excess - segment.size, self._freed + segment.size

    def _list_old_segments(self, now: float) -> list[OldSegment]:
        return sorted(
            (
                OldSegment(round(1000 * (log.time_of(end - 1) or 0)), f"partition/orders-{number}", end, self._segment)
                for number, log in enumerate(self._logs)
                for end in range(log.start + self._segment, log.end_at(now - MINIMUM_S), self._segment)
            ),
            key=lambda segment: segment.newest_ms,
        )
