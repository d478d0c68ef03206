"""The commits of consumers that assign their own partitions, and so are no members. Pure.

Such a consumer would overwrite a reset. See docs/design/groups.md#resets.
"""

from __future__ import annotations

from collections.abc import Mapping

from ..messages import CommitOffsets
from .records import OffsetValue
from .step import Now


class OutsideCommits:
    """When each partition has last had such a commit. Nothing of this is stored."""

    def __init__(self) -> None:
        self._at_ms: dict[tuple[str, int], int] = {}
        # The time of the first commit that this Coordinator has seen. Who has made the earlier ones is unknown.
        self._known_from_ms: int | None = None

    def note(self, request: CommitOffsets, now: Now) -> None:
        """Take note of an accepted commit."""
        if self._known_from_ms is None:
            self._known_from_ms = now.wall_ms
        if request.generation < 0 and request.quiet_ms < 0:
            for offset in request.offsets:
                self._at_ms[offset.topic, offset.partition] = now.wall_ms

    def is_too_soon(self, request: CommitOffsets, stored: Mapping[tuple[str, int], OffsetValue], now: Now) -> bool:
        """Whether a partition of the request may have had such a commit within the request's ``quiet_ms``."""
        for offset in request.offsets:
            place = offset.topic, offset.partition
            at_ms, value = self._at_ms.get(place), stored.get(place)
            if at_ms is None and value and (self._known_from_ms is None or value.commit_time_ms < self._known_from_ms):
                at_ms = value.commit_time_ms
            if at_ms is not None and 0 <= now.wall_ms - at_ms < request.quiet_ms:
                return True
        return False
