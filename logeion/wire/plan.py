"""The fields of a message in one version, with their order and form, as derived from the message classes."""

from __future__ import annotations

import types
from annotationlib import get_annotations
from functools import cache
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

from .fields import Nullable, Since, Struct, Tagged, Until, Wire

# Bytes of the kinds that have a fixed size, and their struct format.
FIXED = {
    "bool": "?",
    "int8": "b",
    "int16": "h",
    "uint16": "H",
    "int32": "i",
    "int64": "q",
    "float64": "d",
    "uuid": "16s",
}
FIXED_SIZE = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8, "uuid": 16}


class Field(msgspec.Struct, frozen=True):
    """One field in one version. ``kind`` is a wire kind or "struct"; for an array it is the kind of its elements."""

    name: str
    kind: str
    struct: type[Struct] | None
    array: bool
    nullable: bool
    tag: int | None
    present: bool
    default: Any


def wire_fields_for_version(struct: type[Struct], version: int) -> list[Field]:
    """All fields of the class in the order of the wire; ``present`` says whether the version has the field."""
    return [_field_for_version(entry, version) for entry in _field_definitions(struct)]


def split_plain_and_tagged(fields: list[Field]) -> tuple[list[Field], list[Field]]:
    """The fields that are present: the ordinary ones in order, and the tagged ones by tag."""
    present = [field for field in fields if field.present]
    tagged = sorted((field for field in present if field.tag is not None), key=lambda field: field.tag or 0)
    return [field for field in present if field.tag is None], tagged


def min_element_size(field: Field, version: int, flexible: bool) -> int:
    """The fewest bytes that one element of an array takes, to check an array's count against the bytes left."""
    if field.struct is not None:
        plain, _ = split_plain_and_tagged(wire_fields_for_version(field.struct, version))
        return sum(_min_field_size(part, version, flexible) for part in plain) + flexible
    if field.kind in FIXED_SIZE:
        return FIXED_SIZE[field.kind]
    return 1 if flexible else 2 if field.kind == "string" else 4


def _min_field_size(field: Field, version: int, flexible: bool) -> int:
    if field.array:
        return 1 if flexible else 4
    if field.struct is not None and field.nullable:
        return 1
    return min_element_size(field, version, flexible)


class _Entry(msgspec.Struct, frozen=True):
    """A field as its class declares it."""

    name: str
    kind: str
    struct: type[Struct] | None
    array: bool
    optional: bool
    marks: tuple[Any, ...]
    default: Any


def _field_for_version(entry: _Entry, version: int) -> Field:
    first, last, nullable_from, tag = 0, 32767, 0, None
    for mark in entry.marks:
        match mark:
            case Since():
                first = mark.version
            case Until():
                last = mark.version
            case Nullable():
                nullable_from = mark.version
            case Tagged():
                tag = mark.tag if version >= mark.since else None
    # A tagged struct is None when it was not sent; it is not nullable on the wire.
    sent_or_none = tag is not None and entry.struct is not None and not entry.array
    return Field(
        name=entry.name,
        kind=entry.kind,
        struct=entry.struct,
        array=entry.array,
        nullable=entry.optional and version >= nullable_from and not sent_or_none,
        tag=tag,
        present=first <= version <= last,
        default=entry.default,
    )


@cache
def _field_definitions(struct: type[Struct]) -> tuple[_Entry, ...]:
    """``msgspec.structs.fields`` is slower, and each program's first requests wait for this."""
    names, hints = struct.__struct_fields__, get_annotations(struct, eval_str=True)
    defaults = dict(zip(reversed(names), reversed(struct.__struct_defaults__), strict=False))
    return tuple(_parse_field_definition(name, hints[name], defaults.get(name, msgspec.NODEFAULT)) for name in names)


def _parse_field_definition(name: str, hint: Any, default: Any) -> _Entry:
    hint, marks = _unwrap_annotated(hint)
    kind = _wire_type(marks)
    optional = array = False
    if kind is None and get_origin(hint) in (Union, types.UnionType):
        optional = True
        (hint,) = (part for part in get_args(hint) if part is not type(None))
        hint, inner = _unwrap_annotated(hint)
        kind = _wire_type(inner)
    if kind is None and get_origin(hint) is list:
        array = True
        hint, inner = _unwrap_annotated(get_args(hint)[0])
        kind = _wire_type(inner)
    if hasattr(default, "factory"):
        default = [] if default.factory is list else msgspec.NODEFAULT
    return _Entry(
        name=name,
        kind=kind or "struct",
        struct=None if kind else hint,
        array=array,
        optional=optional,
        marks=tuple(mark for mark in marks if not isinstance(mark, Wire)),
        default=default,
    )


def _unwrap_annotated(hint: Any) -> tuple[Any, tuple[Any, ...]]:
    if get_origin(hint) is Annotated:
        return hint.__origin__, hint.__metadata__
    return hint, ()


def _wire_type(marks: tuple[Any, ...]) -> str | None:
    return next((mark.kind for mark in marks if isinstance(mark, Wire)), None)
