"""Encodes JSON by a subject's schema, for ``produce``."""

from __future__ import annotations

from typing import Any

import click

from logeion.cli.kit.registry import existing_version
from logeion.cli.records.record_json import Encode
from logeion.client.codecs import parsed
from logeion.client.registry.api import Registry
from logeion.schemas.json_input import json_encoder


async def encoder(registry: Registry, subject: str, version: int | None = None, message: str | None = None) -> Encode:
    """A function from JSON to a key or value in Confluent's wire format. It raises ValueError; null gives None."""
    stored = await existing_version(registry, subject, version, serialized=True)
    schema: Any = parsed(await registry.source(stored))
    if message is not None and stored.format != "PROTOBUF":
        raise click.UsageError(f"--message is for Protobuf, but {subject} is {stored.format}")
    indexes = (0,) if message is None else schema.indexes_of(message)
    return json_encoder(schema, stored.id, indexes)
