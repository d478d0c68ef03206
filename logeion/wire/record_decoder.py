"""The one loop that decodes records. ``records.py`` describes their bytes.

A client loads this module compiled, without the other compiled modules. So it may import none of them, and no constant.
"""

from __future__ import annotations

from typing import Any, Final

from .errors import CorruptMessageError, OversizedError

# Nearly all varints of a record have one or two bytes and are not negative. A call for each would double the cost, and
# a table is quicker than shifts. The sum of the bytes' entries is the value of such a varint, and negative for others.
_FIRST: Final[list[int]] = [
    -99_999 if byte & 1 else byte // 2 if byte < 128 else byte // 2 - 128 for byte in range(256)
]
_SECOND: Final[list[int]] = [64 * byte + 64 if byte < 128 else 0 for byte in range(256)]


def decode(
    data: bytes,
    at: int,
    count: int,
    base_offset: int,
    base_timestamp: int,
    append_time: int | None,
    headers_left: int,
    make: Any,
    topic: object,
    partition: object,
) -> tuple[list[Any], int, int]:
    """``count`` records from byte ``at`` on, the byte after them, and how many more headers are allowed.

    A record is ``make(topic, partition, offset, timestamp, key, value, headers)``. If the topic is None, the first two
    arguments are left out. Raises CorruptMessageError, OversizedError, and IndexError if the data is cut short.
    """
    first, second = _FIRST, _SECOND
    records: list[Any] = []
    key: bytes | None
    value: bytes | None
    content: bytes | None
    timestamp: object = base_timestamp if append_time is None else append_time
    last_delta = 0
    for _ in range(count):
        # The length counts from the attributes, which are unused.
        if (size := first[data[at]]) >= 0:
            at += 2
        elif (size := size + second[data[at + 1]]) >= 0:
            at += 3
        else:
            size, at = _read_varint(data, at)
            at += 1
        stop = at + (size - 1)

        if (delta := first[data[at]]) >= 0:
            at += 1
        elif (delta := delta + second[data[at + 1]]) >= 0:
            at += 2
        else:
            delta, at = _read_varint(data, at)
        if delta != last_delta and append_time is None:
            last_delta, timestamp = delta, base_timestamp + delta

        if (delta := first[data[at]]) >= 0:
            at += 1
        elif (delta := delta + second[data[at + 1]]) >= 0:
            at += 2
        else:
            delta, at = _read_varint(data, at)

        if (size := first[byte := data[at]]) >= 0:
            begin = at + 1
            at = begin + size
            key = data[begin:at]
        elif byte == 1:
            key = None
            at += 1
        else:
            key, at = _read_length_prefixed(data, at)

        if (size := first[byte := data[at]]) >= 0:
            begin = at + 1
            at = begin + size
            value = data[begin:at]
        elif (size := size + second[data[at + 1]]) >= 0:
            begin = at + 2
            at = begin + size
            value = data[begin:at]
        elif byte == 1:
            value = None
            at += 1
        else:
            value, at = _read_length_prefixed(data, at)

        headers: list[Any] = []
        if byte := data[at]:
            if (left := first[byte]) >= 0:
                at += 1
            else:
                left, at = _read_varint(data, at)
                if not 0 <= 2 * left <= min(stop, len(data)) - at:
                    raise CorruptMessageError(f"{left} headers announced, {stop - at} bytes left in the record")
            if (headers_left := headers_left - left) < 0:
                raise OversizedError("the batch has more headers than can be read")
            while left:
                left -= 1
                if (size := first[data[at]]) >= 0:
                    begin = at + 1
                    at = begin + size
                    name = data[begin:at]
                else:
                    content, at = _read_length_prefixed(data, at)
                    if content is None:
                        raise CorruptMessageError("a header without a key")
                    name = content
                if (size := first[data[at]]) >= 0:
                    begin = at + 1
                    at = begin + size
                    content = data[begin:at]
                else:
                    content, at = _read_length_prefixed(data, at)
                try:
                    headers.append((name.decode(), content))
                except UnicodeDecodeError:
                    headers.append((name.decode("utf-8", "surrogateescape"), content))
        else:
            at += 1

        if at != stop:
            raise CorruptMessageError(f"record ends at byte {at} instead of {stop}")
        if topic is None:
            records.append(make(base_offset + delta, timestamp, key, value, headers))
        else:
            records.append(make(topic, partition, base_offset + delta, timestamp, key, value, headers))
    if at > len(data):  # the last slice was shorter than its announced size
        raise IndexError
    return records, at, headers_left


def _read_length_prefixed(data: bytes, at: int) -> tuple[bytes | None, int]:
    if (size := _FIRST[data[at]]) < 0 and data[at] > 127 and (size := size + _SECOND[data[at + 1]]) >= 0:
        at += 2
    else:
        size, at = _read_varint(data, at)
        if size < 0:
            return None, at
        if size > len(data):
            raise IndexError
    return data[at : at + size], at + size


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    """``varints.read_zigzag_varint``, whose module is compiled."""
    value = shift = 0
    while (byte := data[at]) > 127:
        if shift > 56:
            raise CorruptMessageError("varint longer than 10 bytes in a record")
        value |= (byte & 127) << shift
        shift += 7
        at += 1
    value |= byte << shift
    return (value >> 1) ^ -(value & 1), at + 1
