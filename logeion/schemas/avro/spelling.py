"""What Java's parser takes beyond Avro's specification: comments, and a type's use before its definition. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from ..errors import InvalidSchemaError, format_json_preview
from ..limits import SCHEMA_DEPTH_MAX, exceeds_depth, too_deep_error
from .types import NAMED, PRIMITIVES

_COMMENT = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"?|(//[^\r\n]*|/\*.*?\*/)|/\*.*', re.DOTALL)


def without_comments(text: str) -> str:
    """Spaces take the place of each comment, so that an error names the right line and column."""
    if "//" not in text and "/*" not in text:
        return text
    return _COMMENT.sub(lambda token: re.sub(".", " ", token[0]) if token[1] else token[0], text)


def move_definitions_to_first_use(document: Any) -> Any:
    """A well-formed schema, with each definition moved to the first place that names its type."""
    waiting: dict[str, dict[str, Any]] = {}

    def collect_definitions(node: Any, namespace: str) -> None:
        if (name := full_name(node, namespace)) and isinstance(node, dict):
            if name in waiting:
                raise InvalidSchemaError(f"the name {format_json_preview(name)} is taken; choose another name")
            namespace, _, short = name.rpartition(".")
            waiting[name] = node | {"name": short, "namespace": namespace}
        _map_child_types(node, namespace, collect_definitions)

    def inline_definitions(node: Any, namespace: str) -> Any:
        if (name := full_name(node, namespace)) in waiting:
            return _map_child_types(waiting.pop(name), name.rpartition(".")[0], inline_definitions)
        return name or _map_child_types(node, namespace, inline_definitions)

    collect_definitions(document, "")
    try:
        moved = inline_definitions(document, "")
    except RecursionError:
        raise too_deep_error() from None
    if exceeds_depth(moved, SCHEMA_DEPTH_MAX):
        raise too_deep_error()
    return moved


def full_name(node: Any, namespace: str) -> str:
    """The type that this node names or defines; empty for a type without a name."""
    if isinstance(node, dict) and node["type"] in (*NAMED, "error"):
        node, namespace = node["name"], node.get("namespace", namespace)
    elif not isinstance(node, str) or node in PRIMITIVES:
        return ""
    return str(node) if "." in node or not namespace else f"{namespace}.{node}"


def _map_child_types(node: Any, namespace: str, change: Callable[[Any, str], Any]) -> Any:
    if isinstance(node, list):
        return [change(branch, namespace) for branch in node]
    if isinstance(node, str):
        return node
    if node["type"] in ("record", "error"):
        return node | {"fields": [field | {"type": change(field["type"], namespace)} for field in node["fields"]]}
    key = {"array": "items", "map": "values"}.get(node["type"])
    return node | {key: change(node[key], namespace)} if key else node
