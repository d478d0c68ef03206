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
from ..errors import format_json_preview
from ..limits import Budget
from ..schema import Incompatibility, Roles, prepend_path
from .bounds import matches_pattern, stricter_keywords
from .likeness import Likeness, dereference
from .nodes import ANYTHING, NOTHING, Node, json_equality_key
from .shapes import Shape, split_into_shapes, types_allow_kind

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

    def find_incompatibilities(self, reader: Node, writer: Node) -> list[Incompatibility]:
        """Why the reader may refuse a value that fits the writer."""
        while not (reasons := self._cached_incompatibilities(reader, writer)) and self._waiting:
            pair, _ = self._waiting.popitem()
            if not self._known[pair]:
                self._compare_pair(pair)
        return reasons

    def _cached_incompatibilities(self, reader: Node, *writers: Node) -> list[Incompatibility]:
        """Why the reader may refuse a value that fits all the writers, as far as is known."""
        self._budget.spend()
        pair = reader, writers = dereference(reader), tuple(dict.fromkeys(map(dereference, writers)))
        if not reader.keywords or any(self._likeness.are_equivalent(reader, writer) for writer in writers):
            return []
        if pair not in self._known:
            self._known[pair], self._waiting[pair] = [], None
        if pair in self._waiting and not self._known[pair] and len(self._open) < _OPEN_MAX and pair not in self._open:
            del self._waiting[pair]
            self._compare_pair(pair)
        if self._open and not self._known[pair]:
            self._relying.setdefault(pair, {})[self._open[-1]] = None
        return self._known[pair]

    def _compare_pair(self, pair: Pair) -> None:
        reader, writers = pair
        self._open.append(pair)
        found = (
            reason
            for shape in split_into_shapes(writers, self._budget)
            for reason in self._shape_incompatibilities(reader, shape)
        )
        self._known[pair] = list(dict.fromkeys(islice(found, REASONS_MAX)))
        self._open.pop()
        if self._known[pair]:
            self._waiting |= self._relying.pop(pair, {})

    def _shape_incompatibilities(self, reader: Node, shape: Shape) -> Reasons:
        self._budget.spend(1 + len(shape.parts) // 5)
        if any(self._likeness.are_equivalent(reader, part) for part in shape.parts):
            return
        keywords, roles = reader.keywords, self._roles
        if "type" in keywords and not types_allow_kind(keywords["type"], shape.kind):
            kind = "number" if shape.kind == "fraction" else shape.kind
            what = f"{roles.writer_label} allows the type {kind}, and {roles.reader_label} does not"
            yield roles.make_incompatibility("TYPE_NARROWED", what, f'Add "{kind}" to the types', "Keep the old types")
            return
        if "enum" in keywords:
            yield from self._enum_incompatibilities(reader, shape)
        for keyword in stricter_keywords(keywords, shape):
            yield roles.make_incompatibility(
                re.sub("([A-Z])", r"_\1", keyword).upper() + "_NARROWED",
                f'{roles.reader_label} has "{keyword}": {format_json_preview(keywords[keyword])}, '
                f"and {roles.writer_label} allows more",
                f'Keep the old "{keyword}", or loosen or remove it',
                f'Keep the old "{keyword}"',
            )
        if shape.kind == "object":
            yield from self._required_incompatibilities(keywords, shape)
            yield from self._all_property_incompatibilities(keywords, shape)
        elif shape.kind == "array":
            yield from self._check_array_items(keywords, shape)
        for part in keywords.get("allOf", ()):
            yield from self._shape_incompatibilities(part, shape)
        for keyword in ("anyOf", "oneOf"):
            if keyword in keywords:
                yield from self._branch_incompatibilities(keyword, keywords[keyword], shape)
        for keyword in self._changed_keywords(reader, shape):
            what = f'"{keyword}" of {roles.reader_label} may refuse what {roles.writer_label} allows'
            yield roles.make_incompatibility(
                "KEYWORD_CHANGED", what, f'Keep "{keyword}" and what it applies to as they were'
            )

    def _enum_incompatibilities(self, reader: Node, shape: Shape) -> Reasons:
        roles = self._roles
        if reader not in self._enums:
            self._enums[reader] = set(map(json_equality_key, reader.keywords["enum"]))
        if not shape.only or reader is NOTHING:
            allowed = "only listed values" if self._enums[reader] else "no value"
            what = f"{roles.reader_label} allows {allowed} here, and {roles.writer_label} allows others"
            yield roles.make_incompatibility(
                "VALUES_RESTRICTED", what, "Remove the restriction", "Keep the restriction"
            )
        elif json_equality_key(shape.only[0]) not in self._enums[reader]:
            what = f"{roles.reader_label} lacks the value {format_json_preview(shape.only[0])}"
            yield roles.make_incompatibility("ENUM_NARROWED", what, 'Keep the value in "enum"', "Leave the value out")

    def _branch_incompatibilities(self, keyword: str, branches: list[Node], shape: Shape) -> Reasons:
        near = []
        for branch in self._likeness.candidate_branches(branches, shape):
            reasons = list(islice(self._shape_incompatibilities(branch, shape), REASONS_MAX))
            if not reasons:
                return
            if reasons[0].field or reasons[0].rule != "TYPE_NARROWED":
                near.append(reasons)
        kind = "number" if shape.kind == "fraction" else shape.kind
        what = (
            f'no branch of "{keyword}" in {self._roles.reader_label} takes the {kind} '
            f"that {self._roles.writer_label} allows"
        )
        if len(near) != 1:
            yield self._roles.make_incompatibility(
                "BRANCH_MISSING", what, "Keep the old branch", "Leave the new branch out"
            )
        yield from min(near, key=len, default=[])

    def _check_array_items(self, keywords: dict[str, Any], shape: Shape) -> Reasons:
        longest = max(map(len, [keywords.get("prefixItems", ()), *shape.keyword_values("prefixItems")]))
        for position in range(int(min(longest + 1, shape.strictest_bound("maxItems")))):
            written = [_item_schema_at(part.keywords, position) for part in shape.parts]
            step = f"[{position}]" if position < longest else "[]"
            yield from prepend_path(
                step,
                self._cached_incompatibilities(_item_schema_at(keywords, position), *_nodes_with_constraints(written)),
            )

    def _required_incompatibilities(self, keywords: dict[str, Any], shape: Shape) -> Reasons:
        roles = self._roles
        present = {name for names in shape.keyword_values("required") for name in names}
        self._budget.spend((len(present) + len(keywords.get("required", ()))) // 10)
        for name in keywords.get("required", ()):
            if name not in present and not keywords.get("properties", {}).get(name, ANYTHING).has_default:
                what = f"{roles.reader_label} requires the property, and {roles.writer_label} does not"
                remedies = 'Take it out of "required", or give it a "default"', 'Keep it in "required"'
                yield roles.make_incompatibility("REQUIRED_PROPERTY_ADDED", what, *remedies, field=name)
        for name, needs in keywords.get("dependentRequired", {}).items():
            self._budget.spend(1 + len(needs) // 10)
            known = {need for by_name in shape.keyword_values("dependentRequired") for need in by_name.get(name, ())}
            for need in (need for need in needs if need not in known and need not in present):
                what = (
                    f"in {roles.reader_label} the property needs {format_json_preview(need)} beside it, "
                    f"and in {roles.writer_label} it does not"
                )
                yield roles.make_incompatibility(
                    "DEPENDENCY_ADDED", what, "Remove the dependency", "Keep the dependency", name
                )

    def _all_property_incompatibilities(self, keywords: dict[str, Any], shape: Shape) -> Reasons:
        declared = dict.fromkeys(name for by_name in shape.keyword_values("properties") for name in by_name)
        for name in declared | keywords.get("properties", {}):
            yield from prepend_path(name, self._property_incompatibilities(keywords, shape, name, name in declared))
        patterns = keywords.get("patternProperties", {})
        for pattern, reader in (*patterns.items(), (None, keywords.get("additionalProperties", ANYTHING))):
            for written in product(
                *(_undeclared_property_schemas(part.keywords, pattern, patterns) for part in shape.parts)
            ):
                reasons = self._cached_incompatibilities(reader, *_nodes_with_constraints(list(written)))
                if reasons and reader is NOTHING and pattern is None:
                    what = (
                        f"{self._roles.writer_label} allows further properties, and {self._roles.reader_label} does not"
                    )
                    remedies = 'Remove "additionalProperties": false', 'Keep "additionalProperties": false'
                    yield self._roles.make_incompatibility("ADDITIONAL_PROPERTIES_REMOVED", what, *remedies)
                else:
                    yield from prepend_path("*" if pattern is None else f"/{pattern}/", reasons)
        if "propertyNames" in keywords:
            yield from prepend_path(
                "(names)",
                self._cached_incompatibilities(
                    keywords["propertyNames"], _STRING, *shape.keyword_values("propertyNames")
                ),
            )

    def _property_incompatibilities(self, keywords: dict[str, Any], shape: Shape, name: str, declared: bool) -> Reasons:
        roles = self._roles
        written = _nodes_with_constraints(
            [node for part in shape.parts for node in self._subschemas_for_property(part.keywords, name)]
        )
        for reader in self._subschemas_for_property(keywords, name):
            reasons = self._cached_incompatibilities(reader, *written)
            if reasons and not declared and not written:
                if not self._lenient:
                    yield roles.make_incompatibility(
                        "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                        f"{roles.writer_label} allows any value under this name, and {roles.reader_label} restricts it",
                        'Set the subject\'s compatibilityPolicy to LENIENT, or use "additionalProperties": false '
                        "from a subject's first version on",
                        "Keep the property, or set the subject's compatibilityPolicy to LENIENT",
                    )
            elif reasons and reader is NOTHING and name not in keywords.get("properties", {}):
                if not self._lenient:
                    yield roles.make_incompatibility(
                        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        f"{roles.writer_label} has the property, and {roles.reader_label} allows no further properties",
                        "Keep the property as an optional one, or set the subject's compatibilityPolicy to LENIENT",
                        "Leave the property out, or set the subject's compatibilityPolicy to LENIENT",
                    )
            else:
                yield from reasons

    def _subschemas_for_property(self, keywords: dict[str, Any], name: str) -> list[Node]:
        """The subschemas that apply to the property of this name."""
        patterns = keywords.get("patternProperties", {})
        self._budget.spend(10 * len(patterns))
        found = [node for pattern, node in patterns.items() if matches_pattern(pattern, name)]
        if name in keywords.get("properties", {}):
            found.append(keywords["properties"][name])
        return found or [keywords.get("additionalProperties", ANYTHING)]

    def _changed_keywords(self, reader: Node, shape: Shape) -> Iterator[str]:
        """The reader's keywords that must stay as they are, and that no part of the shape has in the same way."""
        for kind, *group in _UNCHANGED:
            if kind in (None, shape.kind) and group[0] in reader.keywords:
                mine = [reader.keywords.get(keyword) for keyword in group]
                if not any(
                    self._keyword_values_equal(mine, [part.keywords.get(keyword) for keyword in group])
                    for part in shape.parts
                ):
                    yield group[0]
        # These two depend on all their neighbours, and no part of the shape is the same as the reader.
        for kind, keyword in (("object", "unevaluatedProperties"), ("array", "unevaluatedItems")):
            restricts = kind == shape.kind and reader.keywords.get(keyword, ANYTHING).keywords
            if restricts:
                yield keyword

    def _keyword_values_equal(self, first: Any, second: Any) -> bool:
        pairs = [(first, second)]
        while pairs:
            self._budget.spend()
            first, second = pairs.pop()
            if isinstance(first, Node) and isinstance(second, Node):
                if not self._likeness.are_equivalent(first, second):
                    return False
            elif isinstance(first, dict) and isinstance(second, dict) and first.keys() == second.keys():
                pairs += [(value, second[key]) for key, value in first.items()]
            elif isinstance(first, list) and isinstance(second, list) and len(first) == len(second):
                pairs += zip(first, second, strict=True)
            elif json_equality_key(first) != json_equality_key(second):
                return False
        return True


def _nodes_with_constraints(nodes: list[Node]) -> list[Node]:
    return [node for node in nodes if node.keywords]


def _item_schema_at(keywords: dict[str, Any], position: int) -> Node:
    first: list[Node] = keywords.get("prefixItems", [])
    return first[position] if position < len(first) else keywords.get("items", ANYTHING)


def _undeclared_property_schemas(
    keywords: dict[str, Any], pattern: str | None, readers_patterns: dict[str, Node]
) -> list[Node]:
    """The writer's subschemas, one of which applies to an undeclared property.

    The property's name matches ``pattern``. With None it matches no pattern of the reader.
    """
    patterns: dict[str, Node] = keywords.get("patternProperties", {})
    if pattern is not None and pattern in patterns:
        return [patterns[pattern]]
    others = [node for own, node in patterns.items() if pattern is not None or own not in readers_patterns]
    return [*others, keywords.get("additionalProperties", ANYTHING)]
