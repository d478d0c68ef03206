"""Lanes that are dialled when they are first needed, and then shared. ``kept_lane`` has those that are always open."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from functools import partial

from ..messages import Message
from .calls import QUEUED_MAX, OnReply, future_result_setter
from .errors import LaneBusy, LaneClosed, LaneError, NotReached
from .lane import Lane, OnLane
from .tasks import spawn

OnError = Callable[[LaneError], object]

# Limit for the messages of ``tell`` that wait for a dial. The oldest is dropped first.
MESSAGES_MAX = 8


class _Dialling:
    """A dial under way, and what waits for its lane."""

    task: asyncio.Task[None]

    def __init__(self) -> None:
        self.messages: deque[Message] = deque(maxlen=MESSAGES_MAX)
        self.users: list[tuple[OnLane, OnError]] = []


class LanePool[Key: Hashable]:
    """One lane for each key in use. ``dial(key)`` opens it, or raises ``OSError`` or ``LaneError``.

    Any other exception in a dial ends the actor.

    ``waiting_max`` limits the requests that wait for one dial. After a failed dial, the key is not dialled again for
    ``redial_s``. A lane that has not been used for ``idle_s`` is closed. ``on_open`` gets each new lane before its
    users do. ``on_closed`` gets the key of a lane that has closed, unless the pool has closed it.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dial: Callable[[Key], Awaitable[Lane]],
        *,
        waiting_max: int = QUEUED_MAX,
        redial_s: float = 0.0,
        idle_s: float | None = None,
        on_open: Callable[[Key, Lane], None] = lambda key, lane: None,
        on_closed: Callable[[Key], None] = lambda key: None,
    ) -> None:
        self._loop = loop
        self._dial = dial
        self._waiting_max, self._redial_s, self._idle_s = waiting_max, redial_s, idle_s
        self._on_open, self._on_closed = on_open, on_closed
        self._lanes: dict[Key, Lane] = {}
        self._dialling: dict[Key, _Dialling] = {}
        self._redial_at: dict[Key, float] = {}
        self._idle: dict[Key, asyncio.TimerHandle] = {}
        self._closed = False

    @property
    def active_keys(self) -> list[Key]:
        """The keys whose lanes are open or being dialled."""
        return [*self._lanes, *self._dialling]

    def get(self, key: Key) -> Lane | None:
        """The lane, if it is open. This dials nothing, and does not count as a use."""
        lane = self._lanes.get(key)
        return None if lane is None or lane.closed else lane

    def run_when_connected(self, key: Key, on_lane: OnLane, on_error: OnError) -> None:
        """Call ``on_lane`` with the open lane, now or after the dial.

        Otherwise ``on_error`` gets ``NotReached`` or ``LaneBusy``, never before this returns.
        """
        if (lane := self.get_or_start_dial(key)) is not None:
            on_lane(lane)
        elif (dialling := self._dialling.get(key)) is None:
            self._loop.call_soon(on_error, NotReached("there is no lane now"))
        elif len(dialling.users) < self._waiting_max:
            dialling.users.append((on_lane, on_error))
        else:
            self._loop.call_soon(on_error, LaneBusy(f"{self._waiting_max} requests wait"))

    async def wait_for_lane(self, key: Key) -> Lane:
        """``run_when_connected`` for a task: the open lane, or the error. The dial goes on if the task is cancelled."""
        outcome: asyncio.Future[Lane | LaneError] = self._loop.create_future()
        self.run_when_connected(key, future_result_setter(outcome), future_result_setter(outcome))
        if isinstance(result := await outcome, LaneError):
            raise result
        return result

    def call(self, key: Key, message: Message, on_reply: OnReply, timeout_s: float) -> None:
        """``Lane.call``, with the errors of ``run_when_connected``. The time-out begins when the lane is open."""
        self.run_when_connected(key, lambda lane: lane.call(message, on_reply=on_reply, timeout_s=timeout_s), on_reply)

    def tell(self, key: Key, message: Message) -> None:
        """Send a message that may be lost, now or after the dial. A peer that does not read its lane gets none."""
        if (lane := self.get_or_start_dial(key)) is not None:
            if not lane.congested:
                lane.tell(message)
        elif key in self._dialling:
            self._dialling[key].messages.append(message)

    def close_when_drained(self, key: Key, reason: str) -> None:
        """Give up the dial, or close the lane after its last answers.

        The next use dials again, unless a dial has failed within the last ``redial_s``.
        """
        if key in self._idle:
            self._idle.pop(key).cancel()
        self.cancel_dial(key, reason)
        if key in self._lanes:
            self._lanes.pop(key).close_when_drained(reason)

    def cancel_dial(self, key: Key, reason: str) -> None:
        """Give up the dial, if one is under way. An open lane stays."""
        if key in self._dialling:
            self._dialling[key].task.cancel()
            self._fail_dial_waiters(key, reason)

    def close(self) -> None:
        """Close all lanes now, and dial no more."""
        self._closed = True
        lanes, self._lanes = self._lanes, {}
        for key in [*self._dialling, *self._idle]:
            self.close_when_drained(key, "closed here")
        for lane in lanes.values():
            lane.close()

    def get_or_start_dial(self, key: Key) -> Lane | None:
        """The open lane. If there is none, a dial is begun where that is allowed."""
        if self._closed:
            return None
        if self._idle_s is not None:
            if key in self._idle:
                self._idle[key].cancel()
            self._idle[key] = self._loop.call_later(
                self._idle_s, self.close_when_drained, key, "not needed for a while"
            )
        lane = self.get(key)
        if lane is None and key not in self._dialling and self._loop.time() >= self._redial_at.get(key, -math.inf):
            dialling = self._dialling[key] = _Dialling()
            dialling.task = spawn(self._loop, self._dial_and_notify_waiters(key, dialling))
        return lane

    async def _dial_and_notify_waiters(self, key: Key, dialling: _Dialling) -> None:
        try:
            lane = await self._dial(key)
            # A dial that was given up may still end, if it has missed its cancellation.
            if lane.closed or self._dialling.get(key) is not dialling:
                lane.close("given up")
                raise LaneClosed("the lane has closed at once")
        except (OSError, LaneError) as error:
            if self._dialling.get(key) is dialling:
                if self._redial_s:
                    self._redial_at[key] = self._loop.time() + self._redial_s
                self._fail_dial_waiters(key, str(error))
            return
        del self._dialling[key]
        self._lanes[key] = lane
        lane.on_closed = partial(self._on_lane_closed, key)
        self._on_open(key, lane)
        for message in dialling.messages:
            lane.tell(message)
        for on_lane, on_error in dialling.users:
            if self.get(key) is None:
                self._loop.call_soon(on_error, NotReached("the lane is closed"))
            else:
                on_lane(lane)

    def _fail_dial_waiters(self, key: Key, reason: str) -> None:
        for _, on_error in self._dialling.pop(key).users:
            self._loop.call_soon(on_error, NotReached(reason))

    def _on_lane_closed(self, key: Key, lane: Lane, reason: str) -> None:
        if self._lanes.get(key) is lane:
            del self._lanes[key]
            self._on_closed(key)
