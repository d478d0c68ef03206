"""Where each connection fetches in one partition. Pure.

A fetch costs one look-up and two assignments. The group indexes ask for the result (docs/design/groups.md#progress).
"""

from __future__ import annotations

from typing import Final, final

# The most connections of one partition. One that has not fetched for ``KEPT_S`` makes room for another.
CURSORS_MAX: Final = 32
KEPT_S: Final = 120.0
CLIENT_ID_MAX: Final = 200


@final
class Cursor:
    """The first and the last fetch, and the offset at which the client went on after its last refused one."""

    def __init__(self, client_id: str, offset: int, now: float) -> None:
        self.client_id: str = client_id[:CLIENT_ID_MAX]
        self.first: int = offset
        self.last: int = offset
        self.first_at: float = now
        self.last_at: float = now
        self.refused: int = -1
        self.resumed: int = -1


@final
class Cursors:
    """The cursors of one partition, by each client's ``Connection.address``."""

    def __init__(self) -> None:
        self.by_peer: dict[str, Cursor] = {}
        # Until then a client may lack its cursor, so no other with its client id and host can be told from it.
        self.crowded_until: float = 0.0
        self._cleared_at: float = 0.0

    def record_fetch(self, peer: str, client_id: str | None, offset: int, now: float) -> None:
        """A client asks for the records from this offset on."""
        cursor = self.by_peer.get(peer)
        if cursor is None:
            if self._make_room(now):
                self.by_peer[peer] = Cursor(client_id or "", offset, now)
            return
        if cursor.last == cursor.refused and offset != cursor.refused:
            cursor.resumed = offset
        cursor.last = offset
        cursor.last_at = now

    def _make_room(self, now: float) -> bool:
        if len(self.by_peer) >= CURSORS_MAX and now - self._cleared_at >= 1.0:
            self._cleared_at = now
            self.by_peer = {peer: cursor for peer, cursor in self.by_peer.items() if now - cursor.last_at < KEPT_S}
        if len(self.by_peer) >= CURSORS_MAX:
            self.crowded_until = now + KEPT_S
        return len(self.by_peer) < CURSORS_MAX
