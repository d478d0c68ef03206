"""Sends the pings that ``pings.py`` asks for, and looks at the processes that owe an answer."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec

from .. import messages as m
from ..component import Component
from ..lanes.lane import Lane, LaneError
from ..runtime.system import System
from .machine.events import AnyEvent, Looked, Ponged, SendPing
from .machine.pings import LOOK_S

# The machine decides how long a ping may take, and a starved process may need minutes. The lane waits longer.
PING_S = 3600.0


class Pinger(Component):
    """``step`` hands an event to the node's machine."""

    def __init__(self, system: System, step: Callable[[AnyEvent], None]) -> None:
        super().__init__(system.loop)
        self._system = system
        self._step = step
        # What the processes did at the last look, by their pids.
        self._activities: dict[int, tuple[str, int]] = {}
        # For each ping without an answer: the timer of the next look at its process.
        self._looks: dict[SendPing, asyncio.TimerHandle] = {}

    def ping(self, lane: Lane | None, effect: SendPing) -> None:
        """Ping an actor. One whose lane closes counts as alive: it ends, or dials again by itself."""
        alive = Ponged(**msgspec.structs.asdict(effect))
        if lane is None:
            self.loop.call_soon(self._step, alive)
            return

        def on_reply(reply: m.AnyMessage | LaneError) -> None:
            self._cancel_activity_check(effect)
            self._step(alive)

        self._schedule_activity_check(effect, lane.peer.pid if lane.peer is not None else 0)
        lane.call(m.Ping(), on_reply=on_reply, timeout_s=PING_S)

    def _cancel_activity_check(self, ping: SendPing) -> None:
        if ping in self._looks:
            self._looks.pop(ping).cancel()

    def _schedule_activity_check(self, ping: SendPing, pid: int) -> None:
        self._cancel_activity_check(ping)
        self._looks[ping] = self.start_timer(LOOK_S, self._report_process_activity, ping, pid)

    def _report_process_activity(self, ping: SendPing, pid: int) -> None:
        states, ticks = self.process_activity(pid)
        self._schedule_activity_check(ping, pid)
        self._step(Looked(actor=ping.actor, incarnation=ping.incarnation, states=states, ticks=ticks))

    def process_activity(self, pid: int) -> tuple[str, int]:
        """What a process does. Thousands of its actors may owe an answer: one look counts for all of them."""
        if not self._activities:
            self.start_timer(LOOK_S / 2, self._activities.clear)
        if pid not in self._activities:
            self._activities[pid] = self._system.process_activity(pid)
        return self._activities[pid]
