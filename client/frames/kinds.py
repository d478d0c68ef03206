"""The types of columns, apart from Arrow's own classes, and one type for the values of several versions. Pure."""

from __future__ import annotations

import functools
from collections.abc import Iterable

import msgspec

import logeion.schemas  # noqa: F401  # ARCHITECTURE.md#late-imports
from logeion.schemas.limits import Budget

# What lies deeper becomes JSON text. Data frames refuse very deep types.
DEPTH_MAX = 12
DIGITS_MAX = 38


class Kind(msgspec.Struct, frozen=True, omit_defaults=True):
    """A column's type. ``parts`` has the fields of a "struct", or under "" the items of a "list" or "map"."""

    name: str
    parts: dict[str, Kind] = {}
    precision: int = 0
    scale: int = 0


NULL, BOOL, INT, UINT, FLOAT, TEXT = map(Kind, ("null", "bool", "int", "uint", "float", "text"))
DATE, TIME, MOMENT, LOCAL_MOMENT, DURATION = map(Kind, ("date", "time", "moment", "local moment", "duration"))
# As JSON, Avro's bytes are Latin-1, and those of Protobuf are base64.
BYTES, BASE64 = Kind("bytes"), Kind("base64")
# The tag of a msgspec Struct, which is no attribute of the object.
TAG = Kind("tag")
# Any value, as JSON text.
JSON = Kind("json")
_WIDER = {frozenset(("int", "float")): FLOAT} | {
    frozenset(("text", name)): TEXT for name in ("decimal", "date", "moment")
}


def collection_column_type(name: str, item: Kind) -> Kind:
    """A "list", or a "map" with keys of text."""
    return Kind(name, {"": item})


def decimal_column_type(precision: int, scale: int) -> Kind:
    """A decimal; text if it has more digits than data frames hold."""
    return Kind("decimal", precision=precision, scale=scale) if 0 < precision <= DIGITS_MAX else TEXT


def merge_column_types(kinds: Iterable[Kind]) -> Kind:
    """The type that holds the values of all these types. Types that have nothing in common become JSON text."""
    return functools.reduce(_merge_two_kinds, kinds, NULL)


def _merge_two_kinds(first: Kind, second: Kind) -> Kind:
    if first == second or second == NULL:
        return first
    if first == NULL:
        return second
    if first.name != second.name:
        return _WIDER.get(frozenset((first.name, second.name)), JSON)
    if first.name == "decimal":
        scale = max(first.scale, second.scale)
        return decimal_column_type(max(first.precision - first.scale, second.precision - second.scale) + scale, scale)
    names = first.parts | second.parts
    return Kind(
        first.name,
        {name: _merge_two_kinds(first.parts.get(name, NULL), second.parts.get(name, NULL)) for name in names},
    )


def find_incompatible_column(before: Kind, now: Kind) -> str | None:
    """The path of a column that ``now`` lacks, or has with another type. None if ``now`` only adds columns."""
    if (before.name, before.precision, before.scale) != (now.name, now.precision, now.scale):
        return ""
    for name, part in before.parts.items():
        if (below := find_incompatible_column(part, now.parts[name]) if name in now.parts else "") is not None:
            return ".".join(filter(None, (name, below)))
    return None


def count_columns(kind: Kind) -> int:
    """The number of columns, with the nested ones."""
    return 1 + sum(map(count_columns, kind.parts.values()))


class Path:
    """The way from the top of a schema or class to one of its parts."""

    def __init__(self, outer: tuple[object, ...] = (), budget: Budget | None = None) -> None:
        self._outer = outer
        # A small schema that uses each of its types twice can stand for billions of columns.
        self._budget = budget or Budget("making columns of the schema", "read the topic by a smaller type, or as bytes")

    def descend_into(self, part: object) -> Path | None:
        """The way on into this part. None if the part contains itself, or lies too deep. Raises SchemaLimitError."""
        self._budget.spend()
        if part in self._outer or len(self._outer) >= DEPTH_MAX:
            return None
        return Path((*self._outer, part), self._budget)
