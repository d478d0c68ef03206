"""One segment: a ``.log`` file with its two indexes.

A sealed segment keeps no file open; each use opens the file it needs. The active segment keeps its three files open for
writing. A segment grows only by appends, and a failed append leaves it as it was.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from struct import Struct
from typing import Final, final

import fastcrc

from logeion.wire.batch import BatchHeader, verify_crc
from logeion.wire.errors import CorruptMessageError, StorageError
from logeion.wire.markers import Marker, read_txn_marker
from logeion.wire.native import mypyc_attr

from ..formats import index as indexes
from ..formats.checkpoints import Indexed
from ..formats.names import INDEX, LOG, METADATA, SEGMENT_FILES, SNAPSHOT, TIME_INDEX, segment_stem
from .files import Data
from .store import DamageError, Store, wrap_os_error
from .walk import Walk

_pack_offset: Final[Callable[[int, int], bytes]] = indexes.OFFSET_ENTRY.pack
_pack_time: Final[Callable[[int, int], bytes]] = indexes.TIME_ENTRY.pack


@mypyc_attr(acyclic=True)
@final
class Placed:
    """The place of one batch in a segment: its last offset, position, size and newest timestamp."""

    def __init__(self, last_offset: int, position: int, size: int, max_timestamp: int) -> None:
        self.last_offset = last_offset
        self.position = position
        self.size = size
        self.max_timestamp = max_timestamp


class Segment:
    """A run of batches from offset ``base``; ``size`` is the length of the ``.log`` file in bytes."""

    fd: int
    index_fd: int
    time_fd: int

    __slots__ = (
        "_first_timestamp",
        "_newest",
        "abort_count",
        "base",
        "fd",
        "first_write_ms",
        "index_count",
        "index_fd",
        "indexed",
        "indexed_time",
        "name",
        "since_index",
        "size",
        "store",
        "time_count",
        "time_fd",
        "torn",
    )

    def __init__(self, store: Store, base: int, *, size: int = 0, index_size: int = 0, time_size: int = 0) -> None:
        self.store: Store = store
        self.base: int = base
        self.name: str = segment_stem(base)
        self.size: int = size
        self.index_count: int = index_size // indexes.OFFSET_ENTRY.size
        self.time_count: int = time_size // indexes.TIME_ENTRY.size
        self.fd = self.index_fd = self.time_fd = -1
        # The entries in the index of aborted transactions; None without that file.
        self.abort_count: int | None = None
        self.since_index: int = 0
        # A failed write whose bytes could not be cut off yet.
        self.torn: bool = False
        # The timestamp of the time index's last entry, -1 without one.
        self.indexed_time: int = -1
        # The entries that the last recovery point has described. The next one continues their CRCs.
        self.indexed: Indexed | None = None
        # When this process wrote the first batch; -1 if it has not.
        self.first_write_ms: int = -1
        self._first_timestamp: int | None = None
        self._newest: tuple[int, int] | None = None

    def __repr__(self) -> str:
        return f"<Segment {self.name} of {self.size} bytes>"

    # Descriptors ---------------------------------------------------------------------------------------------------

    def open_for_append(self, *, create: bool = False) -> None:
        """Open the three files for writing. A new segment's files are made empty."""
        opened: list[int] = []
        try:
            for suffix in SEGMENT_FILES:
                opened.append(self.store.open_write(self.name + suffix, create=True, empty=create))
        except StorageError:
            for fd in opened:
                self.store.files.close(fd)
            raise
        self.fd, self.index_fd, self.time_fd = opened

    def close(self) -> None:
        """Close the segment's files."""
        self.close_indexes()
        if self.fd >= 0:
            self.store.files.close(self.fd)
        self.fd = -1

    def sync_indexes(self) -> None:
        """Sync the open indexes that are not empty. Raises ``StorageError``."""
        if self.index_fd >= 0 and self.index_count:
            self.store.sync(self.index_fd, self.name + INDEX)
        if self.time_fd >= 0 and self.time_count:
            self.store.sync(self.time_fd, self.name + TIME_INDEX)

    def close_indexes(self) -> None:
        """Close the index files, once the segment is sealed."""
        for fd in (self.index_fd, self.time_fd):
            if fd >= 0:
                self.store.files.close(fd)
        self.index_fd = self.time_fd = -1

    def open_for_reading(self, suffix: str = LOG) -> AbstractContextManager[int]:
        """A descriptor for reading one of the files, opened if it is not open."""
        kept = self.fd if suffix == LOG else {INDEX: self.index_fd, TIME_INDEX: self.time_fd}.get(suffix, -1)
        return nullcontext(kept) if kept >= 0 else self.store.open_for_reading(self.name + suffix)

    # Appending -------------------------------------------------------------------------------------------------------

    def append(self, buffers: list[Data], batches: list[Placed], index_interval: int) -> None:
        """Write whole batches at the end in one go, then the index entries that are due.

        Raises ``StorageError`` that names the file; the segment is then as before. If only an index cannot be written,
        the append succeeds and an index entry is missing: the index is sparse anyway.
        """
        if self.torn:
            self._truncate_torn_write()
        try:
            written = self._write_buffers(self.fd, buffers, self.size)
        except OSError as error:
            self.torn = True
            try:
                self._truncate_torn_write()
            except StorageError:
                pass  # the next append tries again before it writes
            raise wrap_os_error(error, "append to", self.store.file_path(self.name + LOG)) from error
        self.size += written
        offsets: list[bytes] = []
        times: list[bytes] = []
        newest, indexed_time = self.max_timestamp_and_offset(), self.indexed_time
        for batch in batches:
            if batch.max_timestamp > newest[0]:
                newest = (batch.max_timestamp, batch.last_offset)
            if self.since_index > index_interval:
                offsets.append(_pack_offset(batch.last_offset - self.base, batch.position))
                if newest[0] > indexed_time:
                    times.append(_pack_time(newest[0], newest[1] - self.base))
                    indexed_time = newest[0]
                self.since_index = 0
            self.since_index += batch.size
        self._newest = newest
        # The time index comes first: a start trusts it for all batches before the last entry of the offset index.
        if times:
            if not self._try_extend_index(self.time_fd, TIME_INDEX, times, self.time_count * indexes.TIME_ENTRY.size):
                return
            self.time_count += len(times)
            self.indexed_time = indexed_time
        if offsets and self._try_extend_index(
            self.index_fd, INDEX, offsets, self.index_count * indexes.OFFSET_ENTRY.size
        ):
            self.index_count += len(offsets)

    def _write_buffers(self, fd: int, buffers: list[Data], at: int) -> int:
        files = self.store.files
        directly: Callable[[int, Data, int], int] | None = files.write_directly
        if directly is not None and len(buffers) == 1:
            size = len(buffers[0])
            try:
                if directly(fd, buffers[0], at) == size:
                    return size
            except OSError:
                pass  # ``write_all`` meets the error again, and may find room
        return files.write_all(fd, buffers, at)

    def _truncate_torn_write(self) -> None:
        self.store.truncate(self.fd, self.name + LOG, self.size)
        self.torn = False

    def _try_extend_index(self, fd: int, suffix: str, entries: list[bytes], at: int) -> bool:
        try:
            self._write_buffers(fd, [b"".join(entries)], at)
        except OSError:
            # A start would take the last of the written entries for the newest, also behind a later one.
            with suppress(StorageError):
                self.store.truncate(fd, self.name + suffix, at)
            return False
        return True

    def finalize_time_index(self) -> None:
        """Write the final entry of the time index, from which retention and lookups read the newest timestamp.

        Raises ``StorageError``: unlike the other entries this one must be there.
        """
        timestamp, offset = self.max_timestamp_and_offset()
        if timestamp > self.indexed_time:
            entry = indexes.TIME_ENTRY.pack(timestamp, offset - self.base)
            self.store.write(self.time_fd, self.name + TIME_INDEX, [entry], self.time_count * indexes.TIME_ENTRY.size)
            self.time_count += 1
            self.indexed_time = timestamp

    # Reading -------------------------------------------------------------------------------------------------------

    def max_timestamp_and_offset(self) -> tuple[int, int]:
        """The newest timestamp and the last offset of the batch that has it; (-1, base) when there is none.

        For a sealed segment this is the last entry of the time index, read at the first call.
        """
        if self._newest is None:
            newest = (-1, self.base)
            if self.time_count:
                size = indexes.TIME_ENTRY.size
                with self.open_for_reading(TIME_INDEX) as fd:
                    data = self._pread(fd, TIME_INDEX, size, (self.time_count - 1) * size)
                if len(data) == size:
                    timestamp, relative = indexes.TIME_ENTRY.unpack(data)
                    newest = (timestamp, self.base + relative)
                    self.indexed_time = timestamp
            self._newest = newest
        return self._newest

    def update_max_timestamp(self, timestamp: int, offset: int) -> None:
        """Update the newest timestamp with a batch that a walk found."""
        if timestamp > self.max_timestamp_and_offset()[0]:
            self._newest = (timestamp, offset)

    def modified_ms(self) -> int:
        """When the log file was last written to; compaction gives its new segment the time of the old ones."""
        with self.open_for_reading() as fd:
            return self._read_modified_ms(fd, self.name + LOG)

    def _read_modified_ms(self, fd: int, name: str) -> int:
        try:
            return self.store.files.modified_ms(fd)
        except OSError as error:
            raise wrap_os_error(error, "look at", self.store.file_path(name)) from error

    def began_ms(self) -> int:
        """The time from which the age counts: that of the first batch, or of its write if it has no timestamp."""
        timestamp = self.first_batch_max_timestamp() if self._first_timestamp is None else self._first_timestamp
        if timestamp >= 0:
            return timestamp
        if self.first_write_ms < 0:
            # An earlier process began the segment, and wrote this file then. Restarts must not keep the segment young.
            name = self.name + SNAPSHOT if self.base else METADATA
            began = self.modified_ms()
            with suppress(StorageError), self.store.open_for_reading(name) as fd:
                began = min(began, self._read_modified_ms(fd, name))
            self.first_write_ms = began
        return self.first_write_ms

    def retention_timestamp_ms(self) -> int:
        """The time from which retention and compaction count: the newest timestamp, or the last write without one."""
        newest = self.max_timestamp_and_offset()[0]
        return newest if newest >= 0 else self.modified_ms()

    def first_batch_max_timestamp(self) -> int:
        """The newest timestamp of the first batch; -1 when the segment is empty."""
        if self._first_timestamp is None:
            for _position, header in self.walk_batches(0):
                self._first_timestamp = header.max_timestamp
                break
        return -1 if self._first_timestamp is None else self._first_timestamp

    def index_floor_position(self, offset: int) -> int:
        """Where to begin to look for ``offset``: the start of a batch at or before it, by the index; 0 without one."""
        if not self.index_count:
            return 0
        with self.open_for_reading(INDEX) as fd:
            found = indexes.floor_entry(
                lambda size, at: self._pread(fd, INDEX, size, at),
                indexes.OFFSET_ENTRY,
                self.index_count,
                offset - self.base,
            )
        return found[1] if found is not None and found[1] < self.size else 0

    def walk_batches(self, position: int, *, check_from: int | None = None) -> Iterator[tuple[int, BatchHeader]]:
        """The batches from ``position``, which is the start of one; raises ``StorageError`` where they are damaged."""
        with self.open_for_reading() as fd:
            walk = Walk(self.store.files, fd, position, self.size, next_offset=self.base, check_from=check_from)
            path = self.store.file_path(self.name + LOG)
            try:
                yield from walk
            except OSError as error:
                raise wrap_os_error(error, "read", path) from error
            if walk.fault:
                raise DamageError(f"{path} is damaged at byte {walk.position}: {walk.fault}", path)

    def locate_batch(self, offset: int) -> tuple[int, BatchHeader] | None:
        """Position and header of the batch that holds ``offset``, or of the first one after it; None past the end."""
        start = 0
        try:
            start = self.index_floor_position(offset)
            return self._scan_to_offset(start, offset)
        except StorageError as error:
            if start == 0 and error.path.suffix == LOG:
                raise
            # The index cannot be read or points to a wrong place: search the log file from its beginning.
            self.store.record_warning(str(error))
            return self._scan_to_offset(0, offset)

    def _scan_to_offset(self, start: int, offset: int) -> tuple[int, BatchHeader] | None:
        for position, header in self.walk_batches(start):
            if position == start and start and header.base_offset > offset:
                path = self.store.file_path(self.name + INDEX)
                raise StorageError(f"{path} points past offset {offset}", path)
            if header.last_offset >= offset:
                return position, header
        return None

    def read(self, position: int, size: int, suffix: str = LOG) -> bytes:
        """Bytes of the log file, or of an index; raises ``StorageError``."""
        if suffix == LOG and self.fd >= 0:
            return self._pread(self.fd, suffix, size, position)
        with self.open_for_reading(suffix) as fd:
            return self._pread(fd, suffix, size, position)

    def read_marker_at(self, position: int, header: BatchHeader) -> Marker | None:
        """The marker in the control batch at this position, see ``read_txn_marker``. Raises ``StorageError``."""
        data = self.read(position, header.size)
        try:
            verify_crc(data, header)
            return read_txn_marker(data, header)
        except CorruptMessageError as error:
            path = self.store.file_path(self.name + LOG)
            raise DamageError(f"{path} is damaged at byte {position}: {error}", path) from error

    def _pread(self, fd: int, suffix: str, size: int, at: int) -> bytes:
        try:
            return self.store.files.read_exactly(fd, size, at)
        except OSError as error:
            raise wrap_os_error(error, "read", self.store.file_path(self.name + suffix)) from error

    # Indexes ---------------------------------------------------------------------------------------------------------

    def summarize_indexes_below(self, offset: int) -> Indexed:
        """Describe the index entries from which a start can go on to ``offset``. Raises ``StorageError``."""
        offsets, last = self._search_index(INDEX, indexes.OFFSET_ENTRY, self.index_count, offset - 1 - self.base, 0)
        times = self._search_index(TIME_INDEX, indexes.TIME_ENTRY, self.time_count, last[0], 1)[0]
        known = self.indexed
        if known is None or not (0 <= known.offsets <= offsets and 0 <= known.times <= times):
            known = Indexed(self.base)
        offsets_crc = _extend_crc(
            self._read_index_entries(INDEX, indexes.OFFSET_ENTRY, known.offsets, offsets), known.offsets_crc
        )
        times_crc = _extend_crc(
            self._read_index_entries(TIME_INDEX, indexes.TIME_ENTRY, known.times, times), known.times_crc
        )
        self.indexed = Indexed(self.base, offsets, offsets_crc, times, times_crc)
        return self.indexed

    def _search_index(
        self, suffix: str, entry: Struct, count: int, key: int, field: int
    ) -> tuple[int, tuple[int, int]]:
        if not count:
            return 0, (-1, -1)
        with self.open_for_reading(suffix) as fd:
            return indexes.bisect_entries(
                lambda size, at: self._pread(fd, suffix, size, at), entry, count, key, field=field
            )

    def _read_index_entries(self, suffix: str, entry: Struct, first: int, end: int) -> bytes:
        return self.read(first * entry.size, (end - first) * entry.size, suffix) if first < end else b""

    def _resume_index_builder(self, builder: indexes.IndexBuilder, below: int) -> int:
        """Give the builder the entries that ``indexed`` describes. Returns the position of their last batch.

        Returns 0, and gives no entry, unless the indexes have exactly those entries and the batch lies ``below``.
        """
        known = self.indexed
        if known is None or not (0 < known.offsets <= self.index_count and 0 <= known.times <= self.time_count):
            return 0
        try:
            offsets = self._read_index_entries(INDEX, indexes.OFFSET_ENTRY, 0, known.offsets)
            times = self._read_index_entries(TIME_INDEX, indexes.TIME_ENTRY, 0, known.times)
            if (_extend_crc(offsets, 0), _extend_crc(times, 0)) != (known.offsets_crc, known.times_crc):
                return 0
            relative, position = indexes.OFFSET_ENTRY.unpack(offsets[-indexes.OFFSET_ENTRY.size :])
            found = next(self.walk_batches(position), None)
        except StorageError:
            return 0  # a walk from the beginning needs no index, and reports damage of the log
        if found is None or not found[1].last_offset == self.base + relative < below:
            return 0
        builder.resume_from_entries(offsets, times)
        return found[0]

    def rebuild_indexes(
        self,
        interval: int,
        *,
        check_from: int | None = None,
        is_damage: Callable[[Walk], bool] | None = None,
        on_batch: Callable[[BatchHeader], None] | None = None,
    ) -> Walk:
        """Write both indexes anew from the log file, and return the walk that did it.

        The walk's ``position`` is the end of the last good batch; the caller decides whether to cut off the rest.
        With ``check_from``, the walk skips the batches whose index entries match ``indexed``. The indexes stay as they
        are if ``is_damage`` holds for the walk.
        """
        builder = indexes.IndexBuilder(self.base, interval)
        begin = 0 if check_from is None else self._resume_index_builder(builder, check_from)
        with self.open_for_reading() as fd:
            # An index holds offsets as 32 bits, relative to the base.
            walk = Walk(
                self.store.files,
                fd,
                begin,
                self.size,
                next_offset=self.base,
                check_from=check_from,
                below=self.base + 2**31,
            )
            try:
                for position, header in walk:
                    if on_batch is not None:
                        on_batch(header)
                    builder.add_batch(header.last_offset, position, header.size, header.max_timestamp)
            except OSError as error:
                raise wrap_os_error(error, "read", self.store.file_path(self.name + LOG)) from error
        if is_damage is not None and is_damage(walk):
            return walk  # no crash explains this, and a repair needs the old index to find the batches behind it
        builder.add_final_time_entry()
        was_open = self.fd >= 0
        self.close()
        self.store.replace_file(self.name + TIME_INDEX, bytes(builder.times), durable=True)
        self.store.replace_file(self.name + INDEX, bytes(builder.offsets), durable=True)
        self.adopt_index_state(builder)
        if was_open:
            self.open_for_append()
        return walk

    def adopt_index_state(self, builder: indexes.IndexBuilder) -> None:
        """Take over the state of the builder from which the index files were written."""
        self.index_count = len(builder.offsets) // indexes.OFFSET_ENTRY.size
        self.time_count = len(builder.times) // indexes.TIME_ENTRY.size
        self.since_index, self._newest, self._first_timestamp = builder.since, builder.newest, builder.first_timestamp
        self.indexed_time = builder.indexed_time
        self.indexed = None

    def truncate(self, position: int, last_offset: int) -> None:
        """Cut the open segment in place to its first ``position`` bytes, whose last offset is ``last_offset``."""
        self.store.truncate(self.fd, self.name + LOG, position)
        self.size = position
        self.torn = False
        self.index_count = self._truncate_index(
            self.index_fd, INDEX, indexes.OFFSET_ENTRY, self.index_count, position - 1, 1
        )
        relative = last_offset - self.base
        self.time_count = self._truncate_index(
            self.time_fd, TIME_INDEX, indexes.TIME_ENTRY, self.time_count, relative, 1
        )
        self._newest, self.indexed_time = None, -1
        self.indexed = None
        if not position:
            self._first_timestamp = None

    def _truncate_index(self, fd: int, suffix: str, entry: Struct, count: int, key: int, field: int) -> int:
        kept = self._search_index(suffix, entry, count, key, field)[0]
        self.store.truncate(fd, self.name + suffix, kept * entry.size)
        return kept


def _extend_crc(data: bytes, before: int) -> int:
    """The CRC-32C of earlier bytes with the CRC ``before``, followed by these."""
    return int(fastcrc.crc32.iscsi(data, before & 0xFFFFFFFF))
