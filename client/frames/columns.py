"""Takes the decoded values of a batch apart into columns. Pure.

A value is an object of the topic's class, or the JSON that a registered schema gives. The work goes column by column,
so that most cells need no call of their own: docs/design/streams.md#exports.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate, chain
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from logeion.schemas.errors import PayloadError

from .cells import Misfits, describe_misfit, to_cells, to_map_key
from .kinds import TAG, Kind

_NULLS = {NoneType, msgspec.UnsetType}
# By a column's type, whether it holds the values of a class.
_HOLDS: dict[str, Callable[[type], bool]] = {
    "struct": lambda of_value: of_value not in (str, int, float, bool, list),
    "list": lambda of_value: issubclass(of_value, list | tuple | set | frozenset),
    "map": lambda of_value: issubclass(of_value, dict),
}


class Column(NamedTuple):
    """Values in Arrow's layout. It is of use only without ``misfits``, which has the first error of each value.

    A column of scalars has ``cells``. A struct has its fields as ``parts``, and a list or map has all its items as one
    part. The items of its n-th value lie between ``offsets[n]`` and the next offset. A map's ``cells`` are its keys.

    A struct, list or map leaves its nulls out, so that a rare struct of many fields costs little. It holds ``size``
    values. If it had nulls, ``places`` has each value's number among those, or None.
    """

    misfits: Misfits
    cells: Sequence[Any] = ()
    parts: Sequence[Column] = ()
    offsets: Sequence[int] = ()
    size: int = 0
    places: Sequence[int | None] | None = None


def build_column(kind: Kind, values: list[Any]) -> Column:
    """The column of these values. None is null."""
    if (holds := _HOLDS.get(kind.name)) is None:
        return Column(*to_cells(kind, values))
    build = _build_struct if kind.name == "struct" else _build_collection
    classes = set(map(type, values))
    held = set(filter(holds, classes - _NULLS))
    if held == classes:
        return build(kind, values)
    rows = [row for row, value in enumerate(values) if type(value) in held]
    column = build(kind, [values[row] for row in rows])
    misfits = {rows[place]: error for place, error in column.misfits.items()}
    if refused := classes - held - _NULLS:
        misfits |= {row: describe_misfit(kind, value) for row, value in enumerate(values) if type(value) in refused}
    places: list[int | None] = [None] * len(values)
    for place, row in enumerate(rows):
        places[row] = place
    return column._replace(misfits=misfits, places=places)


def _build_struct(kind: Kind, values: list[Any]) -> Column:
    misfits: Misfits = {}
    parts = []
    for name, part in kind.parts.items():
        fields = [value.get(name) if type(value) is dict else getattr(value, name, None) for value in values]
        if part == TAG:
            fields = [_tag_or_field(value, name, field) for value, field in zip(values, fields, strict=True)]
        parts.append(column := build_column(part, fields))
        for row, error in column.misfits.items():
            misfits.setdefault(row, error.prepend_path(name) if isinstance(error, PayloadError) else error)
    return Column(misfits, parts=parts, size=len(values))


def _tag_or_field(value: Any, name: str, field: Any) -> Any:
    is_tag = isinstance(value, msgspec.Struct) and value.__struct_config__.tag_field == name
    return str(value.__struct_config__.tag) if is_tag else field


def _build_collection(kind: Kind, values: list[Any]) -> Column:
    offsets, keys = list(accumulate(map(len, values), initial=0)), []
    if kind.name == "map":
        keys = [key if type(key) is str else to_map_key(key) for key in chain.from_iterable(values)]
        values = [value.values() for value in values]
    items = build_column(kind.parts[""], list(chain.from_iterable(values)))
    misfits: Misfits = {}
    for item in sorted(items.misfits):
        misfits.setdefault(bisect_right(offsets, item) - 1, items.misfits[item])
    return Column(misfits, keys, [items], offsets, len(values))
