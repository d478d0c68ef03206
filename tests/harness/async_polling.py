"""Waits for a condition while the event loop goes on."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any


async def until(
    condition: Callable[[], Any], seconds: float = math.inf, what: str = "", *, pause_s: float = 0.001
) -> Any:
    """Polls until the condition holds, and returns its value. Fails the test after ``seconds`` on the loop's clock.

    Without ``seconds``, the deadline around the whole test ends a hang.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    while not (value := condition()):
        assert loop.time() < deadline, f"not within {seconds} s: {what or condition}"
        await asyncio.sleep(pause_s)
    return value
