"""When a consumer leaves SQLite's only write lock to others. Pure. See docs/design/databases.md#sqlite."""

from __future__ import annotations

import math

PERIOD_S = 1.0
PAUSE_S = 0.2  # a waiting writer tries again every 0.1 s


class WriteLockSchedule:
    """Times come from the host's monotonic clock, so all consumers of one file pause together."""

    def __init__(self) -> None:
        self._pause_at = self._began_at = self._locked_at = self._released_at = -math.inf

    def on_begin(self, now: float) -> None:
        """A transaction is about to wait for the lock."""
        self._began_at = now
        if now - self._released_at >= PAUSE_S:
            self._pause_at = (now // PERIOD_S + 1) * PERIOD_S

    def on_locked(self, now: float) -> None:
        """The transaction has the lock."""
        self._locked_at = now

    def must_commit(self, now: float) -> bool:
        """Whether the transaction must take no further record."""
        return now >= self._pause_at

    def on_commit(self, now: float) -> float:
        """Returns the seconds to pause."""
        if now < self._pause_at:
            self._released_at = now
            return 0.0
        self._released_at, end = -math.inf, self._pause_at + PAUSE_S
        # A consumer that got the lock only in another one's pause goes on first.
        return end - now if self._began_at < self._pause_at <= self._locked_at and now < end else PAUSE_S
