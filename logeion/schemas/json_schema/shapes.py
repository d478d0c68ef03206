"""The values that a JSON Schema allows, split into shapes without alternatives. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, NamedTuple

from ..limits import Budget
from .nodes import Node, json_equality_key

# A "number" is an integer or a fraction.
_KINDS = ("null", "boolean", "integer", "fraction", "string", "array", "object")
_ALL_VALUES: dict[str, list[Any]] = {"null": [None], "boolean": [False, True]}


class Shape(NamedTuple):
    """The values of one kind that fit all ``parts``. If the shape is one known value, ``only`` holds that value."""

    parts: tuple[Node, ...]
    kind: str
    only: tuple[Any, ...] = ()

    def keyword_values(self, keyword: str) -> list[Any]:
        return [part.keywords[keyword] for part in self.parts if keyword in part.keywords]

    def strictest_bound(self, keyword: str) -> float:
        """The strictest of the parts' values for a keyword such as minLength or maxItems."""
        found: list[float] = self.keyword_values(keyword)
        return max(found, default=0) if keyword.startswith("min") else min(found, default=math.inf)


def split_into_shapes(nodes: tuple[Node, ...], budget: Budget) -> Iterator[Shape]:
    """Shapes that together hold at least each value that fits all the nodes."""
    for parts in _expand_alternatives(nodes, budget):
        whole = Shape(parts, "")
        kinds = [
            kind for kind in _KINDS if all(types_allow_kind(types, kind) for types in whole.keyword_values("type"))
        ]
        if enums := [{json_equality_key(value): value for value in values} for values in whole.keyword_values("enum")]:
            budget.spend(sum(map(len, enums)) // 10)
            values = [value for key, value in enums[0].items() if all(key in other for other in enums)]
            yield from (
                Shape(parts, _json_type_of(value), (value,)) for value in values if _json_type_of(value) in kinds
            )
            continue
        for kind in kinds:
            if kind in _ALL_VALUES:
                yield from (Shape(parts, kind, (value,)) for value in _ALL_VALUES[kind])
            else:
                yield Shape(parts, kind)


def types_allow_kind(types: list[str], kind: str) -> bool:
    return kind in types or (kind in ("integer", "fraction") and "number" in types)


def _expand_alternatives(nodes: tuple[Node, ...], budget: Budget) -> Iterator[tuple[Node, ...]]:
    """For each choice among the branches of all ``anyOf`` and ``oneOf``, the nodes that then apply."""
    # What is left to do is a list of choices, and a plain node is a choice of one.
    stack: list[tuple[tuple[Node, ...], list[list[Node]]]] = [((), [[node] for node in nodes])]
    while stack:
        parts, choices = stack.pop()
        if not choices:
            yield parts
            continue
        for node in reversed(choices[0]):
            budget.spend(1 + (len(parts) + len(choices)) // 20)
            if node in parts:
                stack.append((parts, choices[1:]))
                continue
            more = [[inner] for inner in node.keywords.get("allOf", ())]
            more += [node.keywords[keyword] for keyword in ("anyOf", "oneOf") if keyword in node.keywords]
            stack.append(((*parts, node), choices[1:] + more))


def _json_type_of(value: Any) -> str:
    if isinstance(value, float):
        return "integer" if value.is_integer() else "fraction"
    return {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}.get(type(value), "null")
