"""The types of an Avro schema, as a graph in which a name leads to its type. Pure."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any

PRIMITIVES = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
NAMED = ("record", "enum", "fixed")
CONTAINERS = ("record", "array", "map")


@dataclass(eq=False, repr=False, slots=True)
class Type:
    kind: str  # one of PRIMITIVES or NAMED, "array", "map" or "union"
    name: str = ""  # the full name of a named type
    aliases: list[str] = field(default_factory=list)  # full names
    fields: dict[str, Field] = field(default_factory=dict)
    symbols: dict[str, int] = field(default_factory=dict)  # an enum's symbols, with their positions
    symbols_in_order: tuple[str, ...] = ()
    size: int = 0
    inner: list[Type] = field(default_factory=list)  # a union's branches, or the one type of items or values
    properties: dict[str, Any] = field(default_factory=dict)  # all else: doc, logicalType, an enum's default
    is_error: bool = False  # a record that was declared as "error"

    @property
    def branch_name(self) -> str:
        """The name by which a union knows this branch."""
        return self.name or self.kind

    @property
    def short_name(self) -> str:
        return self.name.rpartition(".")[2]

    @property
    def namespace(self) -> str:
        return self.name.rpartition(".")[0]


@dataclass(eq=False, repr=False, slots=True)
class Field:
    type: Type
    aliases: list[str]
    properties: dict[str, Any]  # all else: default, doc, order


def sharing_key(node: Type) -> Hashable:
    """Is equal for types that can share a function, such as the many ``["null", "string"]`` of a wide record."""
    if node.name or node.properties:
        return node
    return (node.kind, *map(sharing_key, node.inner)) if node.inner else node.kind


def is_ambiguous_union(union: Type) -> bool:
    """Whether a value in JSON needs its branch's name. ``["null", X]`` does not."""
    return sum(branch.kind != "null" for branch in union.inner) > 1
