"""An index of one batch's records, from which smaller batches are cut. Pure.

A cut batch looks like a compacted one: it keeps the base offset and the base timestamp, so its records keep their
bytes. It gets a new CRC. So the index has checksums of its own, or a later read could pass damage off as valid.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable
from typing import Final

from fastcrc import crc32

from .batch import CODEC_MASK, BatchHeader, new_batch
from .errors import CorruptMessageError
from .varints import read_zigzag_varint

# A block is the unit of cutting. It has one record, or several that together have at most this size.
BLOCK_BYTES: Final = 2048

_crc32c: Final = crc32.iscsi


class BatchIndex:
    """``body`` is the decompressed records of a batch with a correct CRC. Raises ``CorruptMessageError``."""

    def __init__(self, header: BatchHeader, body: bytes) -> None:
        self.header: BatchHeader = header
        # For the start of each block, and for the end: the offset delta, and the bytes, records and CRC before it.
        self._deltas = array("I", [0])
        self._positions = array("I", [0])
        self._counts = array("I", [0])
        self._crcs = array("I", [0])
        try:
            self._index_record_blocks(body)
        except IndexError:
            raise CorruptMessageError(f"batch at offset {header.base_offset}: a record is cut short") from None

    @property
    def memory_bytes(self) -> int:
        """The size of the index."""
        return 16 * len(self._deltas)

    def _index_record_blocks(self, body: bytes) -> None:
        at, block_limit = 0, BLOCK_BYTES
        for number in range(self.header.count):
            byte = body[at]
            if not byte & 0x81:
                size, start = byte >> 1, at + 1
            elif not byte & 1 and body[at + 1] < 128:
                size, start = body[at + 1] << 6 | (byte & 127) >> 1, at + 2
            else:
                size, start = read_zigzag_varint(body, at)
            if size <= 0:
                raise CorruptMessageError(f"batch at offset {self.header.base_offset}: a record of {size} bytes")
            if start + size > block_limit and number:
                delta_at = read_zigzag_varint(body, start + 1)[1]
                self._add_block_boundary(body, at, number, read_zigzag_varint(body, delta_at)[0])
                block_limit = at + BLOCK_BYTES
            at = start + size
        if at != len(body):
            raise CorruptMessageError(f"batch at offset {self.header.base_offset}: the records do not fill it exactly")
        self._add_block_boundary(body, at, self.header.count, self.header.last_offset_delta + 1)

    def _add_block_boundary(self, body: bytes, end: int, count: int, next_delta: int) -> None:
        if not self._deltas[-1] + count - self._counts[-1] <= next_delta <= self.header.last_offset_delta + 1:
            raise CorruptMessageError(f"batch at offset {self.header.base_offset}: the offsets are out of order")
        self._crcs.append(_crc32c(body[self._positions[-1] : end], self._crcs[-1]))
        self._deltas.append(next_delta)
        self._positions.append(end)
        self._counts.append(count)

    def extract_sub_batch(
        self, ranges: list[tuple[int, int, int]], read: Callable[[int, int], bytes], max_bytes: int
    ) -> bytes:
        """An uncompressed batch with the blocks that hold these ascending ranges of (first offset, last offset, any).

        ``read(position, size)`` returns a part of the body. The result is empty if the blocks exceed ``max_bytes``, or
        if ``read`` returns other bytes than were indexed.
        """
        header, positions, runs = self.header, self._positions, self._find_block_runs(ranges)
        if not 0 < sum([positions[end] - positions[begin] for begin, end in runs]) <= max_bytes:
            return b""
        parts: list[bytes] = []
        count = 0
        for begin, end in runs:
            size = positions[end] - positions[begin]
            part = read(positions[begin], size)
            if len(part) != size or _crc32c(part, self._crcs[begin]) != self._crcs[end]:
                return b""
            parts.append(part)
            count += self._counts[end] - self._counts[begin]
        return new_batch(
            b"".join(parts),
            base_offset=header.base_offset,
            leader_epoch=header.leader_epoch,
            attributes=header.attributes & ~CODEC_MASK,
            # Our client recognises a batch by its header. So successive cuts must differ in more than their CRCs.
            last_offset_delta=self._deltas[runs[-1][1]] - 1,
            base_timestamp=header.base_timestamp,
            max_timestamp=header.max_timestamp,
            producer_id=header.producer_id,
            producer_epoch=header.producer_epoch,
            base_sequence=header.base_sequence,
            count=count,
        )

    def _find_block_runs(self, ranges: list[tuple[int, int, int]]) -> list[tuple[int, int]]:
        """Each run of adjacent blocks that the ranges need, as its first block and the block behind it."""
        base, last_delta = self.header.base_offset, self.header.last_offset_delta
        runs: list[tuple[int, int]] = []
        for first, last, _ in ranges:
            low, high = max(first - base, 0), min(last - base, last_delta)
            if low <= high:
                begin = bisect_right(self._deltas, low) - 1
                if runs and begin <= runs[-1][1]:
                    begin = runs.pop()[0]
                runs.append((begin, bisect_right(self._deltas, high)))
        return runs
