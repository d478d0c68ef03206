"""Avro's logical types as people write them: dates, times, decimals and UUIDs are strings. Pure."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from ..errors import PayloadError, shown
from .types import Type

_EPOCH = datetime(1970, 1, 1)
_MILLISECOND, _MICROSECOND, _DAY = timedelta(milliseconds=1), timedelta(microseconds=1), timedelta(days=1)
_UNITS = {
    ("int", "date"): _DAY,
    ("int", "time-millis"): _MILLISECOND,
    ("long", "time-micros"): _MICROSECOND,
    ("long", "timestamp-millis"): _MILLISECOND,
    ("long", "timestamp-micros"): _MICROSECOND,
    ("long", "local-timestamp-millis"): _MILLISECOND,
    ("long", "local-timestamp-micros"): _MICROSECOND,
}
_EXAMPLES = {"date": "2030-01-31", "time": "12:30:00", "timestamp": "2030-01-31T12:30:00Z", "local": "2030-01-31T12:30"}
_DIGITS_MAX = 1_000  # a longer decimal stays bytes: printing it takes quadratic time
_NUMBER = re.compile(r"[-+]?(\d{1,2000}(\.\d{0,2000})?|\.\d{1,2000})([eE][-+]?\d{1,3})?")


def to_text(node: Type, raw: Any) -> str | None:
    """The text for a number or for bytes. None if the type is plain, or if Python cannot express the value."""
    logical = str(node.properties.get("logicalType"))
    if unit := _UNITS.get((node.kind, logical)):
        try:
            moment = _EPOCH + raw * unit
        except OverflowError:
            return None
        if logical == "date":
            return str(moment.date().isoformat())
        if logical.startswith("time-"):
            return moment.time().isoformat() if moment.date() == _EPOCH.date() else None
        return str(moment.isoformat()) + ("" if logical.startswith("local") else "Z")
    if _is_decimal(node):
        if len(raw) > _DIGITS_MAX:
            raise PayloadError(f"a decimal of {len(raw):,} bytes is longer than its precision allows")
        unscaled, scale = int.from_bytes(raw, signed=True), node.properties.get("scale", 0)
        return format(Decimal(f"{unscaled}e-{scale}"), "f")
    return str(UUID(bytes=raw)) if _is_uuid(node) else None


def from_text(node: Type, value: Any) -> Any:
    """The number or the bytes for what a person wrote. A value of a plain type comes back as it is."""
    logical = str(node.properties.get("logicalType"))
    if (unit := _UNITS.get((node.kind, logical))) and isinstance(value, str):
        family = logical.partition("-")[0]
        try:
            return (_moment(family, value) - _EPOCH) // unit
        except (ValueError, OverflowError):
            raise PayloadError(f'{shown(value)} is no {logical}; write it as "{_EXAMPLES[family]}"') from None
    if _is_decimal(node):
        return _decimal_bytes(node, value)
    if _is_uuid(node):
        try:
            return UUID(str(value)).bytes
        except ValueError:
            raise PayloadError(f"{shown(value)} is no UUID") from None
    return value


def _moment(family: str, text: str) -> datetime:
    if family == "date":
        return datetime.combine(date.fromisoformat(text), time())
    moment = datetime.combine(_EPOCH, time.fromisoformat(text)) if family == "time" else datetime.fromisoformat(text)
    if (moment.tzinfo is not None) != (family == "timestamp"):
        raise ValueError("only a timestamp has a time zone, and it needs one")
    return moment.astimezone(UTC).replace(tzinfo=None) if moment.tzinfo else moment


def _is_uuid(node: Type) -> bool:
    return node.properties.get("logicalType") == "uuid" and node.size == 16


def _is_decimal(node: Type) -> bool:
    if node.properties.get("logicalType") != "decimal" or node.kind not in ("bytes", "fixed"):
        return False
    precision, scale = node.properties.get("precision"), node.properties.get("scale", 0)
    return type(precision) is type(scale) is int and 0 <= scale <= precision <= _DIGITS_MAX >= node.size


def _decimal_bytes(node: Type, value: Any) -> bytes:
    precision, scale = node.properties["precision"], node.properties.get("scale", 0)
    if not _NUMBER.fullmatch(str(value)):
        raise PayloadError(f'{shown(value)} is no decimal; write it as "12.50"')
    numerator, denominator = Decimal(str(value)).as_integer_ratio()
    unscaled, rest = divmod(numerator * 10**scale, denominator)
    if rest or abs(unscaled) >= 10**precision:
        raise PayloadError(f"{shown(value)} does not fit {precision} digits with {scale} of them after the point")
    return int(unscaled).to_bytes(node.size or max(unscaled, ~unscaled).bit_length() // 8 + 1, signed=True)
