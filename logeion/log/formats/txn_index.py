"""Kafka's index of aborted transactions, ``<base>.txnindex``: one entry for each abort marker of a segment. Pure.

An entry is a version (i16), and the producer id, the first offset, the marker's offset and the last stable offset after
the marker (i64 each). A segment without an aborted transaction needs no such file.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from .index import ReadAt

ENTRY = struct.Struct(">hqqqq")

# How many entries are read at once: one page.
_BLOCK = 120


class Ended(NamedTuple):
    """A transaction from its first record to its marker at ``last_offset``.

    No transaction that ends later began below ``stable_offset``. The index has only those without ``commit``.
    """

    producer_id: int
    first_offset: int
    last_offset: int
    stable_offset: int
    commit: bool = False


def encode(aborted: Iterable[Ended]) -> bytes:
    """The entries of these transactions."""
    return b"".join(ENTRY.pack(0, *abort[:4]) for abort in aborted)


def decode(data: bytes) -> list[Ended]:
    """The whole entries in these bytes."""
    return [Ended(*row[1:]) for row in ENTRY.iter_unpack(data[: len(data) - len(data) % ENTRY.size])]


def read_aborts_from(read: ReadAt, count: int, offset: int) -> Iterator[Ended]:
    """Those of ``count`` entries whose marker is at or above ``offset``, in order. The writer may shorten the file
    meanwhile."""

    def block_reaches_offset(block: int) -> bool:
        return all(abort.last_offset >= offset for abort in decode(read(ENTRY.size, block * ENTRY.size)))

    blocks = range(0, count, _BLOCK)
    for block in blocks[bisect_left(blocks, True, lo=1, key=block_reaches_offset) - 1 :]:
        data = read(min(_BLOCK, count - block) * ENTRY.size, block * ENTRY.size)
        yield from (abort for abort in decode(data) if abort.last_offset >= offset)
