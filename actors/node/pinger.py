"""Sends the pings that ``pings.py`` asks for, and looks at the processes that owe an answer."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec

from .. import messages as m
from ..lanes.lane import Lane, LaneError
from ..runtime.system import System
from .machine.events import AnyEvent, AtWork, Ponged, SendPing

# The machine decides how long a ping may take; after this time the lane gives the ping up.
PING_S = 10.0
# How often Node looks at a process that owes an answer, and the kernel's letters for "runs" and "waits for a disk".
LOOK_S = 0.2
WORKING = "RD"


class Pinger:
    """``step`` hands an event to the node's machine."""

    def __init__(self, system: System, step: Callable[[AnyEvent], None]) -> None:
        self._system = system
        self._loop = system.loop
        self._step = step
        # What the processes did at the last look, by their pids.
        self._activities: dict[int, tuple[str, int]] = {}

    def ping(self, lane: Lane | None, effect: SendPing) -> None:
        """Ping an actor, unless its lane has just closed: such an actor ends, or dials again by itself."""
        alive = Ponged(**msgspec.structs.asdict(effect))
        if lane is None:
            self._loop.call_soon(self._step, alive)
            return

        pid = lane.peer.pid if lane.peer is not None else 0
        watch: asyncio.TimerHandle

        def look(ticks: int) -> None:
            """See whether the process that owes the answer is at work."""
            nonlocal watch
            states, used = self._activity(pid)
            watch = self._loop.call_later(LOOK_S, look, used)
            if set(states) & set(WORKING) or (ticks >= 0 and used != ticks):
                self._step(AtWork(actor=effect.actor, incarnation=effect.incarnation))

        watch = self._loop.call_later(LOOK_S, look, -1)

        def on_reply(reply: m.AnyMessage | LaneError) -> None:
            watch.cancel()
            if isinstance(reply, m.Pong):
                self._step(alive)

        lane.call(m.Ping(), on_reply=on_reply, timeout_s=PING_S)

    def _activity(self, pid: int) -> tuple[str, int]:
        """What a process does. Thousands of its actors may owe an answer: one look counts for all of them."""
        if not self._activities:
            self._loop.call_later(LOOK_S / 2, self._activities.clear)
        if pid not in self._activities:
            self._activities[pid] = self._system.activity(pid)
        return self._activities[pid]
