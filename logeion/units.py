"""Times, durations and sizes as people type them, in a command or in a form of the console. Pure.

Each function raises ValueError with advice. docs/use/cli.md#times-and-units lists the spellings.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from fractions import Fraction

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
_DAYS_BACK = {"today": 0, "yesterday": 1}
_DATE_IN_DIGITS = re.compile(r"(19|20)\d\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])")
_TIME_ADVICE = "write 2026-11-01T12:30, an age such as 90m or 7d, now, today, yesterday, or milliseconds since 1970"


def parse_time_ms(text: str, now_ms: int, zone: tzinfo | None = None) -> int:
    """Milliseconds since 1970. A time without an offset is in ``zone``, or else local. A day means its start.

    Times before 1970 become 0, because negative timestamps have special meanings in Kafka's protocol.

    >>> parse_time_ms("1h", 7_200_000), parse_time_ms("1970-01-02T00:00Z", 0)
    (3600000, 86400000)
    """
    text = text.strip().removeprefix("@")
    if text.lower() == "now":
        return now_ms
    if re.fullmatch(r"[0-9]{1,30}", text) and not _DATE_IN_DIGITS.fullmatch(text):
        if int(text) >= 1 << 63:
            raise ValueError("the time is too large for milliseconds since 1970")
        return int(text)
    with suppress(ValueError):
        return max(0, now_ms - int(parse_seconds(text.removeprefix("-")) * 1000))
    day, *clock = re.split(r"(?<=[0-9])[Tt _]", text, maxsplit=1)
    try:
        if (back := _DAYS_BACK.get(text.lower())) is not None:
            day = str(datetime.fromtimestamp(now_ms // 1000, zone).date() - timedelta(days=back))
        when = datetime.combine(date.fromisoformat(day), time.fromisoformat(clock[0]) if clock else time())
        if clock and clock[0].startswith("24"):
            when += timedelta(days=1)
        if when.year < 1969:
            return 0
        if when.year == date.max.year and not when.tzinfo:
            # People write 9999-12-31 for "no end". Python cannot tell local times so close to its last day.
            zone = UTC
        # The two differ where the clocks are changed.
        first, second = (_to_ms(when.replace(tzinfo=when.tzinfo or zone, fold=fold)) for fold in (0, 1))
    except (ValueError, OverflowError) as error:
        # Python names a number that is out of its range. Its other messages only repeat the text.
        raise ValueError(f"{error}; {_TIME_ADVICE}" if "must be" in str(error) else _TIME_ADVICE) from None
    if clock and first != second:
        how = "occurs twice" if first < second else "does not exist"
        raise ValueError(f"this local time {how}, because the clocks change; add its offset from UTC, such as +01:00")
    return max(0, first)


def is_relative_time(text: str) -> bool:
    """Whether this time counts from now, and so means another moment in each run.

    >>> [is_relative_time(text) for text in ("7d", "today", "2026-11-01")]
    [True, True, False]
    """
    return parse_time_ms(text, 10**12) != parse_time_ms(text, 10**13)


def _to_ms(when: datetime) -> int:
    return round(when.replace(microsecond=0).timestamp()) * 1000 + when.microsecond // 1000


def parse_duration(text: str) -> Fraction:
    """The seconds in a duration with units, or in a plain number of seconds."""
    text = text.strip()
    return parse_seconds(f"{text}s" if re.fullmatch(_NUMBER, text) else text)


def parse_seconds(text: str) -> Fraction:
    """The seconds in a duration with units.

    >>> float(parse_seconds("1h30m"))
    5400.0
    """
    parts = _TIME_PART.findall(text)
    if not parts or _TIME_PART.sub("", text) or any(unit not in TIME_UNITS for _, unit in parts):
        raise ValueError("write a duration such as 500ms, 30s, 10m (minutes), 12h, 7d or 2w")
    return sum((Fraction(number) * TIME_UNITS[unit] for number, unit in parts), Fraction())


def parse_bytes(text: str) -> Fraction:
    """The bytes in a size or a rate, with or without a unit.

    >>> int(parse_bytes("1.5kB")), int(parse_bytes("1KiB"))
    (1500, 1024)
    """
    if not (found := _SIZE.fullmatch(text.strip())):
        raise ValueError("write a size such as 500kB, 10MB or 1GiB")
    return Fraction(found[1]) * SIZE_UNITS[found[2].lower()]


def convert_setting_units(name: str, text: str) -> str:
    """The value as Kafka's number, if it is a duration or a size with a unit. Else it stays.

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


def convert_settings(settings: Mapping[str, str]) -> dict[str, str]:
    """The settings with Kafka's numbers in place of values such as 7d."""
    converted = {}
    for name, text in settings.items():
        try:
            converted[name] = convert_setting_units(name, text)
        except ValueError as error:
            raise ValueError(f"{name}={text} is not valid: {error}") from None
    return converted


def parse_quota(key: str, text: str) -> float:
    """The value of the quota with this key."""
    try:
        return float(parse_bytes(text))
    except ValueError:
        raise ValueError(f"{key}={text!r}: write a number, such as 50, 10MB or 512KiB") from None
