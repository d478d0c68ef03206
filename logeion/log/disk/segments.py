"""All segments of one log: which there are, which of them grows, and what becomes of the files of removed ones.

Files change by append and rename only, because readers have them open. So the files of a removed segment are *put
aside* under another name, and removed some time later.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from sortedcontainers import SortedDict

from logeion.wire.errors import OffsetOutOfRangeError, StorageError

from ..formats import names
from .files import Data
from .ownership import Ownership
from .segment import Placed, Segment
from .store import Store

# The maximum number of segments that one call of retention puts aside, and of files that it removes.
REMOVALS_MAX = 64


class Segments:
    """The segments ``by_base``, oldest first. Only the newest one, ``active``, grows. ``size`` is that of all together.

    The log has the offsets from ``start`` up to ``end``; the first segments may hold deleted records below ``start``.
    In a tiered log the records below ``floor``, the base of a segment, are only in the store. In other logs it is -1.
    ``unsynced`` are the sealed segments whose bytes or indexes may not be on the device yet, oldest first.
    ``generation`` rises when bytes are replaced or removed on which a sync or a compaction under way relies: the result
    of that work must not count then.
    """

    def __init__(
        self, store: Store, found: SortedDict[int, Segment], start: int, end: int, synced: int, floor: int
    ) -> None:
        """All records below ``synced`` are on the device."""
        self.store: Store = store
        self.ownership: Ownership = Ownership(store.directory)
        self.start: int = min(start, end)
        self.end: int = end
        self.floor: int = floor
        self.by_base: SortedDict[int, Segment] = found
        self.active: Segment = found.peekitem(-1)[1]
        self.size: int = sum(segment.size for segment in found.values())
        self.generation: int = 0
        sealed: Iterable[Segment] = list(found.values())[:-1]
        self.unsynced: list[Segment] = [segment for segment in sealed if self.end_offset_of(segment) > synced]
        # When to remove each file put aside, its name, and its records' bytes. ``purge_deleted_files`` sets the time.
        self._aside: list[tuple[int | None, str, int]] = []
        self.deleted_bytes: int = 0
        self._half_made: Segment | None = None

    @property
    def local_start_offset(self) -> int:
        """The first offset that can be read from the segments."""
        return self.start if self.floor < self.start else self.floor

    def end_offset_of(self, segment: Segment) -> int:
        """The offset at which the next segment begins; the log's end for the last one."""
        number = self.by_base.bisect_right(segment.base)
        return int(self.by_base.peekitem(number)[0]) if number < len(self.by_base) else self.end

    def segment_and_position_of(self, offset: int) -> tuple[int, int]:
        """See ``Log.segment_and_position_of``."""
        self.ownership.check_current_thread()
        if offset == self.end:
            return self.active.base, self.active.size
        if not self.local_start_offset <= offset < self.end:
            raise OffsetOutOfRangeError(f"offset {offset} is not in {self.local_start_offset}..{self.end}")
        for number in range(self.by_base.bisect_right(offset) - 1, len(self.by_base)):
            segment = self.by_base.peekitem(number)[1]
            found = segment.locate_batch(offset)
            if found is not None:
                return segment.base, found[0]
        return self.active.base, self.active.size

    # Growing

    def append(self, buffers: list[Data], batches: list[Placed], index_interval: int) -> int:
        """Append to the active segment; returns the bytes written. Raises ``StorageError``; all is then as before."""
        if self._half_made is not None:
            self._remove_partial_segment()
        before = self.active.size
        self.active.append(buffers, batches, index_interval)
        written = self.active.size - before
        self.size += written
        self.end = batches[-1].last_offset + 1
        return written

    def start_next_segment(self, base: int) -> None:
        """Begin a new active segment after the old one is sealed. Raises ``StorageError``; all is then as before."""
        old, new = self.active, Segment(self.store, base)
        try:
            new.open_for_append(create=True)
        except StorageError:
            self._half_made = new
            self._remove_partial_segment()
            raise
        self.by_base[base] = self.active = new
        # The old segment's log file stays open until it is synced, so that none of its write errors is missed.
        old.close_indexes()
        self.unsynced.append(old)

    def start_first_segment(self, base: int) -> None:
        """Begin the first segment of a log that has none left. Raises ``StorageError``."""
        segment = Segment(self.store, base)
        segment.open_for_append(create=True)
        self.by_base[base] = self.active = segment

    def _remove_partial_segment(self) -> None:
        """Remove the files of a segment that could not be created completely, before the old segment grows further.

        Otherwise a start could take the empty segment for the active one, at an offset that the old segment also has.
        """
        half = self._half_made
        if half is not None:
            for suffix in names.SEGMENT_FILES:
                self.store.unlink(half.name + suffix)
            self._half_made = None

    # Syncing

    def bump_generation(self) -> None:
        """Let no sync and no compaction that is under way count."""
        self.generation += 1

    def on_sealed_synced(self, sealed: int) -> None:
        """The first ``sealed`` segments of ``unsynced`` are on the device."""
        for segment in self.unsynced[:sealed]:
            segment.close()
        del self.unsynced[:sealed]

    def mark_unsynced(self, segment: Segment) -> None:
        """A sealed segment has been written again and needs a sync."""
        if segment not in self.unsynced:
            self.unsynced.append(segment)
            self.unsynced.sort(key=lambda segment: segment.base)

    # Shrinking

    def set_offset_range(self, start: int, end: int) -> None:
        """Let the log have these offsets. The caller sees to the files."""
        self.start, self.end = start, end

    def drop_oldest_segment(self) -> Segment:
        """Put the oldest segment aside; returns it."""
        return self._drop_segment(0)

    def drop_newest_segment(self) -> Segment:
        """Put the newest segment aside; the one before it becomes active, but is not opened. Returns the old one."""
        dropped = self._drop_segment(-1)
        if self.by_base:
            self.active = self.by_base.peekitem(-1)[1]
            if self.active in self.unsynced:
                self.unsynced.remove(self.active)
        return dropped

    def _drop_segment(self, at: int) -> Segment:
        segment: Segment = self.by_base.popitem(at)[1]
        segment.close()
        self.size -= segment.size
        if segment in self.unsynced:
            self.unsynced.remove(segment)
            self.bump_generation()
        self._mark_files_deleted(segment)
        return segment

    def truncate_active_segment(self, position: int, last_offset: int) -> None:
        """Cut the active segment, which must be open, and its indexes to ``position`` bytes."""
        self.size -= self.active.size - position
        self.active.truncate(position, last_offset)

    def replace_segments(self, group: Sequence[Segment], new: Segment) -> None:
        """Let ``new`` stand for a group of neighbours whose files it has replaced.

        The files that are left of the group go at once, because the next copy may need their space.
        """
        for segment in group:
            segment.close()
            self.size -= segment.size
            del self.by_base[segment.base]
        self.by_base[new.base] = new
        self.size += new.size
        for segment in group[1:]:
            self._mark_files_deleted(segment, at_once=True)

    # Files put aside

    def _mark_files_deleted(self, segment: Segment, *, at_once: bool = False) -> None:
        for suffix in names.SEGMENT_FILES:
            if at_once:
                self.store.unlink(segment.name + suffix)
            elif self.store.rename_with_suffix(segment.name + suffix, names.DELETED):
                size = segment.size if suffix == names.LOG else 0
                self.schedule_file_deletion(segment.name + suffix + names.DELETED, size)
        if segment.abort_count is not None:
            # A power cut must not bring records back without the entries that say they were aborted.
            self.store.sync_directory()
            self.store.unlink(segment.name + names.TXN_INDEX)

    def schedule_file_deletion(self, name: str, size: int = 0) -> None:
        """Remove the file ``file.delete.delay.ms`` after the next ``purge_deleted_files``: readers may have it open."""
        self._aside.append((None, name, size))
        self.deleted_bytes += size

    def is_file_purge_due(self, now_ms: int) -> bool:
        """Whether ``purge_deleted_files`` would remove a file, or set its time."""
        return any(deadline is None or deadline <= now_ms for deadline, _, _ in self._aside)

    def purge_deleted_files(self, now_ms: int, delay_ms: int) -> bool:
        """Remove the files that were put aside long enough ago. Returns whether it has reached ``REMOVALS_MAX``."""
        waiting: list[tuple[int | None, str, int]] = []
        left = REMOVALS_MAX
        for deadline, name, size in self._aside:
            due = now_ms + delay_ms if deadline is None else deadline
            if due <= now_ms and left:
                self.store.unlink(name)
                left -= 1
            else:
                waiting.append((due, name, size))
        self._aside = waiting
        self.deleted_bytes = sum(entry[2] for entry in waiting)
        return not left
