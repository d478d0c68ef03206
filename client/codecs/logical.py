"""Avro's logical types: converts times, decimals and UUIDs to and from the plain values that hold them. Pure."""

from __future__ import annotations

import decimal
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID

from logeion.schemas.avro.types import Type

from .shapes import Scalar

Convert = Callable[[Any], Any]
_EPOCH, _LOCAL_EPOCH = datetime(1970, 1, 1, tzinfo=UTC), datetime(1970, 1, 1)
_FIRST_DAY = _EPOCH.toordinal()
_MICROSECOND = timedelta(microseconds=1)
_DAY_US = 86_400_000_000
# The program's own context would round to 28 digits.
_EXACT = decimal.Context(prec=decimal.MAX_PREC, Emax=decimal.MAX_EMAX, Emin=decimal.MIN_EMIN)
# Converting a longer number would take seconds.
DECIMAL_BYTES_MAX = 1024
_TO_MICROSECONDS: dict[str, Callable[[int], int]] = {
    "millis": lambda number: number * 1000,
    "micros": int,
    "nanos": lambda number: number // 1000,
}


def to_plain(shape: Scalar) -> Convert:
    """Converts a value of a logical type to its int, str or bytes. The function raises ValueError."""
    if shape.logical == "decimal":
        return partial(_unscaled, shape.precision, shape.scale)
    conversions: dict[str, Convert] = {
        "uuid": str,
        "date": lambda day: day.toordinal() - _FIRST_DAY,
        "time-micros": _since_midnight,
        "timestamp-micros": _since_epoch,
        "local-timestamp-micros": _since_local_epoch,
    }
    return conversions[shape.logical]


def _since_epoch(moment: datetime) -> int:
    try:
        return (moment - _EPOCH) // _MICROSECOND
    except TypeError:
        raise ValueError(
            f"{moment} has no time zone: give it one, or declare Annotated[datetime, msgspec.Meta(tz=False)]"
        ) from None


def _since_local_epoch(moment: datetime) -> int:
    if moment.tzinfo is not None:
        raise ValueError(f"{moment} has a time zone, but the field is declared without one")
    return (moment - _LOCAL_EPOCH) // _MICROSECOND


def _since_midnight(clock: time) -> int:
    if clock.tzinfo is not None:
        raise ValueError(f"{clock} has a time zone, which Avro's time of day cannot hold")
    return ((clock.hour * 60 + clock.minute) * 60 + clock.second) * 1_000_000 + clock.microsecond


def _unscaled(precision: int, scale: int, number: Decimal) -> bytes:
    if not number.is_finite() or (number and number.adjusted() >= precision - scale):
        raise ValueError(f"{number} does not fit into {precision - scale} digits before the point")
    scaled = number.scaleb(scale, _EXACT)
    whole = int(scaled)
    if whole != scaled:
        raise ValueError(f"{number} has more than {scale} places: round it, or declare a larger scale")
    return whole.to_bytes(whole.bit_length() // 8 + 1, "big", signed=True)


def rescaled(scale: int, theirs: Type) -> Convert:
    """Converts the bytes of a decimal with this scale to those of another decimal type. Both raise ValueError."""
    digits, places = theirs.properties.get("precision"), theirs.properties.get("scale", 0)
    if type(digits) is not int or not 0 <= places <= digits or max(places, theirs.size) > DECIMAL_BYTES_MAX:
        raise ValueError(f"a decimal with precision {digits} and scale {places} cannot be written")

    def convert(data: bytes) -> bytes:
        unscaled = _unscaled(digits, places, _scaled(-scale, data))
        return unscaled.rjust(theirs.size, b"\xff" if unscaled[0] > 0x7F else b"\0")

    return convert


def from_plain(written: Type, shape: Scalar) -> Convert | None:
    """Converts a plain value of the ``written`` type to the logical type of ``shape``; None if the types differ.

    The unit and the scale are the writer's. The function raises ValueError or OverflowError.
    """
    base, logical = written.kind, str(written.properties.get("logicalType", ""))
    if shape.logical == "uuid":
        return UUID if base == "string" else _uuid if (base, logical) == ("fixed", "uuid") else None
    if shape.logical == "decimal":
        scale = written.properties.get("scale", 0)
        fits = logical == "decimal" and base in ("bytes", "fixed") and type(scale) is int
        return partial(_scaled, -scale) if fits else None
    if base not in ("int", "long"):
        return None
    if shape.logical == "date":
        return (lambda days: date.fromordinal(days + _FIRST_DAY)) if logical == "date" else None
    what, _, unit = logical.rpartition("-")
    if shape.logical != f"{what}-micros" or unit not in _TO_MICROSECONDS:
        return None
    microseconds = _TO_MICROSECONDS[unit]
    if what == "time":
        return lambda number: _time_of_day(microseconds(number))
    epoch = _EPOCH if what == "timestamp" else _LOCAL_EPOCH
    return lambda number: epoch + _MICROSECOND * microseconds(number)


def _uuid(data: bytes) -> UUID:
    return UUID(bytes=data)


def _scaled(exponent: int, data: bytes) -> Decimal:
    if len(data) > DECIMAL_BYTES_MAX:
        raise ValueError(f"a decimal has {len(data)} bytes, and the limit is {DECIMAL_BYTES_MAX}")
    return Decimal(int.from_bytes(data, "big", signed=True)).scaleb(exponent, _EXACT)


def _time_of_day(microseconds: int) -> time:
    if not 0 <= microseconds < _DAY_US:
        raise ValueError(f"{microseconds} microseconds are not a time of day")
    return (_LOCAL_EPOCH + _MICROSECOND * microseconds).time()
