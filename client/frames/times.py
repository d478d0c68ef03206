"""Times as people give them for the bounds of a scan."""

from __future__ import annotations

import logging
from datetime import UTC, datetime, timedelta

from logeion.wire.errors import ConfigError

log: logging.Logger = logging.getLogger("logeion.client")

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The years 1980 and 2200. A time outside is more likely in another unit, or a date without its hyphens.
_LIKELY_FROM_MS, _LIKELY_UNTIL_MS = 315_532_800_000, 7_258_118_400_000


def format_time_unit_warning(number: int) -> str:
    """A warning if this number is hardly meant as milliseconds since 1970; else empty."""
    if number <= 0 or _LIKELY_FROM_MS <= number < _LIKELY_UNTIL_MS:
        return ""
    when = (
        f"on {_EPOCH + timedelta(milliseconds=number):%Y-%m-%d}" if number < _LIKELY_FROM_MS else "after the year 2199"
    )
    return f"{number} counts as milliseconds since 1970, and that is {when}"


def to_epoch_ms(name: str, moment: object) -> int | None:
    """The first millisecond since 1970 that is not before this moment. Raises ConfigError."""
    # pandas' NaT is a datetime that differs from itself.
    if isinstance(moment, datetime) and moment == moment:
        # pandas' Timestamp has nanoseconds, and its own rules for times without a zone.
        plain = datetime.combine(moment.date(), moment.time())
        offset = moment.utcoffset()
        try:
            since = plain.astimezone() - _EPOCH if offset is None else plain.replace(tzinfo=UTC) - _EPOCH - offset
        except (OverflowError, ValueError):  # datetime.min and datetime.max have no local time
            since = plain.replace(tzinfo=UTC) - _EPOCH
        since += timedelta(microseconds=bool(getattr(moment, "nanosecond", 0)))
        return -(-since // timedelta(milliseconds=1))
    if moment is None or (type(moment) is int and abs(moment) < 2**63):
        return moment
    raise ConfigError(f"{name}={moment!r}: must be a datetime, or an int of milliseconds since 1970")


def warn_if_not_milliseconds(**moments: object) -> None:
    """Logs a warning for each number that is hardly meant as milliseconds."""
    for name, moment in moments.items():
        if type(moment) is int and (doubt := format_time_unit_warning(moment)):
            log.warning("%s=%s; a datetime needs no unit", name, doubt)
