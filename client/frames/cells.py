"""Converts decoded values to what Arrow takes for a column's type. Pure.

A value is an object of the topic's class, or the JSON that a registered schema gives. Arrow itself would cut 1.5 to 1,
or fail a whole batch. So each value is checked here, and a value that does not fit fails only its own record.
"""

from __future__ import annotations

import decimal
import enum
from base64 import b64decode
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from functools import partial
from typing import Any
from uuid import UUID

import msgspec

from logeion.schemas.errors import PayloadError, shorten_text

from .kinds import TAG, Kind

Convert = Callable[[Any], Any]
_UNSET = msgspec.UNSET
_REFUSED = (ValueError, TypeError, ArithmeticError, RecursionError)
_LONGEST = timedelta(microseconds=2**63 - 1)


class MisfitError(PayloadError):
    """A value was decoded, but its column cannot hold it."""


def build_cell_converter(kind: Kind) -> Convert:
    """A function from a value to its cell. None stays None. The function raises MisfitError."""
    convert = _non_null_converter(kind)
    # Most values have the column's own type already.
    own = {"text": str, "float": float, "bool": bool, "bytes": bytes}.get(kind.name)

    def to_cell(value: Any) -> Any:
        if type(value) is own:
            return value
        if value is None or value is _UNSET:
            return None
        try:
            return convert(value)
        except PayloadError:
            raise
        except _REFUSED:
            digits = f" with {kind.precision} digits and {kind.scale} places" if kind.precision else ""
            raise MisfitError(f"{shorten_text(repr(value))} does not fit a column of {kind.name}{digits}") from None

    return to_cell


def _non_null_converter(kind: Kind) -> Convert:
    match kind.name:
        case "struct":
            return _struct_converter(kind)
        case "list":
            return partial(_to_list, build_cell_converter(kind.parts[""]))
        case "map":
            return partial(_to_map_entries, build_cell_converter(kind.parts[""]))
        case "decimal":
            exact = decimal.Context(prec=kind.precision, traps=[decimal.Inexact, decimal.InvalidOperation])
            return partial(_to_decimal, decimal.Decimal(1).scaleb(-kind.scale), exact)
    return _SCALARS[kind.name]


def _struct_converter(kind: Kind) -> Convert:
    fields = [(name, build_cell_converter(part)) for name, part in kind.parts.items()]
    tags = [name for name, part in kind.parts.items() if part == TAG]

    def convert(value: Any) -> dict[str, Any]:
        cells = {}
        name = ""
        try:
            if type(value) is dict:
                for name, cell in fields:
                    cells[name] = cell(value.get(name))
                return cells
            if type(value) in (str, int, float, bool, list):
                raise TypeError
            for name, cell in fields:
                cells[name] = cell(getattr(value, name, None))
        except PayloadError as error:
            raise error.prepend_path(name) from None
        if tags and isinstance(value, msgspec.Struct) and (config := value.__struct_config__).tag_field:
            cells[config.tag_field] = str(config.tag)
        return cells

    return convert


def _to_list(cell: Convert, value: Any) -> list[Any]:
    return [cell(item) for item in _require_type((list, tuple, set, frozenset), value)]


def _to_map_entries(cell: Convert, value: Any) -> list[tuple[str, Any]]:
    return [(str(_unwrap_enum(key)), cell(item)) for key, item in _require_type(dict, value).items()]


def _unwrap_enum(value: Any) -> Any:
    return value.value if isinstance(value, enum.Enum) else value


def _require_type(kind: Any, value: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError
    return value


def _bounded_int_converter(least: int, end: int) -> Convert:
    def convert(value: Any) -> Any:
        if type(value) is not int:
            plain = _unwrap_enum(value)
            value = int(plain)  # as JSON, Protobuf's large integers are text
            if isinstance(plain, bool) or (isinstance(plain, float) and value != plain):
                raise ValueError
        if not least <= value < end:
            raise OverflowError
        return value

    return convert


def _to_float(value: Any) -> float:
    # JavaScript writes a large double as its shortest digits, filled up with zeros.
    if isinstance(value, bool) or (
        type(value) is int and value not in (float(value), decimal.Decimal(repr(float(value))))
    ):
        raise ValueError
    return float(_unwrap_enum(value))


def _to_text(value: Any) -> str:
    # Protobuf gives the number of an enum's value that its schema does not know.
    return str(_require_type((str, int, UUID, decimal.Decimal, date), _unwrap_enum(value)))


def _to_bytes(value: Any) -> bytes:
    return value.encode("latin-1") if isinstance(value, str) else bytes(_require_type((bytes, bytearray), value))


def _to_decimal(step: decimal.Decimal, exact: decimal.Context, value: Any) -> decimal.Decimal:
    number = decimal.Decimal(value).quantize(step, context=exact)
    if not number.is_finite():
        raise ValueError
    return number


def _to_date_or_time(kind: Any, value: Any) -> Any:
    return kind.fromisoformat(value.upper()) if isinstance(value, str) else _require_type(kind, value)


def _to_naive_time(kind: Any, value: Any) -> Any:
    if (found := _to_date_or_time(kind, value)).tzinfo is not None:
        raise ValueError
    return found


def _to_duration(value: Any) -> Any:
    if abs(_require_type(timedelta, value)) > _LONGEST:
        raise OverflowError
    return value


def _to_jsonable(value: Any) -> Any:
    return value.model_dump(mode="json") if hasattr(value, "model_dump") else str(value)


_as_json = msgspec.json.Encoder(enc_hook=_to_jsonable).encode
_SCALARS: dict[str, Convert] = {
    "null": partial(_require_type, ()),
    "bool": lambda value: _require_type(bool, _unwrap_enum(value)),
    "int": _bounded_int_converter(-(2**63), 2**63),
    "uint": _bounded_int_converter(0, 2**64),
    "float": _to_float,
    "text": _to_text,
    "tag": _to_text,
    "bytes": _to_bytes,
    "base64": b64decode,
    "date": partial(_to_date_or_time, date),
    "time": partial(_to_naive_time, time),
    "moment": partial(_to_date_or_time, datetime),
    "local moment": partial(_to_naive_time, datetime),
    "duration": _to_duration,
    "json": lambda value: _as_json(value).decode(),
}
