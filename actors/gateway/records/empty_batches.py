"""Keeps the batches without records from the clients that cannot read them: kafka-go and KafkaJS.

See docs/design/compaction.md#readers-of-empty-batches.
"""

from __future__ import annotations

import re
import struct

from logeion.log.reading.view import ByteRange
from logeion.wire import errors
from logeion.wire.apis import AbortedTransaction
from logeion.wire.batch import HEADER_SIZE, LENGTH_OVERHEAD, read_header, verify_crc

from ...messages import Advanced
from .slices import open_readable_slice
from .sources import FetchSource

# Up to this version of Fetch, kafka-go's last, a response has an empty batch only at the end of a log.
NO_EMPTY_BATCHES_UNTIL = 10
# Up to this version, KafkaJS's last, a response has nothing but empty batches only at the end of a log.
SKIP_EMPTY_BATCHES_UNTIL = 11
# A fetch skips empty batches in this many reads at most, each of up to this size.
SKIP_READS_MAX, SKIP_BYTES = 64, 4096 * HEADER_SIZE

_LENGTH = struct.Struct(">8xi")
# Batches that are only a header. Its length is 49, and its last field, the number of records, is 0.
_EMPTY_BATCHES = re.compile(rb"(?:.{8}\0\0\0\x31.{45}\0\0\0\0)*", re.DOTALL)


def may_have_empty_batches(source: FetchSource, state: Advanced, piece: ByteRange, offset: int) -> bool:
    """Whether this slice from ``offset`` on may come from a compaction, here or in a log that was copied."""
    if offset < state.local_start:
        return True
    image = source.link.cluster.image
    topic = image.topic_by_id(source.link.key[0])
    if topic is not None and "compact" in str(image.topic_config_value(topic.name, "cleanup.policy")):
        return True
    try:
        return source.view.may_be_compacted(piece.file, piece.segment)
    except errors.StorageError:
        return True


def open_slice_behind_empty_batches(
    source: FetchSource, state: Advanced, offset: int, limit: int, committed: bool
) -> tuple[ByteRange | None, list[AbortedTransaction]]:
    """``open_readable_slice`` from the first batch with records on; from the last empty batch if none follows."""
    end = state.last_stable if committed else state.high_watermark
    for _ in range(SKIP_READS_MAX):
        piece = open_readable_slice(source, state, offset, SKIP_BYTES, committed, passes=0)[0]
        if piece is None:
            break
        try:
            first, behind = _last_leading_empty_batch(piece)
        finally:
            piece.release()
        if behind <= offset:
            break
        if behind >= end:
            offset = max(offset, first)
            break
        offset = behind
    return open_readable_slice(source, state, offset, limit, committed)


def begins_with_empty_batch(piece: ByteRange) -> bool:
    """Whether the first batch of this slice has no records."""
    try:
        return _count_leading_empty_bytes(piece.file.read(HEADER_SIZE, piece.position)) > 0
    except OSError:
        return False  # the response meets the error again


def _last_leading_empty_batch(piece: ByteRange) -> tuple[int, int]:
    """The base offset and the next offset of the last of the empty batches that begin a slice; -1, -1 without any."""
    try:
        data = piece.read() if begins_with_empty_batch(piece) else b""
        if size := _count_leading_empty_bytes(data):
            header = read_header(data, size - HEADER_SIZE)
            # A damaged header must not let the consumer skip records.
            verify_crc(data, header, size - HEADER_SIZE)
            return header.base_offset, header.next_offset
    except OSError, errors.CorruptMessageError:
        pass  # the consumer gets the slice as it is
    return -1, -1


def _count_leading_empty_bytes(data: bytes, at: int = 0) -> int:
    found = _EMPTY_BATCHES.match(data, at)
    return 0 if found is None else found.end() - at


def drop_empty_batches(data: bytes) -> bytes:
    """These batches without the empty ones; only the last batch if all are empty. Damaged bytes stay as they are."""
    kept: list[bytes] = []
    begin = at = 0
    while at + HEADER_SIZE <= len(data):
        size = LENGTH_OVERHEAD + _LENGTH.unpack_from(data, at)[0]
        if size > HEADER_SIZE:
            at += size
        elif skipped := _count_leading_empty_bytes(data, at):
            kept.append(data[begin:at])
            begin = at = at + skipped
        else:
            break
    return b"".join([*kept, data[begin:]]) or data[-HEADER_SIZE:]
