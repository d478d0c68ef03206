"""A Gateway's read-only view of a log that another process writes: byte ranges below the high watermark.

A view takes no lock. Each slice compares the file that the view has open with the file that has the name now (one
``stat``), so a deletion, a compaction or a truncation is noticed before bytes are returned. Positions come from the
sparse index and are confirmed by the batch header found there. The writer's position of the high watermark counts only
in a file that compaction has not rewritten.
"""

from __future__ import annotations

import contextlib
import os
from collections import OrderedDict
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from sortedcontainers import SortedList

from logeion.wire.errors import KafkaStorageError, OffsetOutOfRangeError, StorageError

from ..disk import gaps
from ..disk.files import Files
from ..disk.store import Store, wrap_os_error
from ..disk.walk import Walk
from ..formats import index as indexes
from ..formats import txn_index
from ..formats.names import INDEX, LOG, TXN_INDEX, parse_segment_name, segment_stem
from ..formats.txn_index import Ended

# How often a cache looks for open files that were removed.
SWEEP_S = 5.0


class Descriptor:
    """One open file, shared by the slices that point into it; closed when neither cache nor slice needs it."""

    __slots__ = ("_files", "_users", "fd", "identity", "may_be_compacted")

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        self.fd: int = files.open(path, os.O_RDONLY)
        self._users = 1
        # None until ``LogView.may_be_compacted`` has found out.
        self.may_be_compacted: bool | None = None
        try:
            self.identity: tuple[int, int] = files.device_and_inode(self.fd)
        except OSError:
            self.release()
            raise

    def retain(self) -> None:
        """One more user."""
        self._users += 1

    def read(self, size: int, at: int) -> bytes:
        """These bytes of the file."""
        return self._files.pread(self.fd, size, at)

    def release(self) -> None:
        """One user fewer; the last one closes the file."""
        self._users -= 1
        if self._users == 0:
            self._files.close(self.fd)
            self.fd = -1


class ByteRange(NamedTuple):
    """``size`` bytes of ``file`` from ``position``: batches from the one that holds the offset asked for.

    ``first_offset`` is where that batch begins. The file stays open until ``release`` is called, exactly once, when the
    bytes were sent.
    """

    file: Descriptor
    position: int
    size: int
    first_offset: int
    segment: int

    @property
    def fd(self) -> int:
        """The descriptor to send from."""
        return self.file.fd

    def read(self) -> bytes:
        """The bytes themselves."""
        return self.file.read(self.size, self.position)

    def release(self) -> None:
        """The bytes were sent, or are not needed."""
        self.file.release()


class Descriptors:
    """A bounded cache of open files, shared by all views of a process; the least recently used is closed first.

    A removed file keeps its space while it is open. With ``later``, a loop's ``call_later``, such files are closed.
    """

    def __init__(
        self,
        files: Files | None = None,
        *,
        limit: int = 256,
        later: Callable[[float, Callable[[], None]], object] | None = None,
    ) -> None:
        self._later = later
        self._sweep_due = False
        self.files: Files = files or Files()
        # A search needs a log and its index at once.
        self.limit: int = max(limit, 2)
        self._open: OrderedDict[str, Descriptor] = OrderedDict()

    def __len__(self) -> int:
        return len(self._open)

    def get_or_open(self, path: str) -> Descriptor:
        """The file that has this name now, opened if need be. Raises ``OSError``, mostly ``FileNotFoundError``."""
        known = self._open.get(path)
        if known is not None:
            try:
                current = self.files.device_and_inode_at(path)
            except OSError:
                self.evict(path)
                raise
            if current == known.identity:
                self._open.move_to_end(path)
                return known
            self.evict(path)
        descriptor = Descriptor(self.files, path)
        self._open[path] = descriptor
        while len(self._open) > self.limit:
            self._open.popitem(last=False)[1].release()
        self._schedule_stale_file_eviction()
        return descriptor

    def _schedule_stale_file_eviction(self) -> None:
        if self._later is not None and self._open and not self._sweep_due:
            self._sweep_due = True
            self._later(SWEEP_S, self._evict_stale_files)

    def _evict_stale_files(self) -> None:
        for path, known in list(self._open.items()):
            with contextlib.suppress(OSError):
                if self.files.device_and_inode_at(path) == known.identity:
                    continue
            self.evict(path)
        self._sweep_due = False
        self._schedule_stale_file_eviction()

    def evict(self, path: str) -> None:
        """Drop one file from the cache."""
        known = self._open.pop(path, None)
        if known is not None:
            known.release()

    def evict_directory(self, directory: str) -> None:
        """Drop all files of a directory from the cache."""
        prefix = directory + "/"
        for path in [path for path in self._open if path.startswith(prefix)]:
            self.evict(path)

    def close(self) -> None:
        """Drop all files from the cache; a file that a slice still uses is closed when the slice is released."""
        for path in list(self._open):
            self.evict(path)


