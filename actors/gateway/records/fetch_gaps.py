"""The recent fetches of deleted offsets. They prove that a consumer has missed records. Pure."""

from __future__ import annotations

from ...messages import FetchGap
from ...metadata.image import Key

GAPS_MAX, KEPT_S = 2_000, 120.0
CLIENT_ID_MAX = 255


class FetchGaps:
    """One Gateway's newest gaps."""

    def __init__(self) -> None:
        self._noted_at: dict[FetchGap, float] = {}

    def record_out_of_range_fetch(self, key: Key, client_id: str, offset: int, start: int, now: float) -> None:
        """A fetch was refused as out of range."""
        if 0 <= offset < start:
            self._noted_at[FetchGap(*key, client_id[:CLIENT_ID_MAX], offset, start)] = now
            if len(self._noted_at) > GAPS_MAX:
                del self._noted_at[next(iter(self._noted_at))]

    def list_recent(self, topics: set[str], now: float) -> list[FetchGap]:
        """The gaps in the topics with these ids."""
        return [gap for gap, at in self._noted_at.items() if gap.topic_id in topics and now - at < KEPT_S]
