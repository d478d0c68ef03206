"""Tells from a schema whether a payload of it can reach the limits on depth and on values. Pure."""

from __future__ import annotations

from collections.abc import Hashable
from math import inf
from typing import NamedTuple

from ..limits import PAYLOAD_DEPTH_MAX, VALUES_WITHOUT_BYTES_MAX
from .types import CONTAINERS, Type, sharing_key

# A byte can be the only one of several nested records, and can have nulls as its neighbours.
VALUES_PER_BYTE = 8


class _Bounds(NamedTuple):
    """The most that one value of a type can have. A union and its branch are two values."""

    depth: float
    values: float  # with one item in each array and map
    surplus: float  # the values beyond those that its bytes allow


_UNBOUNDED = _Bounds(inf, inf, inf)


def can_reach_limits(root: Type) -> bool:
    """False for most schemas: those that are not recursive, and in which the bytes of each item allow its values."""
    known: dict[Hashable, _Bounds] = {}

    def measure_type(node: Type, level: int) -> _Bounds:
        if (key := sharing_key(node)) not in known:
            known[key] = _UNBOUNDED  # for a record that contains itself
            if level <= PAYLOAD_DEPTH_MAX:
                inner = node.inner or [field.type for field in node.fields.values()]
                level += node.kind in CONTAINERS
                known[key] = _combine_bounds(node, [measure_type(part, level) for part in inner])
        return known[key]

    bounds = measure_type(root, 0)
    return bounds.depth > PAYLOAD_DEPTH_MAX or bounds.values > VALUES_WITHOUT_BYTES_MAX


def _combine_bounds(node: Type, parts: list[_Bounds]) -> _Bounds:
    if not parts:
        takes_no_bytes = node.kind in ("null", "record") or (node.kind == "fixed" and not node.size)
        return _Bounds(node.kind == "record", 1.0, 1.0 if takes_no_bytes else 1.0 - VALUES_PER_BYTE)
    depths, values, surpluses = zip(*parts, strict=True)
    if node.kind == "record":
        return _Bounds(1 + max(depths), 1 + sum(values), 1 + sum(surpluses))
    if node.kind == "union":
        return _Bounds(max(depths), 1 + max(values), 1 + max(surpluses) - VALUES_PER_BYTE)
    return _Bounds(1 + depths[0], 1 + values[0], 1.0 - VALUES_PER_BYTE) if surpluses[0] <= 0 else _UNBOUNDED
