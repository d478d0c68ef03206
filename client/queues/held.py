"""The postponed jobs that a worker holds itself, because their broker cannot delay them. Pure.

They keep their locks, so the broker's limit on locks limits their number.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections import Counter

from ..positions import TopicPartition
from .locks import Lock


class HeldJobs:
    """Jobs in the order of the times at which they are due."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Lock]] = []
        self._numbers = itertools.count()

    @property
    def due_at(self) -> float:
        """When the next job is due."""
        return self._heap[0][0] if self._heap else math.inf

    def count_by_partition(self) -> Counter[TopicPartition]:
        """The number of jobs whose locks are not lost."""
        return Counter(lock.source.tp for _, _, lock in self._heap if lock.error is None)

    def add(self, lock: Lock, due_at: float) -> None:
        """Holds a job until this time."""
        heapq.heappush(self._heap, (due_at, next(self._numbers), lock))

    def pop_due(self, now: float = math.inf, most: float = math.inf) -> list[Lock]:
        """Removes and returns at most this number of due jobs. Without arguments, these are all jobs."""
        due: list[Lock] = []
        while self._heap and self.due_at <= now and len(due) < most:
            if (lock := heapq.heappop(self._heap)[2]).error is None:
                due.append(lock)
        return due

    def forget_lost_jobs(self) -> None:
        """Frees their records."""
        self._heap = sorted(entry for entry in self._heap if entry[2].error is None)
