"""A chunk of a remote segment as a file of the node's cache. Tiering writes it, and readers send ranges of it.

    batches | for each batch: last offset (i64), position behind it (u32) | aborted transactions, as in a .txnindex

The cache does not outlive its process, so this format has no version.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from logeion.log.disk.files import Data, Files
from logeion.log.formats import index, txn_index
from logeion.log.formats.txn_index import Ended
from logeion.log.reading.view import ByteRange, Descriptor
from logeion.wire.batch import LENGTH_OVERHEAD

from ..messages import ChunkCached

ENTRY = struct.Struct(">qI")
# Of a batch's header: the base offset, the length, and the last offset's delta.
_HEADER = struct.Struct(">qi11xi")


class RemoteSlice(NamedTuple):
    """Batches in the cache's file ``name``, and the aborted transactions that reach into them, by first offsets."""

    name: str
    piece: ByteRange
    aborted: list[Ended]


def cache_directory(run_dir: Path) -> str:
    """Where a node's cache is."""
    return f"{run_dir}/tiering-cache"


def encode_chunk(
    name: str, batches: Data, start: int, end: int, aborted: Iterable[Ended]
) -> tuple[ChunkCached, list[Data]]:
    """The description and the bytes of a file for the offsets from ``start`` to ``end``. The batches must be sound."""
    entries, position, size = bytearray(), 0, len(batches)
    while position < size:
        base, length, delta = _HEADER.unpack_from(batches, position)
        position += LENGTH_OVERHEAD + length
        entries += ENTRY.pack(base + delta, position)
    # An entry's stable offset is the lowest first offset of the later entries, so that a search can stop early.
    aborts, stable = [], end
    for abort in sorted(aborted, key=attrgetter("last_offset"), reverse=True):
        aborts.append(abort._replace(stable_offset=stable))
        stable = min(stable, abort.first_offset)
    count = len(entries) // ENTRY.size
    chunk = ChunkCached(name=name, start=start, end=end, size=size, batches=count, aborts=len(aborts))
    return chunk, [batches, entries + txn_index.encode(reversed(aborts))]


def read_slice(
    files: Files, directory: str, chunk: ChunkCached, offset: int, end: int, max_bytes: int, committed: bool
) -> RemoteSlice | None:
    """The batches from ``offset`` to below ``end``: at most ``max_bytes``, but at least one. The caller releases them.

    None if the first batch reaches ``end``. Only ``committed`` reads the aborted transactions. Raises ``OSError``:
    ``FileNotFoundError`` if the chunk has left the cache.
    """
    file = Descriptor(files, f"{directory}/{chunk.name}")

    def find_index_entry(key: int, field: int) -> tuple[int, tuple[int, int]]:
        return index.bisect_entries(
            lambda size, at: file.read(size, chunk.size + at), ENTRY, chunk.batches, key, field=field
        )

    try:
        before, (_, position) = find_index_entry(offset - 1, 0)
        position = max(position, 0)
        count = max(find_index_entry(position + max_bytes, 1)[0], before + 1)
        if end < chunk.end:
            count = min(count, find_index_entry(end - 1, 0)[0])
        if count <= before:
            return None
        last, behind = ENTRY.unpack(files.read_exactly(file.fd, ENTRY.size, chunk.size + (count - 1) * ENTRY.size))
        first = int.from_bytes(files.read_exactly(file.fd, 8, position), "big")
        aborted = _read_aborted_transactions(files, file, chunk, first, last) if committed and chunk.aborts else []
        piece = ByteRange(file, position, behind - position, first, min(first, chunk.start))
        file.retain()
        return RemoteSlice(chunk.name, piece, aborted)
    finally:
        file.release()


def _read_aborted_transactions(
    files: Files, file: Descriptor, chunk: ChunkCached, first: int, last: int
) -> list[Ended]:
    begin, found = chunk.size + chunk.batches * ENTRY.size, []
    for abort in txn_index.read_aborts_from(
        lambda size, at: files.read_exactly(file.fd, size, begin + at), chunk.aborts, first
    ):
        if abort.first_offset <= last:
            found.append(abort)
        if abort.stable_offset > last:
            break
    return sorted(found, key=attrgetter("first_offset"))
