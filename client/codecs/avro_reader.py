"""Reads Avro's binary form into objects, from any schema that resolves to the objects' shape. Pure.

A reader is made once for each writer's schema. A part without a shape is skipped. A part that does not resolve
fails only the records that use it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any
from uuid import UUID

from logeion.schemas.avro.binary import (
    READERS,
    Read,
    make_block_reader,
    read_doubles,
    read_fixed,
    read_string,
    read_union_or_enum_index,
    read_whole_payload,
)
from logeion.schemas.avro.logical import TO_TIME, Convert, bytes_to_decimal
from logeion.schemas.avro.types import Type
from logeion.schemas.errors import PayloadError

from .shapes import Array, Branch, Choice, Enum, Map, Record, Scalar, Shape

# Records that take no bytes may be nested so that a small schema stands for billions of values.
VALUES_WITHOUT_BYTES_MAX = 100


def build_decoder(written: Type, shape: Shape) -> Callable[[bytes], Any]:
    """A function from the bytes of the ``written`` type to an object. The function raises ValueError."""
    read = Readers().build_reader(written, shape)

    def decode(data: bytes) -> Any:
        try:
            return read_whole_payload(read, data)
        except RecursionError:
            raise ValueError("the data is nested too deeply") from None
        except (PayloadError, TypeError, ArithmeticError) as cause:
            raise ValueError(str(cause)) from cause

    return decode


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


def _primitive_reader(written: Type) -> Read:
    """The reader of a type without parts. An enum gives its symbol."""
    if written.kind == "enum":
        return index_dispatch_reader([_constant_reader(symbol) for symbol in written.symbols], "symbol")
    return partial(read_fixed, written.size) if written.kind == "fixed" else READERS[written.kind]


def _constant_reader(value: object) -> Read:
    return lambda data, at: (value, at)


def failing_reader(reason: str) -> Read:
    def read(data: bytes, at: int) -> tuple[Any, int]:
        raise ValueError(reason)

    return read


def converting_reader(plain: Read, convert: Convert | None) -> Read:
    if convert is None:
        return plain

    def read(data: bytes, at: int) -> tuple[Any, int]:
        value, at = plain(data, at)
        return convert(value), at

    return read


def index_dispatch_reader(readers: list[Read], what: str) -> Read:
    """Reads the index of a branch or symbol, and continues with the reader at that index."""

    def read(data: bytes, at: int) -> tuple[Any, int]:
        index, at = read_union_or_enum_index(len(readers), what, data, at)
        return readers[index](data, at)

    return read


def array_reader(read_item: Read) -> Read:
    def read_items(data: bytes, at: int, count: int, items: list[Any]) -> int:
        for _ in range(count):
            item, end = read_item(data, at)
            if end == at:  # a few bytes could claim any number of such items
                raise ValueError("an array has items that hold no data")
            items.append(item)
            at = end
        return at

    return make_block_reader(read_doubles if read_item is READERS["double"] else read_items)


def _map_reader(read_item: Read) -> Read:
    def read(data: bytes, at: int) -> tuple[tuple[str, Any], int]:
        key, at = read_string(data, at)
        item, at = read_item(data, at)
        return (key, item), at

    return converting_reader(array_reader(read), dict)


def _logical_type_converter(written: Type, shape: Scalar) -> Convert | None:
    """Converts a plain value to the logical type of ``shape``, by the writer's unit or scale. None if types differ."""
    base, logical = written.kind, str(written.properties.get("logicalType", ""))
    if shape.logical == "uuid":
        if (base, logical) == ("fixed", "uuid"):
            return lambda data: UUID(bytes=data)
        return UUID if base == "string" else None
    if shape.logical == "decimal":
        scale = written.properties.get("scale", 0)
        fits = logical == "decimal" and base in ("bytes", "fixed") and type(scale) is int
        return partial(bytes_to_decimal, scale) if fits else None
    fits = base in ("int", "long") and logical.rpartition("-")[0] == shape.logical.rpartition("-")[0]
    return TO_TIME.get(logical) if fits else None


def _scalar_reader(written: Type, shape: Scalar) -> Read | None:
    base = written.kind
    if shape.logical:
        convert = _logical_type_converter(written, shape)
        return None if convert is None else converting_reader(_primitive_reader(written), convert)
    if base != shape.avro and (base, shape.avro) not in _PROMOTIONS:
        return None

    def check_literal_choice(value: Any) -> Any:
        if value not in shape.choices:
            raise ValueError(f"{value!r} is not one of {', '.join(map(repr, shape.choices))}")
        return value

    read = converting_reader(_primitive_reader(written), _PROMOTIONS.get((base, shape.avro)))
    return converting_reader(read, check_literal_choice if shape.choices else shape.kind if shape.is_text else None)


