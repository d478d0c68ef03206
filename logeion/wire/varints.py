"""Variable-length integers: unsigned (lengths, tags) and zigzag (inside record batches)."""

from __future__ import annotations

import struct
from typing import Final

from .errors import CorruptMessageError, MalformedError, TruncatedError

# The most tagged fields of one struct. Kafka's own structs have fewer than ten.
TAGS_MAX: Final = 1_024

_TWO_BYTES: Final = struct.Struct("BB").pack


def encode_uvarint(value: int) -> bytes:
    """The bytes of an unsigned varint, seven bits each, low ones first.

    >>> encode_uvarint(300).hex()
    'ac02'
    """
    if 127 < value < 16_384:
        return _TWO_BYTES(value & 127 | 128, value >> 7)
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def read_multibyte_uvarint(data: memoryview, first: int, at: int) -> tuple[int, int]:
    """The varint whose first byte, above 127, was already read; returns (value, position after it).

    Raises MalformedError for a value above 2^31-1: no length and no tag is larger.
    """
    value, shift = first & 127, 7
    while True:
        byte = data[at]
        at += 1
        value |= (byte & 127) << shift
        if byte < 128:
            break
        shift += 7
        if shift > 28:
            raise MalformedError(f"varint longer than 5 bytes at byte {at}")
    if value > 0x7FFFFFFF:
        raise MalformedError(f"varint of {value} at byte {at}: no length is that long")
    return value, at


def skip_tagged_fields(data: memoryview, count: int, at: int, end: int) -> int:
    """The position after ``count`` tagged fields that the schema does not have (KIP-482: they are skipped)."""
    if count > 127:
        count, at = read_multibyte_uvarint(data, count, at)
    if 2 * count > end - at:
        raise TruncatedError(f"{count} tagged fields announced at byte {at}, {end - at} bytes left")
    if count > TAGS_MAX:
        raise MalformedError(f"{count} tagged fields at byte {at}; {TAGS_MAX} are allowed")
    for _ in range(count):
        tag = data[at]
        at += 1
        if tag > 127:
            tag, at = read_multibyte_uvarint(data, tag, at)
        size = data[at]
        at += 1
        if size > 127:
            size, at = read_multibyte_uvarint(data, size, at)
        if size > end - at:
            raise TruncatedError(f"tagged field {tag} of {size} bytes at byte {at}, {end - at} bytes left")
        at += size
    return at


def append_zigzag_varint(out: bytearray, value: int) -> None:
    """Append a zigzag varint: 0, -1, 1, -2 … become 0, 1, 2, 3 …"""
    value = value << 1 if value >= 0 else (-value << 1) - 1
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)


def read_zigzag_varint(data: bytes | bytearray | memoryview, at: int) -> tuple[int, int]:
    """The zigzag varint at this position and the position after it; at most ten bytes."""
    byte = data[at]
    at += 1
    value = byte & 127
    shift = 7
    while byte > 127:
        if shift > 63:
            raise CorruptMessageError("varint longer than 10 bytes in a record")
        byte = data[at]
        at += 1
        value |= (byte & 127) << shift
        shift += 7
    return (value >> 1) ^ -(value & 1), at
