"""Avro's logical types: converts plain values to and from Python's objects, and JSON's strings through those. Pure."""

from __future__ import annotations

import decimal
import re
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID

from ..errors import PayloadError, format_json_preview
from .types import Type

Convert = Callable[[Any], Any]
_EPOCH, _LOCAL_EPOCH = datetime(1970, 1, 1, tzinfo=UTC), datetime(1970, 1, 1)
_FIRST_DAY = _EPOCH.toordinal()
_MICROSECOND = timedelta(microseconds=1)
_DAY_US = 86_400_000_000
# The program's own context would round to 28 digits.
_EXACT = decimal.Context(prec=decimal.MAX_PREC, Emax=decimal.MAX_EMAX, Emin=decimal.MIN_EMIN)
# Converting a longer number would take seconds.
DECIMAL_BYTES_MAX = 1024
# The times that JSON shows as text. Nanoseconds stay numbers, because a datetime would drop three digits.
_TIMES_AS_TEXT = {
    "int": ("date", "time-millis"),
    "long": ("time-micros", "timestamp-millis", "timestamp-micros", "local-timestamp-millis", "local-timestamp-micros"),
}
_EXAMPLES = {"date": "2030-01-31", "time": "12:30:00", "timestamp": "2030-01-31T12:30:00Z", "local": "2030-01-31T12:30"}
_DIGITS_MAX = 1_000  # a longer decimal stays bytes: printing it takes quadratic time
_NUMBER = re.compile(r"[-+]?(\d{1,2000}(\.\d{0,2000})?|\.\d{1,2000})([eE][-+]?\d{1,3})?")


def _micros_since_epoch(moment: datetime) -> int:
    try:
        return (moment - _EPOCH) // _MICROSECOND
    except TypeError:
        raise ValueError(
            f"{moment} has no time zone: give it one, or declare Annotated[datetime, msgspec.Meta(tz=False)]"
        ) from None


def _micros_since_local_epoch(moment: datetime) -> int:
    if moment.tzinfo is not None:
        raise ValueError(f"{moment} has a time zone, but the field is declared without one")
    return (moment - _LOCAL_EPOCH) // _MICROSECOND


def _micros_since_midnight(clock: time) -> int:
    if clock.tzinfo is not None:
        raise ValueError(f"{clock} has a time zone, which Avro's time of day cannot hold")
    return ((clock.hour * 60 + clock.minute) * 60 + clock.second) * 1_000_000 + clock.microsecond


def _time_of_day(microseconds: int) -> time:
    if not 0 <= microseconds < _DAY_US:
        raise ValueError(f"{microseconds} microseconds are not a time of day")
    return (_LOCAL_EPOCH + _MICROSECOND * microseconds).time()


