"""A timer for the timeouts of peers. It detects a *stall*: a time in which its own actor has not run.

An actor that gets no CPU reads no heartbeat and sends no answer. That time must not count against its peers.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

from ...component import Component
from ...lanes.alarm import Alarm

# Only a late timer shows a stall. So the alarm goes off after this share of the time that is left, and a stall can take
# no more than that. Each early alarm also brings the deadline nearer, however little the actor runs.
SHARE, LEAST_S = 0.25, 0.25
# A timer that is later than this shows a stall.
LATE_S = 0.05


class StallAlarm(Component):
    """Calls ``due`` on the way to a deadline and at it; ``due`` sets the alarm again.

    ``stalled(seconds)`` is called as soon as a stall shows. The owner then moves its deadlines by ``seconds``.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, due: Callable[[], object], stalled: Callable[[float], object]
    ) -> None:
        super().__init__(loop)
        self._due = due
        self._stalled = stalled
        self._alarm = Alarm(loop, self._on_timer)
        self._late_at = math.inf

    def check_stall_and_get_time(self) -> float:
        """The loop's time. A stall is reported first, so that it moves no deadline which is set after it."""
        now = self.loop.time()
        if now > self._late_at:
            seconds, self._late_at = now - self._late_at, now + LATE_S
            self._stalled(seconds)
        return now

    def set_deadline(self, at: float) -> None:
        """Call ``due`` at this time of the loop's clock at the latest."""
        now = self.loop.time()
        at = min(at, now + max(LEAST_S, SHARE * (at - now)))
        if at < self._alarm.at:
            self._alarm.set_if_earlier(at)
            self._late_at = max(now, at) + LATE_S

    def _on_timer(self) -> None:
        self.check_stall_and_get_time()
        self._late_at = math.inf
        self._due()
