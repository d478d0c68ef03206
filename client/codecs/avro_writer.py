"""Writes objects in Avro's binary form, by one function for each part of a shape. Pure."""

from __future__ import annotations

import functools
import operator
import struct
from array import array
from collections.abc import Callable, Collection, Mapping
from datetime import date, datetime
from numbers import Real
from typing import Any

from logeion.wire.varints import uvarint

from .logical import to_plain
from .shapes import Array, Choice, Enum, Map, Record, Scalar, Shape

Write = Callable[[bytearray, Any], None]
_pack_double = struct.Struct("<d").pack


def encoder(shape: Shape) -> Callable[[Any], bytes]:
    """A function from an object to its bytes. It raises TypeError or ValueError, which name the field."""
    write = _writer(shape, {})

    def encode(value: Any) -> bytes:
        out = bytearray()
        try:
            write(out, value)
        except RecursionError:
            raise ValueError("the object is nested too deeply, or contains itself") from None
        return bytes(out)

    return encode


def _wrong(expected: str, value: object) -> TypeError:
    return TypeError(f"expected {expected}, not {type(value).__name__}")


def _null(out: bytearray, value: object) -> None:
    if value is not None:
        raise _wrong("None", value)


def _boolean(out: bytearray, value: object) -> None:
    if value is not True and value is not False:
        raise _wrong("bool", value)
    out.append(value)


def _long(out: bytearray, value: Any) -> None:
    if type(value) is not int:
        if isinstance(value, bool) or not hasattr(value, "__index__"):
            raise _wrong("int", value)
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


def _double(out: bytearray, value: Any) -> None:
    if type(value) is not float:
        if isinstance(value, bool) or not isinstance(value, Real):
            raise _wrong("float", value)
        try:
            value = float(value)
        except OverflowError as cause:
            raise ValueError(str(cause)) from None
    out += _pack_double(value)


def _bytes(out: bytearray, value: Any) -> None:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _wrong("bytes", value)
    data = bytes(value)
    _long(out, len(data))
    out += data


def _string(out: bytearray, value: Any) -> None:
    if not isinstance(value, str):
        raise _wrong("str", value)
    data = value.encode()
    if (size := len(data)) < 64:
        out.append(size << 1)
    else:
        _long(out, size)
    out += data


_PLAIN: dict[str, Write] = {
    "null": _null,
    "boolean": _boolean,
    "int": _long,
    "long": _long,
    "double": _double,
    "bytes": _bytes,
    "string": _string,
}


def _writer(shape: Shape, records: dict[Record, Write]) -> Write:
    match shape:
        case Scalar():
            return _scalar(shape)
        case Enum():
            return _enum(shape)
        case Array():
            return _array(_writer(shape.item, records))
        case Map():
            return _map(_writer(shape.item, records))
        case Choice():
            return _choice(shape, [_writer(branch, records) for branch in shape.branches])
        case Record():
            return records.get(shape) or _record(shape, records)


def _scalar(shape: Scalar) -> Write:
    plain, kind = _PLAIN[shape.avro], shape.kind

    def write_choice(out: bytearray, value: Any) -> None:
        if value not in shape.choices:
            raise ValueError(f"{value!r} is not one of {', '.join(map(repr, shape.choices))}")
        plain(out, value)

    if shape.is_text:
        return lambda out, value: plain(out, str(value) if isinstance(value, kind) else value)
    if not shape.logical:
        return write_choice if shape.choices else plain
    convert = to_plain(shape)

    def write_logical(out: bytearray, value: Any) -> None:
        if not isinstance(value, kind) or (kind is date and isinstance(value, datetime)):
            raise _wrong(kind.__name__, value)
        plain(out, convert(value))

    return write_logical


def _enum(shape: Enum) -> Write:
    members = list(shape.members.values())
    numbers: dict[object, int] = {member: number for number, member in enumerate(members)}

    def write(out: bytearray, value: Any) -> None:
        # A pydantic model may hold a member's value in place of the member.
        _long(out, numbers[value if type(value) is shape.kind else shape.kind(value)])

    return write


def _doubles(out: bytearray, items: Collection[Any]) -> bool:
    if set(map(type, items)) != {float}:
        return False
    out += struct.pack(f"<{len(items)}d", *items)
    return True


def _longs(out: bytearray, items: Collection[Any]) -> bool:
    if set(map(type, items)) != {int}:
        return False
    try:
        array("q", items)
    except OverflowError:
        return False
    continued, last = _pairs()
    parts = []
    for value in items:
        if value > 0x1FFF:  # the same as below, with one large number less
            parts.append(continued[2 * (value & 0x1FFF)])
            rest = value >> 13
        else:
            rest = 2 * value if value >= 0 else -2 * value - 1
        while rest > 0x3FFF:
            parts.append(continued[rest & 0x3FFF])
            rest >>= 14
        parts.append(last[rest])
    out += b"".join(parts)
    return True


@functools.cache
def _pairs() -> tuple[list[bytes], list[bytes]]:
    """The bytes for each 14 bits of a number: if more bits follow, and if none do."""
    continued = [bytes((bits & 0x7F | 0x80, bits >> 7 | 0x80)) for bits in range(1 << 14)]
    return continued, [uvarint(bits) for bits in range(1 << 14)]


def _array(write_item: Write) -> Write:
    # A call for each number would take most of the time. These return False for items that need a closer look.
    at_once = _doubles if write_item is _double else _longs if write_item is _long else None

    def write(out: bytearray, items: Any) -> None:
        if not isinstance(items, (list, tuple, set, frozenset)):
            raise _wrong("a list", items)
        if items:
            _long(out, len(items))
            if at_once is None or not at_once(out, items):
                for item in items:
                    write_item(out, item)
        out.append(0)

    return write


def _map(write_item: Write) -> Write:
    def write(out: bytearray, items: Any) -> None:
        if type(items) is not dict and not isinstance(items, Mapping):
            raise _wrong("a dict", items)
        if items:
            _long(out, len(items))
            for key, item in items.items():
                _string(out, key)
                write_item(out, item)
        out.append(0)

    return write


def _choice(shape: Choice, writers: list[Write]) -> Write:
    numbers = {branch.kind: number for number, branch in enumerate(shape.branches)}

    def write(out: bytearray, value: Any) -> None:
        number = numbers.get(type(value))
        if number is None and (number := shape.index_of(value)) is None:
            raise _wrong(" or ".join(kind.__name__ for kind in numbers), value)
        _long(out, number)
        writers[number](out, value)

    return write


def _record(shape: Record, records: dict[Record, Write]) -> Write:
    kind = shape.kind
    fields: list[tuple[str, Write]] = []

    def write(out: bytearray, value: Any) -> None:
        if not isinstance(value, kind):
            raise _wrong(kind.__name__, value)
        for attribute, write_field in fields:
            try:
                write_field(out, getattr(value, attribute))
            except (TypeError, ValueError) as cause:
                error = TypeError if isinstance(cause, TypeError) else ValueError
                raise error(f"{kind.__name__}.{attribute}: {cause}") from None

    records[shape] = write  # before the fields, which may contain this record
    fields += [(field.attribute, _writer(field.shape, records)) for field in shape.fields]
    return write
