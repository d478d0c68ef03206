"""Finds out when a ``table_of`` or a view may be wrong, because the brokers have deleted records of its topic. Pure."""

from __future__ import annotations

from logeion.client.admin.retention import Retention

from .inputs import Fetched

# Kafka's default of delete.retention.ms.
TOMBSTONES_KEPT_MS = 86_400_000
# For this long after a host has resumed, a fetch may show an answer from before it was suspended.
RESUME_MS = 10_000


def may_lose_tombstones(retention: Retention | None, away_ms: int) -> bool:
    """Whether compaction can drop a tombstone within this time. The time is negative after a wrong clock."""
    return 0 <= (TOMBSTONES_KEPT_MS if retention is None else retention.tombstones_ms) <= abs(away_ms)


def retention_can_delete_rows(retention: Retention | None) -> bool:
    """Whether retention can delete the last record of a key. A minimum can too: a disk may fill on any day."""
    return retention is not None and max(retention.age_ms, retention.size) >= 0


class TombstoneWatch:
    """Follows a partition of a table's topic. The table has processed all that was written before ``complete_ms``."""

    def __init__(self, offset: int, complete_ms: int) -> None:
        self.complete_ms: int = complete_ms
        self._offset = offset
        self._end: tuple[int, int] | None = None  # an end of the partition that is not reached, and when it was seen
        self._checked_ms: int | None = None
        self._resumed_ms = -RESUME_MS

    def detect_missed_tombstone(self, fetched: Fetched, retention: Retention | None, wall_ms: int) -> bool:
        """Returns whether the fetch has passed an offset without a record, where a tombstone may have been."""
        has_gap = fetched.offset - self._offset > len(fetched.records)
        if self._checked_ms is not None and may_lose_tombstones(retention, wall_ms - self._checked_ms):
            self._resumed_ms = wall_ms
        self._checked_ms, is_current = wall_ms, abs(wall_ms - self._resumed_ms) >= RESUME_MS
        if self._end is None and is_current and (fetched.fresh or fetched.offset > self._offset):
            self._end = fetched.offset + fetched.lag, wall_ms
        self._offset = fetched.offset
        return has_gap and may_lose_tombstones(retention, wall_ms - self.complete_ms)

    def on_end_offset(self, end: int, wall_ms: int) -> None:
        """Notes where the partition ends now."""
        self._end = end, wall_ms

    def on_processed_up_to(self, offset: int) -> None:
        """Notes that the table has all records before this offset."""
        if self._end is not None and offset >= self._end[0]:
            self.complete_ms, self._end = self._end[1], None
