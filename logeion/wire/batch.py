"""The header of a record batch: reading, checking and stamping it; the records themselves are not decoded here.

    0  base offset            i64  ─┐ outside the CRC: the broker stamps base offset and leader epoch
    8  length                 i32   │ of all that follows this field
    12 partition leader epoch i32   │
    16 magic                  i8    │ 2
    17 crc                    u32  ─┘ CRC-32C (Castagnoli, "iSCSI") of bytes 21 to the end
    21 attributes             i16   bits 0-2 codec, 3 timestamp type, 4 transactional, 5 control, 6 delete horizon
    23 last offset delta      i32
    27 base timestamp         i64   milliseconds; with bit 6 the delete horizon
    35 max timestamp          i64
    43 producer id            i64   -1: none
    51 producer epoch         i16
    53 base sequence          i32
    57 records                i32   their number
    61 records, or one compressed blob

Big-endian. The disk, the lanes and Kafka's protocol share this form, so a batch travels as it was received.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from types import FunctionType
from typing import Final, final

from fastcrc import crc32

from .errors import (
    CorruptMessageError,
    InvalidRecordError,
    MessageTooLargeError,
    UnsupportedForMessageFormatError,
)
from .integers import int16_at, int32_at, int64_at, uint32_at
from .native import mypyc_attr

HEADER_SIZE: Final = 61
MAGIC: Final = 2

# Bytes before the length counts, and the offsets of the fields that are patched.
LENGTH_OVERHEAD: Final = 12
MAGIC_AT: Final = 16
CRC_AT: Final = 17
CRC_FROM: Final = 21
MAX_TIMESTAMP_AT: Final = 35

CODEC_MASK: Final = 0x07
LOG_APPEND_TIME: Final = 0x08
TRANSACTIONAL: Final = 0x10
CONTROL: Final = 0x20
DELETE_HORIZON: Final = 0x40

ZSTD: Final = 4

# Up to this size a copy of a batch costs less than a view of it.
COPIED_BYTES: Final = 8_192

Bytes = bytes | bytearray | memoryview


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False, slots=True)
class BatchHeader:
    """The 61 bytes before the records. ``length`` counts from byte 12; ``size`` is the whole batch.

    Headers are shared, so never change one: ``dataclasses.replace`` makes a changed copy.
    """

    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    count: int
    size: int = field(init=False)

    # The ``__init__`` that ``dataclass`` generates would not be compiled.
    def __init__(
        self,
        base_offset: int,
        length: int,
        leader_epoch: int,
        magic: int,
        crc: int,
        attributes: int,
        last_offset_delta: int,
        base_timestamp: int,
        max_timestamp: int,
        producer_id: int,
        producer_epoch: int,
        base_sequence: int,
        count: int,
    ) -> None:
        self.base_offset = base_offset
        self.length = length
        self.leader_epoch = leader_epoch
        self.magic = magic
        self.crc = crc
        self.attributes = attributes
        self.last_offset_delta = last_offset_delta
        self.base_timestamp = base_timestamp
        self.max_timestamp = max_timestamp
        self.producer_id = producer_id
        self.producer_epoch = producer_epoch
        self.base_sequence = base_sequence
        self.count = count
        self.size = LENGTH_OVERHEAD + length

    @property
    def last_offset(self) -> int:
        """The offset of the last record; after compaction it may be gone."""
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        """The offset at which the next batch begins."""
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """The sequence of the last record (-1 without a producer id); it wraps from 2^31-1 to 0."""
        if self.base_sequence < 0:
            return -1
        return (self.base_sequence + self.last_offset_delta) & 0x7FFFFFFF

    @property
    def compression_codec(self) -> int:
        """0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."""
        return self.attributes & CODEC_MASK

    @property
    def has_log_append_time(self) -> bool:
        """Whether all records have the broker's time, ``max_timestamp``."""
        return self.attributes & LOG_APPEND_TIME != 0

    @property
    def is_transactional(self) -> bool:
        return self.attributes & TRANSACTIONAL != 0

    @property
    def is_control(self) -> bool:
        """Whether this is a marker written by the broker, not a client's records."""
        return self.attributes & CONTROL != 0

    @property
    def delete_horizon_ms(self) -> int | None:
        """The time from which compaction may drop the batch's tombstones (KIP-534); None if it is not set."""
        return self.base_timestamp if self.attributes & DELETE_HORIZON else None

    @property
    def has_producer_id(self) -> bool:
        """Whether an idempotent producer wrote the batch."""
        return self.producer_id >= 0


