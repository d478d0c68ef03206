"""The calendar days of a time zone, numbered from 1 January 1970 on. Pure."""

from __future__ import annotations

import functools
from collections.abc import Callable
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

from logeion.wire.errors import ConfigError

DAY_MS = 86_400_000


class Days:
    """``start_ms(day)`` is a day's first moment, also where the clocks skip or repeat midnight."""

    def __init__(self, zone: str) -> None:
        """Raises ConfigError."""
        try:
            first = datetime(1970, 1, 1, tzinfo=ZoneInfo(zone))
        except (KeyError, OSError, TypeError, ValueError) as cause:
            raise ConfigError(
                f"zone={zone!r}: must be a name such as 'Europe/Berlin'; a host without time zones needs tzdata"
            ) from cause
        self.start_ms: Callable[[int], int] = functools.lru_cache(1024)(
            lambda day: int((first + timedelta(day)).timestamp()) * 1000
        )

    def day_number_of(self, time_ms: int) -> int:
        """The day of this time."""
        day = time_ms // DAY_MS + 1  # no zone is a whole day ahead of UTC
        while self.start_ms(day) > time_ms:
            day -= 1
        return day
