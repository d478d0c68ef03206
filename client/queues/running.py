"""The jobs that the program has, and which of them are overdue. Pure.

A job is overdue once it has run past its timeout, and has no lock any more.
"""

from __future__ import annotations

import math

from .locks import Lock

# The number of overdue jobs that may run beside ``max_jobs`` others, unless ``max_jobs`` is larger.
OVERDUE_MAX = 100


class RunningJobs:
    """Any thread may call ``add``, ``len``, ``find_oldest_start`` and ``jobs_past_timeout``. Else only the loop."""

    def __init__(self, max_jobs: int, timeout_s: float) -> None:
        self.overdue_max: int = max(OVERDUE_MAX, max_jobs)
        self.check_at: float = math.inf  # when to call ``free_overdue_slots``
        self._timeout_s = timeout_s
        self._deadlines: dict[Lock, float] = {}
        self._without_place: set[Lock] = set()

    def __len__(self) -> int:
        return len(self._deadlines)

    @property
    def is_at_overdue_limit(self) -> bool:
        """Whether further overdue jobs keep their places."""
        return len(self._without_place) >= self.overdue_max

    def add(self, lock: Lock, now: float) -> None:
        """Notes the start of a job."""
        self._deadlines[lock] = now + self._timeout_s

    def remove(self, lock: Lock) -> bool:
        """Notes the end of a job. Returns whether it still had one of the ``max_jobs`` places."""
        self._deadlines.pop(lock, None)
        if lock not in self._without_place:
            return True
        self._without_place.remove(lock)
        self.schedule_overdue_check()
        return False

    def schedule_overdue_check(self) -> None:
        """Call this when a job may have lost its lock."""
        self.check_at = -math.inf

    def find_oldest_start(self) -> float | None:
        """When the oldest job began."""
        return next((deadline - self._timeout_s for deadline in self._deadlines.copy().values()), None)

    def jobs_past_timeout(self, now: float) -> list[Lock]:
        """The jobs that have run past their timeout, the oldest first."""
        return [lock for lock, deadline in self._deadlines.copy().items() if deadline <= now]

    def free_overdue_slots(self, now: float) -> int:
        """Takes the places of overdue jobs away, and returns their number."""
        before, self.check_at = len(self._without_place), math.inf
        for lock, deadline in self._deadlines.copy().items():
            if lock.error is None:
                continue
            if now < deadline:
                self.check_at = min(self.check_at, deadline)
            elif not self.is_at_overdue_limit:
                self._without_place.add(lock)
        return len(self._without_place) - before