def read_header(buf: Bytes, at: int = 0) -> BatchHeader:
    """The header at this position; the batch's end need not be in the buffer.

    Raises CorruptMessageError: fewer than 61 bytes, another magic than 2, or an impossible length or count.
    """
    if _COMPILED and isinstance(buf, bytes) and 0 <= at <= len(buf) - HEADER_SIZE:
        header = parse_header_bytewise(buf, at)
    else:
        header = _unpack_batch_header(buf, at)
    if header.magic != MAGIC or header.length < HEADER_SIZE - LENGTH_OVERHEAD or header.count < 0:
        raise CorruptMessageError(
            f"no record batch at byte {at}: magic {header.magic}, length {header.length}, count {header.count}"
        )
    return header


def _unpack_batch_header(buf: Bytes, at: int) -> BatchHeader:
    try:
        base, length, epoch, magic, crc, bits, delta, first, newest, pid, pid_epoch, sequence, count = _unpack(buf, at)
    except struct.error:
        raise CorruptMessageError(f"batch header cut short: {len(buf) - at} of {HEADER_SIZE} bytes") from None
    return BatchHeader(base, length, epoch, magic, crc, bits, delta, first, newest, pid, pid_epoch, sequence, count)


def parse_header_bytewise(data: bytes, at: int) -> BatchHeader:
    """The unchecked header at this position, without ``struct``. That is quicker only in compiled code."""
    return BatchHeader(
        int64_at(data, at),
        int32_at(data, at + 8),
        int32_at(data, at + 12),
        int16_at(data, at + MAGIC_AT) >> 8,
        uint32_at(data, at + CRC_AT),
        int16_at(data, at + CRC_FROM),
        int32_at(data, at + 23),
        int64_at(data, at + 27),
        int64_at(data, at + MAX_TIMESTAMP_AT),
        int64_at(data, at + 43),
        int16_at(data, at + 51),
        int32_at(data, at + 53),
        int32_at(data, at + 57),
    )


def iter_headers(view: Bytes, at: int = 0) -> Iterator[tuple[int, BatchHeader]]:
    """(position, header) of each whole batch; an incomplete last batch is left out.

    Raises CorruptMessageError for a complete header that is not valid.
    """
    end = len(view)
    while end - at >= HEADER_SIZE:
        header = read_header(view, at)
        following = at + header.size
        if following > end:
            return
        yield at, header
        at = following


def verify_crc(view: Bytes, header: BatchHeader, at: int = 0) -> None:
    """Check a batch's CRC. Raises CorruptMessageError if it is wrong or the batch is incomplete."""
    size = header.size
    if len(view) - at < size:
        raise CorruptMessageError(f"batch cut short: {len(view) - at} of {size} bytes")
    if isinstance(view, bytes) and size <= COPIED_BYTES:
        crc = _crc32c(view[at + CRC_FROM : at + size])
    else:
        crc = _crc32c((view if isinstance(view, memoryview) else memoryview(view))[at + CRC_FROM : at + size])
    if crc != header.crc:
        raise CorruptMessageError(
            f"batch at offset {header.base_offset}: the CRC is {crc:#010x}, but the header says {header.crc:#010x}"
        )


def check_produced(view: Bytes, max_size: int, *, sequenced: bool = True) -> BatchHeader:
    """The broker's checks of one partition's records in a Produce request, except those of the producer's state.

    The records must be exactly one whole batch of magic 2, of at most ``max_size`` bytes (``max.message.bytes``). It
    needs a correct CRC, base offset 0, as many records as offsets, a known codec, and a sequence if there is a producer
    id. It may not be a control batch. Raises InvalidRecordError, UnsupportedForMessageFormatError, MessageTooLargeError
    or CorruptMessageError. The broker's own batches are not ``sequenced``.
    """
    size = len(view)
    if size > MAGIC_AT and _byte_at(view, MAGIC_AT) < MAGIC:
        raise UnsupportedForMessageFormatError(f"records of magic {view[MAGIC_AT]}: the broker takes only magic 2")
    if size == 0:
        raise InvalidRecordError("no record batch: a Produce has exactly one batch for each partition")
    header = read_header(view)
    claimed = header.size
    if claimed > max_size:
        raise MessageTooLargeError(f"batch of {claimed} bytes; the topic takes at most {max_size} (max.message.bytes)")
    if claimed > size:
        raise CorruptMessageError(f"batch cut short: {size} of {claimed} bytes")
    if claimed < size:
        raise InvalidRecordError("more than one record batch for a partition: a Produce has exactly one")
    verify_crc(view, header)
    attributes = header.attributes
    if header.base_offset != 0:
        raise InvalidRecordError(f"base offset {header.base_offset} from a client: it must be 0")
    if header.count < 1 or header.count != header.last_offset_delta + 1:
        raise InvalidRecordError(f"the batch has {header.count} records, but {header.last_offset_delta + 1} offsets")
    if attributes & (CONTROL | DELETE_HORIZON):
        raise InvalidRecordError("a client may write neither control batches nor delete horizons")
    if attributes & CODEC_MASK > ZSTD:
        raise InvalidRecordError(f"unknown codec {attributes & CODEC_MASK}")
    if header.producer_id >= 0:
        if (header.base_sequence < 0 and sequenced) or header.producer_epoch < 0:
            raise InvalidRecordError(f"producer {header.producer_id} without epoch or sequence")
    elif attributes & TRANSACTIONAL:
        raise InvalidRecordError("a transactional batch without a producer id")
    return header


