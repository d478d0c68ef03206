"""Times, sizes and rates as people type and read them."""

from __future__ import annotations

import math
import re
from contextlib import suppress
from fractions import Fraction

import click

_MILLISECOND = Fraction(1, 1000)
# Each unit in seconds. A capital M is left out, because it may mean a month.
TIME_UNITS: dict[str, Fraction | int] = {
    "ms": _MILLISECOND,
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86_400),
}
SIZE_UNITS: dict[str, int] = {
    "": 1,
    **{prefix: 1000**power for power, prefix in enumerate("kmgt", 1)},
    **{f"{prefix}i": 1024**power for power, prefix in enumerate("kmgt", 1)},
}
# The end of a setting's name says what its number counts.
_TIME_SETTINGS: dict[str, Fraction | int] = {"ms": _MILLISECOND, "seconds": 1, "minutes": 60, "hours": 3600}
_SIZE_SETTING = re.compile(r"bytes|throttled.rate|max.request.size|batch.size|buffer.memory")
_NUMBER = r"([0-9]{1,30}(?:\.[0-9]{1,30})?|\.[0-9]{1,30})"
_TIME_PART = re.compile(_NUMBER + r" ?([a-z]+) ?")
_SIZE = re.compile(_NUMBER + r" ?([kmgt]i?|)b?(?:/s)?", re.ASCII | re.IGNORECASE)


def parse_seconds(text: str) -> Fraction:
    """The seconds in a duration with units. Raises ValueError.

    >>> float(parse_seconds("1h30m"))
    5400.0
    """
    parts = _TIME_PART.findall(text)
    if not parts or _TIME_PART.sub("", text) or any(unit not in TIME_UNITS for _, unit in parts):
        raise ValueError("write a duration such as 500ms, 30s, 10m (minutes), 12h, 7d or 2w")
    return sum((Fraction(number) * TIME_UNITS[unit] for number, unit in parts), Fraction())


def parse_bytes(text: str) -> Fraction:
    """The bytes in a size or a rate, with or without a unit. Raises ValueError.

    >>> int(parse_bytes("1.5kB")), int(parse_bytes("1KiB"))
    (1500, 1024)
    """
    if not (found := _SIZE.fullmatch(text.strip())):
        raise ValueError("write a size such as 500kB, 10MB or 1GiB")
    return Fraction(found[1]) * SIZE_UNITS[found[2].lower()]


def convert_setting_units(name: str, text: str) -> str:
    """The value as Kafka's number, if it is a duration or a size with a unit. Else it stays. Raises ValueError.

    >>> convert_setting_units("retention.ms", "7d")
    '604800000'
    """
    if not re.fullmatch(r"[0-9.].*[A-Za-z]", text):
        return text
    if unit := _TIME_SETTINGS.get(counted := re.split(r"[._]", name)[-1]):
        number = parse_seconds(text) / unit
        if number.denominator != 1:
            raise ValueError(f"the setting counts whole {'milliseconds' if counted == 'ms' else counted}")
        return str(number)
    return str(math.ceil(parse_bytes(text))) if _SIZE_SETTING.search(name) else text


class Duration(click.types.FloatParamType):
    """Seconds, from ``200ms``, ``5s``, ``2m``, ``1h``, ``7d`` or a plain number of seconds."""

    name: str = "time"

    def __init__(self, least_s: float = 0.001, most_s: float = 3600.0) -> None:
        self._least_s, self._most_s = least_s, most_s

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        text, seconds = str(value), math.nan
        with suppress(ValueError):
            seconds = float(parse_seconds(f"{text}s" if re.fullmatch(_NUMBER, text) else text))
        if not self._least_s <= seconds <= self._most_s:
            limits = f"{format_duration(self._least_s)} to {format_duration(self._most_s)}"
            self.fail(f"{value!r} is no time from {limits}; write it as 200ms, 5s or 1m", param, ctx)
        return seconds


class Size(click.types.IntParamType):
    """Bytes, from ``500MB``, ``2G`` or a plain number."""

    name: str = "size"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if not (size := _parse_byte_size(str(value))):
            self.fail(f"{value!r} is no size; write it as 500MB or 2GB", param, ctx)
        return size


def _parse_byte_size(text: str) -> int:
    try:
        return int(parse_bytes(text))
    except ValueError:
        return 0


def format_duration(seconds: float) -> str:
    """``35 ms``, ``1.2 s``, ``40 s``, ``5 min``, ``3 h``, ``2 d``."""
    for unit, size in (("d", 86_400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{max(0.0, seconds) * 1000:.0f} ms" if seconds < 1 else f"{seconds:.{int(seconds < 10)}f} s"


def parse_byte_rate(text: str) -> int:
    """Bytes a second from a text such as ``10MB/s``, or from a plain number as for Kafka's own tool."""
    if not (rate := _parse_byte_size(text)):
        raise click.UsageError(f"--throttle {text!r}: write bytes per second, such as 10MB/s, 500kB/s or 10000000")
    return rate
