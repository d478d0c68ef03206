"""Reads Avro's binary form into objects, from any schema that resolves to the objects' shape. Pure.

A reader is made once for each writer's schema. It takes the bytes and a position, and returns a value and the next
position. A part without a shape is only passed over. A part that does not resolve fails only the records that use it.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Callable
from typing import Any

from logeion.schemas.avro.types import Type

from .logical import Convert, from_plain
from .shapes import Array, Branch, Choice, Enum, Map, Record, Scalar, Shape

Read = Callable[[bytes, int], tuple[Any, int]]
# Records that take no bytes may be nested so that a small schema stands for billions of values.
VALUES_WITHOUT_BYTES_MAX = 100
_IN_ONE_BYTE = [(byte >> 1) ^ -(byte & 1) for byte in range(0x80)]
_unpack_float, _unpack_double = struct.Struct("<f").unpack_from, struct.Struct("<d").unpack_from


def decoder(written: Type, shape: Shape) -> Callable[[bytes], Any]:
    """A function from the bytes of the ``written`` type to an object. The function raises ValueError."""
    read = Readers().of(written, shape)

    def decode(data: bytes) -> Any:
        try:
            value, end = read(data, 0)
        except (IndexError, struct.error):
            raise ValueError("the data ends before its last field") from None
        except RecursionError:
            raise ValueError("the data is nested too deeply") from None
        except (TypeError, ArithmeticError) as cause:
            raise ValueError(str(cause)) from cause
        if end != len(data):
            raise ValueError(f"{len(data) - end} bytes follow the last field")
        return value

    return decode


def _long(data: bytes, at: int) -> tuple[int, int]:
    byte = data[at]
    if byte < 0x80:
        return _IN_ONE_BYTE[byte], at + 1
    zigzag, shift = byte & 0x7F, 7
    while byte > 0x7F:
        if shift > 63:
            raise ValueError("a number has more than 64 bits")
        at += 1
        byte = data[at]
        zigzag |= (byte & 0x7F) << shift
        shift += 7
    return (zigzag >> 1) ^ -(zigzag & 1), at + 1


def _bytes(data: bytes, at: int) -> tuple[bytes, int]:
    size, at = _long(data, at)
    if not 0 <= size <= len(data) - at:
        raise IndexError
    return data[at : at + size], at + size


def _string(data: bytes, at: int) -> tuple[str, int]:
    first = data[at]
    end = at + 1 + (first >> 1)
    if first & 0x81 or end > len(data):  # not the usual length in one byte
        content, end = _bytes(data, at)
        return content.decode(), end
    return data[at + 1 : end].decode(), end


def _boolean(data: bytes, at: int) -> tuple[bool, int]:
    if data[at] > 1:
        raise ValueError(f"{data[at]} is not a boolean")
    return data[at] == 1, at + 1


PLAIN: dict[str, Read] = {
    "null": lambda data, at: (None, at),
    "boolean": _boolean,
    "int": _long,
    "long": _long,
    "float": lambda data, at: (_unpack_float(data, at)[0], at + 4),
    "double": lambda data, at: (_unpack_double(data, at)[0], at + 8),
    "bytes": _bytes,
    "string": _string,
}
# (the writer's type, the class's type) -> what converts the value, or None if it can stay.
_PROMOTIONS: dict[tuple[str, str], Convert | None] = {
    ("int", "long"): None,
    ("float", "double"): None,
    ("fixed", "bytes"): None,
    ("int", "double"): float,
    ("long", "double"): float,
    ("string", "bytes"): str.encode,
    ("bytes", "string"): bytes.decode,
    ("enum", "string"): None,
}


def _plain(written: Type) -> Read:
    """The reader of a type without parts. An enum gives its symbol."""
    if written.kind == "enum":
        return numbered([_constant(symbol) for symbol in written.symbols], f"{written.name} has no symbol")
    if written.kind != "fixed":
        return PLAIN[written.kind]
    size = written.size

    def read(data: bytes, at: int) -> tuple[bytes, int]:
        if not 0 <= size <= len(data) - at:
            raise IndexError
        return data[at : at + size], at + size

    return read


def _constant(value: object) -> Read:
    return lambda data, at: (value, at)


def refusing(reason: str) -> Read:
    def read(data: bytes, at: int) -> tuple[Any, int]:
        raise ValueError(reason)

    return read


def converted(plain: Read, convert: Convert | None) -> Read:
    if convert is None:
        return plain

    def read(data: bytes, at: int) -> tuple[Any, int]:
        value, at = plain(data, at)
        return convert(value), at

    return read


def numbered(readers: list[Read], lacks: str) -> Read:
    """Reads a number, and goes on with the reader of that number."""

    def read(data: bytes, at: int) -> tuple[Any, int]:
        number, at = _long(data, at)
        if not 0 <= number < len(readers):
            raise ValueError(f"{lacks} {number}")
        return readers[number](data, at)

    return read


def _doubles(data: bytes, at: int, count: int, items: list[Any]) -> int:
    if 8 * count > len(data) - at:
        raise IndexError
    items += struct.unpack_from(f"<{count}d", data, at)
    return at + 8 * count


@functools.cache
def _first_place() -> Any:
    """The table for a number's first byte: the worth of each byte, then the next byte's table and the size so far.

    A look-up takes less time than a shift. There is no table for an eleventh byte.
    """
    place: Any = None
    for size in range(10, 0, -1):
        place = [*((byte & 0x7F) << 7 * (size - 1) for byte in range(256)), place, size]
    return place


def _longs(data: bytes, at: int, count: int, items: list[Any]) -> int:
    place = first = _first_place()
    zigzag = 0
    for byte in data[at : at + 10 * count]:
        zigzag += place[byte]
        if byte > 0x7F:
            place = place[256]
            if place is None:
                raise ValueError("a number has more than 64 bits")
            continue
        items.append(~(zigzag >> 1) if zigzag & 1 else zigzag >> 1)
        size: int = place[257]
        at += size
        count -= 1
        if not count:
            return at
        place, zigzag = first, 0
    raise IndexError


def blocks(read_item: Read) -> Read:
    # A call for each number would take most of the time. These add a block's items, and return the next position.
    at_once = _doubles if read_item is PLAIN["double"] else _longs if read_item is _long else None

    def read(data: bytes, at: int) -> tuple[list[Any], int]:
        items: list[Any] = []
        while data[at]:
            count, at = _long(data, at)
            if count < 0:  # the block's size in bytes follows
                count, at = -count, _long(data, at)[1]
            if not count:
                raise ValueError("the end of an array has more than one byte")
            if at_once is not None:
                at = at_once(data, at, count, items)
                continue
            for _ in range(count):
                item, end = read_item(data, at)
                if end == at:  # a few bytes could claim any number of such items
                    raise ValueError("an array has items that hold no data")
                items.append(item)
                at = end
        return items, at + 1

    return read


def _entries(read_item: Read) -> Read:
    def read(data: bytes, at: int) -> tuple[tuple[str, Any], int]:
        key, at = _string(data, at)
        item, at = read_item(data, at)
        return (key, item), at

    return converted(blocks(read), dict)


def _scalar(written: Type, shape: Scalar) -> Read | None:
    base = written.kind
    if shape.logical:
        convert = from_plain(written, shape)
        return None if convert is None else converted(_plain(written), convert)
    if base != shape.avro and (base, shape.avro) not in _PROMOTIONS:
        return None

    def chosen(value: Any) -> Any:
        if value not in shape.choices:
            raise ValueError(f"{value!r} is not one of {', '.join(map(repr, shape.choices))}")
        return value

    read = converted(_plain(written), _PROMOTIONS.get((base, shape.avro)))
    return converted(read, chosen if shape.choices else shape.kind if shape.is_text else None)


def _enum(written: Type, shape: Enum) -> Read:
    members = [shape.members.get(symbol, shape.members.get(shape.default or "")) for symbol in written.symbols]
    readers = [
        refusing(f"{shape.kind.__name__} has no member for {symbol!r}: add it, or a member called UNKNOWN")
        if member is None
        else _constant(member)
        for symbol, member in zip(written.symbols, members, strict=True)
    ]
    return numbered(readers, f"{written.name} has no symbol")


def _closeness(written: Type, branch: Branch) -> tuple[bool, bool]:
    """Sorts the branches of a union: one of the writer's own type comes before one that the value is converted to."""
    own = written.label
    if isinstance(branch, Scalar):
        same = own == branch.avro or (own, branch.avro) == ("int", "long")
        return not (branch.logical and "logicalType" in written.properties), not same
    return False, own != branch.avro


