"""Encodes the JSON that a person has written, by a schema. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NoReturn

from .errors import shorten_text
from .framing import encode_schema_prefix
from .schema import Schema


class _Written(float):
    """A number that remembers its digits: a decimal may have more than a float holds."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __str__(self) -> str:
        return self._text


def _parse_finite_number(kind: type[float], text: str) -> float:
    number = kind(text)
    if number in (float("inf"), float("-inf")):
        raise ValueError(f"the number {shorten_text(text)} is too large")
    return number


def _reject_non_finite(word: str) -> NoReturn:
    raise ValueError(f'{word} is not JSON: write "{word}" in quotes, or null')


def _dict_without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        names = [name for name, _ in pairs]
        raise ValueError(f"field {shorten_text(next(name for name in found if names.count(name) > 1))} is given twice")
    return found


def make_json_to_wire_encoder(
    schema: Schema, schema_id: int, indexes: Sequence[int]
) -> Callable[[bytes], bytes | None]:
    """A function from JSON to a key or value in Confluent's wire format. It raises ValueError; null gives None."""
    number = partial(_parse_finite_number, _Written if schema.format == "AVRO" else float)
    load = json.JSONDecoder(
        parse_float=number, parse_constant=_reject_non_finite, object_pairs_hook=_dict_without_duplicates
    ).decode
    start = encode_schema_prefix(schema_id, indexes if schema.format == "PROTOBUF" else None)

    def encode_json_text(text: bytes) -> bytes | None:
        try:
            value = load(text.decode())
        except UnicodeDecodeError:
            raise ValueError("the text is not UTF-8") from None
        except json.JSONDecodeError as cause:
            raise ValueError(f"it is not JSON: {cause.msg} at character {cause.pos + 1}") from None
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None
        return None if value is None else start + bytes(schema.encode(value, indexes))

    return encode_json_text
