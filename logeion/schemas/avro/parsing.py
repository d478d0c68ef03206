"""From an Avro schema's JSON to its types. Pure.

fastavro resolves the names. It lets some schemas pass that Java's clients could not load, so the rest is checked here.
"""

from __future__ import annotations

import re
from typing import Any

from fastavro import parse_schema
from fastavro.schema import SchemaParseException, UnknownType

from ..errors import InvalidSchemaError, SchemaLimitError, shortened, shown
from .spelling import defined_at_first_use
from .types import NAMED, PRIMITIVES, Field, Type

_NAME = re.compile(r"[^\W\d]\w*")
_STRUCTURE = {"type", "name", "namespace", "fields", "symbols", "size", "items", "values", "aliases"}
_FASTAVROS_OWN = {"__fastavro_parsed", "__named_schemas"}
# fastavro refuses an invalid logical type, which the specification says to ignore. So it does not get to see one.
_HIDDEN, _SHOWN = {"logicalType": "\0logicalType"}, {"\0logicalType": "logicalType"}
_NEEDS: dict[str, dict[str, type]] = {
    "record": {"name": str, "fields": list},
    "error": {"name": str, "fields": list},
    "enum": {"name": str, "symbols": list},
    "fixed": {"name": str, "size": int},
    "array": {"items": object},
    "map": {"values": object},
}


def parse_types(document: Any, known: dict[str, Type], stored: bool) -> tuple[Type, dict[str, Type]]:
    """The schema's type, and the named types that it defines. ``known`` has those of its references.

    A ``stored`` schema may have names that today's libraries refuse.
    """
    try:
        document = _well_formed(document, "")
        try:
            resolved = _resolved(document, known)
        except UnknownType:
            resolved = _resolved(defined_at_first_use(document), known)
    except SchemaLimitError:
        raise
    except UnknownType as error:
        raise InvalidSchemaError(
            f"unknown type {shown(error.name)}; define it, or add a reference that defines it"
        ) from None
    except (SchemaParseException, TypeError, ValueError, OverflowError) as error:
        raise InvalidSchemaError(f"the Avro schema is invalid: {shortened(str(error), 200)}") from None
    builder = _Builder(known, stored)
    return builder.type_of(resolved, ""), builder.defined


def _resolved(document: Any, known: dict[str, Type]) -> Any:
    names = {name: {"type": named.kind, "name": name} for name, named in known.items()}
    return parse_schema(document, names, _write_hint=False, _ignore_default_error=True)


def _invalid(path: str, what: str) -> InvalidSchemaError:
    return InvalidSchemaError(f"field {shortened(path, 300)}: {what}" if path else what)


def _well_formed(node: Any, path: str) -> Any:
    """The schema in the shape that fastavro takes for granted. ``{"type": "Name"}`` becomes the name."""
    if isinstance(node, str):
        return node
    if isinstance(node, list):
        return [_well_formed(branch, path) for branch in node]
    if not isinstance(node, dict) or not isinstance(kind := node.get("type"), str):
        raise _invalid(path, f'{shown(node)} is no Avro type: write a name, a list, or an object with a name in "type"')
    if kind not in _NEEDS and kind not in PRIMITIVES:
        return kind
    for key, expected in _NEEDS.get(kind, {}).items():
        if key not in node or not isinstance(node[key], expected) or isinstance(node[key], bool):
            raise _invalid(path, f'the {kind} has no valid "{key}"')
    if not isinstance(node.get("namespace") or "", str):
        raise _invalid(path, f"the namespace {shown(node['namespace'])} is no string")
    node = {_HIDDEN.get(key, key): value for key, value in node.items() if key not in _FASTAVROS_OWN}
    if node.get("namespace", "") is None:
        del node["namespace"]
    if kind in ("array", "map"):
        (key,) = _NEEDS[kind]
        node[key] = _well_formed(node[key], path)
    elif kind in ("record", "error"):
        for field in node["fields"]:
            if not isinstance(field, dict) or not isinstance(field.get("name"), str) or "type" not in field:
                raise _invalid(path, f'the field {shown(field)} needs a "name" and a "type"')
        node["fields"] = [
            field | {"type": _well_formed(field["type"], f"{path}.{field['name']}".lstrip("."))}
            for field in node["fields"]
        ]
    return node


class _Builder:
    def __init__(self, known: dict[str, Type], stored: bool) -> None:
        self._stored = stored
        self._known = known
        self.defined: dict[str, Type] = {}

    def type_of(self, node: Any, path: str) -> Type:
        if isinstance(node, str):
            return Type(node) if node in PRIMITIVES else self.defined.get(node) or self._known[node]
        if isinstance(node, list):
            return self._union(node, path)
        kind = "record" if node["type"] == "error" else node["type"]
        built = Type(kind, properties={_SHOWN.get(key, key): node[key] for key in node if key not in _STRUCTURE})
        if kind in NAMED:
            self._define(built, node, path)
        if kind == "record":
            built.is_error = node["type"] == "error"
            for field in node["fields"]:
                self._add_field(built, field, f"{path}.{field['name']}".lstrip("."))
        elif kind == "enum":
            built.symbols = {symbol: position for position, symbol in enumerate(node["symbols"])}
            built.symbols_in_order = tuple(built.symbols)
        elif kind == "fixed":
            built.size = node["size"]
            if not 0 <= built.size < 1 << 31:
                raise _invalid(path, f"a fixed cannot have the size {shown(built.size)}")
        elif kind in ("array", "map"):
            built.inner = [self.type_of(node["items" if kind == "array" else "values"], path)]
        return built

    def _union(self, node: list[Any], path: str) -> Type:
        branches: dict[str, Type] = {}
        for branch in (self.type_of(inner, path) for inner in node):
            if branch.kind == "union":
                raise _invalid(path, "a union cannot hold another union; join their branches")
            if branch.label in branches:
                raise _invalid(path, f"the union has {shortened(branch.label)} twice; remove one")
            branches[branch.label] = branch
        return Type("union", inner=list(branches.values()))

    def _define(self, built: Type, node: dict[str, Any], path: str) -> None:
        built.name = node["name"].removeprefix(".")
        for part in built.name.split("."):
            self._check_name(part, path)
        if built.name in PRIMITIVES or built.name in self.defined:
            raise _invalid(path, f"the name {shown(built.name)} is taken; choose another name")
        # As in Java, a dot in front of an alias means nothing.
        aliases = [alias.removeprefix(".") for alias in _aliases(node, path)]
        built.aliases = [
            alias if "." in alias or not built.namespace else f"{built.namespace}.{alias}" for alias in aliases
        ]
        self.defined[built.name] = built

    def _add_field(self, record: Type, node: dict[str, Any], path: str) -> None:
        self._check_name(node["name"], path)
        if node["name"] in record.fields:
            raise _invalid(path, "the record has two fields of this name; rename one")
        if str(node.get("order", "ignore")).lower() not in ("ascending", "descending", "ignore"):
            raise _invalid(path, 'the "order" must be ascending, descending or ignore')
        properties = {key: value for key, value in node.items() if key not in ("name", "type", "aliases")}
        record.fields[node["name"]] = Field(self.type_of(node["type"], path), _aliases(node, path), properties)

    def _check_name(self, name: str, path: str) -> None:
        if not (name if self._stored else _NAME.fullmatch(name)):
            raise _invalid(path, f"{shown(name)} is no Avro name: use letters, digits and _, and no digit first")


def _aliases(node: dict[str, Any], path: str) -> list[str]:
    aliases = node.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise _invalid(path, 'the "aliases" must be a list of names')
    return list(dict.fromkeys(aliases))
