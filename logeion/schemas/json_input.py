"""Encodes the JSON that a person has written, by a schema. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NoReturn

from .errors import shortened
from .framing import prefix
from .schema import Schema


class _Written(float):
    """A number that remembers its digits: a decimal may have more than a float holds."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __str__(self) -> str:
        return self._text


def _number(kind: type[float], text: str) -> float:
    number = kind(text)
    if number in (float("inf"), float("-inf")):
        raise ValueError(f"the number {shortened(text)} is too large")
    return number


def _no_number(word: str) -> NoReturn:
    raise ValueError(f'{word} is not JSON: write "{word}" in quotes, or null')


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        names = [name for name, _ in pairs]
        raise ValueError(f"field {shortened(next(name for name in found if names.count(name) > 1))} is given twice")
    return found


def json_encoder(schema: Schema, schema_id: int, indexes: Sequence[int]) -> Callable[[bytes], bytes | None]:
    """A function from JSON to a key or value in Confluent's wire format. It raises ValueError; null gives None."""
    number = partial(_number, _Written if schema.format == "AVRO" else float)
    load = json.JSONDecoder(parse_float=number, parse_constant=_no_number, object_pairs_hook=_object).decode
    start = prefix(schema_id, indexes if schema.format == "PROTOBUF" else None)

    def encode(text: bytes) -> bytes | None:
        try:
            value = load(text.decode())
        except UnicodeDecodeError:
            raise ValueError("the text is not UTF-8") from None
        except json.JSONDecodeError as cause:
            raise ValueError(f"it is not JSON: {cause.msg} at character {cause.pos + 1}") from None
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None
        return None if value is None else start + bytes(schema.encode(value, indexes))

    return encode
