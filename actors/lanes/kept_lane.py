"""Lanes that are dialled again and again: until a peer answers, and for as long as the lane is needed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from ..backoff import Backoff
from .lane import Lane, LaneError, OnClosed, OnMessage
from .tasks import spawn

# The pause after the first failed attempt; each further one is twice as long. A process that was just killed is back
# within tens of milliseconds.
FIRST_S = 0.01


class Dial(Protocol):
    """Dials one peer, or several in turn. Raises ``OSError`` and ``LaneError``."""

    def __call__(self, *, on_message: OnMessage | None, on_closed: OnClosed | None) -> Awaitable[Lane]: ...


async def dial_until_accepted(
    dial: Callable[[], Awaitable[Lane]], accepts: Callable[[Lane], bool] = lambda lane: True, *, longest_s: float
) -> Lane:
    """The first lane that is accepted; pauses grow up to ``longest_s``. A lane that is not accepted is closed."""
    backoff = Backoff(FIRST_S, longest_s)
    while True:
        try:
            lane = await dial()
        except OSError, LaneError:
            pass  # not up yet, or just killed
        else:
            if not lane.closed and accepts(lane):
                return lane
            lane.close("not the actor that was dialled")
        await asyncio.sleep(backoff.next_delay_s())


class KeptLane:
    """One lane, dialled at once and again whenever it ends. ``lane`` is None while there is none.

    A lane that ends at once counts as a failed attempt. While ``has_next_peer`` is true, no pause follows one.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dial: Dial,
        *,
        on_open: Callable[[Lane], None],
        on_message: OnMessage,
        on_closed: OnClosed | None = None,
        first_s: float = FIRST_S,
        longest_s: float = FIRST_S,
        has_next_peer: Callable[[], bool] = lambda: False,
    ) -> None:
        self.lane: Lane | None = None
        self._loop = loop
        self._dial = dial
        self._on_open = on_open
        self._on_message = on_message
        self._on_closed = on_closed
        self._backoff = Backoff(first_s, longest_s)
        self._has_next_peer = has_next_peer
        self._began = 0.0
        self._closed = False
        # There is a task only while the lane is dialled: a worker has thousands of these lanes.
        self._task: asyncio.Task[None] | None = spawn(loop, self._dial_until_connected(again=False))

    def close(self, reason: str = "closed here") -> None:
        """End the lane, and dial no more."""
        self._closed = True
        if self._task is not None:
            self._task.cancel()
        if self.lane is not None:
            self.lane.close(reason)

    async def _dial_until_connected(self, *, again: bool) -> None:
        while True:
            if again:
                if self._loop.time() - self._began > self._backoff.longest_s:
                    self._backoff.reset()
                await asyncio.sleep(0 if self._has_next_peer() else self._backoff.next_delay_s())
            again, self._began = True, self._loop.time()
            try:
                lane = await self._dial(on_message=self._on_message, on_closed=self._on_lane_closed)
            except OSError, LaneError:
                continue  # not up yet, or just killed
            if not lane.closed:
                self.lane, self._task = lane, None
                self._on_open(lane)
                return

    def _on_lane_closed(self, lane: Lane, reason: str) -> None:
        if self.lane is lane:
            self.lane = None
            if self._on_closed is not None:
                self._on_closed(lane, reason)
            if not self._closed:
                self._task = spawn(self._loop, self._dial_until_connected(again=True))
