"""The records inside a batch, for clients, coordinators and tools. The broker's hot path does not decode records.

    record = length varint | attributes i8 | timestamp delta varlong | offset delta varint
           | key length varint | key | value length varint | value | headers varint | header...
    header = key length varint | key | value length varint | value

All varints are zigzag; a length of -1 is null.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from .batch import (
    CODEC_MASK,
    CONTROL,
    DELETE_HORIZON,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    BatchHeader,
    Bytes,
    iter_headers,
    new_batch,
    verify_crc,
)
from .compression import compress, decompress
from .errors import CorruptMessageError, DecompressionError, OversizedError
from .record_decoder import decode
from .varints import append_zigzag_varint

# The number of records after which other threads get a turn. Compiled code holds the GIL.
_RECORDS_AT_ONCE = 2000
_ANY_HEADERS = 2**30 - 1
_decode: Callable[..., tuple[list[Any], int, int]] = decode


class Record(msgspec.Struct, gc=False):
    """One record, with key and value as bytes."""

    offset: int = 0
    """The record's position in its partition."""
    timestamp: int = -1
    """The record's timestamp, in milliseconds since 1970."""
    key: bytes | None = None
    """The record's key; None if it has none."""
    value: bytes | None = None
    """The record's value; None for a tombstone."""
    headers: list[tuple[str, bytes | None]] = []
    """The headers in order; names may repeat. A name is UTF-8 by convention only. Other bytes are decoded with
    ``surrogateescape``, so they are written back unchanged."""


# What the decoder makes: (a class, the topic and the partition that it gets before the fields of ``Record``).
Form = tuple[Any, str | None, int]
RAW: Form = (Record, None, 0)


def install_compiled_decoder(compiled: Callable[..., tuple[list[Any], int, int]]) -> None:
    """Replaces ``record_decoder.decode`` by its compiled build, in a process that is otherwise plain."""
    global _decode
    _decode = compiled


def read_records(view: Bytes, *, max_bytes: int, check_crc: bool = True, control: bool = False) -> list[Record]:
    """The records of all whole batches, in order; control batches only if asked for.

    ``max_bytes`` limits the decompressed size of one batch. Raises CorruptMessageError, OversizedError.
    """
    records: list[Record] = []
    for at, header in iter_headers(view):
        if header.is_control and not control:
            continue
        if check_crc:
            verify_crc(view, header, at)
        records += decode_batch_records(memoryview(view)[at : at + header.size], header, max_bytes=max_bytes)
    return records


def decode_batch_records(
    batch: memoryview,
    header: BatchHeader,
    *,
    max_bytes: int,
    max_records: int | None = None,
    max_headers: int | None = None,
) -> list[Record]:
    """The records of one whole batch whose header was read.

    A record of seven bytes becomes an object of a hundred, so callers that read untrusted batches set ``max_records``,
    and ``max_headers`` for all records together. Raises CorruptMessageError, OversizedError.
    """
    if max_records is not None and header.count > max_records:
        raise OversizedError(f"a batch of {header.count} records; at most {max_records} can be read")
    body, at, left = decompress_batch_body(batch, header, max_bytes), 0, header.count
    headers_left = _ANY_HEADERS if max_headers is None else max_headers
    records: list[Record] = []
    while left > _RECORDS_AT_ONCE:
        some, at, headers_left = decode_next_records(body, header, at, _RECORDS_AT_ONCE, left, RAW, headers_left)
        records += some
        left -= _RECORDS_AT_ONCE
    records += decode_next_records(body, header, at, left, left, RAW, headers_left)[0]
    return records


def decompress_batch_body(batch: memoryview, header: BatchHeader, max_bytes: int) -> bytes:
    """The bytes of a batch's records, decompressed. Raises CorruptMessageError, OversizedError."""
    body = batch[HEADER_SIZE : header.size]
    if header.attributes & CODEC_MASK:
        try:
            body = decompress(header.compression_codec, body, max_bytes)
        except DecompressionError as cause:
            raise CorruptMessageError(f"batch at offset {header.base_offset}: {cause}") from cause
    # The smallest record has seven bytes: an impossible count is refused before any record is made.
    if 7 * header.count > len(body):
        raise CorruptMessageError(f"{header.count} records announced in {len(body)} bytes")
    return body.tobytes()


