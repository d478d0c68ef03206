"""Writes objects in Avro's binary form, by one function for each part of a shape. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import date, datetime
from functools import partial
from typing import Any

from logeion.schemas.avro.binary import (
    WRITERS,
    Write,
    try_write_doubles,
    write_double,
    write_long,
    write_string,
    wrong_type_error,
)
from logeion.schemas.avro.logical import FROM_TIME, Convert, decimal_to_bytes

from .shapes import Array, Choice, Enum, Map, Record, Scalar, Shape


def build_encoder(shape: Shape) -> Callable[[Any], bytes]:
    """A function from an object to its bytes. It raises TypeError or ValueError, which name the field."""
    write = _build_writer(shape, {})

    def encode(value: Any) -> bytes:
        out = bytearray()
        try:
            write(out, value)
        except RecursionError:
            raise ValueError("the object is nested too deeply, or contains itself") from None
        return bytes(out)

    return encode


def _build_writer(shape: Shape, records: dict[Record, Write]) -> Write:
    match shape:
        case Scalar():
            return _scalar_writer(shape)
        case Enum():
            return _enum_writer(shape)
        case Array():
            return _array_writer(_build_writer(shape.item, records))
        case Map():
            return _map_writer(_build_writer(shape.item, records))
        case Choice():
            return _union_writer(shape, [_build_writer(branch, records) for branch in shape.branches])
        case Record():
            return records.get(shape) or _record_writer(shape, records)


def logical_to_primitive_converter(shape: Scalar) -> Convert:
    """Converts a value of a logical type to its int, str or bytes. The function raises ValueError."""
    if shape.logical == "decimal":
        return partial(decimal_to_bytes, shape.precision, shape.scale)
    return str if shape.logical == "uuid" else FROM_TIME[shape.logical]


def _scalar_writer(shape: Scalar) -> Write:
    plain, kind = WRITERS[shape.avro], shape.kind

    def write_choice(out: bytearray, value: Any) -> None:
        if value not in shape.choices:
            raise ValueError(f"{value!r} is not one of {', '.join(map(repr, shape.choices))}")
        plain(out, value)

    if shape.is_text:
        return lambda out, value: plain(out, str(value) if isinstance(value, kind) else value)
    if not shape.logical:
        return write_choice if shape.choices else plain
    convert = logical_to_primitive_converter(shape)

    def write_logical(out: bytearray, value: Any) -> None:
        if not isinstance(value, kind) or (kind is date and isinstance(value, datetime)):
            raise wrong_type_error(kind.__name__, value)
        plain(out, convert(value))

    return write_logical


def _enum_writer(shape: Enum) -> Write:
    members = list(shape.members.values())
    numbers: dict[object, int] = {member: number for number, member in enumerate(members)}

    def write(out: bytearray, value: Any) -> None:
        # A pydantic model may hold a member's value in place of the member.
        write_long(out, numbers[value if type(value) is shape.kind else shape.kind(value)])

    return write


def _array_writer(write_item: Write) -> Write:
    def write(out: bytearray, items: Any) -> None:
        if not isinstance(items, (list, tuple, set, frozenset)):
            raise wrong_type_error("a list", items)
        if items:
            write_long(out, len(items))
            if write_item is not write_double or not try_write_doubles(out, items):
                for item in items:
                    write_item(out, item)
        out.append(0)

    return write


def _map_writer(write_item: Write) -> Write:
    def write(out: bytearray, items: Any) -> None:
        if type(items) is not dict and not isinstance(items, Mapping):
            raise wrong_type_error("a dict", items)
        if items:
            write_long(out, len(items))
            for key, item in items.items():
                write_string(out, key)
                write_item(out, item)
        out.append(0)

    return write


def _union_writer(shape: Choice, writers: list[Write]) -> Write:
    numbers = {branch.kind: number for number, branch in enumerate(shape.branches)}

    def write(out: bytearray, value: Any) -> None:
        number = numbers.get(type(value))
        if number is None and (number := shape.branch_index_for(value)) is None:
            raise wrong_type_error(" or ".join(kind.__name__ for kind in numbers), value)
        write_long(out, number)
        writers[number](out, value)

    return write


def _record_writer(shape: Record, records: dict[Record, Write]) -> Write:
    kind = shape.kind
    fields: list[tuple[str, Write]] = []

    def write(out: bytearray, value: Any) -> None:
        if not isinstance(value, kind):
            raise wrong_type_error(kind.__name__, value)
        for attribute, write_field in fields:
            try:
                write_field(out, getattr(value, attribute))
            except (TypeError, ValueError) as cause:
                error = TypeError if isinstance(cause, TypeError) else ValueError
                raise error(f"{kind.__name__}.{attribute}: {cause}") from None

    records[shape] = write  # before the fields, which may contain this record
    fields += [(field.attribute, _build_writer(field.shape, records)) for field in shape.fields]
    return write
