"""The codec "json-schema": JSON by msgspec or pydantic, with the JSON Schema that the same library derives. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from logeion.wire.errors import ConfigError

from . import Rewriter, SchemaCodec, SchemaDefinition, WriterSchema, parse_registry_schema
from .exact import reject_crashing_unions
from .hints import contains_pydantic_model
from .plain import Writer

DIALECT = "https://json-schema.org/draft/2020-12/schema"


class JsonSchemaCodec(SchemaCodec):
    """JSON names its fields, so a record of any version is read without its writer's schema."""

    resolves = False

    def __init__(self, kind: Any) -> None:
        """Raises ConfigError."""
        self._decode: Callable[[bytes], Any]
        dump: Callable[[Any], bytes]
        try:
            if contains_pydantic_model(kind):
                import pydantic

                adapter = pydantic.TypeAdapter(kind)
                schema, self._decode = adapter.json_schema(mode="serialization"), adapter.validate_json
                _check_aliases(schema, adapter.json_schema())
                dump = partial(adapter.dump_json, by_alias=True, warnings=False)
            else:
                reject_crashing_unions(kind)
                schema, self._decode = msgspec.json.schema(kind), msgspec.json.Decoder(kind).decode
                dump = msgspec.json.Encoder().encode
        except (TypeError, NameError, RuntimeError) as cause:
            raise ConfigError(f"{kind!r} has no JSON Schema: {cause}") from cause
        super().__init__(SchemaDefinition("JSON", json.dumps(_normalize_for_registry(schema), separators=(",", ":"))))
        self.encode: Callable[[Any], bytes] = dump
        self.writer: Writer | None = "pydantic" if contains_pydantic_model(kind) else "json"

    def decode(self, payload: bytes) -> Any:
        try:
            return self._decode(payload)
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None

    def build_decoder(self, writer: SchemaDefinition) -> Callable[[bytes], Any]:
        return self.decode


def build_rewriter(own: WriterSchema, subject: SchemaDefinition) -> Rewriter:
    """See ``WriterSchema.build_payload_converter``."""
    schema = parse_registry_schema(subject)

    def validate_payload(payload: bytes) -> bytes:
        schema.validate_payload(payload)
        return payload

    return Rewriter(validate_payload)


def _check_aliases(written: dict[str, Any], read: dict[str, Any]) -> None:
    """Raises TypeError for a pydantic model that writes a field under a name which it does not read."""
    pairs = [
        (written, read),
        *((each, read.get("$defs", {}).get(name, {})) for name, each in written.get("$defs", {}).items()),
    ]
    for ours, theirs in pairs:
        for name, field in ours.get("properties", {}).items():
            if name not in theirs.get("properties", ours["properties"]) and not field.get("readOnly"):
                raise TypeError(f"{ours.get('title')} writes {name!r}, but does not read it; use one alias for both")


def _normalize_for_registry(schema: dict[str, Any]) -> dict[str, Any]:
    """The schema with its class at the top, and with closed objects.

    A class writes only its own fields. A registry lets a later version add a field only if the schema says so.
    """
    definitions = schema.pop("$defs", {})
    for described in (schema, *definitions.values()):
        if "properties" in described:
            described.setdefault("additionalProperties", False)
    if (reference := schema.pop("$ref", None)) is not None:
        name = reference.rpartition("/")[2]
        schema |= definitions[name]
        if json.dumps(reference) not in json.dumps(definitions):
            del definitions[name]
    schema |= {"$defs": definitions} if definitions else {}
    # kafkajs's registry client refuses this dialect. Only a tuple needs it: all else means the same in draft 7.
    return {"$schema": DIALECT, **schema} if '"prefixItems"' in json.dumps(schema) else schema
