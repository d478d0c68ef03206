"""When a consumer leaves SQLite's only write lock to others. Pure. See docs/design/databases.md#sqlite."""

from __future__ import annotations

import math

PERIOD_S = 1.0
PAUSE_S = 0.2  # a waiting writer tries again every 0.1 s
WAIT_MIN_S = 0.05  # a lock that took longer was held by another writer


class WriteLockSchedule:
    """Times come from the host's monotonic clock, so all consumers of one file pause together."""

    def __init__(self) -> None:
        self._pause_at = self._began_at = self._released_at = -math.inf
        self._yields_until: float | None = None

    def on_begin(self, now: float) -> None:
        """A transaction is about to wait for the lock."""
        self._began_at = now
        if now - self._released_at >= PAUSE_S:
            self._pause_at = (now // PERIOD_S + 1) * PERIOD_S

    def on_lock_acquired(self, now: float) -> None:
        """The transaction has the lock. If it has waited until a pause, it gives the lock back unused."""
        end = now - now % PERIOD_S + PAUSE_S
        self._yields_until = end if now < end and now - self._began_at > WAIT_MIN_S else None

    def must_commit(self, now: float, records: int) -> bool:
        """Whether a transaction with this number of records must take no further one."""
        return self._yields_until is not None or (records > 0 and now >= self._pause_at)

    def on_commit(self, now: float) -> float:
        """Returns the seconds to pause."""
        if self._yields_until is None and now < self._pause_at:
            self._released_at = now
            return 0.0
        self._released_at = -math.inf
        # A consumer that has yielded wakes first, so the consumers take turns.
        return PAUSE_S if self._yields_until is None else max(self._yields_until - now, 0.0)
