"""Times as people give them for the bounds of a scan."""

from __future__ import annotations

import logging
from datetime import UTC, datetime, timedelta

from logeion.wire.errors import ConfigError

from ..time_units import EPOCH, explained_numbers, format_time_unit_warning

log: logging.Logger = logging.getLogger("logeion.client")


def to_epoch_ms(name: str, moment: object) -> int | None:
    """The first millisecond since 1970 that is not before this moment. Raises ConfigError."""
    # pandas' NaT is a datetime that differs from itself.
    if isinstance(moment, datetime) and moment == moment:
        # pandas' Timestamp has nanoseconds, and its own rules for times without a zone.
        plain = datetime.combine(moment.date(), moment.time())
        offset = moment.utcoffset()
        try:
            since = plain.astimezone() - EPOCH if offset is None else plain.replace(tzinfo=UTC) - EPOCH - offset
        except OverflowError, ValueError:  # datetime.min and datetime.max have no local time
            since = plain.replace(tzinfo=UTC) - EPOCH
        since += timedelta(microseconds=bool(getattr(moment, "nanosecond", 0)))
        return -(-since // timedelta(milliseconds=1))
    if moment is None or (type(moment) is int and abs(moment) < 2**63):
        return moment
    raise ConfigError(f"{name}={moment!r}: must be a datetime, or an int of milliseconds since 1970")


def warn_if_not_milliseconds(**moments: object) -> None:
    """Logs a warning for each number that is hardly meant as milliseconds."""
    for name, moment in moments.items():
        if type(moment) is int and (doubt := format_time_unit_warning(moment)):
            explained_numbers.append(moment)
            log.warning("%s=%s; a datetime needs no unit", name, doubt)
