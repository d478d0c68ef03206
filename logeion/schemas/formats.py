"""The three formats, and the one way to parse a schema."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module

from .errors import InvalidSchemaError, MissingExtraError, SchemaLimitError, shorten_text
from .limits import REFERENCES_MAX, check_schema_size
from .schema import Schema, transitive_references

# The format's name in the REST API: its module, its class, its name for people and its extra.
_FORMATS = {
    "AVRO": (".avro.schema", "AvroSchema", "Avro", None),
    "JSON": (".json_schema.schema", "JsonSchema", "JSON Schema", "json"),
    "PROTOBUF": (".protobuf.schema", "ProtobufSchema", "Protobuf", "protobuf"),
}
FORMATS = tuple(_FORMATS)


def parse_schema(
    format: str, text: str, references: Mapping[str, Schema] | None = None, *, stored: bool = False
) -> Schema:
    """The schema in ``text``. It can refer only to ``references``, by their names: never to a file or an address.

    ``stored`` says that a registry has accepted the text before. Older registries let more pass.
    Raises InvalidSchemaError, SchemaLimitError or MissingExtraError.
    """
    if format not in _FORMATS:
        raise InvalidSchemaError(f"unknown schema type '{shorten_text(format)}'; use one of {', '.join(FORMATS)}")
    check_schema_size(text)
    references = references or {}
    if len(transitive_references(references)) > REFERENCES_MAX:
        raise SchemaLimitError(f"the schema needs more than {REFERENCES_MAX} other schemas; join some of them")
    for name, reference in references.items():
        if reference.format != format:
            raise InvalidSchemaError(
                f"the reference '{shorten_text(name)}' is of type {reference.format}, not {format}"
            )
    return _load_schema_class(format)(text, references, stored)


def _load_schema_class(format: str) -> Callable[[str, Mapping[str, Schema], bool], Schema]:
    module, name, title, extra = _FORMATS[format]
    try:
        found: Callable[[str, Mapping[str, Schema], bool], Schema] = getattr(import_module(module, __package__), name)
    except ModuleNotFoundError as error:
        if extra is None:
            raise
        raise MissingExtraError(title, extra) from error
    return found
