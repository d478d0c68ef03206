"""What a Gateway tells of its consumers: their cursors, and their recent fetches of deleted offsets. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from logeion.progress.facts import Fetch

from ...messages import FetchGap
from ...metadata.image import Key
from .cursors import CLIENT_ID_MAX, KEPT_S, Cursor, Cursors

GAPS_MAX, FETCHES_MAX = 2_000, 2_000


class FetchGaps:
    """One Gateway's newest gaps. They prove that a consumer has missed records."""

    def __init__(self) -> None:
        self._noted: dict[tuple[FetchGap, Cursor | None], float] = {}

    def record_out_of_range_fetch(
        self, key: Key, client_id: str, offset: int, start: int, now: float, cursor: Cursor | None = None
    ) -> None:
        """A fetch was refused as out of range."""
        if 0 <= offset < start:
            if cursor is not None:
                cursor.refused, cursor.resumed = offset, -1
            self._noted[FetchGap(*key, client_id[:CLIENT_ID_MAX], offset, start), cursor] = now
            if len(self._noted) > GAPS_MAX:
                del self._noted[next(iter(self._noted))]
        elif cursor is not None and cursor.resumed == offset:
            cursor.resumed = -1

    def list_recent(self, topics: set[str], now: float) -> list[FetchGap]:
        """The gaps in the topics with these ids."""
        return [
            replace(gap, resumed=cursor.resumed if cursor and cursor.refused == gap.offset else -1, age_s=now - at)
            for (gap, cursor), at in self._noted.items()
            if gap.topic_id in topics and now - at < KEPT_S
        ]


def list_fetches(partitions: Iterable[tuple[Key, Cursors]], now: float) -> list[tuple[Key, list[Fetch]]]:
    """The cursors of those partitions that have had room for all, up to about ``FETCHES_MAX``."""
    found, count = [], 0
    for key, cursors in partitions:
        if cursors.by_peer and now >= cursors.crowded_until and count < FETCHES_MAX:
            found.append((key, [_describe_cursor(peer, cursor, now) for peer, cursor in cursors.by_peer.items()]))
            count += len(cursors.by_peer)
    return found


def _describe_cursor(peer: str, cursor: Cursor, now: float) -> Fetch:
    host = peer.partition(" ")[0].removeprefix("::ffff:")
    return Fetch(cursor.client_id, host, cursor.first, cursor.last, now - cursor.first_at, now - cursor.last_at)