def _enum_reader(written: Type, shape: Enum) -> Read:
    members = [shape.members.get(symbol, shape.members.get(shape.default or "")) for symbol in written.symbols]
    readers = [
        failing_reader(f"{shape.kind.__name__} has no member for {symbol!r}: add it, or a member called UNKNOWN")
        if member is None
        else _constant_reader(member)
        for symbol, member in zip(written.symbols, members, strict=True)
    ]
    return index_dispatch_reader(readers, "symbol")


def _union_branch_sort_key(written: Type, branch: Branch) -> tuple[bool, bool]:
    """Sorts the branches of a union: one of the writer's own type comes before one that the value is converted to."""
    own = written.branch_name
    if isinstance(branch, Scalar):
        same = own == branch.avro or (own, branch.avro) == ("int", "long")
        return not (branch.logical and "logicalType" in written.properties), not same
    return False, own != branch.avro


class Readers:
    """Makes the readers for one writer's schema. The reader of a record is made once, so it may call itself."""

    def __init__(self) -> None:
        self._records: dict[tuple[str, Record | None], Read] = {}
        self._counted: dict[Type, int] = {}

    def _count_zero_byte_values(self, written: Type) -> int:
        """How many values make up a type that takes no bytes; 0 for any other type."""
        if written.kind != "record":
            return int(written.kind == "null" or (written.kind == "fixed" and not written.size))
        if written not in self._counted:
            self._counted[written] = 0  # for a record that contains itself
            counts = [self._count_zero_byte_values(field.type) for field in written.fields.values()]
            self._counted[written] = 1 + sum(counts) if all(counts) else 0
        return self._counted[written]

    def build_reader(self, written: Type, shape: Shape | None) -> Read:
        if written.kind == "union":
            return index_dispatch_reader([self.build_reader(branch, shape) for branch in written.inner], "branch")
        if shape is None:
            return self._skipping_reader(written)
        branches = shape.branches if isinstance(shape, Choice) else [shape]
        for branch in sorted(branches, key=lambda branch: _union_branch_sort_key(written, branch)):
            if (read := self._resolving_reader(written, branch)) is not None:
                return read
        wanted = " or ".join(branch.kind.__name__ for branch in branches)
        if written.kind in ("record", "enum") and any(isinstance(each, Record | Enum) for each in branches):
            remedy = f"if the class is meant, give it __avro_name__ = {written.name!r}"
            return failing_reader(f"the writer's {written.kind} {written.name} is no {wanted}; {remedy}")
        given = written.properties.get("logicalType", written.kind)
        return failing_reader(f"the writer's {given} cannot be read as {wanted}")

    def find_matching_branch(self, written: Type, shape: Shape) -> Branch | None:
        """The branch as which ``build_reader`` reads a type that is no union."""
        branches = shape.branches if isinstance(shape, Choice) else [shape]
        closest = sorted(branches, key=lambda branch: _union_branch_sort_key(written, branch))
        return next((branch for branch in closest if self._resolving_reader(written, branch) is not None), None)

    def _skipping_reader(self, written: Type) -> Read:
        match written.kind:
            case "record":
                return self._record_reader(written, None)
            case "array":
                return array_reader(self.build_reader(written.inner[0], None))
            case "map":
                return _map_reader(self.build_reader(written.inner[0], None))
        return _primitive_reader(written)

    def _resolving_reader(self, written: Type, shape: Branch) -> Read | None:
        # As in Avro's specification, names are compared without their namespaces.
        same_name = written.short_name == shape.avro.rpartition(".")[2]
        match shape, written.kind:
            case Scalar() as scalar, _:
                return _scalar_reader(written, scalar)
            case Enum() as members, "enum" if same_name:
                return _enum_reader(written, members)
            case Record() as record, "record" if same_name:
                return self._record_reader(written, record)
            case Array(kind, item), "array":
                return converting_reader(
                    array_reader(self.build_reader(written.inner[0], item)), None if kind is list else kind
                )
            case Map(item), "map":
                return _map_reader(self.build_reader(written.inner[0], item))
        return None

    def _record_reader(self, written: Type, shape: Record | None) -> Read:
        if (known := self._records.get((written.name, shape))) is not None:
            return known
        if self._count_zero_byte_values(written) > VALUES_WITHOUT_BYTES_MAX and shape is not None:
            return failing_reader(f"the writer's {written.name} has too many values that hold no data")
        wanted = {}
        for field in shape.fields if shape is not None else ():
            name = next((name for name in (field.name, *field.aliases) if name in written.fields), None)
            if name is not None:
                wanted[name] = field
            elif not field.optional:
                return failing_reader(f"the writer's {written.name} has no {field.name}: give that field a default")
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
                fields.append((found.attribute, self.build_reader(inner.type, found.shape)))
            elif not self._count_zero_byte_values(inner.type):
                fields.append(("", self.build_reader(inner.type, None)))
        return read
