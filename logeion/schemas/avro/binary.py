"""Avro's binary encoding of the types without parts. ``reading.py`` and ``writing.py`` build on it. Pure.

A reader takes the bytes and a position, returns a value and the next position, and raises PayloadError. A writer
appends to a buffer, and raises TypeError or ValueError.
"""

from __future__ import annotations

import operator
import struct
from collections.abc import Callable, Collection
from numbers import Real
from typing import Any

from ..errors import PayloadError

Read = Callable[[bytes, int], tuple[Any, int]]
Write = Callable[[bytearray, Any], None]

FLOAT, _DOUBLE = struct.Struct("<f"), struct.Struct("<d")
_IN_ONE_BYTE = [(byte >> 1) ^ -(byte & 1) for byte in range(0x80)]


def read_whole_payload(read: Read, data: bytes) -> Any:
    value, end = read(data, 0)
    if end < len(data):
        raise PayloadError(f"{len(data) - end:,} bytes are left after the schema's last field")
    return value


def _truncated_error(size: int, data: bytes, at: int) -> PayloadError:
    return PayloadError(f"{size:,} bytes are needed, and {len(data) - at:,} are left")


def read_long(data: bytes, at: int) -> tuple[int, int]:
    try:
        byte = data[at]
        if byte < 0x80:
            return _IN_ONE_BYTE[byte], at + 1
        zigzag, shift = byte & 0x7F, 7
        while byte > 0x7F:
            at += 1
            byte = data[at]
            if shift == 63 and byte > 1:
                raise PayloadError("a number has more than 64 bits")
            zigzag |= (byte & 0x7F) << shift
            shift += 7
    except IndexError:
        raise PayloadError("the payload ends too early") from None
    return (zigzag >> 1) ^ -(zigzag & 1), at + 1


def read_union_or_enum_index(count: int, what: str, data: bytes, at: int) -> tuple[int, int]:
    """The index of a union's branch or of an enum's symbol."""
    index, at = read_long(data, at)
    if not 0 <= index < count:
        raise PayloadError(f"there is no {what} number {index}; the schema has {count}")
    return index, at


def read_fixed(size: int, data: bytes, at: int) -> tuple[bytes, int]:
    if not 0 <= size <= len(data) - at:
        raise _truncated_error(size, data, at)
    return data[at : at + size], at + size


def _read_bytes(data: bytes, at: int) -> tuple[bytes, int]:
    size, at = read_long(data, at)
    return read_fixed(size, data, at)


def read_string(data: bytes, at: int) -> tuple[str, int]:
    try:
        first = data[at]
        end = at + 1 + (first >> 1)
        if first & 0x81 or end > len(data):  # not the usual length in one byte
            content, end = _read_bytes(data, at)
            return content.decode(), end
        return data[at + 1 : end].decode(), end
    except IndexError:
        raise PayloadError("the payload ends too early") from None
    except UnicodeDecodeError:
        raise PayloadError("the string is not UTF-8") from None


def _read_boolean(data: bytes, at: int) -> tuple[bool, int]:
    if at >= len(data):
        raise _truncated_error(1, data, at)
    if data[at] > 1:
        raise PayloadError(f"the byte {data[at]} is no boolean")
    return data[at] == 1, at + 1


def _make_float_reader(layout: struct.Struct) -> Read:
    unpack, size = layout.unpack_from, layout.size

    def read_float(data: bytes, at: int) -> tuple[float, int]:
        try:
            return unpack(data, at)[0], at + size
        except struct.error:
            raise _truncated_error(size, data, at) from None

    return read_float


def read_doubles(data: bytes, at: int, count: int, items: list[Any]) -> int:
    """Reads all items of a block in one call."""
    content, at = read_fixed(8 * count, data, at)
    items += struct.unpack(f"<{count}d", content)
    return at


READERS: dict[str, Read] = {
    "null": lambda data, at: (None, at),
    "boolean": _read_boolean,
    "int": read_long,
    "long": read_long,
    "float": _make_float_reader(FLOAT),
    "double": _make_float_reader(_DOUBLE),
    "bytes": _read_bytes,
    "string": read_string,
}


def wrong_type_error(expected: str, value: object) -> TypeError:
    return TypeError(f"expected {expected}, not {type(value).__name__}")


def _write_null(out: bytearray, value: object) -> None:
    if value is not None:
        raise wrong_type_error("None", value)


def _write_boolean(out: bytearray, value: object) -> None:
    if value is not True and value is not False:
        raise wrong_type_error("bool", value)
    out.append(value)


def write_long(out: bytearray, value: Any) -> None:
    if type(value) is not int:
        if isinstance(value, bool) or not hasattr(value, "__index__"):
            raise wrong_type_error("int", value)
        value = operator.index(value)
    if 0 <= value < 64:
        out.append(value << 1)
        return
    if not -0x8000000000000000 <= value <= 0x7FFFFFFFFFFFFFFF:
        raise ValueError("the number does not fit into 64 bits")
    zigzag = (value << 1) ^ (value >> 63)
    while zigzag > 0x7F:
        out.append(zigzag & 0x7F | 0x80)
        zigzag >>= 7
    out.append(zigzag)


def write_double(out: bytearray, value: Any) -> None:
    if type(value) is not float:
        if isinstance(value, bool) or not isinstance(value, Real):
            raise wrong_type_error("float", value)
        try:
            value = float(value)
        except OverflowError as cause:
            raise ValueError(str(cause)) from None
    out += _DOUBLE.pack(value)


def _write_bytes(out: bytearray, value: Any) -> None:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise wrong_type_error("bytes", value)
    data = bytes(value)
    write_long(out, len(data))
    out += data


def write_string(out: bytearray, value: Any) -> None:
    if not isinstance(value, str):
        raise wrong_type_error("str", value)
    data = value.encode()
    if (size := len(data)) < 64:
        out.append(size << 1)
    else:
        write_long(out, size)
    out += data


def try_write_doubles(out: bytearray, items: Collection[Any]) -> bool:
    """Writes all items in one call, or returns False if one of them is not a float."""
    if set(map(type, items)) != {float}:
        return False
    out += struct.pack(f"<{len(items)}d", *items)
    return True


WRITERS: dict[str, Write] = {
    "null": _write_null,
    "boolean": _write_boolean,
    "int": write_long,
    "long": write_long,
    "float": lambda out, value: out.extend(FLOAT.pack(value)),
    "double": write_double,
    "bytes": _write_bytes,
    "string": write_string,
}


def encode_primitive(kind: str, value: Any) -> bytes:
    """One value of a primitive type."""
    out = bytearray()
    WRITERS[kind](out, value)
    return bytes(out)


def encode_array_or_map(items: list[bytes]) -> bytes:
    """An array or a map, from its encoded items."""
    return encode_primitive("long", len(items)) + b"".join(items) + b"\0" if items else b"\0"
