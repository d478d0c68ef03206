"""The writer's side of the indexes of aborted transactions (``txn_index``).

A start or a truncation replays the log from a producer snapshot, and writes all entries above that snapshot again. Two
rules make the entries below it safe:

- The recovery point rises only when all entries below it are on the device.
- After a host crash or a failed sync, the replay begins at or below the recovery point. A sync may have failed
  if the next point is still there under its temporary name.

So neither an abort nor a snapshot waits for a sync.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from sortedcontainers import SortedDict

from ..disk.segment import Segment
from ..disk.store import Store
from ..formats import txn_index
from ..formats.names import TXN_INDEX
from ..formats.txn_index import ENTRY, Ended


class Aborts:
    """The aborted transactions of one log. All methods raise ``StorageError``.

    ``last_offset`` is that of the newest abort marker, or -1. ``surplus``: the active segment's index may have entries
    whose markers were not written.
    """

    __slots__ = ("_in_doubt", "_segments", "_store", "_syncing", "last_offset", "surplus")

    def __init__(self, store: Store, segments: SortedDict[int, Segment]) -> None:
        self._store = store
        self._segments = segments
        # Whether a sync may have failed, also in an earlier process, and the indexes as that sync was to store them.
        self._in_doubt = True
        self._syncing: dict[Segment, bytes] = {}
        self.last_offset: int = -1
        self.surplus: bool = False

    def read_aborts_from(self, offset: int) -> Iterator[Ended]:
        """The aborted transactions whose markers are at or above ``offset``, in the order of the markers."""
        if offset > self.last_offset:
            return
        for segment in list(self._segments_from(offset)):
            if segment.abort_count:
                yield from txn_index.read_aborts_from(partial(_read_index_bytes, segment), segment.abort_count, offset)

    def write_unconfirmed_entries(self, segment: Segment, aborted: Sequence[Ended]) -> None:
        """Write entries before their markers, so no marker lacks its entry. ``confirm_entries`` makes them count."""
        self.surplus = True
        self._write_entries(segment, segment.abort_count or 0, txn_index.encode(aborted))

    def confirm_entries(self, segment: Segment, aborted: Sequence[Ended]) -> None:
        """The markers of these prepared entries are in the segment."""
        self.surplus = False
        segment.abort_count = (segment.abort_count or 0) + len(aborted)
        if aborted:
            self.last_offset = aborted[-1].last_offset

    def drop_unconfirmed_entries(self, active: Segment) -> None:
        """Remove the entries whose markers were not written."""
        if self.surplus:
            self._write_entries(active, active.abort_count or 0, b"")
            self.surplus = False

    def prepare_sync(self, start: int, end: int) -> list[str]:
        """The names of the indexes to sync for these offsets. ``on_synced`` follows a success.

        Otherwise the next call writes the entries again, so a failed sync may be repeated.
        """
        syncing: dict[Segment, bytes] = {}
        for segment in self._segments_from(start - 1):
            if segment.abort_count is not None and segment.base < end:
                syncing[segment] = _read_whole_index(segment, self._syncing.get(segment, b""))
                if self._in_doubt:
                    self._write_entries(segment, 0, syncing[segment])
        self._in_doubt, self._syncing = True, syncing
        return [segment.name + TXN_INDEX for segment in syncing]

    def on_synced(self) -> None:
        """The indexes of the last ``prepare_sync`` are on the device."""
        self._in_doubt, self._syncing = False, {}

    def on_sync_failed(self) -> None:
        """Write the entries of the last ``prepare_sync`` again: the kernel may drop pages that it could not write."""
        for segment, known in self._syncing.items():
            if self._segments.get(segment.base) is segment:
                self._write_entries(segment, 0, _read_whole_index(segment, known))

    def rewrite_entries_from(self, start: int, aborted: Sequence[Ended]) -> None:
        """Replace all entries from offset ``start`` on by those that a replay of the log has found."""
        by_base: dict[int, list[Ended]] = {}
        for abort in aborted:
            by_base.setdefault(next(self._segments_from(abort.last_offset)).base, []).append(abort)
        # A power cut can bring back truncated entries, also in a segment that ends at ``start``.
        for segment in self._segments_from(start - 1):
            entries, found = by_base.get(segment.base, []), segment.abort_count or 0
            if entries or segment.abort_count is not None:
                kept = _count_entries_below(segment, start)
                # Entries are missing after damage, and may then lie below the recovery point. No later sync has those.
                self._write_entries(segment, kept, txn_index.encode(entries), sync=kept + len(entries) > found)
                segment.abort_count = kept + len(entries)
        newest = next((segment for segment in reversed(self._segments.values()) if segment.abort_count), None)
        self.last_offset = -1 if newest is None else _read_entry(newest, (newest.abort_count or 0) - 1).last_offset

    def _segments_from(self, offset: int) -> Iterator[Segment]:
        """The segment that holds this offset, and the later ones."""
        first = max(self._segments.bisect_right(offset) - 1, 0)
        return (self._segments[base] for base in self._segments.islice(first))

    def _write_entries(self, segment: Segment, kept: int, entries: bytes, *, sync: bool = False) -> None:
        """Let ``entries`` follow the first ``kept`` entries, and end the file there."""
        store, name = self._store, segment.name + TXN_INDEX
        fd = store.open_write(name, create=segment.abort_count is None)
        segment.abort_count = segment.abort_count or 0
        try:
            # The cut comes last: a Gateway may be reading the entries that are written again.
            if entries:
                store.write(fd, name, [entries], kept * ENTRY.size)
            store.truncate(fd, name, kept * ENTRY.size + len(entries))
            if sync:
                store.sync(fd, name)
                store.sync_directory()
        finally:
            store.files.close(fd)


def _read_index_bytes(segment: Segment, size: int, at: int) -> bytes:
    return segment.read(at, size, TXN_INDEX)


def _read_whole_index(segment: Segment, known: bytes) -> bytes:
    """The whole index, whose beginning is ``known``."""
    return known + _read_index_bytes(segment, (segment.abort_count or 0) * ENTRY.size - len(known), len(known))


def _read_entry(segment: Segment, number: int) -> Ended:
    return txn_index.decode(_read_index_bytes(segment, ENTRY.size, number * ENTRY.size).ljust(ENTRY.size, b"\0"))[0]


def _count_entries_below(segment: Segment, offset: int) -> int:
    """How many entries lie below a snapshot's ``offset``.

    A host crash may have left any bytes behind these entries, so the last one must match a marker in the log.
    """
    count = (segment.abort_count or 0) if offset > segment.base else 0
    while count:
        entry = _read_entry(segment, count - 1)
        if entry.first_offset < entry.last_offset < offset and _has_abort_marker(segment, entry):
            break
        count -= 1
    return count


def _has_abort_marker(segment: Segment, entry: Ended) -> bool:
    found = segment.locate_batch(entry.last_offset)
    if found is None:
        return False
    position, header = found
    if not header.is_control or (header.base_offset, header.producer_id) != (entry.last_offset, entry.producer_id):
        return False
    marker = segment.read_marker_at(position, header)
    return marker is not None and not marker.commit
