"""A remote segment: its chunks, and the index that names them. Pure."""

from __future__ import annotations

from bisect import bisect_right

import msgspec

from logeion.log.formats.txn_index import Ended

from .objects import Ref

# Only a chunk with a single batch is larger.
CHUNK_BYTES = 4 << 20


class Chunk(msgspec.Struct, frozen=True, gc=False):
    """Whole batches with the offsets from ``start`` up to ``end``.

    The last batch ends at ``end``. The first may begin below ``start``, if the log start lay inside it.
    """

    start: int
    end: int
    max_timestamp: int
    ref: Ref


class Index(msgspec.Struct, frozen=True):
    """One remote segment. Each chunk begins where the chunk before it ends.

    ``aborted`` has all aborted transactions that reach into the segment, sorted by their first offsets. ``snapshot`` is
    the producer snapshot at its end.
    """

    chunks: list[Chunk]
    aborted: list[Ended]
    snapshot: bytes

    def chunks_from(self, offset: int) -> list[Chunk]:
        """The chunks that end above this offset."""
        return self.chunks[bisect_right(self.chunks, offset, key=lambda chunk: chunk.end) :]

    def aborted_in_range(self, start: int, end: int) -> list[Ended]:
        """The aborted transactions that reach into these offsets."""
        return [abort for abort in self.aborted if abort.first_offset < end and abort.last_offset >= start]
