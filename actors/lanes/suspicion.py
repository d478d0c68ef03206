"""Reports a peer that may hang: its socket is open, but a request stays unanswered.

Some requests must be answered at once. If such an answer is missing after ``PATIENCE_S``, Node is told. Node then pings
the peer, and kills a peer that hangs. Other answers may take long, as for an append that waits for followers. Then the
peer gets a cheap probe. The probe is sent early, because it must stay unanswered before the peer is suspected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from logeion.wire.buffers import Buffer

from ..messages import AnyMessage, Hello, Message, Suspect
from .alarm import Alarm
from .lane import Lane, LaneError, OnReply

PATIENCE_S = 0.5
PROBE_AFTER_S = 0.1

# How long the answer to a probe is waited for; by then its lane has closed, or the peer was found alive.
PROBE_S = 10.0
# The reports about the actors of one process in ``PATIENCE_S``. In an overloaded worker thousands are late. If Node
# pinged them all, it would read their answers too late, and kill them. Any one report has the worker pinged, too.
REPORTS_MAX = 64
# A look goes through all requests. So the next look waits at least this long for each of them.
REST_S = 0.00002


class Suspicion:
    """Requests without an answer. ``tell`` says something to Node; there is one timer, and none while idle."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, tell: Callable[[Message], object] = lambda message: None
    ) -> None:
        self.tell = tell
        self._loop = loop
        self._count = 0
        # For each number: the deadline, the lane, and the probe to send first (None: suspect the peer without a probe).
        self._waiting: dict[int, tuple[float, Lane, Message | None]] = {}
        self._alarm = Alarm(loop, self._look)
        # How many reports each process has had, and when these counts begin again.
        self._reports: dict[int, int] = {}
        self._reports_until = 0.0

    def begin(self, lane: Lane, probe: Message | None = None) -> int:
        """A request was sent on this lane; the result is for ``end``. ``probe`` is what to ask before suspecting."""
        number = self._count
        self._count += 1
        due = self._loop.time() + (PATIENCE_S if probe is None else PROBE_AFTER_S)
        self._waiting[number] = (due, lane, probe)
        if due < self._alarm.at:
            self._alarm.set(due)
        return number

    def end(self, number: int) -> None:
        """Forget a request that was answered or given up."""
        self._waiting.pop(number, None)

    def call(
        self,
        lane: Lane,
        message: Message,
        payload: Sequence[Buffer] = (),
        *,
        on_reply: OnReply,
        timeout_s: float,
        probe: Message | None = None,
    ) -> None:
        """``lane.call`` for a request that a healthy peer answers at once. Another request needs a ``probe``."""
        number = self.begin(lane, probe)

        def answered(reply: AnyMessage | LaneError) -> None:
            self.end(number)
            on_reply(reply)

        lane.call(message, payload, on_reply=answered, timeout_s=timeout_s)

    async def request(
        self, lane: Lane, message: Message, payload: Sequence[Buffer] = (), *, timeout_s: float
    ) -> AnyMessage:
        """``lane.request`` for a request that a healthy peer answers at once."""
        number = self.begin(lane)
        try:
            return await lane.request(message, payload, timeout_s=timeout_s)
        finally:
            self.end(number)

    def close(self) -> None:
        """Forget all requests, and stop the timer."""
        self._alarm.cancel()
        self._waiting.clear()

    def _look(self) -> None:
        now = self._loop.time()
        late: dict[Lane, Message | None] = {}
        for number, (due, lane, probe) in list(self._waiting.items()):
            if due > now:
                continue
            if lane.closed:
                del self._waiting[number]
                continue
            # A request that stays unanswered is late again after a while. Until then one report or probe a lane is
            # enough.
            self._waiting[number] = (now + PATIENCE_S, lane, probe)
            late[lane] = probe if late.get(lane, probe) is not None else None
        for lane, probe in late.items():
            if probe is not None:
                self.call(lane, probe, on_reply=lambda reply: None, timeout_s=PROBE_S)
            elif lane.peer is not None:
                self._report(lane.peer, now)
        if self._waiting:
            earliest = min([due for due, _, _ in self._waiting.values()])
            self._alarm.set(max(earliest, now + REST_S * len(self._waiting)))

    def _report(self, peer: Hello, now: float) -> None:
        if now >= self._reports_until:
            self._reports, self._reports_until = {}, now + PATIENCE_S
        count = self._reports[peer.pid] = self._reports.get(peer.pid, 0) + 1
        if count <= REPORTS_MAX:
            self.tell(Suspect(actor=peer.actor, incarnation=peer.incarnation))
