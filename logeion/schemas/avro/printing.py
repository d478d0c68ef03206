"""From Avro's types to JSON, with the keys in the order in which Java's library prints them. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .types import Field, Type


class Printer:
    """Prints one schema. A type in ``elsewhere`` is only named; ``normalize`` sorts properties and aliases.

    ``as_java`` leaves out what Java's parser does not keep.
    """

    def __init__(self, elsewhere: Iterable[Type], normalize: bool, as_java: bool = False) -> None:
        self._as_java = as_java
        self._printed = {named.name for named in elsewhere}
        self._normalize = normalize

    def type_to_json(self, node: Type, namespace: str = "") -> Any:
        if node.kind == "union":
            return [self.type_to_json(branch, namespace) for branch in node.inner]
        if node.name in self._printed:
            return node.short_name if node.namespace == namespace else node.name
        if node.name:
            return self._definition_to_json(node, namespace)
        printed = {"type": node.kind}
        if node.inner:
            printed["items" if node.kind == "array" else "values"] = self.type_to_json(node.inner[0], namespace)
        printed |= self._properties_to_json(node.properties)
        if self._as_java:
            printed.pop("doc", None)
        return printed if len(printed) > 1 else node.kind

    def _definition_to_json(self, node: Type, namespace: str) -> dict[str, Any]:
        self._printed.add(node.name)
        printed: dict[str, Any] = {"type": "error" if node.is_error else node.kind, "name": node.short_name}
        if node.namespace != namespace:
            printed["namespace"] = node.namespace
        printed |= _pick_properties(node.properties, "doc")
        if node.kind == "record":
            printed["fields"] = [
                self._field_to_json(name, field, node.namespace) for name, field in node.fields.items()
            ]
        elif node.kind == "enum":
            printed |= {"symbols": list(node.symbols)} | _pick_properties(node.properties, "default")
        else:
            printed["size"] = node.size
        aliases = [_relative_alias(alias, node.namespace) for alias in node.aliases]
        printed |= self._properties_to_json(node.properties) | self._aliases_to_json(aliases)
        if self._as_java:
            _drop_non_strings(printed, ["doc", "default"] if node.kind == "enum" else ["doc"])
        return printed

    def _field_to_json(self, name: str, field: Field, namespace: str) -> dict[str, Any]:
        printed = {"name": name, "type": self.type_to_json(field.type, namespace)}
        printed |= _pick_properties(field.properties, "doc", "default", "order") | self._aliases_to_json(field.aliases)
        printed |= self._properties_to_json(field.properties)
        if self._as_java:
            _drop_non_strings(printed, ["doc"])
            printed["order"] = printed.get("order", "ascending").lower()
        if printed.get("order") == "ascending":
            del printed["order"]
        return printed

    def _properties_to_json(self, properties: dict[str, Any]) -> dict[str, Any]:
        return dict(_sort_keys_recursively(properties)) if self._normalize else properties

    def _aliases_to_json(self, aliases: list[str]) -> dict[str, Any]:
        return {"aliases": sorted(aliases) if self._normalize else aliases} if aliases else {}


def _sort_keys_recursively(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _sort_keys_recursively(value[key]) for key in sorted(value)}
    return list(map(_sort_keys_recursively, value)) if isinstance(value, list) else value


def _drop_non_strings(printed: dict[str, Any], keys: list[str]) -> None:
    for key in keys:
        if not isinstance(printed.get(key, ""), str):
            del printed[key]


def _pick_properties(properties: dict[str, Any], *keys: str) -> dict[str, Any]:
    return {key: properties[key] for key in keys if key in properties}


def _relative_alias(alias: str, namespace: str) -> str:
    space, _, name = alias.rpartition(".")
    return name if space == namespace else alias
