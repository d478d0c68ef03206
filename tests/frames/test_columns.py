"""The columns of classes and schemas, and the cells of their values. No broker and no pyarrow."""

from __future__ import annotations

import dataclasses
import enum
import json
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.client.frames import kinds
from logeion.client.frames.columns import Column, build_column
from logeion.client.frames.kinds import Kind, Path, collection_column_type, find_incompatible_column, merge_column_types
from logeion.client.frames.of_schemas import column_type_of_schema
from logeion.client.frames.of_types import column_type_of_hint
from logeion.schemas import PayloadError, SchemaLimitError, parse_schema


def shown(kind: Kind) -> Any:
    if kind.name == "struct":
        return {name: shown(part) for name, part in kind.parts.items()}
    if kind.parts:
        return (kind.name, shown(kind.parts[""]))
    return f"decimal {kind.precision},{kind.scale}" if kind.precision else kind.name


def cell_at(kind: Kind, column: Column, row: int) -> Any:
    if (at := row if column.places is None else column.places[row]) is None:
        return None
    if kind.name == "struct":
        parts = zip(kind.parts.items(), column.parts, strict=True)
        return {name: cell_at(of_part, part, at) for (name, of_part), part in parts}
    if not kind.parts:
        return column.cells[at]
    first, end = column.offsets[at : at + 2]
    items = [cell_at(kind.parts[""], column.parts[0], item) for item in range(first, end)]
    return items if kind.name == "list" else list(zip(column.cells[first:end], items, strict=True))


def to_cell(kind: Kind, value: Any) -> Any:
    column = build_column(kind, [None, value])
    if column.misfits:
        raise column.misfits[1]
    return cell_at(kind, column, 1)


class Colour(enum.Enum):
    RED = "red"


class Tree(msgspec.Struct, omit_defaults=True, rename="upper"):
    size: int = 7
    below: list[Tree] = []


class Placed(msgspec.Struct, tag=True):
    id: int
    amount: int


class Paid(msgspec.Struct, tag=True, array_like=False):
    id: int
    amount: float
    by: str | msgspec.UnsetType = msgspec.UNSET


class Box[T](msgspec.Struct):
    content: T


@dataclasses.dataclass
class Data:
    day: date
    extra: dict[str, Any]


class Model(pydantic.BaseModel):
    price: Decimal = pydantic.Field(max_digits=5, decimal_places=2)
    rough: Decimal = pydantic.Field(Decimal(1), max_digits=5)
    inner: Model | None = None


class Pair(NamedTuple):
    left: int
    right: bytes


class Loose(TypedDict):
    id: int
    note: NotRequired[str]


@pytest.mark.parametrize(
    ("hint", "columns", "value", "cell"),
    [
        (Colour, "text", Colour.RED, "red"),
        (Literal[1, 2] | None, "int", 2, 2),
        (UUID, "text", UUID(int=1), str(UUID(int=1))),
        (int | str, "json", "a", '"a"'),
        (tuple[int, str], "json", (1, "a"), '[1,"a"]'),
        (frozenset[int], ("list", "int"), frozenset([1]), [1]),
        (dict[int, timedelta], ("map", "duration"), {1: timedelta(1)}, [("1", timedelta(1))]),
        (Annotated[datetime, msgspec.Meta(tz=False)], "local moment", datetime(2030, 1, 1), datetime(2030, 1, 1)),
        (
            Tree,
            {"size": "int", "below": ("list", "json")},
            Tree(below=[Tree(1)]),
            {"size": 7, "below": ['{"SIZE":1}']},
        ),
        (
            Placed | Paid,
            {"type": "tag", "id": "int", "amount": "float", "by": "text"},
            Paid(1, 2),
            {"type": "Paid", "id": 1, "amount": 2.0, "by": None},
        ),
        (Box[bool], {"content": "bool"}, Box(True), {"content": True}),
        (Data, {"day": "date", "extra": "json"}, Data(date.min, {"a": 1}), {"day": date.min, "extra": '{"a":1}'}),
        (
            Model,
            {"price": "decimal 5,2", "rough": "text", "inner": "json"},
            Model(price=1, inner=Model(price=2)),
            {"price": Decimal("1.00"), "rough": "1", "inner": '{"price":"2","rough":"1","inner":null}'},
        ),
        (Pair, {"left": "int", "right": "bytes"}, Pair(1, b"\xff"), {"left": 1, "right": b"\xff"}),
        (Loose, {"id": "int", "note": "text"}, {"id": 1}, {"id": 1, "note": None}),
    ],
)
def test_a_type_gives_its_columns(hint: Any, columns: Any, value: Any, cell: Any) -> None:
    kind = column_type_of_hint(hint, Path())
    assert (shown(kind), to_cell(kind, value)) == (columns, cell)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (kinds.INT, 1.5),
        (kinds.INT, 2**63),
        (kinds.INT, True),
        (kinds.UINT, -1),
        (kinds.FLOAT, 10**400),
        (kinds.FLOAT, 2**53 + 1),
        (kinds.TEXT, ["a"]),
        (kinds.BOOL, 1),
        (kinds.NULL, 0),
        (kinds.MOMENT, "yesterday"),
        (kinds.MOMENT, 2**62),
        (kinds.TIME, time(tzinfo=UTC)),
        (kinds.DURATION, timedelta.max),
        (kinds.decimal_column_type(5, 2), Decimal("0.001")),
        (kinds.decimal_column_type(5, 2), Decimal(1000)),
        (kinds.decimal_column_type(5, 2), Decimal("NaN")),
        (collection_column_type("list", kinds.TEXT), "abc"),
        (Kind("struct", {"count": kinds.INT}), []),
    ],
)
def test_a_value_that_arrow_would_change_or_refuse_fails_with_its_field(kind: Kind, value: Any) -> None:
    with pytest.raises(PayloadError, match=r"^field outer\.inner: .* does not fit a column of"):
        to_cell(Kind("struct", {"outer": Kind("struct", {"inner": kind})}), {"outer": {"inner": value}})


