"""How many records a member's transaction has, and whether it runs alone. Pure.

Batches lock the application's rows in any order, so two members can deadlock although no handler could. Single records
would avoid that, but cost a commit each. So the members first take turns with whole batches. If the conflicts go on,
they are with other programs, and the batches shrink.

A member polls, shows its offsets and stops only between batches. So a slow handler gets small ones.
"""

from __future__ import annotations

import math

TURNS_MIN_S, TURNS_MAX_S = 30.0, 3600.0
# A batch begins no record after this time. Batches grow only while they take under a third of it.
BATCH_S = 5.0


class Pace:
    """``size`` is the limit of the next batch."""

    def __init__(self, most: int) -> None:
        self.size: int = most
        self._most = self._most_in_turns = most
        self._turns_s, self._turns_until = TURNS_MIN_S, -math.inf
        self._began_at = math.inf

    def on_batch_begun(self, now: float) -> None:
        self._began_at = now

    def is_overdue(self, now: float) -> bool:
        """Whether the rest of the batch must be read again."""
        return now - self._began_at >= BATCH_S

    def must_run_exclusively(self, now: float) -> bool:
        """Whether the next transaction keeps the other members waiting."""
        return now < self._turns_until

    def on_batch_committed(self, now: float) -> None:
        """A batch is committed."""
        wanted = 1 if self.is_overdue(now) else self.size if now - self._began_at >= BATCH_S / 3 else 2 * self.size
        self.size = min(wanted, self._most_in_turns if self.must_run_exclusively(now) else self._most)

    def on_batch_failed(self, now: float, *, is_conflict: bool) -> None:
        """A batch will be repeated. Batches grow from one record again, which finds a record that always fails."""
        self.size = 1
        if is_conflict and self.must_run_exclusively(now):
            self._most_in_turns = max(self._most_in_turns // 10, 1)
        elif is_conflict:
            is_back = now < self._turns_until + TURNS_MIN_S
            self._turns_s = min(4 * self._turns_s, TURNS_MAX_S) if is_back else TURNS_MIN_S
            self._turns_until, self._most_in_turns = now + self._turns_s, self._most
