"""Finds the fields whose scale or unit of time differs between two Avro schemas. Pure.

No registry compares logical types, and Java's readers apply their own scale and unit to the numbers that they read.
"""

from __future__ import annotations

from logeion.schemas.avro.schema import AvroSchema
from logeion.schemas.avro.types import Type

from . import SchemaDefinition, parse_registry_schema

# The kinds that a reader may take for each other.
_FAMILIES = {"int": "number", "long": "number", "float": "number", "double": "number", "string": "bytes"}


def describe_unit_changes(old: SchemaDefinition, new: SchemaDefinition) -> list[str]:
    """One phrase for each such field. Raises SchemaError."""
    before, after = parse_registry_schema(old), parse_registry_schema(new)
    assert isinstance(before, AvroSchema) and isinstance(after, AvroSchema)
    changes, seen, pairs = [], set(), [("", before.root, after.root)]
    for path, theirs, ours in pairs:
        if (theirs, ours) in seen:
            continue
        seen.add((theirs, ours))
        if "union" in (theirs.kind, ours.kind):
            pairs += [
                (path, each, match) for each in _union_branches(theirs) for match in _matching_branches(each, ours)
            ]
        elif _format_unit(theirs) != _format_unit(ours):
            was, becomes = _format_unit(theirs) or theirs.kind, _format_unit(ours) or ours.kind
            changes.append(f"{path.lstrip('.') or 'the value'} from {was} to {becomes}")
        elif theirs.kind == ours.kind:
            pairs += [(f"{path}[]", *items) for items in zip(theirs.inner, ours.inner, strict=True)]
            known = {alias: field for field in theirs.fields.values() for alias in field.aliases} | theirs.fields
            for name, field in ours.fields.items():
                if found := next((known[each] for each in (name, *field.aliases) if each in known), None):
                    pairs.append((f"{path}.{name}", found.type, field.type))
    return changes


def _union_branches(node: Type) -> list[Type]:
    return node.inner if node.kind == "union" else [node]


def _matching_branches(theirs: Type, ours: Type) -> list[Type]:
    """Our branch with the same name, else those that could read the same bytes."""
    family = _FAMILIES.get(theirs.kind, theirs.kind), theirs.short_name
    return [each for each in _union_branches(ours) if each.branch_name == theirs.branch_name] or [
        each for each in _union_branches(ours) if (_FAMILIES.get(each.kind, each.kind), each.short_name) == family
    ]


def _format_unit(node: Type) -> str:
    logical = str(node.properties.get("logicalType"))
    if logical == "decimal":
        return f"a decimal with scale {node.properties.get('scale', 0)}"
    return logical if logical == "date" or logical.endswith(("-millis", "-micros", "-nanos")) else ""