def _readers_by_time_unit(name: str, of_micros: Convert) -> dict[str, Convert]:
    return {
        f"{name}-millis": lambda number: of_micros(number * 1000),
        f"{name}-micros": of_micros,
        f"{name}-nanos": lambda number: of_micros(number // 1000),
    }


def _writers_by_time_unit(name: str, to_micros: Convert) -> dict[str, Convert]:
    return {f"{name}-millis": lambda value: to_micros(value) // 1000, f"{name}-micros": to_micros}


# By logical type. The functions raise ValueError or OverflowError.
TO_TIME: dict[str, Convert] = {
    "date": lambda days: date.fromordinal(days + _FIRST_DAY),
    **_readers_by_time_unit("time", _time_of_day),
    **_readers_by_time_unit("timestamp", lambda micros: _EPOCH + _MICROSECOND * micros),
    **_readers_by_time_unit("local-timestamp", lambda micros: _LOCAL_EPOCH + _MICROSECOND * micros),
}
FROM_TIME: dict[str, Convert] = {
    "date": lambda day: day.toordinal() - _FIRST_DAY,
    **_writers_by_time_unit("time", _micros_since_midnight),
    **_writers_by_time_unit("timestamp", _micros_since_epoch),
    **_writers_by_time_unit("local-timestamp", _micros_since_local_epoch),
}


def decimal_to_bytes(precision: int, scale: int, number: Decimal) -> bytes:
    if not number.is_finite() or (number and number.adjusted() >= precision - scale):
        raise ValueError(f"{number} does not fit into {precision - scale} digits before the point")
    scaled = number.scaleb(scale, _EXACT)
    whole = int(scaled)
    if whole != scaled:
        raise ValueError(f"{number} has more than {scale} places: round it, or declare a larger scale")
    return whole.to_bytes(whole.bit_length() // 8 + 1, "big", signed=True)


def bytes_to_decimal(scale: int, data: bytes) -> Decimal:
    if len(data) > DECIMAL_BYTES_MAX:
        raise ValueError(f"a decimal has {len(data)} bytes, and the limit is {DECIMAL_BYTES_MAX}")
    return Decimal(int.from_bytes(data, "big", signed=True)).scaleb(-scale, _EXACT)


def build_logical_formatter(node: Type) -> Convert | None:
    """Converts a number or bytes to text. None if the type is plain. A time that Python cannot hold stays a number."""
    logical = str(node.properties.get("logicalType"))
    if logical in _TIMES_AS_TEXT.get(node.kind, ()):
        return _time_formatter(logical)
    if _is_decimal(node):
        return partial(_format_decimal, node.properties.get("scale", 0))
    return (lambda data: str(UUID(bytes=data))) if _is_uuid(node) else None


def _time_formatter(logical: str) -> Convert:
    # A datetime without a zone is printed in half the time.
    to_time, zone = (TO_TIME[f"local-{logical}"], "Z") if logical.startswith("timestamp") else (TO_TIME[logical], "")

    def format_time(number: int) -> Any:
        try:
            return to_time(number).isoformat() + zone
        except ValueError, OverflowError:
            return number

    return format_time


def _format_decimal(scale: int, data: bytes) -> str:
    if len(data) > _DIGITS_MAX:
        raise PayloadError(f"a decimal of {len(data):,} bytes is longer than its precision allows")
    return format(bytes_to_decimal(scale, data), "f")


def build_logical_parser(node: Type) -> Convert | None:
    """Converts what a person wrote to the number or the bytes. None if the type is plain."""
    logical = str(node.properties.get("logicalType"))
    if logical in _TIMES_AS_TEXT.get(node.kind, ()):
        return _time_parser(logical)
    if _is_decimal(node):
        return partial(_encode_decimal, node)
    return _parse_uuid if _is_uuid(node) else None


def _time_parser(logical: str) -> Convert:
    family = logical.partition("-")[0]
    parse = (date if family == "date" else time if family == "time" else datetime).fromisoformat
    to_number = FROM_TIME[logical]

    def parse_time(value: Any) -> Any:
        try:
            return to_number(parse(value)) if isinstance(value, str) else value
        except ValueError, OverflowError:
            raise PayloadError(
                f'{format_json_preview(value)} is no {logical}; write it as "{_EXAMPLES[family]}"'
            ) from None

    return parse_time


def _parse_uuid(value: Any) -> bytes:
    try:
        return UUID(str(value)).bytes
    except ValueError:
        raise PayloadError(f"{format_json_preview(value)} is no UUID") from None


def _is_uuid(node: Type) -> bool:
    return node.properties.get("logicalType") == "uuid" and node.size == 16


def _is_decimal(node: Type) -> bool:
    if node.properties.get("logicalType") != "decimal" or node.kind not in ("bytes", "fixed"):
        return False
    precision, scale = node.properties.get("precision"), node.properties.get("scale", 0)
    return type(precision) is type(scale) is int and 0 <= scale <= precision <= _DIGITS_MAX >= node.size


def _encode_decimal(node: Type, value: Any) -> bytes:
    precision, scale = node.properties["precision"], node.properties.get("scale", 0)
    if not _NUMBER.fullmatch(str(value)):
        raise PayloadError(f'{format_json_preview(value)} is no decimal; write it as "12.50"')
    try:
        unscaled = int.from_bytes(decimal_to_bytes(precision, scale, Decimal(str(value))), signed=True)
        # For -128 this is one byte; ``decimal_to_bytes`` gives two. Both must stay: a key's bytes choose its partition.
        return unscaled.to_bytes(node.size or max(unscaled, ~unscaled).bit_length() // 8 + 1, signed=True)
    except ValueError:
        raise PayloadError(
            f"{format_json_preview(value)} does not fit {precision} digits with {scale} of them after the point"
        ) from None
    except OverflowError:
        raise PayloadError(f"{format_json_preview(value)} does not fit {node.size} bytes") from None