def decode_next_records(
    body: bytes, header: BatchHeader, at: int, count: int, left: int, form: Form, headers_left: int = _ANY_HEADERS
) -> tuple[list[Any], int, int]:
    """Decodes ``count`` of the ``left`` records from byte ``at`` of a body. Raises CorruptMessageError, OversizedError.

    Returns the records, the byte after them, and how many more headers are allowed.
    """
    make, topic, partition = form
    offset, timestamp = header.base_offset, header.base_timestamp
    append_time = header.max_timestamp if header.attributes & LOG_APPEND_TIME else None
    try:
        found = _decode(body, at, count, offset, timestamp, append_time, headers_left, make, topic, partition)
    except IndexError as cause:
        raise CorruptMessageError(f"batch at offset {offset}: a record is cut short") from cause
    if count == left and found[1] != len(body):
        raise CorruptMessageError(f"{len(body) - found[1]} bytes left over after {header.count} records")
    return found


def build_batch(
    records: Sequence[Record],
    *,
    codec: int = 0,
    level: int | None = None,
    base_offset: int | None = None,
    last_offset: int | None = None,
    leader_epoch: int = -1,
    producer_id: int = -1,
    producer_epoch: int = -1,
    base_sequence: int = -1,
    transactional: bool = False,
    control: bool = False,
    append_time_ms: int | None = None,
    delete_horizon_ms: int | None = None,
    max_timestamp: int | None = None,
) -> bytes:
    """One batch of these records, which must be in ascending order of offset.

    The batch spans ``base_offset`` to ``last_offset``, by default those of the records. Compaction passes the offsets
    of the original batch, and may leave no record at all. ``append_time_ms`` gives the batch LogAppendTime;
    ``delete_horizon_ms`` is the time from which its tombstones may be dropped (KIP-534). ``max_timestamp`` is by
    default the highest of the records. Raises ValueError if there are neither records nor offsets.
    """
    if not records and (base_offset is None or last_offset is None):
        raise ValueError("a batch without records needs its base and last offset")
    base = records[0].offset if base_offset is None else base_offset
    last = records[-1].offset if last_offset is None else last_offset
    base_timestamp = records[0].timestamp if records else -1
    if delete_horizon_ms is not None:
        base_timestamp = delete_horizon_ms
    if append_time_ms is not None:
        max_timestamp = append_time_ms
    elif max_timestamp is None:
        max_timestamp = max((record.timestamp for record in records), default=-1)
    attributes = codec
    for bit, wanted in (
        (LOG_APPEND_TIME, append_time_ms is not None),
        (TRANSACTIONAL, transactional),
        (CONTROL, control),
        (DELETE_HORIZON, delete_horizon_ms is not None),
    ):
        if wanted:
            attributes |= bit
    body: Bytes = _encode_records(records, base, base_timestamp)
    if codec:
        body = compress(codec, body, level)
    return new_batch(
        body,
        base_offset=base,
        leader_epoch=leader_epoch,
        attributes=attributes,
        last_offset_delta=last - base,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=base_sequence,
        count=len(records),
    )


def _encode_records(records: Sequence[Record], base_offset: int, base_timestamp: int) -> bytearray:
    body = bytearray()
    part = bytearray()
    for record in records:
        part.clear()
        part.append(0)
        append_zigzag_varint(part, record.timestamp - base_timestamp)
        append_zigzag_varint(part, record.offset - base_offset)
        _put_length_prefixed(part, record.key)
        _put_length_prefixed(part, record.value)
        headers = record.headers
        if headers:
            append_zigzag_varint(part, len(headers))
            for name, content in headers:
                _put_length_prefixed(part, name.encode("utf-8", "surrogateescape"))
                _put_length_prefixed(part, content)
        else:
            part.append(0)
        append_zigzag_varint(body, len(part))
        body += part
    return body


def _put_length_prefixed(out: bytearray, value: bytes | None) -> None:
    if value is None:
        out.append(1)
        return
    size = len(value)
    if size < 64:
        out.append(size << 1)
    else:
        append_zigzag_varint(out, size)
    out += value
