"""Writes a value from JSON as an Avro payload. Pure.

A union takes the bare value, which goes to the first branch that fits, or ``{"branch": value}``.
"""

from __future__ import annotations

from typing import Any

from ..errors import PayloadError, format_json_preview, shorten_text
from ..limits import PAYLOAD_DEPTH_MAX, Budget
from .binary import encode_array_or_map, encode_primitive
from .logical import parse_logical_value
from .reading import is_ambiguous_union
from .types import Type

_KEY = Type("string")
_BITS = {"int": 32, "long": 64}
_NOT_FINITE = ("NaN", "Infinity", "-Infinity")


class Writer:
    """Writes values. A default knows no logical types and no names of branches, so it is written as ``plain``."""

    def __init__(self) -> None:
        self._tried: dict[tuple[Type, int, bool], tuple[Any, bytes | PayloadError]] = {}
        self._defaults = Budget("filling in the defaults", "give the nested records smaller defaults")

    def encode_value(self, node: Type, value: Any, plain: bool = False, depth: int = 0) -> bytes:
        if plain:
            self._defaults.spend()
        if node.kind == "union":
            return self._encode_union(node, value, plain, depth)
        if node.kind not in ("record", "array", "map"):
            return _encode_scalar(node, value if plain or not node.properties else parse_logical_value(node, value))
        if depth >= PAYLOAD_DEPTH_MAX:
            raise PayloadError(f"the value is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
        expected: type[Any] = list if node.kind == "array" else dict
        if not isinstance(value, expected):
            raise _type_mismatch_error(node, value)
        if node.kind == "record":
            return self._encode_record(node, value, plain, depth + 1)
        parts = []
        for key, item in enumerate(value) if node.kind == "array" else value.items():
            prefix = _encode_scalar(_KEY, key) if node.kind == "map" else b""
            parts.append(prefix + self._encode_child(key, node.inner[0], item, plain, depth + 1))
        return encode_array_or_map(parts)

    def _encode_child(self, step: str | int, node: Type, value: Any, plain: bool, depth: int) -> bytes:
        try:
            return self.encode_value(node, value, plain, depth)
        except PayloadError as error:
            raise error.prepend_path(step) from None

    def _encode_record(self, node: Type, value: dict[str, Any], plain: bool, depth: int) -> bytes:
        for name in () if plain else value:
            if name not in node.fields:
                raise PayloadError(f"{shorten_text(node.name)} has no such field").prepend_path(str(name))
        parts = []
        for name, field in node.fields.items():
            if name in value:
                parts.append(self._encode_child(name, field.type, value[name], plain, depth))
            elif "default" in field.properties:
                parts.append(self._encode_child(name, field.type, field.properties["default"], True, depth))
            else:
                raise PayloadError("the field is missing and has no default").prepend_path(name)
        return b"".join(parts)

    def _encode_union(self, node: Type, value: Any, plain: bool, depth: int) -> bytes:
        tries = [(position, value) for position in range(len(node.inner))]
        if not plain and isinstance(value, dict) and len(value) == 1:
            named = [
                (position, value[branch.branch_name])
                for position, branch in enumerate(node.inner)
                if branch.branch_name in value
            ]
            # With one real branch the bare value comes first, because that is how such a union is printed.
            tries = named + tries if is_ambiguous_union(node) else tries + named
        errors = []
        for position, inner in tries:
            outcome = self._try_write_branch(node.inner[position], inner, plain, depth)
            if isinstance(outcome, bytes):
                return encode_primitive("long", position) + outcome
            if node.inner[position].kind != "null":
                errors.append(outcome)
        best = max(errors, key=lambda error: len(error.field), default=None)
        if best is not None and (best.field or len(errors) == 1):
            raise PayloadError(best.reason, best.field)
        raise PayloadError(
            f"{format_json_preview(value)} fits none of "
            f"{shorten_text(', '.join(b.branch_name for b in node.inner), 200)}"
        )

    def _try_write_branch(self, branch: Type, value: Any, plain: bool, depth: int) -> bytes | PayloadError:
        """Remembers each outcome: otherwise nested unions of records would take exponential time."""
        key = (branch, id(value), plain)
        if key not in self._tried:
            try:
                self._tried[key] = value, self.encode_value(branch, value, plain, depth)
            except PayloadError as error:
                self._tried[key] = value, error
        return self._tried[key][1]


def _encode_scalar(node: Type, value: Any) -> bytes:
    kind = node.kind
    try:
        if (kind == "null" and value is None) or (kind == "boolean" and isinstance(value, bool)):
            return encode_primitive(kind, value)
        if kind in _BITS and type(value) is int and max(value, ~value).bit_length() < _BITS[kind]:
            return encode_primitive("long", value)
        if kind in ("float", "double") and (type(value) is int or isinstance(value, float) or value in _NOT_FINITE):
            return encode_primitive(kind, float(value))
        if kind == "enum" and isinstance(value, str) and value in node.symbols:
            return encode_primitive("long", node.symbols[value])
        if kind in ("string", "bytes", "fixed") and isinstance(value, str | bytes):
            raw = value.encode("utf-8" if kind == "string" else "latin-1") if isinstance(value, str) else value
            if kind != "fixed":
                return encode_primitive("bytes", raw)
            if len(raw) == node.size:
                return raw
    except OverflowError, UnicodeEncodeError:
        pass
    raise _type_mismatch_error(node, value)


def _type_mismatch_error(node: Type, value: Any) -> PayloadError:
    if node.kind == "enum":
        return PayloadError(f"{format_json_preview(value)} is none of {shorten_text(', '.join(node.symbols), 200)}")
    size = f" of {node.size} bytes" if node.kind == "fixed" else ""
    return PayloadError(f"{format_json_preview(value)} is no {node.kind}{size}")
