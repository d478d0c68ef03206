"""Finds the schema that an argument names: a file, or a Python class."""

from __future__ import annotations

import functools
import importlib
import json
import os
import re
import sys
from typing import Any

import click

from logeion.cli.kit.common import USAGE, CliError
from logeion.cli.kit.paths import user_path
from logeion.client.codecs import Source, schema_codec
from logeion.client.topics import Topic
from logeion.errors import ConfigError
from logeion.schemas.limits import SCHEMA_BYTES_MAX

FORMATS = {"avro": "AVRO", "json-schema": "JSON", "protobuf": "PROTOBUF"}
_CLASS = re.compile(r"([\w.]+|.+\.py):([\w.]+)")
_ONLY_AVRO = ("record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes")


def source_of(argument: str, codec: str | None, subject: str) -> Source:
    """The schema in a file or in stdin ("-"), or that of ``MODULE:CLASS``. Raises CliError."""
    if (named := _CLASS.fullmatch(argument)) and not os.path.exists(argument):
        return _of_class(argument, _imported(*named.groups()), codec, subject)
    text = _text_of(argument)
    return Source(FORMATS[codec] if codec else _format_of(argument, text), text)


def _text_of(argument: str) -> str:
    most = 4 * SCHEMA_BYTES_MAX  # UTF-32 takes four bytes for each character
    try:
        with click.open_file(argument if argument == "-" else str(user_path(argument)), "rb") as file:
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


def _format_of(name: str, text: str) -> str:
    if by_suffix := {".avsc": "AVRO", ".proto": "PROTOBUF"}.get(os.path.splitext(name)[1].lower()):
        return by_suffix
    if re.search(r"^\s*(syntax|edition)\s*=", text, re.MULTILINE):
        return "PROTOBUF"
    try:
        document = json.loads(text)
    except (ValueError, RecursionError) as cause:
        raise CliError(f"{name} is not JSON: {cause}", "correct it; or for Protobuf add --type protobuf") from None
    if not isinstance(document, dict) or "fields" in document or document.get("type") in _ONLY_AVRO:
        return "AVRO"
    if "$schema" in document or "properties" in document or document.get("type") == "object":
        return "JSON"
    raise CliError(f"{name} may be Avro or JSON Schema", "add --type avro or --type json-schema", USAGE)


def _imported(module: str, name: str) -> Any:
    folder = os.getcwd()
    if module.endswith(".py"):
        path = user_path(module).absolute()
        # A file below this folder may be a part of a package, and import its neighbours.
        path = path.relative_to(folder) if path.is_relative_to(folder) else path
        folder, parts = (str(path.parent), (path.stem,)) if path.is_absolute() else (folder, path.with_suffix("").parts)
        module = ".".join(parts)
    before = set(sys.modules)
    sys.path.insert(0, folder)
    try:
        importlib.invalidate_caches()
        return functools.reduce(getattr, name.split("."), importlib.import_module(module))
    except Exception as cause:
        hint = "run the command in the folder and the environment of your program"
        raise CliError(f"cannot import {module}:{name}: {type(cause).__name__}: {cause}", hint, USAGE) from cause
    finally:
        sys.path.remove(folder)
        click.get_current_context().call_on_close(functools.partial(_forget, set(sys.modules) - before, folder))


def _forget(modules: set[str], folder: str) -> None:
    """Drops the program's own modules, so that the next command of a shell sees the changes in their files."""
    for name in modules:
        file = getattr(sys.modules.get(name), "__file__", None) or ""
        if file.startswith(folder + os.sep) and "-packages" not in file and name.partition(".")[0] != "logeion":
            del sys.modules[name]


def _of_class(argument: str, found: Any, codec: str | None, subject: str) -> Source:
    if isinstance(found, Topic):
        part = "key" if subject.endswith("-key") else "value"
        if part not in found.schemas:
            raise CliError(f"the {part}s of {argument} have no schema", 'give the Topic a class and codec="avro"')
        return found.schemas[part].source
    try:
        return schema_codec(found, codec or ("protobuf" if hasattr(found, "DESCRIPTOR") else "avro")).source
    except ConfigError as error:
        raise CliError(str(error)) from error
