"""Checks the settings of a consumer's ``safe=True``."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from logeion.wire.errors import ConfigError

from ..admin.queue_setup import default_dead_letter_topic
from ..consumer.retrier import Letters, Safety
from ..consumer.retries import RetryPolicy

OPTIONS = ("max_attempts", "retry_delays_ms", "dead_letter_topic")


def parse_safety(settings: Mapping[str, Any], topics: Mapping[str, object], letters: Letters) -> Safety | None:
    """None without ``safe=True``. Raises ConfigError."""
    if not settings.get("safe", False):
        for name in filter(settings.__contains__, OPTIONS):
            raise ConfigError(f"{name} has no effect without safe=True: add that")
        return None
    if (group := settings.get("group_id")) is None:
        raise ConfigError("safe=True keeps the dead letters of a group: create the consumer with group=…")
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
        raise ConfigError(f"the consumer would read its own dead letters in {topic!r}: set another dead_letter_topic")
    delays_s = tuple(delay / 1000 for delay in delays_ms)
    return Safety(group, RetryPolicy(attempts, delays_s), topic, letters)
