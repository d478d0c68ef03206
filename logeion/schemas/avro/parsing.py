"""From an Avro schema's JSON to its types. A schema that Java's clients could not load is refused. Pure."""

from __future__ import annotations

import re
from typing import Any

from ..errors import InvalidSchemaError, format_json_preview, shorten_text
from .spelling import full_name, move_definitions_to_first_use
from .types import NAMED, PRIMITIVES, Field, Type

_NAME = re.compile(r"[^\W\d]\w*")
_SYMBOL = re.compile(_NAME.pattern, re.ASCII)
_STRUCTURE = {"type", "name", "namespace", "fields", "symbols", "size", "items", "values", "aliases"}
# A client may send a schema that fastavro has parsed. These keys of it are not part of the schema.
_FASTAVROS_OWN = {"__fastavro_parsed", "__named_schemas"}
_NEEDS: dict[str, dict[str, type]] = {
    "record": {"name": str, "fields": list},
    "error": {"name": str, "fields": list},
    "enum": {"name": str, "symbols": list},
    "fixed": {"name": str, "size": int},
    "array": {"items": object},
    "map": {"values": object},
}


class _UnknownTypeError(InvalidSchemaError):
    """A name has no definition before its use."""


def parse_types(document: Any, known: dict[str, Type], stored: bool) -> tuple[Type, dict[str, Type]]:
    """The schema's type, and the named types that it defines. ``known`` has those of its references.

    A ``stored`` schema may have names that today's libraries refuse.
    """
    document = _validate_structure(document, "")
    try:
        return _Builder(known, stored).build_types(document)
    except _UnknownTypeError:
        return _Builder(known, stored).build_types(move_definitions_to_first_use(document))


def _invalid_schema_error(path: str, what: str) -> InvalidSchemaError:
    return InvalidSchemaError(f"field {shorten_text(path, 300)}: {what}" if path else what)


def _validate_structure(node: Any, path: str) -> Any:
    """Checks that each type has the keys that it needs. ``{"type": "Name"}`` becomes the name."""
    if isinstance(node, str):
        return node
    if isinstance(node, list):
        return [_validate_structure(branch, path) for branch in node]
    if not isinstance(node, dict) or not isinstance(kind := node.get("type"), str):
        raise _invalid_schema_error(
            path,
            f'{format_json_preview(node)} is no Avro type: write a name, a list, or an object with a name in "type"',
        )
    if kind not in _NEEDS and kind not in PRIMITIVES:
        return kind
    for key, expected in _NEEDS.get(kind, {}).items():
        if key not in node or not isinstance(node[key], expected) or isinstance(node[key], bool):
            raise _invalid_schema_error(path, f'the {kind} has no valid "{key}"')
    if not isinstance(node.get("namespace") or "", str):
        raise _invalid_schema_error(path, f"the namespace {format_json_preview(node['namespace'])} is no string")
    node = {key: value for key, value in node.items() if key not in _FASTAVROS_OWN}
    if node.get("namespace", "") is None:
        del node["namespace"]
    if kind in ("array", "map"):
        (key,) = _NEEDS[kind]
        node[key] = _validate_structure(node[key], path)
    elif kind in ("record", "error"):
        for field in node["fields"]:
            if not isinstance(field, dict) or not isinstance(field.get("name"), str) or "type" not in field:
                raise _invalid_schema_error(path, f'the field {format_json_preview(field)} needs a "name" and a "type"')
        node["fields"] = [
            field | {"type": _validate_structure(field["type"], f"{path}.{field['name']}".lstrip("."))}
            for field in node["fields"]
        ]
    return node


