"""Which old segments go from a disk that is over half full. Pure.

See docs/design/storage.md#records-that-nobody-has-given-a-retention.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Collection, Iterable
from typing import NamedTuple

from logeion.log.config import KEEP_DISK_SHARE

from ..messages import OldSegment, OldSegmentsListed

# How long a file system may take to show the space of deleted files, and the same while producers wait.
# A Gateway may keep a deleted segment open for five seconds.
SETTLE_S, SETTLE_LOW_S = 60.0, 7.0
# How long a log that cannot be asked holds up the others. It may have the oldest records.
PATIENCE_S = 60.0
# Old records that take less of the disk, and cannot bring it back to half, wait for their log's periodic check.
URGENT_SHARE = 1 / 64


def bytes_over_half(used: int, free: int) -> int:
    """How much a disk has to lose; not positive if it has room. A disk that tells no size never has room."""
    return used - int((used + free) * KEEP_DISK_SHARE) if used + free else sys.maxsize


def take_oldest(segments: Iterable[OldSegment], wanted_bytes: int) -> list[OldSegment]:
    """The oldest segments that together have these bytes. Fewer, if an unlisted segment may be the next."""
    taken = []
    for segment in sorted(segments, key=lambda segment: (segment.newest_ms, segment.end, segment.actor)):
        if wanted_bytes <= 0:
            break
        taken.append(segment)
        wanted_bytes -= segment.size
        if segment.has_more:
            break
    return taken


class Plan(NamedTuple):
    """The arguments of ``DeleteOldSegments``. ``waits``: delete nothing now, but look again soon."""

    ends: dict[str, int]
    waits: bool = False


class _Deletion(NamedTuple):
    at: float
    size: int
    # What the disk had beside the logs before it.
    other_bytes: int


class OldestFirst:
    """One node's decisions. It remembers its last deletions, so that none is made twice for the same bytes."""

    def __init__(self) -> None:
        self._deletions: deque[_Deletion] = deque()
        self._incomplete_since: float | None = None
        # The bytes of all deletions that were ordered.
        self.freed_bytes: int = 0

    def plan(
        self, answers: Collection[OldSegmentsListed], now: float, *, has_all: bool, stuck: Collection[str] = ()
    ) -> Plan | None:
        """What to do after these answers of the workers; None if the disk has room.

        ``has_all``: no worker is missing. ``stuck`` are the actors that have failed to delete.
        """
        if is_complete := has_all and all(answer.is_complete for answer in answers):
            self._incomplete_since = None
        disk = min(answers, key=lambda answer: answer.used_bytes)
        segments = [segment for answer in answers for segment in answer.segments if segment.actor not in stuck]
        deleted = sum(answer.deleted_bytes for answer in answers)
        other = disk.used_bytes - deleted - sum(answer.live_bytes for answer in answers)
        is_limited = any(answer.has_hidden_limit for answer in answers)
        is_low = is_limited or disk.is_low
        excess = sys.maxsize if is_limited else bytes_over_half(disk.used_bytes, disk.free_bytes)
        unsettled = self._count_unsettled_bytes(other, now, SETTLE_LOW_S if is_low else SETTLE_S)
        excess -= unsettled if is_low else unsettled + deleted
        if is_low and unsettled and (excess <= 0 or not segments):
            return Plan({}, waits=True)
        if excess <= 0:
            return None
        taken = take_oldest(segments, excess)
        size = sum(segment.size for segment in taken)
        leaves_some = size >= excess or (bool(taken) and taken[-1].has_more)
        if not (leaves_some or is_low or 0 < (disk.used_bytes + disk.free_bytes) * URGENT_SHARE <= size):
            taken = [segment for segment in taken if segment.is_overdue]
        if taken and not (is_complete or is_low) and self._waits_for_logs(now):
            return Plan({}, waits=True)
        if taken:
            self._deletions.append(_Deletion(now, sum(segment.size for segment in taken), other))
            self.freed_bytes += self._deletions[-1].size
        return Plan({segment.actor: segment.end for segment in taken})

    def _waits_for_logs(self, now: float) -> bool:
        if self._incomplete_since is None:
            self._incomplete_since = now
        return now < self._incomplete_since + PATIENCE_S

    def _count_unsettled_bytes(self, other_bytes: int, now: float, settle_s: float) -> int:
        """The deleted bytes that the disk still counts. They look like a growth of the files beside the logs."""
        while self._deletions and self._deletions[0].at < now - SETTLE_S:
            self._deletions.popleft()
        recent = [deletion for deletion in self._deletions if deletion.at >= now - settle_s]
        growth = other_bytes - min((deletion.other_bytes for deletion in recent), default=other_bytes)
        return max(0, min(growth, sum(deletion.size for deletion in recent)))
