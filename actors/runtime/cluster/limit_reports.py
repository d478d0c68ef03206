"""Tells Node of the limits that refuse clients or make them wait. Node names them in its log and in health."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable

from ...component import Component
from ...messages import BLOCKED_S, LimitReached, Message

# The time between two reports of one limit.
REPORT_S = 1.0


class LimitReports(Component):
    """The reports of one actor. ``setting`` must be one of a few fixed names; only ``cause`` may name a client."""

    def __init__(self, loop: asyncio.AbstractEventLoop, tell_node: Callable[[Message], None]) -> None:
        super().__init__(loop)
        self._tell_node = tell_node
        # The start, the setting and the cause of each wait, the oldest first.
        self.waits: dict[Hashable, tuple[float, str, str]] = {}
        self._reported_at: dict[str, float] = {}
        self._has_timer = False

    def report_refusal(self, setting: str, cause: str) -> None:
        """This limit has refused a client. Node names the limit if the refusals go on."""
        now = self.loop.time()
        if setting not in self._reported_at or now >= self._reported_at[setting] + REPORT_S:
            self._reported_at[setting] = now
            self._tell_node(LimitReached(setting=setting, cause=cause))

    def begin_wait(self, who: Hashable, setting: str, cause: str) -> None:
        """``who`` waits at this limit until ``end_wait``. A wait that has begun already keeps its start."""
        began = self.waits[who][0] if who in self.waits else self.loop.time()
        self.waits[who] = began, setting, cause
        if not self._has_timer:
            self._has_timer = True
            self.start_timer(REPORT_S, self._report_long_waits)

    def end_wait(self, who: Hashable) -> None:
        """``who`` goes on, or is gone. It need not have waited."""
        self.waits.pop(who, None)

    def _report_long_waits(self) -> None:
        now, reported = self.loop.time(), set[str]()
        for began, setting, cause in self.waits.values():
            if now - began < BLOCKED_S:
                break
            if setting not in reported:
                reported.add(setting)
                self._tell_node(LimitReached(setting=setting, cause=cause, waited_s=now - began))
        self._has_timer = bool(self.waits)
        if self._has_timer:
            self.start_timer(REPORT_S, self._report_long_waits)