def test_each_value_of_a_column_gets_the_error_of_its_first_misfit() -> None:
    line = Kind("struct", {"count": kinds.INT, "name": kinds.TEXT})
    kind = Kind("struct", {"lines": collection_column_type("list", line), "paid": kinds.BOOL})
    values = [
        None,
        {"lines": []},
        {"lines": [None, {"name": []}, {"count": 0.5}], "paid": 1},
        {"lines": None, "paid": 2},
        {"lines": [{"count": 1}]},
        7,
        {"lines": [{"count": 2**63, "name": []}]},
    ]
    assert {row: str(error) for row, error in build_column(kind, values).misfits.items()} == {
        2: "field lines.name: [] does not fit a column of text",
        3: "field paid: 2 does not fit a column of bool",
        5: "7 does not fit a column of struct",
        6: f"field lines.count: {2**63} does not fit a column of int",
    }


@pytest.mark.parametrize(
    ("schema", "columns"),
    [
        ({"type": ["string", "null"], "format": "date-time"}, "moment"),
        ({"enum": [1, 2.5, None]}, "float"),
        ({"oneOf": [{"type": "null"}, {"type": "array", "items": {"type": "integer"}}]}, ("list", "int")),
        ({"type": "string", "anyOf": [{"minLength": 3}, {"pattern": "a"}]}, "text"),
        ({"type": "object", "additionalProperties": {"type": "boolean"}}, ("map", "bool")),
        ({"type": "object"}, "json"),
        ({"type": "array", "items": [{"type": "integer"}, {"type": "string"}]}, "json"),
        ({"allOf": [{"properties": {"a": {"const": 1}}}, {"properties": {"b": True}}]}, {"a": "int", "b": "json"}),
        (
            {"type": "object", "oneOf": [{"properties": {"a": {"const": 1}}}, {"properties": {"b": {"const": ""}}}]},
            {"a": "int", "b": "text"},
        ),
        ({"properties": {"next": {"$ref": "#"}}}, {"next": {"next": "json"}}),
        (True, "json"),
    ],
)
def test_a_json_schema_gives_its_columns(schema: Any, columns: Any) -> None:
    assert shown(column_type_of_schema(parse_schema("JSON", json.dumps(schema)))) == columns


@pytest.mark.second_tier
def test_a_small_schema_with_millions_of_columns_is_refused() -> None:
    inner: Any = {"type": "record", "name": "R0", "fields": []}
    for level in range(1, 11):
        fields = [{"name": f"f{n}", "type": f"R{level - 1}" if n else inner} for n in range(9)]
        inner = {"type": "record", "name": f"R{level}", "fields": fields}
    with pytest.raises(SchemaLimitError, match="read the topic by a smaller type, or as bytes"):
        column_type_of_schema(parse_schema("AVRO", json.dumps(inner)))


SCALARS = [kinds.NULL, kinds.INT, kinds.FLOAT, kinds.TEXT, kinds.DATE, kinds.MOMENT, kinds.JSON]
KINDS = st.recursive(
    st.sampled_from(
        [*SCALARS, kinds.decimal_column_type(38, 0), kinds.decimal_column_type(9, 2), kinds.decimal_column_type(9, 4)]
    ),
    lambda inner: (
        inner.map(lambda item: collection_column_type("list", item))
        | st.dictionaries(st.sampled_from("ab"), inner).map(lambda parts: Kind("struct", parts))
    ),
    max_leaves=3,
)


@settings(max_examples=60)
@given(st.lists(KINDS, max_size=4))
def test_the_merged_columns_hold_each_version(versions: list[Kind]) -> None:
    columns = merge_column_types(versions)
    assert [find_incompatible_column(merge_column_types([columns, version]), columns) for version in versions] == [
        None
    ] * len(versions)


def test_a_large_double_that_javascript_writes_as_an_integer_is_a_float():
    assert to_cell(kinds.FLOAT, 123456789012345680000) == 1.2345678901234568e20
