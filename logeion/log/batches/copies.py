"""Makes the batches of another log fit into this one, at their own offsets. Pure.

The records stay as they are. Empty batches, the *padding*, span the offsets that the other log lacks. So replication,
recovery and the scrubber see a log without gaps.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from fastcrc import crc32

from logeion.wire.batch import (
    CRC_AT,
    CRC_FROM,
    LENGTH_OVERHEAD,
    MAGIC,
    MAGIC_AT,
    ZSTD,
    BatchHeader,
    Bytes,
    new_batch,
    read_header,
    verify_crc,
)
from logeion.wire.copies import COPIED_PRODUCER
from logeion.wire.errors import InvalidRecordError, UnsupportedForMessageFormatError

# The most offsets of one batch. A segment holds no more, so a long gap takes many segments.
SPAN_MAX = 2**31 - 1
# The maximum number of batches and offsets in one append, which holds up the other actors of its worker.
STEP_BATCHES, STEP_OFFSETS = 2_000, 8 * SPAN_MAX
# The most offsets by which one request moves a log's end.
REQUEST_OFFSETS = 2**43

_PRODUCER_AT = 43
_INT32, _INT64, _CRC = struct.Struct(">i"), struct.Struct(">q"), struct.Struct(">I")
# A batch's base offset, length, magic and last offset delta.
_EXTENT = struct.Struct(">qi4xb6xi")


def adapt_copied_batches(records: Bytes, *, end: int, pad_to: int, epoch: int, timestamp: int) -> bytearray:
    """What a leader in this epoch appends to a log that ends at ``end``.

    Padding takes the time of the batch beside it, so that segments roll and expire by their records. Without a batch it
    takes ``timestamp``. Raises ``CorruptMessageError``, ``InvalidRecordError``, ``UnsupportedForMessageFormatError``.
    """
    view, out, at = memoryview(records), bytearray(), 0
    while at < len(view):
        header = _validate_batch_at(view, at)
        batch, timestamp = view[at : at + header.size], header.max_timestamp
        at += header.size
        if header.base_offset < end:
            if header.count:
                raise InvalidRecordError(
                    f"the batch from offset {header.base_offset} to {header.last_offset} begins before offset {end}, "
                    "which the copy has reached"
                )
            pad_to = max(pad_to, header.next_offset)
            continue
        if header.base_offset > end:
            out += _build_padding_batches(end, header.base_offset, epoch, timestamp)
        begin, end = len(out), header.next_offset
        out += batch
        _INT32.pack_into(out, begin + LENGTH_OVERHEAD, epoch)
        if header.producer_id >= 0:
            _INT64.pack_into(out, begin + _PRODUCER_AT, header.producer_id | COPIED_PRODUCER)
            _CRC.pack_into(out, begin + CRC_AT, crc32.iscsi(memoryview(out)[begin + CRC_FROM :]))
    out += _build_padding_batches(end, pad_to, epoch, timestamp)
    return out


def _validate_batch_at(view: memoryview, at: int) -> BatchHeader:
    if len(view) > at + MAGIC_AT and view[at + MAGIC_AT] < MAGIC:
        raise UnsupportedForMessageFormatError(f"records of magic {view[at + MAGIC_AT]}: only magic 2 can be copied")
    header = read_header(view, at)
    verify_crc(view, header, at)
    if not 0 <= header.last_offset_delta < SPAN_MAX or header.count > header.last_offset_delta + 1:
        fault = f"{header.count} records in {header.last_offset_delta + 1} offsets"
    elif header.compression_codec > ZSTD:
        fault = f"the unknown codec {header.compression_codec}"
    elif header.is_transactional and (header.producer_id < 0 or header.producer_epoch < 0):
        fault = "a transaction, but no producer"
    else:
        return header
    raise InvalidRecordError(f"the batch at offset {header.base_offset} has {fault}")


def _build_padding_batches(begin: int, end: int, epoch: int, timestamp: int) -> bytes:
    _check_offset_gap(begin, end)
    return b"".join(
        new_batch(
            b"",
            base_offset=base,
            leader_epoch=epoch,
            last_offset_delta=min(end - base, SPAN_MAX) - 1,
            base_timestamp=-1,
            max_timestamp=timestamp,
            count=0,
        )
        for base in range(begin, end, SPAN_MAX)
    )


def _check_offset_gap(begin: int, end: int) -> None:
    if end - begin > REQUEST_OFFSETS:
        raise InvalidRecordError(f"a copy cannot leap from offset {begin} to {end}: {REQUEST_OFFSETS} is the most")


def split_into_appends(records: Bytes, end: int, pad_to: int) -> Iterator[tuple[memoryview, int]]:
    """Splits a copy into appends of bounded work: the batches and the ``pad_to`` of each. Most copies are one append.

    Raises ``InvalidRecordError`` for too long a gap. Malformed batches are left for ``adapt_copied_batches`` to refuse.
    """
    _check_offset_gap(end, pad_to)
    view, first, limit = memoryview(records), end, end + STEP_OFFSETS
    begin = at = count = 0
    while len(view) - at >= _EXTENT.size:
        base, length, magic, delta = _EXTENT.unpack_from(view, at)
        if magic != MAGIC or length <= 0:
            break
        if count == STEP_BATCHES or base > limit:
            _check_offset_gap(first, base)
            end = end if count else limit
            yield view[begin:at], 0 if count else limit
            begin, count, limit = at, 0, end + STEP_OFFSETS
        else:
            at, count, end = at + LENGTH_OVERHEAD + length, count + 1, max(end, base + delta + 1)
    yield view[begin:], min(pad_to, limit)
    while limit < pad_to:
        limit += STEP_OFFSETS
        yield view[:0], min(pad_to, limit)
