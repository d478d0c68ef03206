"""Converts decoded values to what Arrow takes for a column of scalars. Pure.

Arrow itself would cut 1.5 to 1, or fail a whole batch. So the values are checked here, and one that does not fit fails
only its own record.
"""

from __future__ import annotations

import decimal
import enum
from base64 import b64decode
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from functools import partial
from types import NoneType
from typing import Any
from uuid import UUID

import msgspec

from logeion.schemas.errors import PayloadError, shorten_text

from .kinds import Kind

Convert = Callable[[Any], Any]
# By the index of a value, why its column cannot hold it.
Misfits = dict[int, ValueError | RecursionError]
# By a column's type, the class whose values are cells already.
_OWN_CLASSES = {
    "text": str,
    "tag": str,
    "float": float,
    "bool": bool,
    "bytes": bytes,
    "date": date,
    "moment": datetime,
}
_RANGES = {"int": range(-(2**63), 2**63), "uint": range(2**64)}
_REFUSED = (ValueError, TypeError, ArithmeticError, RecursionError)
_LONGEST = timedelta(microseconds=2**63 - 1)


class MisfitError(PayloadError):
    """A value was decoded, but its column cannot hold it."""


def to_cells(kind: Kind, values: list[Any]) -> tuple[Misfits, list[Any]]:
    """The values that do not fit, and the cell of each value. None stays None."""
    sure = {_OWN_CLASSES.get(kind.name), NoneType}
    if (allowed := _RANGES.get(kind.name)) is not None and _are_within(allowed, values):
        sure.add(int)
    if sure.issuperset(map(type, values)):
        return {}, values
    convert = _scalar_converter(kind)
    misfits: Misfits = {}
    cells: list[Any] = []
    for value in values:
        try:
            cells.append(value if type(value) in sure else None if value is msgspec.UNSET else convert(value))
        except _REFUSED:
            misfits[len(cells)] = describe_misfit(kind, value)
            cells.append(None)
    return misfits, cells


def describe_misfit(kind: Kind, value: Any) -> ValueError | RecursionError:
    """A MisfitError, or the reason why the value cannot even be printed."""
    digits = f" with {kind.precision} digits and {kind.scale} places" if kind.precision else ""
    try:
        return MisfitError(f"{shorten_text(repr(value))} does not fit a column of {kind.name}{digits}")
    except (ValueError, RecursionError) as error:
        return error


def to_map_key(key: Any) -> str:
    """Arrow's maps have keys of text here."""
    return str(_unwrap_enum(key))


def _are_within(allowed: range, values: list[Any]) -> bool:
    """Whether the integers among these values are."""
    numbers = [value for value in values if type(value) is int]
    return not numbers or (min(numbers) in allowed and max(numbers) in allowed)


def _scalar_converter(kind: Kind) -> Convert:
    if kind.name != "decimal":
        return _SCALARS[kind.name]
    exact = decimal.Context(prec=kind.precision, traps=[decimal.Inexact, decimal.InvalidOperation])
    return partial(_to_decimal, decimal.Decimal(1).scaleb(-kind.scale), exact)


def _unwrap_enum(value: Any) -> Any:
    return value.value if isinstance(value, enum.Enum) else value


def _require_type(kind: Any, value: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError
    return value


def _to_int(allowed: range, value: Any) -> int:
    plain = _unwrap_enum(value)
    number = int(plain)  # as JSON, Protobuf's large integers are text
    if isinstance(plain, bool) or (isinstance(plain, float) and number != plain) or number not in allowed:
        raise ValueError
    return number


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
    "int": partial(_to_int, _RANGES["int"]),
    "uint": partial(_to_int, _RANGES["uint"]),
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