def looks_transactional(view: Bytes) -> bool:
    """Whether these bytes, which are not checked yet, begin with the header of a transactional batch."""
    return len(view) >= HEADER_SIZE and _byte_at(view, CRC_FROM + 1) & TRANSACTIONAL != 0 and view[MAGIC_AT] == MAGIC


def _byte_at(view: Bytes, at: int) -> int:
    """Compiled code reads ``bytes`` directly."""
    return view[at] if isinstance(view, bytes) else view[at]  # noqa: RUF034


def stamped(view: Bytes, base_offset: int, leader_epoch: int) -> list[Bytes]:
    """The batch as the leader writes it: 16 new bytes, then a view of the received rest. The CRC stays valid."""
    rest = view if isinstance(view, memoryview) else memoryview(view)
    (length,) = _unpack_length(rest, 8)
    return [_pack_stamp(base_offset, length, leader_epoch), rest[MAGIC_AT:]]


def copy_with_offset_and_epoch(view: Bytes, base_offset: int, leader_epoch: int) -> bytes:
    """``stamped`` in one piece, for a small batch that has passed ``check_produced``."""
    data = view if isinstance(view, bytes) else bytes(view)
    return _pack_stamp(base_offset, len(data) - LENGTH_OVERHEAD, leader_epoch) + data[MAGIC_AT:]


def copy_with_append_time(view: Bytes, append_time_ms: int | None) -> bytearray:
    """A copy of the batch with the broker's time as LogAppendTime, or with CreateTime if the time is None.

    Only the header changes (bit 3, max timestamp, CRC), as in Kafka: records keep their deltas, which readers of
    a LogAppendTime batch ignore.
    """
    batch = bytearray(view)
    (attributes,) = _ATTRIBUTES.unpack_from(batch, CRC_FROM)
    if append_time_ms is None:
        _ATTRIBUTES.pack_into(batch, CRC_FROM, attributes & ~LOG_APPEND_TIME)
    else:
        _ATTRIBUTES.pack_into(batch, CRC_FROM, attributes | LOG_APPEND_TIME)
        _TIMESTAMP.pack_into(batch, MAX_TIMESTAMP_AT, append_time_ms)
    _CRC.pack_into(batch, CRC_AT, _crc32c(memoryview(batch)[CRC_FROM:]))
    return batch


def pack_batch(header: BatchHeader, body: Bytes) -> bytes:
    """``new_batch`` with the fields of this header."""
    return new_batch(
        body,
        base_offset=header.base_offset,
        leader_epoch=header.leader_epoch,
        attributes=header.attributes,
        last_offset_delta=header.last_offset_delta,
        base_timestamp=header.base_timestamp,
        max_timestamp=header.max_timestamp,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
        count=header.count,
    )


def new_batch(
    body: Bytes,
    *,
    base_offset: int = 0,
    leader_epoch: int = -1,
    attributes: int = 0,
    last_offset_delta: int,
    base_timestamp: int,
    max_timestamp: int,
    producer_id: int = -1,
    producer_epoch: int = -1,
    base_sequence: int = -1,
    count: int,
) -> bytes:
    """A whole batch from these header fields and encoded records; length and CRC are computed here."""
    checked = _CHECKED.pack(
        attributes, last_offset_delta, base_timestamp, max_timestamp, producer_id, producer_epoch, base_sequence, count
    )
    crc = _crc32c(body, _crc32c(checked))
    length = HEADER_SIZE - LENGTH_OVERHEAD + len(body)
    return b"".join((_PREFIX.pack(base_offset, length, leader_epoch, MAGIC, crc), checked, body))


_COMPILED: Final = not isinstance(read_header, FunctionType)
_crc32c: Final = crc32.iscsi
_unpack: Final = struct.Struct(">qiibIhiqqqhii").unpack_from
_unpack_length: Final = struct.Struct(">i").unpack_from
_pack_stamp: Final[Callable[[int, int, int], bytes]] = struct.Struct(">qii").pack
_PREFIX: Final = struct.Struct(">qiibI")
_CHECKED: Final = struct.Struct(">hiqqqhii")
_ATTRIBUTES: Final = struct.Struct(">h")
_TIMESTAMP: Final = struct.Struct(">q")
_CRC: Final = struct.Struct(">I")
