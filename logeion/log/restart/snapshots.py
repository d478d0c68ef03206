"""The files ``<offset>.snapshot``, which hold the state of all producers as of that offset."""

from __future__ import annotations

from bisect import insort
from collections.abc import Container, Iterator
from contextlib import suppress
from typing import Final

from sortedcontainers import SortedDict

from logeion.wire.errors import StorageError

from ..config import LONG_MAX
from ..disk.segment import Segment
from ..disk.store import Store
from ..formats import names
from .durability import CHECKPOINT_BYTES

# Each batch after the last snapshot costs a start 2 µs. Writing a snapshot costs 5 µs for each producer, so the next
# one waits for at least as many batches as there are producers.
CHECKPOINT_BATCHES: Final = 1_000
# A log that grows slowly gets a snapshot after fewer batches: a worker may have to open hundreds of such logs at once.
SLOW_BATCHES: Final = 200
SLOW_MS: Final = 10_000
# The most large snapshots that wait to be written. Each holds two references for each producer.
PENDING_MAX: Final = 4


class Snapshots:
    """The ``offsets`` of the snapshots that exist, ascending.

    These are kept: those at the bases of segments, the newest one, and the one that was synced with the recovery point.
    A power cut may take all later ones.
    """

    def __init__(self, store: Store, offsets: list[int], replayed: int, recovery_point: int, now_ms: int) -> None:
        """``replayed`` is the number of batches that the log has after its newest snapshot."""
        self._store = store
        self.offsets: list[int] = offsets
        self._synced = self._syncing = self.newest_offset_up_to(recovery_point)
        # The snapshots that may lie inside a segment.
        self._inner = list(offsets)
        # The large snapshots that are not complete yet, oldest first: the offset, and the pieces that are left.
        self.pending: list[tuple[int, Iterator[tuple[int, bytes]]]] = []
        self._batches, self._bytes = replayed, 0
        self._slow_from_ms = now_ms if replayed else now_ms + SLOW_MS

    def count_append_and_check_due(self, batches: int, size: int, producers: int, now_ms: int) -> bool:
        """Count an append. Returns whether a snapshot is to be written now; then the count begins again."""
        self._batches += batches
        self._bytes += size
        enough = SLOW_BATCHES if now_ms >= self._slow_from_ms else CHECKPOINT_BATCHES
        if self._bytes < CHECKPOINT_BYTES and (self._batches < enough or self._batches < producers):
            return False
        self._batches = self._bytes = 0
        self._slow_from_ms = now_ms + SLOW_MS
        return True

    def newest_offset_up_to(self, limit: int) -> int:
        """The offset of the newest snapshot at or below ``limit``; -1 without one."""
        return next((offset for offset in reversed(self.offsets) if offset <= limit), -1)

    def keep_for_recovery_point(self, recovery_point: int) -> int:
        """Keep the snapshot from which a start at this new recovery point replays. Returns its offset, or -1."""
        self._syncing = self.newest_offset_up_to(recovery_point)
        return self._syncing

    def on_synced(self, offset: int) -> None:
        """This snapshot is on the device, with its recovery point. The next write removes the one before it."""
        self._synced = offset

    def write(self, offset: int, data: bytes, bases: Container[int]) -> None:
        """Write a snapshot, and remove those that it makes needless. Raises ``StorageError``."""
        self._store.replace_file(names.segment_stem(offset) + names.SNAPSHOT, data, durable=False)
        self._register_and_prune(offset, bases)

    def sync(self, offset: int) -> None:
        """Sync the snapshot at this offset and its name, if there is one. Raises ``StorageError``."""
        if offset in self.offsets:
            name = names.segment_stem(offset) + names.SNAPSHOT
            with self._store.open_for_reading(name) as fd:
                self._store.sync(fd, name)
            self._store.sync_directory()

    def queue_snapshot(self, offset: int, pieces: Iterator[tuple[int, bytes]]) -> None:
        """Leave a snapshot to ``write_next_chunk``. If too many wait, it takes the place of the newest."""
        del self.pending[PENDING_MAX - 1 :]
        self.pending.append((offset, pieces))

    def write_next_chunk(self, bases: Container[int]) -> None:
        """Take one step of the oldest pending snapshot. Raises ``StorageError``, and gives that snapshot up."""
        store, (offset, pieces) = self._store, self.pending[0]
        name, piece = _temporary_file_name(offset), next(pieces, None)
        try:
            if piece is None:
                store.rename(name, names.segment_stem(offset) + names.SNAPSHOT)
                del self.pending[0]
                self._register_and_prune(offset, bases)
            elif piece[1]:
                fd = store.open_write(name, create=not store.files.exists(store.file_path(name)))
                try:
                    store.write(fd, name, [piece[1]], piece[0])
                finally:
                    store.files.close(fd)
        except StorageError:
            self.cancel_pending(offset, offset)
            raise

    def cancel_pending(self, first: int = 0, last: int = LONG_MAX) -> None:
        """Give up the pending snapshots with offsets in this range."""
        if self.pending and first <= self.pending[0][0] <= last:
            with suppress(StorageError):  # the next start removes the file
                self._store.unlink(_temporary_file_name(self.pending[0][0]))
        self.pending = [snapshot for snapshot in self.pending if not first <= snapshot[0] <= last]

    def _register_and_prune(self, offset: int, bases: Container[int]) -> None:
        if offset not in self.offsets:
            insort(self.offsets, offset)
        kept = (self._synced, self._syncing, self.offsets[-1])
        inner = [other for other in self._inner if other not in bases and other != offset]
        self._inner = [other for other in inner if other in kept] + [offset]
        for other in inner:
            if other not in kept:
                self.drop(other)

    def drop(self, offset: int) -> None:
        """Remove the snapshot at this offset, if there is one."""
        if offset in self.offsets:
            self.offsets.remove(offset)
            self._delete_file(offset)

    def drop_above(self, offset: int) -> None:
        """Remove all snapshots above this offset."""
        self.cancel_pending(first=offset + 1)
        while self.offsets and self.offsets[-1] > offset:
            self._delete_file(self.offsets.pop())

    def drop_at_or_below(self, offset: int) -> None:
        """Remove all snapshots at or below this offset."""
        self.cancel_pending(last=offset)
        while self.offsets and self.offsets[0] <= offset:
            self._delete_file(self.offsets.pop(0))

    def _delete_file(self, offset: int) -> None:
        self._store.unlink(names.segment_stem(offset) + names.SNAPSHOT)


def _temporary_file_name(offset: int) -> str:
    return names.segment_stem(offset) + names.SNAPSHOT + names.TEMPORARY


def drop_orphaned_snapshots(store: Store, offsets: list[int], bases: SortedDict[int, Segment]) -> None:
    """Remove the snapshots at which no segment begins any more, from ``offsets`` too. Raises ``StorageError``.

    The newest one and those in the active segment stay, because a start replays from them. A truncation replays from
    the base of its segment.
    """
    for offset in offsets[:-1]:
        if offset not in bases and offset < bases.peekitem(-1)[0]:
            offsets.remove(offset)
            store.unlink(names.segment_stem(offset) + names.SNAPSHOT)
