"""One timer of the event loop for the earliest of many deadlines."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable


class Alarm:
    """Calls ``due`` at the time ``at``, which is infinite while the alarm is not set.

    With ``set_if_earlier`` an earlier deadline replaces the timer, a later one does not: the timer then goes off too
    early, and the alarm's owner sets the right deadline.
    """

    __slots__ = ("_due", "_loop", "_timer", "at")

    def __init__(self, loop: asyncio.AbstractEventLoop, due: Callable[[], object]) -> None:
        self.at: float = math.inf
        self._loop = loop
        self._due = due
        self._timer: asyncio.TimerHandle | None = None

    def set_if_earlier(self, at: float | None) -> None:
        """Call ``due`` at this time of the loop's clock at the latest. None changes nothing."""
        if at is not None and at < self.at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self.at = self._loop.call_at(at, self._on_timer), at

    def reschedule(self, at: float | None) -> None:
        """Call ``due`` at this time instead, or never. An alarm that is due stays.

        The loop runs timers last in a turn. So a timer that is replaced in every turn would never go off.
        """
        if at != self.at and self.at > self._loop.time():
            self.cancel()
            self.set_if_earlier(at)

    def cancel(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer, self.at = None, math.inf

    def close(self) -> None:
        """Stop the timer for good. Without ``due`` the alarm and its owner are no cycle for the garbage collector."""
        self.cancel()
        self._due = lambda: None

    def _on_timer(self) -> None:
        self._timer, self.at = None, math.inf
        self._due()
