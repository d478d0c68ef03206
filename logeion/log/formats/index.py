"""Kafka's sparse indexes: offset index (relative offset, position) and time index (timestamp, relative offset).

An entry of the offset index has a batch's *last* offset and the position at which that batch begins. An entry of the
time index says that no record at or before its offset is newer than its timestamp. The values of both only grow, so a
search reads a few blocks of the file and keeps nothing in memory.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final

OFFSET_ENTRY: Final = struct.Struct(">iI")
TIME_ENTRY: Final = struct.Struct(">qi")
# Relative offsets in the indexes are 31 bits wide.
MAX_RELATIVE: Final = 2**31 - 1

# Entries read at once at the end of a search: one page of an offset index.
_BLOCK: Final = 512

ReadAt = Callable[[int, int], bytes]


def bisect_entries(
    read: ReadAt, entry: struct.Struct, count: int, key: int, *, field: int = 0
) -> tuple[int, tuple[int, int]]:
    """How many of ``count`` entries have a ``field`` not above ``key``, and the last of them ((-1, -1) if none).

    ``read(size, position)`` reads the file. An entry past the file's end counts as above every key, because a writer
    may be shortening the file. The search begins at the tail, where most readers are.
    """
    size = entry.size
    low, high = 0, count
    probe = high - _BLOCK
    while high - low > _BLOCK:
        data = read(size, probe * size)
        if len(data) == size and entry.unpack(data)[field] <= key:
            low = probe
        else:
            high = probe
        probe = (low + high) // 2
    data = read((high - low) * size, low * size)
    first, last = 0, len(data) // size
    unpack = entry.unpack_from
    while first < last:
        middle = (first + last) // 2
        if unpack(data, middle * size)[field] <= key:
            first = middle + 1
        else:
            last = middle
    if first == 0:
        return low, (-1, -1)
    first_field, second_field = unpack(data, (first - 1) * size)
    return low + first, (first_field, second_field)


def floor_entry(read: ReadAt, entry: struct.Struct, count: int, key: int, *, field: int = 0) -> tuple[int, int] | None:
    """The last of ``count`` entries whose ``field`` is not above ``key``; None if the first one is above it."""
    number, found = bisect_entries(read, entry, count, key, field=field)
    return found if number else None


class IndexBuilder:
    """Builds both indexes of a segment, by the same rule as ``Segment.append``."""

    def __init__(self, base: int, interval: int) -> None:
        self.base = base
        self.interval = interval
        self.offsets: bytearray = bytearray()
        self.times: bytearray = bytearray()
        self.newest: tuple[int, int] = (-1, base)
        self.indexed_time: int = -1
        self.since: int = 0
        self.first_timestamp: int | None = None

    def resume_from_entries(self, offsets: bytes, times: bytes) -> None:
        """Begin with these entries. The next batch to add is that of the last entry of ``offsets``."""
        self.offsets, self.times = bytearray(offsets), bytearray(times)
        if times:
            self.indexed_time, relative = TIME_ENTRY.unpack(times[-TIME_ENTRY.size :])
            self.newest = (self.indexed_time, self.base + relative)

    def add_batch(self, last_offset: int, position: int, size: int, max_timestamp: int) -> None:
        """Add the next batch, which begins at ``position``."""
        if not position:
            self.first_timestamp = max_timestamp
        if max_timestamp > self.newest[0]:
            self.newest = (max_timestamp, last_offset)
        if self.since > self.interval:
            self.offsets += OFFSET_ENTRY.pack(last_offset - self.base, position)
            self._add_time_entry()
            self.since = 0
        self.since += size

    def add_final_time_entry(self) -> None:
        """Add the final time entry that each sealed segment has."""
        self._add_time_entry()

    def _add_time_entry(self) -> None:
        if self.newest[0] > self.indexed_time:
            self.times += TIME_ENTRY.pack(self.newest[0], self.newest[1] - self.base)
            self.indexed_time = self.newest[0]
