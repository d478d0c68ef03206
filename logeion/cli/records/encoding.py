"""Encodes JSON by a subject's schema, for ``produce``."""

from __future__ import annotations

import json
from functools import partial
from typing import Any, NoReturn

import click

from logeion.cli.kit.registry import existing_version
from logeion.cli.records.record_json import Encode
from logeion.client.codecs import parsed
from logeion.client.registry.api import Registry
from logeion.schemas.errors import shortened
from logeion.schemas.framing import prefix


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


async def encoder(registry: Registry, subject: str, version: int | None = None, message: str | None = None) -> Encode:
    """A function from JSON to a key or value in Confluent's wire format. It raises ValueError; null gives None."""
    stored = await existing_version(registry, subject, version, serialized=True)
    schema: Any = parsed(await registry.source(stored))
    if message is not None and stored.format != "PROTOBUF":
        raise click.UsageError(f"--message is for Protobuf, but {subject} is {stored.format}")
    indexes = (0,) if message is None else schema.indexes_of(message)
    number = partial(_number, _Written if stored.format == "AVRO" else float)
    load = json.JSONDecoder(parse_float=number, parse_constant=_no_number, object_pairs_hook=_object).decode
    start = prefix(stored.id, indexes if stored.format == "PROTOBUF" else None)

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
