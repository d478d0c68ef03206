"""The codecs of typed topics. One whose schemas are in a registry is loaded when the first topic uses it. Pure."""

from __future__ import annotations

import functools
import operator
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from importlib import import_module
from types import ModuleType, NoneType, UnionType
from typing import TYPE_CHECKING, Any, NamedTuple, Union, get_args, get_origin

from logeion.wire.errors import ConfigError

if TYPE_CHECKING:
    from logeion.schemas import Schema

    from .plain import Writer

_CLASSES = {
    "avro": (".avro", "AvroCodec"),
    "json-schema": (".json_schema", "JsonSchemaCodec"),
    "protobuf": (".protobuf", "ProtobufCodec"),
}
_CODEC_OF_FORMAT = {"AVRO": "avro", "JSON": "json-schema", "PROTOBUF": "protobuf"}


class SchemaDefinition(NamedTuple):
    """A schema as a registry takes and gives it. ``imports`` are the schemas that it refers to, by their names."""

    format: str
    text: str
    imports: tuple[tuple[str, SchemaDefinition], ...] = ()


class Rewriter(NamedTuple):
    """``rewrite`` turns a payload of ``encode`` into one of another schema, or raises ValueError.

    It depends only on the two schemas. ``indexes`` is the path to the Protobuf message in the other schema.
    """

    rewrite: Callable[[bytes], bytes] | None
    indexes: Sequence[int] | None = None


class WriterSchema:
    """All that it takes to publish a type's payloads, also in a process that lacks the type.

    ``source`` is the type's own schema. ``indexes`` is the path to a Protobuf message in its file.
    """

    def __init__(self, source: SchemaDefinition, indexes: Sequence[int] | None = None) -> None:
        self.source: SchemaDefinition = source
        self.indexes: Sequence[int] | None = indexes

    def build_payload_converter(self, subject: SchemaDefinition) -> Rewriter:
        """How to write in a subject's schema of the same format. Raises ValueError if the type does not fit it."""
        rewriter: Rewriter = _import_codec(_CODEC_OF_FORMAT[self.source.format]).build_rewriter(self, subject)
        return rewriter


class SchemaCodec(WriterSchema, ABC):
    """Converts between the objects of one type and payloads.

    ``resolves``: reading needs the writer's schema.
    ``writer`` tells a topic how to check that a value comes back; it is None if ``encode`` ensures that.
    """

    encode: Callable[[Any], bytes]
    writer: Writer | None = None
    resolves: bool = True
    allows_none: bool = False

    def check_usable_as(self, part: str) -> None:
        """Raises ConfigError if the type cannot be a whole "key" or "value". Most types can."""
        return

    @abstractmethod
    def decode(self, payload: bytes) -> Any:
        """The object in a payload that ``encode`` has written. Raises ValueError."""

    @abstractmethod
    def build_decoder(self, writer: SchemaDefinition) -> Callable[[bytes], Any]:
        """A function from what follows the id of the writer's schema to an object. Both raise ValueError."""


def create_schema_codec(kind: Any, codec: str) -> SchemaCodec:
    """The codec of this name for this type. Raises ConfigError."""
    # None is written as a tombstone, so it is no part of the schema.
    allows_none = get_origin(kind) in (Union, UnionType) and NoneType in get_args(kind)
    if allows_none:
        kind = functools.reduce(operator.or_, [branch for branch in get_args(kind) if branch is not NoneType])
    found: SchemaCodec = getattr(_import_codec(codec), _CLASSES[codec][1])(kind)
    found.allows_none = allows_none
    return found


def _import_codec(codec: str) -> ModuleType:
    try:
        return import_module(_CLASSES[codec][0], __package__)
    except ModuleNotFoundError as cause:
        raise ConfigError(f"codec={codec!r} needs {cause.name}: pip install 'logeion[{codec}]'") from cause


def parse_registry_schema(source: SchemaDefinition, known: dict[int, Schema] | None = None) -> Schema:
    """A schema that a registry holds, parsed. ``known`` has the imports that are parsed already. Raises SchemaError."""
    from logeion.schemas import parse_schema

    known = {} if known is None else known
    if id(source) not in known:
        references = {name: parse_registry_schema(imported, known) for name, imported in source.imports}
        known[id(source)] = parse_schema(source.format, source.text, references, stored=True)
    return known[id(source)]
