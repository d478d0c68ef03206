"""Does one JSON Schema accept every value that another one accepts? Pure.

What cannot be shown is refused. Three things pass unproven, as users of other registries expect: a required property
with a default, a ``oneOf`` whose branches might overlap, and with ``lenient`` a property that only one side declares.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice, product
from typing import Any

from ..compatibility import REASONS_MAX
from ..errors import shown
from ..limits import Budget
from ..schema import Incompatibility, Roles, within
from .bounds import matches, stricter
from .likeness import Likeness, target
from .nodes import ANYTHING, NOTHING, Node, identity
from .shapes import Shape, has_kind, shapes

Reasons = Iterator[Incompatibility]
Pair = tuple[Node, tuple[Node, ...]]

# The maximum number of open pairs. A deeper pair is compared later, so that a chain of types does not fill the stack.
_OPEN_MAX = 20

# Keywords whose effect is not worked out. Each group must stay as it is. The first item is the kind that it restricts.
_UNCHANGED = (
    (None, "not"),
    (None, "if", "then", "else"),
    (None, "$dynamicRef"),
    (None, "$recursiveRef"),
    ("array", "contains", "minContains", "maxContains"),
    ("object", "dependentSchemas"),
)
_STRING = Node({"type": ["string"]})


class Inclusion:
    """A pair counts as fitting until it is seen to fail. Then the pairs that relied on it are compared again."""

    def __init__(self, roles: Roles, lenient: bool) -> None:
        self._roles = roles
        self._lenient = lenient
        self._budget = Budget()
        self._likeness = Likeness(self._budget)
        self._known: dict[Pair, list[Incompatibility]] = {}
        self._open: list[Pair] = []
        # Sets that keep their order, so that all nodes take the same steps.
        self._waiting: dict[Pair, None] = {}
        self._relying: dict[Pair, dict[Pair, None]] = {}
        self._enums: dict[Node, set[Any]] = {}

    def verdict(self, reader: Node, writer: Node) -> list[Incompatibility]:
        """Why the reader may refuse a value that fits the writer."""
        while not (reasons := self._reasons(reader, writer)) and self._waiting:
            pair, _ = self._waiting.popitem()
            if not self._known[pair]:
                self._compare(pair)
        return reasons

    def _reasons(self, reader: Node, *writers: Node) -> list[Incompatibility]:
        """Why the reader may refuse a value that fits all the writers, as far as is known."""
        self._budget.spend()
        pair = reader, writers = target(reader), tuple(dict.fromkeys(map(target, writers)))
        if not reader.keywords or any(self._likeness.same(reader, writer) for writer in writers):
            return []
        if pair not in self._known:
            self._known[pair], self._waiting[pair] = [], None
        if pair in self._waiting and not self._known[pair] and len(self._open) < _OPEN_MAX and pair not in self._open:
            del self._waiting[pair]
            self._compare(pair)
        if self._open and not self._known[pair]:
            self._relying.setdefault(pair, {})[self._open[-1]] = None
        return self._known[pair]

    def _compare(self, pair: Pair) -> None:
        reader, writers = pair
        self._open.append(pair)
        found = (reason for shape in shapes(writers, self._budget) for reason in self._fit(reader, shape))
        self._known[pair] = list(dict.fromkeys(islice(found, REASONS_MAX)))
        self._open.pop()
        if self._known[pair]:
            self._waiting |= self._relying.pop(pair, {})

    def _fit(self, reader: Node, shape: Shape) -> Reasons:
        self._budget.spend(1 + len(shape.parts) // 5)
        if any(self._likeness.same(reader, part) for part in shape.parts):
            return
        keywords, roles = reader.keywords, self._roles
        if "type" in keywords and not has_kind(keywords["type"], shape.kind):
            kind = "number" if shape.kind == "fraction" else shape.kind
            what = f"{roles.writer} allows the type {kind}, and {roles.reader} does not"
            yield roles.reason("TYPE_NARROWED", what, f'Add "{kind}" to the types', "Keep the old types")
            return
        if "enum" in keywords:
            yield from self._enum(reader, shape)
        for keyword in stricter(keywords, shape):
            yield roles.reason(
                re.sub("([A-Z])", r"_\1", keyword).upper() + "_NARROWED",
                f'{roles.reader} has "{keyword}": {shown(keywords[keyword])}, and {roles.writer} allows more',
                f'Keep the old "{keyword}", or loosen or remove it',
                f'Keep the old "{keyword}"',
            )
        if shape.kind == "object":
            yield from self._required(keywords, shape)
            yield from self._properties(keywords, shape)
        elif shape.kind == "array":
            yield from self._items(keywords, shape)
        for part in keywords.get("allOf", ()):
            yield from self._fit(part, shape)
        for keyword in ("anyOf", "oneOf"):
            if keyword in keywords:
                yield from self._branches(keyword, keywords[keyword], shape)
        for keyword in self._changed(reader, shape):
            what = f'"{keyword}" of {roles.reader} may refuse what {roles.writer} allows'
            yield roles.reason("KEYWORD_CHANGED", what, f'Keep "{keyword}" and what it applies to as they were')

    def _enum(self, reader: Node, shape: Shape) -> Reasons:
        roles = self._roles
        if reader not in self._enums:
            self._enums[reader] = set(map(identity, reader.keywords["enum"]))
        if not shape.only or reader is NOTHING:
            allowed = "only listed values" if self._enums[reader] else "no value"
            what = f"{roles.reader} allows {allowed} here, and {roles.writer} allows others"
            yield roles.reason("VALUES_RESTRICTED", what, "Remove the restriction", "Keep the restriction")
        elif identity(shape.only[0]) not in self._enums[reader]:
            what = f"{roles.reader} lacks the value {shown(shape.only[0])}"
            yield roles.reason("ENUM_NARROWED", what, 'Keep the value in "enum"', "Leave the value out")

    def _branches(self, keyword: str, branches: list[Node], shape: Shape) -> Reasons:
        near = []
        for branch in self._likeness.candidates(branches, shape):
            reasons = list(islice(self._fit(branch, shape), REASONS_MAX))
            if not reasons:
                return
            if reasons[0].field or reasons[0].rule != "TYPE_NARROWED":
                near.append(reasons)
        kind = "number" if shape.kind == "fraction" else shape.kind
        what = f'no branch of "{keyword}" in {self._roles.reader} takes the {kind} that {self._roles.writer} allows'
        if len(near) != 1:
            yield self._roles.reason("BRANCH_MISSING", what, "Keep the old branch", "Leave the new branch out")
        yield from min(near, key=len, default=[])

    def _items(self, keywords: dict[str, Any], shape: Shape) -> Reasons:
        longest = max(map(len, [keywords.get("prefixItems", ()), *shape.all("prefixItems")]))
        for position in range(int(min(longest + 1, shape.bound("maxItems")))):
            written = [_item(part.keywords, position) for part in shape.parts]
            step = f"[{position}]" if position < longest else "[]"
            yield from within(step, self._reasons(_item(keywords, position), *_restricting(written)))

    def _required(self, keywords: dict[str, Any], shape: Shape) -> Reasons:
        roles = self._roles
        present = {name for names in shape.all("required") for name in names}
        self._budget.spend((len(present) + len(keywords.get("required", ()))) // 10)
        for name in keywords.get("required", ()):
            if name not in present and not keywords.get("properties", {}).get(name, ANYTHING).has_default:
                what = f"{roles.reader} requires the property, and {roles.writer} does not"
                remedies = 'Take it out of "required", or give it a "default"', 'Keep it in "required"'
                yield roles.reason("REQUIRED_PROPERTY_ADDED", what, *remedies, field=name)
        for name, needs in keywords.get("dependentRequired", {}).items():
            self._budget.spend(1 + len(needs) // 10)
            known = {need for by_name in shape.all("dependentRequired") for need in by_name.get(name, ())}
            for need in (need for need in needs if need not in known and need not in present):
                what = (
                    f"in {roles.reader} the property needs {shown(need)} beside it, and in {roles.writer} it does not"
                )
                yield roles.reason("DEPENDENCY_ADDED", what, "Remove the dependency", "Keep the dependency", name)

    def _properties(self, keywords: dict[str, Any], shape: Shape) -> Reasons:
        declared = dict.fromkeys(name for by_name in shape.all("properties") for name in by_name)
        for name in declared | keywords.get("properties", {}):
            yield from within(name, self._property(keywords, shape, name, name in declared))
        patterns = keywords.get("patternProperties", {})
        for pattern, reader in (*patterns.items(), (None, keywords.get("additionalProperties", ANYTHING))):
            for written in product(*(_undeclared(part.keywords, pattern, patterns) for part in shape.parts)):
                reasons = self._reasons(reader, *_restricting(list(written)))
                if reasons and reader is NOTHING and pattern is None:
                    what = f"{self._roles.writer} allows further properties, and {self._roles.reader} does not"
                    remedies = 'Remove "additionalProperties": false', 'Keep "additionalProperties": false'
                    yield self._roles.reason("ADDITIONAL_PROPERTIES_REMOVED", what, *remedies)
                else:
                    yield from within("*" if pattern is None else f"/{pattern}/", reasons)
        if "propertyNames" in keywords:
            yield from within("(names)", self._reasons(keywords["propertyNames"], _STRING, *shape.all("propertyNames")))

    def _property(self, keywords: dict[str, Any], shape: Shape, name: str, declared: bool) -> Reasons:
        roles = self._roles
        written = _restricting([node for part in shape.parts for node in self._applying(part.keywords, name)])
        for reader in self._applying(keywords, name):
            reasons = self._reasons(reader, *written)
            if reasons and not declared and not written:
                if not self._lenient:
                    yield roles.reason(
                        "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                        f"{roles.writer} allows any value under this name, and {roles.reader} restricts it",
                        'Set the subject\'s compatibilityPolicy to LENIENT, or use "additionalProperties": false '
                        "from a subject's first version on",
                        "Keep the property, or set the subject's compatibilityPolicy to LENIENT",
                    )
            elif reasons and reader is NOTHING and name not in keywords.get("properties", {}):
                if not self._lenient:
                    yield roles.reason(
                        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        f"{roles.writer} has the property, and {roles.reader} allows no further properties",
                        "Keep the property as an optional one, or set the subject's compatibilityPolicy to LENIENT",
                        "Leave the property out, or set the subject's compatibilityPolicy to LENIENT",
                    )
            else:
                yield from reasons

    def _applying(self, keywords: dict[str, Any], name: str) -> list[Node]:
        """The subschemas that apply to the property of this name."""
        patterns = keywords.get("patternProperties", {})
        self._budget.spend(10 * len(patterns))
        found = [node for pattern, node in patterns.items() if matches(pattern, name)]
        if name in keywords.get("properties", {}):
            found.append(keywords["properties"][name])
        return found or [keywords.get("additionalProperties", ANYTHING)]

    def _changed(self, reader: Node, shape: Shape) -> Iterator[str]:
        """The reader's keywords that must stay as they are, and that no part of the shape has in the same way."""
        for kind, *group in _UNCHANGED:
            if kind in (None, shape.kind) and group[0] in reader.keywords:
                mine = [reader.keywords.get(keyword) for keyword in group]
                if not any(self._same(mine, [part.keywords.get(keyword) for keyword in group]) for part in shape.parts):
                    yield group[0]
        # These two depend on all their neighbours, and no part of the shape is the same as the reader.
        for kind, keyword in (("object", "unevaluatedProperties"), ("array", "unevaluatedItems")):
            restricts = kind == shape.kind and reader.keywords.get(keyword, ANYTHING).keywords
            if restricts:
                yield keyword

    def _same(self, first: Any, second: Any) -> bool:
        pairs = [(first, second)]
        while pairs:
            self._budget.spend()
            first, second = pairs.pop()
            if isinstance(first, Node) and isinstance(second, Node):
                if not self._likeness.same(first, second):
                    return False
            elif isinstance(first, dict) and isinstance(second, dict) and first.keys() == second.keys():
                pairs += [(value, second[key]) for key, value in first.items()]
            elif isinstance(first, list) and isinstance(second, list) and len(first) == len(second):
                pairs += zip(first, second, strict=True)
            elif identity(first) != identity(second):
                return False
        return True


def _restricting(nodes: list[Node]) -> list[Node]:
    return [node for node in nodes if node.keywords]


def _item(keywords: dict[str, Any], position: int) -> Node:
    first: list[Node] = keywords.get("prefixItems", [])
    return first[position] if position < len(first) else keywords.get("items", ANYTHING)


def _undeclared(keywords: dict[str, Any], pattern: str | None, readers_patterns: dict[str, Node]) -> list[Node]:
    """The writer's subschemas, one of which applies to an undeclared property.

    The property's name matches ``pattern``. With None it matches no pattern of the reader.
    """
    patterns: dict[str, Node] = keywords.get("patternProperties", {})
    if pattern is not None and pattern in patterns:
        return [patterns[pattern]]
    others = [node for own, node in patterns.items() if pattern is not None or own not in readers_patterns]
    return [*others, keywords.get("additionalProperties", ANYTHING)]