class LogView:
    """A read-only view of one partition's directory. Not thread-safe; costs nothing until it is read from."""

    def __init__(self, directory: Path | str, *, descriptors: Descriptors | None = None) -> None:
        self.directory: str = str(directory)
        self._descriptors = Descriptors() if descriptors is None else descriptors
        self._own = descriptors is None
        self._files = self._descriptors.files
        self._bases: SortedList[int] = SortedList()

    def locate_batches(
        self, offset: int, max_bytes: int, *, end_offset: int, end_segment: int, end_position: int, log_start: int = 0
    ) -> ByteRange | None:
        """The batches from the one that holds ``offset`` on: at most ``max_bytes``, but at least one whole batch.

        Reading ends at ``end_offset``, the high watermark or the last stable offset; None when nothing lies between.
        The writer has seen that offset at byte ``end_position`` of segment ``end_segment``, and may have compacted the
        log since. The slice ends with a whole batch (KIP-74 would let it end anywhere). Raises
        ``OffsetOutOfRangeError`` below ``log_start`` or the first segment, ``StorageError`` that names the file.
        """
        if offset < log_start:
            raise OffsetOutOfRangeError(f"offset {offset} is below the log start {log_start}")
        if end_segment not in self._bases:
            self._refresh_segment_list()
        for _attempt in range(4):
            try:
                return self._find_slice(offset, max_bytes, end_offset, end_segment, end_position)
            except FileNotFoundError:
                # The segment was deleted, compacted or renamed since the last listing: list the directory again.
                self._refresh_segment_list()
        raise KafkaStorageError(f"the segments of {self.directory} were deleted or replaced while they were read")

    def reopen_range(
        self, segment: int, identity: tuple[int, int], position: int, size: int, first: int
    ) -> ByteRange | None:
        """The batches that another view has found; None if their file was replaced or deleted since.

        ``first`` is the offset at which they begin. Raises ``StorageError``.
        """
        path = f"{self.directory}/{segment_stem(segment)}{LOG}"
        try:
            log = self._descriptors.get_or_open(path)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise wrap_os_error(error, "read", path) from error
        if log.identity != identity:
            return None
        log.retain()
        return ByteRange(log, position, size, first, segment)

    def read_segment_bytes(self, segment: int, position: int, size: int) -> bytes:
        """A segment's bytes, unchecked. After an error there are fewer or none; ``locate_batches`` reports it."""
        try:
            return self._descriptors.get_or_open(f"{self.directory}/{segment_stem(segment)}{LOG}").read(size, position)
        except OSError:
            return b""

    def aborted_transactions(
        self, piece: ByteRange, *, last_stable: int, last_abort: int, end_segment: int
    ) -> list[Ended] | None:
        """The aborted transactions that reach into a slice below ``last_stable``, sorted by their first offsets.

        ``last_abort`` is the offset of the newest abort marker, and the high watermark lies in ``end_segment``. None
        means that the slice must be taken again: its segment was compacted or deleted meanwhile, so entries may be
        missing. Raises ``StorageError``.
        """
        if end_segment not in self._bases:
            self._refresh_segment_list()
        path = f"{self.directory}/{segment_stem(piece.segment)}{LOG}"
        try:
            end = min(self._offset_after_slice(piece, last_stable), last_stable)
            found = []
            for entry in self._read_abort_entries(piece, last_abort):
                if entry.first_offset < end:
                    found.append(entry)
                if entry.stable_offset >= end:
                    break
            if self._files.device_and_inode_at(path) != piece.file.identity:
                return None
        except FileNotFoundError:
            return None
        except OSError as error:
            raise wrap_os_error(error, "read the aborted transactions of", path) from error
        return sorted(found, key=lambda entry: entry.first_offset)

    def check_gap_is_from_compaction(self, start: int, end: int) -> None:
        """Raises ``StorageError``, unless a compaction may have removed the records from ``start`` to ``end``."""
        if end > gaps.gapless_from_offset(Store(self._files, self.directory), compact=False):
            self._refresh_segment_list()  # a repair may have brought a segment back
            raise StorageError(f"{self.directory} is damaged: offset {start} is missing", self.directory)

    def may_be_compacted(self, file: Descriptor, segment: int) -> bool:
        """Whether a compaction may have written this open file of a segment. Raises ``StorageError``.

        A compaction raises the end of the gaps first, and replaces only closed segments. It never changes a file in
        place, so the answer holds while the file is open.
        """
        if file.may_be_compacted is None:
            has_gaps = segment < gaps.gapless_from_offset(Store(self._files, self.directory), compact=False)
            if has_gaps:
                self._refresh_segment_list()
            file.may_be_compacted = has_gaps and self._bases.bisect_right(segment) < len(self._bases)
        return file.may_be_compacted

    def _offset_after_slice(self, piece: ByteRange, otherwise: int) -> int:
        """The offset of the batch or the segment that follows a slice."""
        base_offset = piece.file.read(8, piece.position + piece.size)
        if len(base_offset) == 8:
            return int.from_bytes(base_offset, "big")
        return next(self._bases.irange(piece.segment + 1), otherwise)

    def _read_abort_entries(self, piece: ByteRange, last_abort: int) -> Iterator[Ended]:
        """The entries of all indexes from the slice's first offset on."""
        for base in self._bases.irange(piece.segment, last_abort):
            try:
                index = self._descriptors.get_or_open(f"{self.directory}/{segment_stem(base)}{TXN_INDEX}")
            except FileNotFoundError:
                continue
            count = self._files.size(index.fd) // txn_index.ENTRY.size
            yield from txn_index.read_aborts_from(
                partial(self._files.read_exactly, index.fd), count, piece.first_offset
            )

    def close(self) -> None:
        """Forget this directory's files. A truncation may change them before the next read."""
        self._bases.clear()
        self._descriptors.evict_directory(self.directory)
        if self._own:
            self._descriptors.close()

    def _refresh_segment_list(self) -> None:
        try:
            entries = self._files.list(self.directory)
        except OSError as error:
            raise wrap_os_error(error, "list", self.directory) from error
        parts = (parse_segment_name(entry.name) for entry in entries)
        self._bases = SortedList(part.base for part in parts if part and part.kind == LOG and not part.state)

    def _find_slice(
        self, offset: int, max_bytes: int, end_offset: int, end_segment: int, end_position: int
    ) -> ByteRange | None:
        number = self._bases.bisect_right(offset) - 1
        if number < 0:
            self._refresh_segment_list()
            number = self._bases.bisect_right(offset) - 1
            if number < 0:
                raise OffsetOutOfRangeError(f"offset {offset} is before the first segment of {self.directory}")
        while number < len(self._bases):
            base: int = self._bases[number]
            if base > end_segment:
                return None
            path = f"{self.directory}/{segment_stem(base)}{LOG}"
            try:
                log = self._descriptors.get_or_open(path)
                limit = self._files.size(log.fd)
                if base == end_segment and end_position < limit:
                    if not self.may_be_compacted(log, base):
                        limit = end_position
                    elif (behind := self._locate_batch(log, base, end_offset, limit)) is not None:
                        limit = behind[0]
                found = self._locate_batch(log, base, offset, limit)
                if found is not None:
                    position, size, first = found
                    if size < max_bytes:
                        size = self._slice_size(base, position, size, max_bytes, limit)
                    log.retain()
                    return ByteRange(log, position, size, first, base)
            except FileNotFoundError:
                raise
            except OSError as error:
                raise wrap_os_error(error, "read", path) from error
            # The segment ends before the offset (compaction took its last records): the next one begins after it.
            number = self._bases.bisect_right(base)
        return None

    def _locate_batch(self, log: Descriptor, base: int, offset: int, limit: int) -> tuple[int, int, int] | None:
        """Position, size and base offset of the first batch that reaches ``offset``; None if none does."""
        start = self._index_floor_entry(base, offset - base, 0)[1] if offset > base else 0
        if 0 < start < limit:
            found, sure = self._scan_to_offset(log, base, offset, start, limit)
            if sure:
                return found
        found, sure = self._scan_to_offset(log, base, offset, 0, limit)
        if not sure:
            path = f"{self.directory}/{segment_stem(base)}{LOG}"
            raise StorageError(f"{path} is damaged before offset {offset}", path)
        return found

    def _scan_to_offset(
        self, log: Descriptor, base: int, offset: int, start: int, limit: int
    ) -> tuple[tuple[int, int, int] | None, bool]:
        """The batch that was found, and whether to trust that: a bad index may lead to no batch or to a later one."""
        walk = Walk(self._files, log.fd, start, limit, next_offset=base)
        for position, header in walk:
            if start and position == start and header.base_offset > offset:
                return None, False
            if header.last_offset >= offset:
                return (position, header.size, header.base_offset), True
        return None, not walk.fault or (walk.fault == "torn" and not start)

    def _slice_size(self, base: int, position: int, size: int, max_bytes: int, limit: int) -> int:
        """How many bytes to take from ``position``: up to ``limit``, or a batch boundary that the index knows."""
        if limit - position <= max_bytes:
            return limit - position
        boundary = self._index_floor_entry(base, position + max_bytes, 1)[1]
        return boundary - position if boundary >= position + size else size

    def _index_floor_entry(self, base: int, key: int, field: int) -> tuple[int, int]:
        """The index's last entry whose ``field`` (0 offset, 1 position) is not above ``key``; zeros without one.

        An index that is missing or cannot be read only makes the search longer.
        """
        try:
            descriptor = self._descriptors.get_or_open(f"{self.directory}/{segment_stem(base)}{INDEX}")
            count = self._files.size(descriptor.fd) // indexes.OFFSET_ENTRY.size
            if not count:
                return 0, 0
            fd, pread = descriptor.fd, self._files.pread
            entry = indexes.floor_entry(
                lambda size, at: pread(fd, size, at), indexes.OFFSET_ENTRY, count, key, field=field
            )
        except OSError:
            return 0, 0
        return entry or (0, 0)
