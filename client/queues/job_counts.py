"""Gathers the metrics of a worker's jobs. A counter's call for each job would slow short jobs down."""

from __future__ import annotations

from collections import Counter, deque

from .. import telemetry


class JobCounts:
    """Any thread may append to ``taken``. Only the client's loop calls the methods."""

    def __init__(self, group: str) -> None:
        self._group = group
        # A counter has a mutex, which a thread must not hold when a signal handler waits for the loop.
        self.taken: deque[str] = deque()  # the topic of each job of a burst
        self._ended: list[tuple[str, str]] = []
        self._handler_s = 0.0

    def on_job_ended(self, topic: str, outcome: str, took_s: float) -> None:
        self._ended.append((topic, outcome))
        self._handler_s += took_s

    def flush(self) -> None:
        """Adds the gathered jobs to the metrics."""
        if taken := self.taken:
            for topic, count in Counter(map(deque.popleft, [taken] * len(taken))).items():
                telemetry.CONSUMED.add(count, self._group, topic)
        if self._ended:
            for labels, count in Counter(self._ended).items():
                telemetry.JOBS.add(count, self._group, *labels)
            telemetry.HANDLER_TIME.add(self._handler_s, self._group)
            self._ended, self._handler_s = [], 0.0