class Readers:
    """Makes the readers for one writer's schema. The reader of a record is made once, so it may call itself."""

    def __init__(self) -> None:
        self._records: dict[tuple[str, Record | None], Read] = {}
        self._counted: dict[Type, int] = {}

    def _values_without_bytes(self, written: Type) -> int:
        """How many values make up a type that takes no bytes; 0 for any other type."""
        if written.kind != "record":
            return int(written.kind == "null" or (written.kind == "fixed" and not written.size))
        if written not in self._counted:
            self._counted[written] = 0  # for a record that contains itself
            counts = [self._values_without_bytes(field.type) for field in written.fields.values()]
            self._counted[written] = 1 + sum(counts) if all(counts) else 0
        return self._counted[written]

    def of(self, written: Type, shape: Shape | None) -> Read:
        if written.kind == "union":
            return numbered([self.of(branch, shape) for branch in written.inner], "the union has no branch")
        if shape is None:
            return self._passing(written)
        branches = shape.branches if isinstance(shape, Choice) else [shape]
        for branch in sorted(branches, key=lambda branch: _closeness(written, branch)):
            if (read := self._resolved(written, branch)) is not None:
                return read
        wanted = " or ".join(branch.kind.__name__ for branch in branches)
        if written.kind in ("record", "enum") and any(isinstance(each, Record | Enum) for each in branches):
            remedy = f"if the class is meant, give it __avro_name__ = {written.name!r}"
            return refusing(f"the writer's {written.kind} {written.name} is no {wanted}; {remedy}")
        given = written.properties.get("logicalType", written.kind)
        return refusing(f"the writer's {given} cannot be read as {wanted}")

    def branch_for(self, written: Type, shape: Shape) -> Branch | None:
        """The branch as which ``of`` reads a type that is no union."""
        branches = shape.branches if isinstance(shape, Choice) else [shape]
        closest = sorted(branches, key=lambda branch: _closeness(written, branch))
        return next((branch for branch in closest if self._resolved(written, branch) is not None), None)

    def _passing(self, written: Type) -> Read:
        match written.kind:
            case "record":
                return self._record(written, None)
            case "array":
                return blocks(self.of(written.inner[0], None))
            case "map":
                return _entries(self.of(written.inner[0], None))
        return _plain(written)

    def _resolved(self, written: Type, shape: Branch) -> Read | None:
        # As in Avro's specification, names are compared without their namespaces.
        same_name = written.short_name == shape.avro.rpartition(".")[2]
        match shape, written.kind:
            case Scalar() as scalar, _:
                return _scalar(written, scalar)
            case Enum() as members, "enum" if same_name:
                return _enum(written, members)
            case Record() as record, "record" if same_name:
                return self._record(written, record)
            case Array(kind, item), "array":
                return converted(blocks(self.of(written.inner[0], item)), None if kind is list else kind)
            case Map(item), "map":
                return _entries(self.of(written.inner[0], item))
        return None

    def _record(self, written: Type, shape: Record | None) -> Read:
        if (known := self._records.get((written.name, shape))) is not None:
            return known
        if self._values_without_bytes(written) > VALUES_WITHOUT_BYTES_MAX and shape is not None:
            return refusing(f"the writer's {written.name} has too many values that hold no data")
        wanted = {}
        for field in shape.fields if shape is not None else ():
            name = next((name for name in (field.name, *field.aliases) if name in written.fields), None)
            if name is not None:
                wanted[name] = field
            elif not field.optional:
                return refusing(f"the writer's {written.name} has no {field.name}: give that field a default")
        make = dict if shape is None else shape.make
        fields: list[tuple[str, Read]] = []

        def read(data: bytes, at: int) -> tuple[Any, int]:
            values = {}
            for attribute, read_field in fields:
                try:
                    values[attribute], at = read_field(data, at)
                except ValueError as cause:
                    raise ValueError(f"{written.name}.{attribute or '…'}: {cause}") from None
            values.pop("", None)
            return make(**values), at

        self._records[written.name, shape] = read
        for name, inner in written.fields.items():
            found = wanted.get(name)
            if found is not None:
                fields.append((found.attribute, self.of(inner.type, found.shape)))
            elif not self._values_without_bytes(inner.type):
                fields.append(("", self.of(inner.type, None)))
        return read
