"""Cuts stored batches down to the records that a member has acquired. Pure.

See docs/design/queues.md#cut-batches.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import NamedTuple

from logeion.log.batches.bodies import UNREADABLE
from logeion.wire.batch import HEADER_SIZE, read_header, verify_crc
from logeion.wire.batch_index import BatchIndex
from logeion.wire.compression import GZIP, decompress

from ...messages import FileSpan
from ...settings.memory import MIB
from ..records.tails import BATCH_MAX

# A batch is indexed in one step of the event loop. These limits keep that step short.
STORED_MAX, DECOMPRESSED_MAX, RECORDS_MAX = 8 * MIB, 2 * MIB, 131_072
# A cut batch stays in memory until it is sent.
CUT_MAX = MIB // 2
# The batches that are kept for each Queue, and the time after which all are dropped.
KEPT_MAX, KEPT_S = 4, 30.0
# Kept records may fill only this part of the memory, so that indexes still fit.
BODIES_PART = 7 / 8
ENTRY_BYTES = 1024

Read = Callable[[int, int], bytes]
"""A part of a stored batch, by position and size; no bytes if that part cannot be read at once."""


class _Entry(NamedTuple):
    """Without ``blocks`` the batch travels whole. Without a ``body`` its records are read from the file."""

    blocks: BatchIndex | None = None
    body: bytes = b""

    @property
    def memory_bytes(self) -> int:
        return ENTRY_BYTES + len(self.body) + (self.blocks.memory_bytes if self.blocks else 0)


class BatchCutter:
    """Keeps about ``limit`` bytes. ``later`` is a loop's ``call_later``.

    No Queue evicts another's batches. Members visit their partitions in turn, so each job would then index a batch.
    """

    def __init__(self, limit: int, later: Callable[[float, Callable[[], None]], object]) -> None:
        self.size: int = 0
        self._limit = limit
        self._later = later
        self._kept: dict[Hashable, dict[FileSpan, _Entry]] = {}

    def trim_to_acquired(
        self, queue: Hashable, span: FileSpan, ranges: list[tuple[int, int, int]], read: Read
    ) -> bytes:
        """The batch of this span, cut to the acquired ranges; no bytes if it must travel whole.

        ``queue`` must change with the leader epoch, because a truncated file may get other records at the same place.
        """
        if not self._kept:
            self._later(KEPT_S, self._clear_cache)
        kept = self._kept.setdefault(queue, {})
        entry = kept.pop(span, None)
        if entry is None:
            if len(kept) == KEPT_MAX:
                self.size -= kept.pop(next(iter(kept))).memory_bytes
            if self.size >= self._limit or span.size > STORED_MAX or not (batch := read(0, span.size)):
                return b""
            entry = self._index_batch(batch)
            self.size += entry.memory_bytes
        if ranges[-1][1] == span.first_offset + span.offsets - 1:  # only retries need this batch again
            self.size -= entry.memory_bytes
        else:
            kept[span] = entry
        blocks, body = entry

        def read_body(at: int, size: int) -> bytes:
            return body[at : at + size] if body else read(HEADER_SIZE + at, size)

        return blocks.extract_sub_batch(ranges, read_body, min(span.size * 3 // 4, CUT_MAX)) if blocks else b""

    def _index_batch(self, batch: bytes) -> _Entry:
        room = min(int(self._limit * BODIES_PART) - self.size, DECOMPRESSED_MAX)
        try:
            header = read_header(batch)
            if (
                header.compression_codec == GZIP
                or header.count > RECORDS_MAX
                or (header.compression_codec and len(batch) > room)
            ):
                return _Entry()
            verify_crc(batch, header)
            body = batch[HEADER_SIZE:]
            if header.compression_codec:
                body = bytes(decompress(header.compression_codec, body, room))
            return _Entry(
                BatchIndex(header, body), body if header.compression_codec or len(body) <= min(BATCH_MAX, room) else b""
            )
        except UNREADABLE:
            return _Entry()  # the client gets the stored bytes with the stored CRC, and judges them itself

    def _clear_cache(self) -> None:
        self._kept.clear()
        self.size = 0
