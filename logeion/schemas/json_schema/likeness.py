"""Quick answers about two nodes, which spare the comparison most of its steps. Pure."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from ..limits import Budget
from .nodes import Node, json_equality_key
from .shapes import Shape


def dereference(node: Node) -> Node:
    """The node, or the one that it only refers to."""
    while len(node.keywords) == 1 and len(node.keywords.get("allOf", ())) == 1:
        node = node.keywords["allOf"][0]
    return node


class Likeness:
    """Remembers its answers for one comparison."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._outlines: dict[Node, tuple[int, list[Node]]] = {}
        self._numbers: dict[Hashable, int] = {}
        self._same: dict[tuple[Node, Node], bool] = {}
        self._properties: dict[Node, dict[str, frozenset[Any]]] = {}

    def are_equivalent(self, first: Node, second: Node) -> bool:
        """Whether the two have the same restrictions, at every depth."""
        if self._fingerprint_and_children(first)[0] != self._fingerprint_and_children(second)[0]:
            return False
        users: dict[tuple[Node, Node], list[tuple[Node, Node]]] = {(first, second): []}
        pairs, different = [(first, second)], []
        for pair in pairs:  # grows meanwhile
            (mine, my_parts), (theirs, their_parts) = map(self._fingerprint_and_children, pair)
            if mine != theirs or self._same.get(pair) is False:
                different.append(pair)
            elif pair not in self._same:
                self._budget.spend(1 + len(my_parts) // 10)
                self._same[pair] = True
                for inner in zip(my_parts, their_parts, strict=True):
                    if inner not in users:
                        pairs.append(inner)
                    users.setdefault(inner, []).append(pair)
        for pair in different:  # grows meanwhile
            self._same[pair] = False
            different += users.pop(pair, ())
        return self._same[first, second]

    def _fingerprint_and_children(self, node: Node) -> tuple[int, list[Node]]:
        """A number for the node's keywords without their subschemas, and these subschemas."""
        if node not in self._outlines:
            parts: list[Node] = []
            self._outlines[node] = (
                self._numbers.setdefault(_fingerprint(node.keywords, parts), len(self._numbers)),
                parts,
            )
        return self._outlines[node]

    def candidate_branches(self, branches: list[Node], shape: Shape) -> list[Node]:
        """The branches that may take the shape, likeliest first. A tag such as ``"kind": "leaf"`` rules some out."""
        if shape.kind != "object":
            return branches
        written = {name: values for part in shape.parts for name, values in self._declared_properties(part).items()}
        tags = [(name, values) for name, values in written.items() if values]
        self._budget.spend(len(branches) * (10 + len(written)) // 200)
        possible = [
            branch
            for branch in branches
            if not any(
                values.isdisjoint(self._declared_properties(branch).get(name) or values) for name, values in tags
            )
        ]
        return sorted(
            possible or branches, key=lambda branch: -len(written.keys() & self._declared_properties(branch).keys())
        )

    def _declared_properties(self, node: Node) -> dict[str, frozenset[Any]]:
        """The properties of the node and of its ``allOf``, each with its listed values, if any."""
        node = dereference(node)
        if node not in self._properties:
            self._properties[node] = {
                name: frozenset(map(json_equality_key, dereference(inner).keywords.get("enum", ())))
                for part in (*map(dereference, node.keywords.get("allOf", ())), node)
                for name, inner in part.keywords.get("properties", {}).items()
            }
            self._budget.spend(sum(1 + len(values) for values in self._properties[node].values()) // 50)
        return self._properties[node]


def _fingerprint(value: Any, parts: list[Node]) -> Any:
    if isinstance(value, Node):
        parts.append(value)
        return Node
    if isinstance(value, dict):
        return frozenset((key, _fingerprint(value[key], parts)) for key in sorted(value))
    return tuple(_fingerprint(inner, parts) for inner in value) if isinstance(value, list) else json_equality_key(value)
