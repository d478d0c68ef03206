"""The files ``<offset>.snapshot``, which hold the state of all producers as of that offset."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from ..disk.store import Store
from ..formats import names
from .durability import CHECKPOINT_BYTES

# Each batch after the last snapshot costs a start 2 µs. Writing a snapshot costs 5 µs for each producer, so the next
# one waits for at least as many batches as there are producers.
CHECKPOINT_BATCHES: Final = 1_000
# A log that grows slowly gets a snapshot after fewer batches: a worker may have to open hundreds of such logs at once.
SLOW_BATCHES: Final = 200
SLOW_MS: Final = 10_000


class Snapshots:
    """The ``offsets`` of the snapshots that exist, ascending: those at the bases of segments, and the newest one."""

    def __init__(self, store: Store, offsets: list[int], replayed: int, now_ms: int) -> None:
        """``replayed`` is the number of batches that the log has after its newest snapshot."""
        self._store = store
        self.offsets: list[int] = offsets
        self._batches, self._bytes = replayed, 0
        self._slow_from_ms = now_ms if replayed else now_ms + SLOW_MS

    def is_due_after(self, batches: int, size: int, producers: int, now_ms: int) -> bool:
        """Count an append. Returns whether a snapshot is to be written now; then the count begins again."""
        self._batches += batches
        self._bytes += size
        enough = SLOW_BATCHES if now_ms >= self._slow_from_ms else CHECKPOINT_BATCHES
        if self._bytes < CHECKPOINT_BYTES and (self._batches < enough or self._batches < producers):
            return False
        self._batches = self._bytes = 0
        self._slow_from_ms = now_ms + SLOW_MS
        return True

    def write(self, offset: int, data: bytes, bases: Container[int]) -> None:
        """Write a snapshot; the one before it stays only if a segment begins there. Raises ``StorageError``."""
        self._store.replace(names.stem(offset) + names.SNAPSHOT, data, durable=False)
        while self.offsets and self.offsets[-1] not in bases and self.offsets[-1] != offset:
            self._remove(self.offsets.pop())
        if not self.offsets or self.offsets[-1] != offset:
            self.offsets.append(offset)

    def drop(self, offset: int) -> None:
        """Remove the snapshot at this offset, if there is one."""
        if offset in self.offsets:
            self.offsets.remove(offset)
            self._remove(offset)

    def drop_above(self, offset: int) -> None:
        """Remove all snapshots above this offset."""
        while self.offsets and self.offsets[-1] > offset:
            self._remove(self.offsets.pop())

    def drop_through(self, offset: int) -> None:
        """Remove all snapshots at or below this offset."""
        while self.offsets and self.offsets[0] <= offset:
            self._remove(self.offsets.pop(0))

    def _remove(self, offset: int) -> None:
        self._store.unlink(names.stem(offset) + names.SNAPSHOT)


def drop_merged(store: Store, offsets: list[int], bases: Container[int]) -> None:
    """Remove the snapshots at which no segment begins any more, from ``offsets`` too. Raises ``StorageError``.

    The newest one stays, because a start replays from it. A truncation replays from the base of its segment.
    """
    for offset in offsets[:-1]:
        if offset not in bases:
            offsets.remove(offset)
            store.unlink(names.stem(offset) + names.SNAPSHOT)
