"""Times and rates as people type and read them."""

from __future__ import annotations

import math
import re

import click

RATE = re.compile(r"(\d+(?:\.\d+)?) ?([kmg]?)b?(?:/s)?", re.ASCII | re.IGNORECASE)
UNITS = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9}


class Duration(click.types.FloatParamType):
    """Seconds, from ``200ms``, ``5s``, ``2m``, ``1h`` or a plain number of seconds."""

    name: str = "time"

    def __init__(self, least_s: float = 0.001, most_s: float = 3600.0) -> None:
        self._least_s, self._most_s = least_s, most_s

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        found = re.fullmatch(r"(\d*\.?\d+)(ms|s|m|h|)", str(value))
        seconds = float(found[1]) * {"ms": 0.001, "m": 60, "h": 3600}.get(found[2], 1) if found else math.nan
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
    found = RATE.fullmatch(text.strip())
    return int(float(found[1]) * UNITS[found[2].lower()]) if found else 0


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
