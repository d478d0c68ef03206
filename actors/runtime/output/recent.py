"""The newest of many small items that are seldom read, such as log lines. Pure."""

from __future__ import annotations

import zlib
from collections import deque

import msgspec

PACKED_TOGETHER = 25


class Recent[T]:
    """Keeps the last ``most`` items, each with its time. ``decoder`` reads a list of such pairs.

    Older items are compressed. As objects they would make a process grow for hours, by ten times as much.
    """

    def __init__(self, most: int, decoder: msgspec.msgpack.Decoder[list[tuple[int, T]]]) -> None:
        self._most = most
        self._decoder = decoder
        self._uncompressed: list[tuple[int, T]] = []
        # Each pack with its latest time. A clock may have been set back within a pack.
        self._packs: deque[tuple[int, bytes]] = deque(maxlen=-(-most // PACKED_TOGETHER))

    def add(self, at: int, item: T) -> None:
        self._uncompressed.append((at, item))
        if len(self._uncompressed) == PACKED_TOGETHER:
            # zlib's default tables would take more memory than all packs.
            packer = zlib.compressobj(level=1, wbits=11, memLevel=2)
            data = packer.compress(msgspec.msgpack.encode(self._uncompressed)) + packer.flush()
            self._packs.append((max(at for at, _ in self._uncompressed), data))
            self._uncompressed.clear()

    def items_since(self, first: int) -> list[T]:
        """The items from this time on, in the order in which they were added."""
        surplus = len(self._packs) * PACKED_TOGETHER + len(self._uncompressed) - self._most
        found: list[tuple[int, T]] = []
        for latest, data in self._packs:
            if latest >= first:
                found += self._decoder.decode(zlib.decompress(data))[max(surplus, 0) :]
            surplus -= PACKED_TOGETHER
        return [item for at, item in found + self._uncompressed[max(surplus, 0) :] if at >= first]
