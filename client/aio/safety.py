"""Checks the settings of a group's retries and dead letters."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from logeion.wire.errors import ConfigError
from logeion.wire.letter_topics import default_dead_letter_topic

from ..consumer.unused_options import RETRY_OPTIONS
from ..handlers.retrier import Letters, Safety
from ..handlers.retries import RetryPolicy


def parse_safety(settings: Mapping[str, Any], topics: Mapping[str, object], letters: Letters) -> Safety | None:
    """None if ``run`` ends at a handler's error. Raises ConfigError."""
    named = [name for name in ("safe", *RETRY_OPTIONS) if name in settings]
    if not settings.get("safe", True):
        for name in named[1:]:
            raise ConfigError(f"{name} has no effect with safe=False: leave one of them out")
        return None
    if (group := settings.get("group_id")) is None:
        for name in named:
            raise ConfigError(f"{name} is for the retries and letters of a group: create the consumer with group=…")
        return None
    attempts, delays_ms = settings.get("max_attempts", 3), settings.get("retry_delays_ms", (100, 500, 2500, 5000))
    if attempts < 2:
        raise ConfigError(
            f"max_attempts={attempts}: it takes 2 attempts to tell a bad record from an outage. "
            "To give a record up at once, raise logeion.RejectError in the handler"
        )
    if not (delays_ms and all(0 < delay < math.inf for delay in delays_ms)):
        raise ConfigError(f"retry_delays_ms={delays_ms!r}: give at least one delay, and only delays above 0")
    topic = settings.get("dead_letter_topic") or default_dead_letter_topic(group)
    if topic in topics:
        if not named:  # a reader of its group's letters has no place for further ones
            return None
        raise ConfigError(f"the consumer would read its own dead letters in {topic!r}: set another dead_letter_topic")
    delays_s = tuple(delay / 1000 for delay in delays_ms)
    return Safety(group, RetryPolicy(attempts, delays_s, settings.get("until") == "end"), topic, letters)
