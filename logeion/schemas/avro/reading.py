"""Decodes an untrusted Avro payload to JSON values. Pure.

Six bytes can announce a billion nulls, so the values and their depth are limited. An error names its field.
"""

from __future__ import annotations

import itertools
import math
from functools import partial
from typing import Any

from ..errors import PayloadError
from ..limits import PAYLOAD_DEPTH_MAX, VALUES_WITHOUT_BYTES_MAX
from .binary import (
    FLOAT,
    READERS,
    make_block_reader,
    read_fixed,
    read_string,
    read_union_or_enum_index,
    read_whole_payload,
)
from .logical import format_logical_value
from .types import Type

# A byte can be the only one of several nested records, and can have nulls as its neighbours.
_VALUES_PER_BYTE = 8


def read_payload(root: Type, payload: bytes, keep: bool) -> Any:
    """The payload's value. Without ``keep`` the payload is only checked, and no array or map is built."""
    return read_whole_payload(partial(_Reader(len(payload), keep).read_value, root, 0), payload)


class _Reader:
    def __init__(self, size: int, keep: bool) -> None:
        self._keep = keep
        self._values_left = VALUES_WITHOUT_BYTES_MAX + _VALUES_PER_BYTE * size

    def read_value(self, node: Type, depth: int, data: bytes, at: int) -> tuple[Any, int]:
        self._values_left -= 1
        if self._values_left < 0:
            raise PayloadError(f"the payload holds more values than its {len(data):,} bytes allow")
        kind = node.kind
        value: Any
        if kind == "string":
            return read_string(data, at)
        if kind in READERS or kind == "fixed":
            value, at = read_fixed(node.size, data, at) if kind == "fixed" else READERS[kind](data, at)
            if kind == "int" and not -(1 << 31) <= value < 1 << 31:
                raise PayloadError(f"{value} is too large for an int")
            return _to_json_value(node, value) if self._keep else None, at
        if kind == "enum":
            index, at = read_union_or_enum_index(len(node.symbols), "symbol", data, at)
            return node.symbols_in_order[index], at
        if kind == "union":
            index, at = read_union_or_enum_index(len(node.inner), "branch", data, at)
            branch = node.inner[index]
            value, at = self.read_value(branch, depth, data, at)
            return {branch.branch_name: value} if self._keep and branch.kind != "null" and is_ambiguous_union(
                node
            ) else value, at
        if depth >= PAYLOAD_DEPTH_MAX:
            raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
        return (self._read_record if kind == "record" else self._read_array_or_map)(node, depth + 1, data, at)

    def _read_record(self, node: Type, depth: int, data: bytes, at: int) -> tuple[Any, int]:
        values = {}
        for name, field in node.fields.items():
            try:
                values[name], at = self.read_value(field.type, depth, data, at)
            except PayloadError as error:
                raise error.prepend_path(name) from None
        return values, at

    def _read_array_or_map(self, node: Type, depth: int, data: bytes, at: int) -> tuple[Any, int]:
        is_map, indexes = node.kind == "map", itertools.count()

        def read_items(data: bytes, at: int, count: int, items: list[Any]) -> int:
            if count > self._values_left:
                raise PayloadError(f"{count:,} items are announced, more than the payload can hold")
            for _ in range(count):
                key, at = read_string(data, at) if is_map else (next(indexes), at)
                try:
                    value, at = self.read_value(node.inner[0], depth, data, at)
                except PayloadError as error:
                    raise error.prepend_path(key) from None
                if self._keep:
                    items.append((key, value) if is_map else value)
            return at

        items, at = make_block_reader(read_items)(data, at)
        return dict(items) if is_map else items, at


def is_ambiguous_union(union: Type) -> bool:
    """Whether a value needs its branch's name. ``["null", X]`` does not."""
    return len(union.inner) > 2 or (len(union.inner) == 2 and "null" not in (union.inner[0].kind, union.inner[1].kind))


def _to_json_value(node: Type, value: Any) -> Any:
    if node.properties and (text := format_logical_value(node, value)):
        return text
    if type(value) is float:
        return _float_for_json(value, node.kind)
    return value.decode("latin-1") if node.kind in ("bytes", "fixed") else value


def _float_for_json(number: float, kind: str) -> float | str:
    if not math.isfinite(number):
        return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"
    if kind == "float" and abs(number) < 3.4e38:  # 0.1, not 0.10000000149011612
        short = float(f"{number:.7g}")
        return short if FLOAT.pack(short) == FLOAT.pack(number) else float(f"{number:.9g}")
    return number
