"""The records of one partition that a reader has not got: deleted before it read them, or skipped. Pure."""

from __future__ import annotations

import math

from .facts import Gap
from .habits import SHOWN_S


class Losses:
    """Each method returns the number that is new. No offset counts twice."""

    __slots__ = ("_missed", "_missed_until", "_skipped", "_skipped_to", "_skipped_until", "missed_to", "skipped_from")

    def __init__(self) -> None:
        self.missed_to: int = 0
        self.skipped_from: int = 0
        self._missed = self._skipped = self._skipped_to = 0
        self._missed_until = self._skipped_until = -math.inf

    def missed(self, now: float) -> int:
        """The offsets that were deleted unread, until an hour after the reader has gone on."""
        return self._missed if now < self._missed_until else 0

    def skipped(self, now: float) -> int:
        """The offsets that a reset policy has passed over, for an hour or until the reader goes back to them."""
        return self._skipped if now < self._skipped_until else 0

    def record_deleted(self, first: int, end: int, now: float) -> int:
        """The offsets from ``first`` to before ``end`` were deleted unread."""
        new = max(0, end - max(first, self.missed_to))
        if new:
            self._missed, self._missed_until, self.missed_to = self.missed(now) + new, math.inf, end
        return new

    def record_skipped(self, first: int, end: int, now: float) -> int:
        """The reader has jumped from ``first`` to ``end`` without being told to."""
        first = max(first, self._skipped_to)
        if end <= first:
            return 0
        self.skipped_from = self.skipped_from if self.skipped(now) else first
        self._skipped, self._skipped_to, self._skipped_until = self.skipped(now) + end - first, end, now + SHOWN_S
        return end - first

    def record_gap(self, gap: Gap, read_to: int, start: int, now: float) -> tuple[int, int]:
        """The reader has gone on after this refused fetch. Returns the deleted and the skipped offsets.

        The log begins at ``start`` by now. A client that has resumed there or before has asked for the oldest record.
        """
        first = gap.start if gap.resumed > start else max(gap.start, gap.resumed)
        return self.record_deleted(max(gap.offset, read_to), first, now), self.record_skipped(first, gap.resumed, now)

    def record_going_on(self, now: float) -> None:
        """The reader's position is within the log."""
        self._missed_until = min(self._missed_until, now + SHOWN_S)

    def record_reset(self, offset: int, start: int) -> None:
        """The reader was moved to this offset from elsewhere. If it now gets the skipped records, they are no loss."""
        if offset <= max(self.skipped_from, start):
            self._skipped_to, self._skipped_until = 0, -math.inf
