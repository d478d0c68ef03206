"""An event loop whose clock counts only the time for which the loop chose to wait.

Computing, and waiting for a core, take next to no time on this clock. So a busy machine makes no timer fire before
the work that was ready, and a test may assert how long the code waited.
"""

from __future__ import annotations

import asyncio
import selectors
import time
from collections.abc import Awaitable
from unittest import mock

from logeion.client import clock

# What one turn of the loop takes, so that timers also fire in a loop that never waits.
TURN_S = 0.00002


class _Selector(selectors.DefaultSelector):
    def __init__(self) -> None:
        super().__init__()
        self.now = time.monotonic()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        # If something is ready, a pause of the process in this call is no wait.
        if ready := super().select(0):
            self.now += TURN_S
            return ready
        began = time.monotonic()
        ready = super().select(timeout)
        waited = time.monotonic() - began
        self.now += TURN_S + (waited if timeout is None else min(waited, timeout))
        return ready


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._clock = _Selector()
        super().__init__(self._clock)

    def time(self) -> float:
        return self._clock.now


def now() -> float:
    return asyncio.get_running_loop().time()


def run[T](work: Awaitable[T], seconds: float = 30.0) -> T:
    """``asyncio.run`` with a deadline. The client's timers follow the same clock."""
    with asyncio.Runner(loop_factory=_Loop) as runner, mock.patch.object(clock, "now", runner.get_loop().time):
        return runner.run(asyncio.wait_for(work, seconds))
