"""The codec "avro", for msgspec Structs, dataclasses, pydantic models and the types of their fields. Pure."""

from __future__ import annotations

import json
import warnings
from collections.abc import Callable
from functools import cached_property
from typing import Any

from logeion.schemas.avro.schema import AvroSchema
from logeion.wire.errors import ConfigError

from . import Rewriter, SchemaCodec, SchemaDefinition, WriterSchema, parse_registry_schema
from .avro_from_objects import build_encoder
from .avro_rewriter import build_payload_converter
from .avro_schema import build_avro_schema
from .avro_stand_ins import shape_of_own_schema
from .avro_to_objects import build_decoder
from .plain import Writer
from .shapes import Shape, avro_shape_of_type


class AvroCodec(SchemaCodec):
    """Writes by the type's own schema, and reads by Avro's rules of resolution."""

    writer: Writer | None = "avro"

    def __init__(self, kind: Any) -> None:
        """Raises ConfigError."""
        self._shape = avro_shape_of_type(kind)
        schema = build_avro_schema(self._shape)
        if schema == "bytes":  # Confluent's serializers write this one schema in another way than Avro does
            raise ConfigError("bytes need no schema: declare the key or value as plain bytes")
        self._is_single_decimal = isinstance(schema, dict) and schema["type"] == "bytes"
        super().__init__(SchemaDefinition("AVRO", json.dumps(schema, separators=(",", ":"))))
        self.encode: Callable[[Any], bytes] = build_encoder(self._shape)

    def check_usable_as(self, part: str) -> None:
        if not self._is_single_decimal:
            return
        fault = (
            f"an Avro {part} that is a single Decimal has a length prefix, so Confluent's deserializers read a wrong "
            "number: put the Decimal into a class"
        )
        if part == "value":
            raise ConfigError(f"{fault}. For a topic that has such values already, add `| int` to its type")
        # With any other bytes, existing keys would leave their partitions, and their rows in tables.
        warnings.warn(fault, stacklevel=1)

    @cached_property
    def _own_decoder(self) -> Callable[[bytes], Any]:
        return self.build_decoder(self.source)

    def decode(self, payload: bytes) -> Any:
        return self._own_decoder(payload)

    def build_decoder(self, writer: SchemaDefinition) -> Callable[[bytes], Any]:
        schema = parse_registry_schema(writer)
        assert isinstance(schema, AvroSchema)
        decode = build_decoder(schema.root, self._shape)
        return (lambda payload: decode(schema.with_length_prefix(payload))) if schema.is_top_level_decimal else decode

    def build_payload_converter(self, subject: SchemaDefinition) -> Rewriter:
        return build_rewriter(self, subject, self._shape)


def build_rewriter(own: WriterSchema, subject: SchemaDefinition, shape: Shape | None = None) -> Rewriter:
    """See ``WriterSchema.build_payload_converter``. With the class's ``shape``, errors use the names of the class."""
    ours, theirs = parse_registry_schema(own.source), parse_registry_schema(subject)
    assert isinstance(ours, AvroSchema) and isinstance(theirs, AvroSchema)
    if ours.text == theirs.text:
        return Rewriter(None)
    return Rewriter(build_payload_converter(shape or shape_of_own_schema(ours.root), theirs.root))
