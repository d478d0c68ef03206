"""The loop that encodes a producer's records. ``records.py`` describes their bytes.

Lengths and deltas below 8,192 come from a table of their varints, so an ordinary record costs a few look-ups and one
join instead of a call for each number.

A client loads this module compiled, without the other compiled modules. So it may import none of them, and no constant.
Keys and values have the type Any, because compiled code would refuse what a codec returns in place of bytes.
"""

from __future__ import annotations

from typing import Any, Final


def encode(entries: list[tuple[int, Any, Any, Any]]) -> tuple[bytes, int, int]:
    """(the records' bytes, first timestamp, highest timestamp). An entry is (timestamp in ms, key, value, headers)."""
    base: int = entries[0][0]
    highest = latest = base
    start = b"\0\0"  # a record's attributes, and the time from ``base`` to ``latest``
    table, small = _TABLE, _SMALL
    pieces: list[Any] = []
    for delta, (timestamp, key, value, headers) in enumerate(entries):
        if timestamp != latest:
            latest, since = timestamp, timestamp - base
            start = b"\0" + (table[since] if 0 <= since < small else _compute_varint(since))
            if timestamp > highest:
                highest = timestamp
        number = table[delta] if delta < small else _compute_varint(delta)
        tail = _encode_headers(headers) if headers else b"\0"
        if key is None:
            key_size, key = b"\1", b""
        else:
            size = len(key)
            key_size = table[size] if size < small else _compute_varint(size)
        if value is None:
            value_size, value = b"\1", b""
        else:
            size = len(value)
            value_size = table[size] if size < small else _compute_varint(size)
        head = b"".join([start, number, key_size, key, value_size])  # without the value, which is copied only once
        size = len(head) + len(value) + len(tail)
        # Compiled, four calls take less time than one with a tuple.
        pieces.append(table[size] if size < small else _compute_varint(size))
        pieces.append(head)
        pieces.append(value)
        pieces.append(tail)
    return b"".join(pieces), base, highest


def _encode_headers(headers: Any) -> bytes:
    table, small = _TABLE, _SMALL
    pieces: list[Any] = [_encode_varint(len(headers))]
    for name, content in headers:
        key = name.encode("utf-8", "surrogateescape")
        pieces.append(table[size] if (size := len(key)) < small else _compute_varint(size))
        pieces.append(key)
        if content is None:
            pieces.append(b"\1")
        else:
            pieces.append(table[size] if (size := len(content)) < small else _compute_varint(size))
            pieces.append(content)
    return b"".join(pieces)


def _compute_varint(value: int) -> bytes:
    value = value << 1 if value >= 0 else (-value << 1) - 1
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


_SMALL: Final = 8192
_TABLE: Final[list[bytes]] = [_compute_varint(number) for number in range(_SMALL)]


def _encode_varint(value: int) -> bytes:
    return _TABLE[value] if 0 <= value < _SMALL else _compute_varint(value)
