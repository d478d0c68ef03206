"""Finds the schema that an argument names: a file, or a Python class."""

from __future__ import annotations

import json
import os
import re
from typing import Any

import click

from logeion.cli.kit.common import USAGE, CliError
from logeion.cli.kit.paths import expand_user_path
from logeion.cli.kit.user_code import NAMED, import_object
from logeion.client.codecs import SchemaDefinition, create_schema_codec
from logeion.client.topics import Topic
from logeion.errors import ConfigError
from logeion.schemas.avro.spelling import without_comments
from logeion.schemas.limits import SCHEMA_BYTES_MAX

FORMATS = {"avro": "AVRO", "json-schema": "JSON", "protobuf": "PROTOBUF"}
_ONLY_AVRO = ("record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes")


def load_schema(argument: str, codec: str | None, subject: str) -> SchemaDefinition:
    """The schema in a file or in stdin ("-"), or that of ``MODULE:CLASS``. Raises CliError."""
    if (named := NAMED.fullmatch(argument)) and not os.path.exists(argument):
        return _schema_from_class(argument, import_object(*named.groups()), codec, subject)
    text = _read_schema_text(argument)
    return SchemaDefinition(FORMATS[codec] if codec else _detect_schema_format(argument, text), text)


def _read_schema_text(argument: str) -> str:
    most = 4 * SCHEMA_BYTES_MAX  # UTF-32 takes four bytes for each character
    try:
        with click.open_file(argument if argument == "-" else str(expand_user_path(argument)), "rb") as file:
            content: bytes = file.read(most + 1)
    except OSError as cause:
        hint = "name a schema's file, or a Python class as MODULE:CLASS"
        raise CliError(f"cannot read {argument}: {cause.strerror}", hint, USAGE) from None
    if len(content) > most:
        raise CliError(f"{argument} is too large for a schema, which may have {SCHEMA_BYTES_MAX:,} bytes")
    try:
        text = content.decode(json.detect_encoding(content))
    except UnicodeDecodeError as cause:
        line = content.count(b"\n", 0, cause.start) + 1
        raise CliError(f"line {line} of {argument} is not UTF-8", "save the file as UTF-8") from None
    if not text.strip():
        raise CliError(f"{'stdin' if argument == '-' else argument} is empty", "write a schema into it")
    return text


def _detect_schema_format(name: str, text: str) -> str:
    if by_suffix := {".avsc": "AVRO", ".proto": "PROTOBUF"}.get(os.path.splitext(name)[1].lower()):
        return by_suffix
    if re.search(r"^\s*(syntax|edition)\s*=", text, re.MULTILINE):
        return "PROTOBUF"
    try:
        document = json.loads(without_comments(text))
    except (ValueError, RecursionError) as cause:
        raise CliError(f"{name} is not JSON: {cause}", "correct it; or for Protobuf add --type protobuf") from None
    if not isinstance(document, dict) or "fields" in document or document.get("type") in _ONLY_AVRO:
        return "AVRO"
    if "$schema" in document or "properties" in document or document.get("type") == "object":
        return "JSON"
    raise CliError(f"{name} may be Avro or JSON Schema", "add --type avro or --type json-schema", USAGE)


def _schema_from_class(argument: str, found: Any, codec: str | None, subject: str) -> SchemaDefinition:
    if isinstance(found, Topic):
        part = "key" if subject.endswith("-key") else "value"
        if part not in found.schemas:
            raise CliError(f"the {part}s of {argument} have no schema", 'give the Topic a class and codec="avro"')
        return found.schemas[part].source
    try:
        return create_schema_codec(found, codec or ("protobuf" if hasattr(found, "DESCRIPTOR") else "avro")).source
    except ConfigError as error:
        raise CliError(str(error)) from error
