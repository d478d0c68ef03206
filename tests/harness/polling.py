"""Waits for a condition. ``async_polling.py`` has the same for asyncio."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any


def until(condition: Callable[[], Any], seconds: float, what: object = "", *, pause_s: float = 0.002) -> Any:
    """Polls until the condition holds, and returns its value. Fails the test after ``seconds``.

    The failure shows ``what``, which may be a function that makes the text. ``pause_s`` is the shortest pause.
    """
    began = time.monotonic()
    while True:
        asked = time.monotonic()
        if value := condition():
            return value
        now = time.monotonic()
        # One slow attempt does not end the wait: its answer is older than the deadline.
        assert asked < began + seconds, f"not within {seconds} s: {what() if callable(what) else what or condition}"
        # A costly condition and a long wait are polled less often, which leaves the CPU to the awaited processes.
        time.sleep(max(pause_s, min(max(4 * (now - asked), (now - began) / 50), 0.1)))
