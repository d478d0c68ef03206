"""Warnings of times that are hardly meant as milliseconds since 1970. Most of them are seconds."""

from __future__ import annotations

import logging
from collections import deque
from datetime import UTC, datetime, timedelta

log: logging.Logger = logging.getLogger("logeion.client")

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The years 1980 and 2200. A time outside is more likely in another unit, or a date without its hyphens.
LIKELY_FROM_MS, LIKELY_UNTIL_MS = 315_532_800_000, 7_258_118_400_000
# Programs, and above all their tests, use smaller numbers on purpose: as a clock that begins at 0.
COUNTED_BELOW_MS = 10_000_000
WARNINGS_MAX = 100
HINT = "For seconds, as from time.time(), use int(seconds * 1000)"

_warned: set[tuple[str, str]] = set()
# The numbers of which a command or a scan has just warned in its own words, before it looks them up.
explained_numbers: deque[int] = deque(maxlen=8)


def format_time_unit_warning(number: int) -> str:
    """A warning if this number is hardly meant as milliseconds since 1970; else empty."""
    if number <= 0 or LIKELY_FROM_MS <= number < LIKELY_UNTIL_MS:
        return ""
    when = f"on {EPOCH + timedelta(milliseconds=number):%Y-%m-%d}" if number < LIKELY_FROM_MS else "after the year 2199"
    return f"{number} counts as milliseconds since 1970, and that is {when}"


def warn_once_of_time_unit(what: str, number: int, topic: str) -> None:
    """Logs a warning if the number is hardly meant as milliseconds, once for each ``what`` and topic."""
    if number < COUNTED_BELOW_MS or (what, topic) in _warned or len(_warned) >= WARNINGS_MAX:
        return
    if doubt := format_time_unit_warning(number):
        _warned.add((what, topic))
        log.warning("%s%s: %s. %s", what, topic and f" for topic {topic!r}", doubt, HINT)
