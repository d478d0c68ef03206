"""The last offset of each key, for one round of a compaction: a hash table of fixed size, as in Kafka.

A dict would take 150 bytes for a key, and would stop the process each time it grows. This table takes 22.
"""

from __future__ import annotations

import mmap
import struct
from hashlib import blake2b

# The digest of a key, and the distance of its offset from the map's base, plus one. A free slot has 0 there.
ENTRY = struct.Struct("<12sI")
# What a key takes, with its part of the free slots.
KEY_BYTES = 22
SPAN_MAX = 2**32 - 1
# So many neighbouring offsets share one mark.
_BLOCK = 256
_FRESH = blake2b(digest_size=12)


def digest(key: bytes | memoryview) -> bytes:
    """What stands for this key. Two of 6 million keys have the same digest with a chance of 2e-16."""
    state = _FRESH.copy()
    state.update(key)
    return state.digest()


class OffsetMap:
    """Has ``room`` for more keys, at up to ``SPAN_MAX`` offsets from ``base`` on. The mapped batches reach ``end``."""

    def __init__(self, base: int, room: int) -> None:
        self.base: int = base
        self.end: int = base
        self.room: int = room
        self._slots = room * 4 // 3 + 1
        # The kernel gives these pages when they are first written, and gets all of them back.
        self._table = mmap.mmap(-1, self._slots * ENTRY.size, flags=mmap.MAP_PRIVATE)
        self._marks = mmap.mmap(-1, SPAN_MAX // _BLOCK + 1, flags=mmap.MAP_PRIVATE)

    def mark(self, offset: int) -> None:
        """The record at this offset may have to change or go."""
        self._marks[(offset - self.base) // _BLOCK] = 1

    def affects(self, first: int, last: int) -> bool:
        """Whether the round must read the batch with these offsets, to see which records stay.

        A batch behind the map stays as it is: its tombstones must not begin to expire before they have had effect.
        """
        if not self.base <= first < self.end:
            return first < self.base
        return self._marks.find(b"\1", (first - self.base) // _BLOCK, (last - self.base) // _BLOCK + 1) >= 0

    def entry(self, key: bytes, offset: int) -> bytes:
        """What ``put`` takes for this digest."""
        return ENTRY.pack(key, offset - self.base + 1)

    def put(self, entries: bytes) -> None:
        """Note these joined entries, in order. The map must have room for all of them."""
        for key, distance in ENTRY.iter_unpack(entries):
            at, before = self._find(key)
            if before:
                self.mark(self.base + before - 1)
            else:
                self.room -= 1
            ENTRY.pack_into(self._table, at, key, distance)

    def last(self, key: bytes) -> int:
        """The last offset of this digest; -1 if the map has none."""
        distance = self._find(key)[1]
        return self.base + distance - 1 if distance else -1

    def _find(self, key: bytes) -> tuple[int, int]:
        # Python's hash is salted, so a producer cannot choose keys that crowd together.
        slot = hash(key) % self._slots
        while True:
            found, distance = ENTRY.unpack_from(self._table, at := slot * ENTRY.size)
            if not distance or found == key:
                return at, distance
            slot = (slot + 1) % self._slots

    def close(self) -> None:
        """Give the memory back."""
        self._table.close()
        self._marks.close()
