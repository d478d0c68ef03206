"""When the logs of a worker are opened: at once if a request needs them, otherwise in quiet moments.

Many logs may be needed at the same moment, after a restart of the node for example. So only a few are opened in each
turn of the loop, and the worker stays able to answer.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Protocol

from ..component import Component
from ..lanes.lane import run_as_actor

# Logs that no request has needed ``UNUSED_S`` after their start are opened too, one in each pause: a damaged log is
# found within minutes on a full node, and retention and compaction go on.
UNUSED_S, PAUSE_S = 1.0, 0.02
# The maximum number of logs that are opened in one turn of the loop.
# Their first records then share a sync. If that takes longer than ``TURN_S``, the next turn opens fewer.
TOGETHER, TURN_S = 16, 0.008


class Unopened(Protocol):
    """An actor whose log is not open yet."""

    loop: asyncio.AbstractEventLoop

    def open_log_now(self) -> None:
        """Open the log, unless that has begun."""


class Openings(Component):
    """The logs that wait to be opened. ``busy`` says whether the loop has other work."""

    def __init__(self, loop: asyncio.AbstractEventLoop, busy: Callable[[], bool]) -> None:
        super().__init__(loop)
        self._busy = busy
        self._needed: deque[Unopened] = deque()
        self._unused: OrderedDict[Unopened, None] = OrderedDict()
        self._opening = False
        self._has_idle_timer = False
        self._began = 0.0

    def open_soon(self, actor: Unopened) -> None:
        """Open this log as soon as those before it are open."""
        self.cancel_idle_open(actor)
        self._needed.append(actor)
        if not self._opening:
            self._opening = True
            self.loop.call_soon(self._open_next_logs, TOGETHER)

    def open_when_idle(self, actor: Unopened) -> None:
        """Open this log in a quiet moment, if no request needs it before."""
        self._unused[actor] = None
        if not self._has_idle_timer:
            self._has_idle_timer = True
            self.start_timer(UNUSED_S, self._open_one_if_idle)

    def cancel_idle_open(self, actor: Unopened) -> None:
        """Remove this log from those that are opened in the background."""
        self._unused.pop(actor, None)

    def _open_next_logs(self, count: int) -> None:
        # Each log opens in a task. These tasks run between the two callbacks.
        self.loop.call_soon(self._record_round_start)
        count = min(count, len(self._needed))
        for _ in range(count):
            actor = self._needed.popleft()
            run_as_actor(actor.loop, actor.open_log_now)
        self.loop.call_soon(self._on_round_done, count)

    def _record_round_start(self) -> None:
        self._began = self.loop.time()

    def _on_round_done(self, count: int) -> None:
        self._opening = bool(self._needed)
        if self._opening:
            each_s = max((self.loop.time() - self._began) / count, TURN_S / TOGETHER)
            self._open_next_logs(math.ceil(TURN_S / each_s))

    def _open_one_if_idle(self) -> None:
        if self._unused and not self._opening and not self._busy():
            actor, _ = self._unused.popitem(last=False)
            run_as_actor(actor.loop, actor.open_log_now)
        self._has_idle_timer = bool(self._unused)
        if self._has_idle_timer:
            self.start_timer(PAUSE_S, self._open_one_if_idle)
