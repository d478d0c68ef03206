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
# The minimum delay between two scans, per pending request: each scan reads all of them.
REST_S = 0.00002


class Wait:
    """The ``count`` requests of one lane whose answers are awaited. The next answer is late at the time ``due``.

    ``probe`` is what to ask before the peer is suspected; None: it is suspected at once.
    """

    __slots__ = ("count", "due", "lane", "listed", "probe")

    def __init__(self, lane: Lane, probe: Message | None) -> None:
        self.lane: Lane = lane
        self.probe: Message | None = probe
        self.count: int = 0
        self.due: float = 0.0
        self.listed: bool = False


class Suspicion:
    """Requests without an answer. ``tell`` says something to Node; there is one timer, and none while idle."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, tell: Callable[[Message], object] = lambda message: None
    ) -> None:
        self.tell = tell
        self._loop = loop
        # A wait without requests stays until the next look: its lane will most likely have a further request by then.
        self._waiting: dict[Wait, None] = {}
        self._alarm = Alarm(loop, self._check_overdue_requests)
        # How many reports each process has had, and when these counts begin again.
        self._reports: dict[int, int] = {}
        self._reports_until = 0.0

    def watch_request(self, lane: Lane, probe: Message | None = None) -> Wait:
        """A request was sent on this lane; the result is for ``unwatch_request``."""
        wait = Wait(lane, probe)
        self.on_request_sent(wait, self._loop.time())
        return wait

    def unwatch_request(self, wait: Wait) -> None:
        """Forget a request that was answered or given up."""
        self._waiting.pop(wait, None)

    def on_request_sent(self, wait: Wait, now: float) -> None:
        """A further request was sent. ``on_response`` must follow."""
        wait.count += 1
        if wait.count == 1:
            self._set_response_deadline(wait, now)

    def on_response(self, wait: Wait) -> None:
        """One request has ended. A peer that answers does not hang, so the time for the others begins again."""
        wait.count -= 1
        if wait.count:
            self._set_response_deadline(wait, self._loop.time())

    def _set_response_deadline(self, wait: Wait, now: float) -> None:
        wait.due = now + (PATIENCE_S if wait.probe is None else PROBE_AFTER_S)
        if not wait.listed:
            wait.listed = True
            self._waiting[wait] = None
        if wait.due < self._alarm.at:
            self._alarm.set_if_earlier(wait.due)

    def call_with_hang_detection(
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
        wait = self.watch_request(lane, probe)

        def on_response(reply: AnyMessage | LaneError) -> None:
            self.unwatch_request(wait)
            on_reply(reply)

        lane.call(message, payload, on_reply=on_response, timeout_s=timeout_s)

    async def request_with_hang_detection(
        self, lane: Lane, message: Message, payload: Sequence[Buffer] = (), *, timeout_s: float
    ) -> AnyMessage:
        """``lane.request`` for a request that a healthy peer answers at once."""
        wait = self.watch_request(lane)
        try:
            return await lane.request(message, payload, timeout_s=timeout_s)
        finally:
            self.unwatch_request(wait)

    def close(self) -> None:
        """Forget all requests, and stop the timer."""
        self._alarm.cancel()
        self._waiting.clear()

    def _check_overdue_requests(self) -> None:
        now = self._loop.time()
        late: dict[Lane, Message | None] = {}
        for wait in list(self._waiting):
            lane, probe = wait.lane, wait.probe
            if not wait.count or lane.closed:
                wait.listed = False
                del self._waiting[wait]
                continue
            if wait.due > now:
                continue
            # A request that stays unanswered is late again after a while. Until then one report or probe a lane is
            # enough.
            wait.due = now + PATIENCE_S
            late[lane] = probe if late.get(lane, probe) is not None else None
        for lane, probe in late.items():
            if probe is not None:
                self.call_with_hang_detection(lane, probe, on_reply=lambda reply: None, timeout_s=PROBE_S)
            elif lane.peer is not None:
                self._report_suspect_peer(lane.peer, now)
        if self._waiting:
            earliest = min([wait.due for wait in self._waiting])
            self._alarm.set_if_earlier(max(earliest, now + REST_S * len(self._waiting)))

    def _report_suspect_peer(self, peer: Hello, now: float) -> None:
        if now >= self._reports_until:
            self._reports, self._reports_until = {}, now + PATIENCE_S
        count = self._reports[peer.pid] = self._reports.get(peer.pid, 0) + 1
        if count <= REPORTS_MAX:
            self.tell(Suspect(actor=peer.actor, incarnation=peer.incarnation))