class _Builder:
    def __init__(self, known: dict[str, Type], stored: bool) -> None:
        self._stored = stored
        self._known = known
        self._defined: dict[str, Type] = {}

    def build_types(self, document: Any) -> tuple[Type, dict[str, Type]]:
        return self._build_type(document, "", ""), self._defined

    def _build_type(self, node: Any, namespace: str, path: str) -> Type:
        if isinstance(node, list):
            return self._build_union(node, namespace, path)
        name = full_name(node, namespace)
        if isinstance(node, str):
            found = Type(node) if node in PRIMITIVES else self._defined.get(name) or self._known.get(name)
            if found is None:
                raise _UnknownTypeError(
                    f"unknown type {format_json_preview(name)}; define it, or add a reference that defines it"
                )
            return found
        kind = "record" if node["type"] == "error" else node["type"]
        # "doc" comes last, as in the texts that registries have stored: they find a schema by its text.
        keys = sorted(node, key=lambda key: key == "doc")
        built = Type(kind, properties={key: node[key] for key in keys if key not in _STRUCTURE})
        if kind in NAMED:
            self._define_named_type(built, name, node, path)
        if kind == "record":
            built.is_error = node["type"] == "error"
            for field in node["fields"]:
                self._add_field(built, field, f"{path}.{field['name']}".lstrip("."))
        elif kind == "enum":
            built.symbols = _parse_enum_symbols(node, path)
            built.symbols_in_order = tuple(built.symbols)
        elif kind == "fixed":
            built.size = node["size"]
            if not 0 <= built.size < 1 << 31:
                raise _invalid_schema_error(path, f"a fixed cannot have the size {format_json_preview(built.size)}")
        elif kind in ("array", "map"):
            built.inner = [self._build_type(node["items" if kind == "array" else "values"], namespace, path)]
        return built

    def _build_union(self, node: list[Any], namespace: str, path: str) -> Type:
        branches: dict[str, Type] = {}
        for branch in (self._build_type(inner, namespace, path) for inner in node):
            if branch.kind == "union":
                raise _invalid_schema_error(path, "a union cannot hold another union; join their branches")
            if branch.branch_name in branches:
                raise _invalid_schema_error(path, f"the union has {shorten_text(branch.branch_name)} twice; remove one")
            branches[branch.branch_name] = branch
        return Type("union", inner=list(branches.values()))

    def _define_named_type(self, built: Type, name: str, node: dict[str, Any], path: str) -> None:
        built.name = name.removeprefix(".")
        for part in built.name.split("."):
            self._check_name(part, path)
        if built.name in PRIMITIVES or built.name in self._defined:
            raise _invalid_schema_error(
                path, f"the name {format_json_preview(built.name)} is taken; choose another name"
            )
        # As in Java, a dot in front of an alias means nothing.
        aliases = [alias.removeprefix(".") for alias in _parse_aliases(node, path)]
        built.aliases = [
            alias if "." in alias or not built.namespace else f"{built.namespace}.{alias}" for alias in aliases
        ]
        self._defined[built.name] = built

    def _add_field(self, record: Type, node: dict[str, Any], path: str) -> None:
        self._check_name(node["name"], path)
        if node["name"] in record.fields:
            raise _invalid_schema_error(path, "the record has two fields of this name; rename one")
        if str(node.get("order", "ignore")).lower() not in ("ascending", "descending", "ignore"):
            raise _invalid_schema_error(path, 'the "order" must be ascending, descending or ignore')
        properties = {key: value for key, value in node.items() if key not in ("name", "type", "aliases")}
        record.fields[node["name"]] = Field(
            self._build_type(node["type"], record.namespace, path), _parse_aliases(node, path), properties
        )

    def _check_name(self, name: str, path: str) -> None:
        if not (name if self._stored else _NAME.fullmatch(name)):
            raise _invalid_schema_error(
                path, f"{format_json_preview(name)} is no Avro name: use letters, digits and _, and no digit first"
            )


def _parse_enum_symbols(node: dict[str, Any], path: str) -> dict[str, int]:
    symbols: dict[str, int] = {}
    for symbol in node["symbols"]:
        if not isinstance(symbol, str) or not _SYMBOL.fullmatch(symbol):
            raise _invalid_schema_error(
                path,
                f"{format_json_preview(symbol)} is no Avro symbol: "
                "use A to Z, a to z, digits and _, and no digit first",
            )
        if symbol in symbols:
            raise _invalid_schema_error(
                path, f"the enum has {format_json_preview(symbol)} twice; its symbols must be unique"
            )
        symbols[symbol] = len(symbols)
    if "default" in node and node["default"] not in node["symbols"]:
        raise _invalid_schema_error(
            path, f"the default {format_json_preview(node['default'])} is none of the enum's symbols"
        )
    return symbols


def _parse_aliases(node: dict[str, Any], path: str) -> list[str]:
    aliases = node.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise _invalid_schema_error(path, 'the "aliases" must be a list of names')
    return list(dict.fromkeys(aliases))
