"""Avro, JSON Schema and Protobuf: parse, print, compare, and read or write one payload.

Server and client share this room. A format's libraries are imported when its first schema is parsed.

>>> old = parse_schema("AVRO", '{"type": "int"}')
>>> old.text, old.decode(old.encode(7))
('"int"', 7)
>>> find_incompatibilities("BACKWARD", parse_schema("AVRO", '"long"'), [(1, old)])
[]
"""

from __future__ import annotations

from .compatibility import LEVELS, find_incompatibilities, versions_to_compare
from .errors import InvalidSchemaError, MissingExtraError, PayloadError, SchemaError, SchemaLimitError
from .formats import FORMATS, parse_schema
from .schema import Incompatibility, Schema

__all__ = [
    "FORMATS",
    "LEVELS",
    "Incompatibility",
    "InvalidSchemaError",
    "MissingExtraError",
    "PayloadError",
    "Schema",
    "SchemaError",
    "SchemaLimitError",
    "find_incompatibilities",
    "parse_schema",
    "versions_to_compare",
]
