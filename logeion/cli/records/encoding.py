"""Encodes JSON by a subject's schema, for ``produce``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

import click

from logeion.cli.kit.registry import require_schema_version
from logeion.cli.records.record_json import Encode
from logeion.client.codecs import parse_registry_schema
from logeion.client.registry.api import Registry
from logeion.schemas import Schema
from logeion.schemas.json_input import make_cells_to_wire_encoder, make_json_to_wire_encoder


class Subject(NamedTuple):
    """One version of a subject. ``indexes`` lead to a Protobuf message.

    ``encode`` turns JSON into a key or value in Confluent's wire format. It raises ValueError; null gives None.
    ``encode_cells`` does the same for a cell of CSV, or for a dict of cells.
    """

    schema: Schema
    indexes: tuple[int, ...]
    encode: Encode
    encode_cells: Callable[[Any], bytes | None]


async def load_subject_encoder(
    registry: Registry, subject: str, version: int | None = None, message: str | None = None
) -> Subject:
    """The subject's latest version, unless one is given."""
    stored = await require_schema_version(registry, subject, version, serialized=True)
    schema: Any = parse_registry_schema(await registry.resolve_references(stored))
    if message is not None and stored.format != "PROTOBUF":
        raise click.UsageError(f"--message is for Protobuf, but {subject} is {stored.format}")
    indexes = (0,) if message is None else schema.message_indexes_of(message)
    encode = make_json_to_wire_encoder(schema, stored.id, indexes)
    return Subject(schema, tuple(indexes), encode, make_cells_to_wire_encoder(schema, stored.id, indexes))
