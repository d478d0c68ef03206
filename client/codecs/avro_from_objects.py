"""Has Avro's writer take objects of a shape. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import date, datetime
from functools import partial
from typing import Any

from logeion.schemas.avro.binary import WRITERS, Write, write_long, write_string, wrong_type_error
from logeion.schemas.avro.logical import FROM_TIME, Convert, decimal_to_bytes
from logeion.schemas.avro.writing import (
    Branch,
    Fields,
    array_writer,
    map_writer,
    number_branches,
    record_writer,
    union_writer,
)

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
            refuse = partial(wrong_type_error, "a list")
            return array_writer((list, tuple, set, frozenset), refuse, _build_writer(shape.item, records))
        case Map():
            refuse = partial(wrong_type_error, "a dict")
            return map_writer((dict, Mapping), refuse, write_string, _build_writer(shape.item, records))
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


def _union_writer(shape: Choice, writers: list[Write]) -> Write:
    branches = number_branches(writers)
    by_class = {each.kind: branch for each, branch in zip(shape.branches, branches, strict=True)}

    def choose_branch(out: bytearray, value: Any) -> Branch:
        if (index := shape.branch_index_for(value)) is None:
            raise wrong_type_error(" or ".join(kind.__name__ for kind in by_class), value)
        return branches[index]

    return union_writer(by_class, choose_branch)


def _record_writer(shape: Record, records: dict[Record, Write]) -> Write:
    kind = shape.kind
    fields: list[tuple[str, Write]] = []

    def fields_for(value: Any) -> Fields:
        if not isinstance(value, kind):
            raise wrong_type_error(kind.__name__, value)
        return fields

    def locate(cause: Exception, attribute: str | int) -> Exception:
        return (TypeError if isinstance(cause, TypeError) else ValueError)(f"{kind.__name__}.{attribute}: {cause}")

    records[shape] = record_writer(fields_for, getattr, locate)  # before the fields, which may contain this record
    fields += [(field.attribute, _build_writer(field.shape, records)) for field in shape.fields]
    return records[shape]
