"""Encodes what a person has written, as JSON or as the cells of a CSV file, by a schema. Pure."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, NoReturn

import msgspec

from .errors import shorten_text
from .framing import encode_schema_prefix
from .schema import Schema


class WrittenNumber(float):
    """A number that remembers its digits: a decimal may have more than a float holds."""

    __slots__ = ("digits",)
    digits: str

    def __str__(self) -> str:
        return self.digits


def _parse_float(text: str) -> float:
    if math.isinf(number := float(text)):
        raise ValueError(f"the number {shorten_text(text)} is too large")
    return number


def _parse_written_number(text: str) -> float:
    number = WrittenNumber(_parse_float(text))
    number.digits = text
    return number


def _reject_non_finite(word: str) -> NoReturn:
    raise ValueError(f'{word} is not JSON: write "{word}" in quotes, or null')


def _dict_without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        names = [name for name, _ in pairs]
        raise ValueError(f"field {shorten_text(next(name for name in found if names.count(name) > 1))} is given twice")
    return found


def _make_json_parser(parse_number: Callable[[str], float]) -> Callable[[bytes], Any]:
    load = json.JSONDecoder(
        parse_float=parse_number, parse_constant=_reject_non_finite, object_pairs_hook=_dict_without_duplicates
    ).decode

    def parse_json(text: bytes) -> Any:
        try:
            return load(text.decode())
        except UnicodeDecodeError:
            raise ValueError("the text is not UTF-8") from None
        except json.JSONDecodeError as cause:
            raise ValueError(f"it is not JSON: {cause.msg} at character {cause.pos + 1}") from None
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None

    return parse_json


def _make_cells_parser(parse_number: Callable[[str], float]) -> Callable[[Any], Any]:
    parse_json = _make_json_parser(parse_number)

    def parse_decimal(number: Decimal) -> float:
        text = str(number)
        return parse_number(text) if "." in text or "E" in text or "e" in text else int(text)

    converters: dict[type, Callable[[Any], Any]] = {
        Decimal: parse_decimal,
        msgspec.Raw: lambda text: parse_json(bytes(text)),
        **dict.fromkeys((date, time, datetime), msgspec.to_builtins),
    }

    def parse_cells(cells: Any) -> Any:
        if type(cells) is not dict:
            return parse_cells({"": cells})[""]
        return {
            name: converters[type(cell)](cell) if type(cell) in converters else cell for name, cell in cells.items()
        }

    return parse_cells


def _make_wire_encoder[Input](
    make_parser: Callable[[Callable[[str], float]], Callable[[Input], Any]],
    schema: Schema,
    schema_id: int,
    indexes: Sequence[int],
) -> Callable[[Input], bytes | None]:
    parse, encode = make_parser(_parse_written_number if schema.format == "AVRO" else _parse_float), schema.encode
    start = encode_schema_prefix(schema_id, indexes if schema.format == "PROTOBUF" else None)

    def encode_input(given: Input) -> bytes | None:
        value = parse(given)
        return None if value is None else start + encode(value, indexes)

    return encode_input


def make_json_to_wire_encoder(
    schema: Schema, schema_id: int, indexes: Sequence[int]
) -> Callable[[bytes], bytes | None]:
    """A function from JSON to a key or value in Confluent's wire format. It raises ValueError; null gives None."""
    return _make_wire_encoder(_make_json_parser, schema, schema_id, indexes)


def make_cells_to_wire_encoder(schema: Schema, schema_id: int, indexes: Sequence[int]) -> Callable[[Any], bytes | None]:
    """The same for one cell of a CSV file, or for a dict of cells. A cell counts as the JSON that it would be."""
    return _make_wire_encoder(_make_cells_parser, schema, schema_id, indexes)
