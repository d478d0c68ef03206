"""The options that take a time, a duration or a size. ``logeion.units`` parses them.

Every command imports this module, so the parser is imported only where it is used.
"""

from __future__ import annotations

import math
import time
from contextlib import suppress

import click

from logeion.cli.kit.terminal import print_err
from logeion.wording import format_age

TIME_HELP = "such as 2026-11-01T12:30, yesterday, or 1h (ago)"


def parse_time_option(option: str, text: str, now_ms: int | None = None, *, warn_below: float = math.inf) -> int:
    """The option's time in milliseconds since 1970. Raises click.UsageError.

    An unlikely number gets a warning, unless the caller refuses it: from ``warn_below`` on.
    """
    from logeion.client.time_units import explained_numbers, format_time_unit_warning
    from logeion.units import parse_time_ms

    try:
        found = parse_time_ms(text, time.time_ns() // 1_000_000 if now_ms is None else now_ms)
    except ValueError as cause:
        raise click.UsageError(f"{option} {text!r}: {cause}") from None
    is_number = text.strip().lstrip("@0") == str(found)
    if is_number and found < warn_below and (doubt := format_time_unit_warning(found)):
        explained_numbers.append(found)
        print_err(f"warning: {doubt}; a time such as 2026-11-01T12:30 needs no unit")
    return found


class Duration(click.types.FloatParamType):
    """Seconds, from ``200ms``, ``5s``, ``2m``, ``1h``, ``7d`` or a plain number of seconds."""

    name: str = "time"

    def __init__(self, least_s: float = 0.001, most_s: float = 3600.0) -> None:
        self._least_s, self._most_s = least_s, most_s

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        seconds = value if isinstance(value, float) else math.nan
        if not isinstance(value, float):
            from logeion.units import parse_duration

            with suppress(ValueError):
                seconds = float(parse_duration(str(value)))
        if not self._least_s <= seconds <= self._most_s:
            most = "on" if self._most_s == math.inf else f"to {format_age(self._most_s * 1000, precise=True)}"
            limits = f"{format_age(self._least_s * 1000, precise=True)} {most}"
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
    from logeion.units import parse_bytes

    try:
        return int(parse_bytes(text))
    except ValueError:
        return 0


def parse_byte_rate(text: str) -> int:
    """Bytes a second from a text such as ``10MB/s``, or from a plain number as for Kafka's own tool."""
    if not (rate := _parse_byte_size(text)):
        raise click.UsageError(f"--throttle {text!r}: write bytes per second, such as 10MB/s, 500kB/s or 10000000")
    return rate
