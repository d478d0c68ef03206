"""Finds out what has become of a Controller whose lane broke: its own host knows that long before a timeout.

If only the Controller has died, its Node says so. If the whole node is dead, its host closes the lanes and refuses new
connections. If the network or the host has failed, lease and session decide as usual.
See docs/design/cluster.md#detecting-a-killed-node.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Literal

from ..backoff import Backoff
from ..component import Component
from ..lanes.lane import LaneError

# For how long a port must refuse without a break, if that is the only evidence. A Node that restarts is away for less.
GONE_S = 0.25
# How long to ask again while the Controller still seems to run: a dying process may close its lanes before its other
# sockets.
DYING_S = 0.1
# How long to ask again after any other result: the processes of a killed node exit one after the other.
WATCH_S = 1.0
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.004, 0.03

HasEnded = Callable[[str, int], Awaitable[bool]]
"""Asks the host with this cluster port; raises ``ConnectionRefusedError`` if no process listens there."""

Result = Literal["runs", "ended", "refused", "failed"]


class Probe(Component):
    """Probes nodes, with one probe at a time for each node.

    ``on_killed`` gets a node that has closed its lanes, and whose cluster port refuses a connection. ``on_gone`` gets a
    node whose port has refused for ``GONE_S``. Both verdicts can be false. ``on_ended`` gets a node whose Controller
    has surely ended, and the term in which that Controller led (``led_by``) before its host was asked.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        has_ended: HasEnded,
        addresses: Callable[[int], list[tuple[str, int]]],
        *,
        led_by: Callable[[int], int | None],
        has_lane: Callable[[int], bool],
        on_ended: Callable[[int, int], None],
        on_killed: Callable[[int], None],
        on_gone: Callable[[int], None],
    ) -> None:
        super().__init__(loop)
        self._has_ended = has_ended
        self._addresses = addresses
        self._led_by = led_by
        self._has_lane = has_lane
        self._on_ended = on_ended
        self._on_killed = on_killed
        self._on_gone = on_gone
        # The nodes that are being probed, and when their last lane broke.
        self._broken_at: dict[int, float] = {}
        self._closed_by_peer: set[int] = set()

    def broken(self, node: int, *, by_peer: bool = False) -> None:
        """A lane to or from this node's Controller has closed. ``by_peer``: by a FIN, not by a reset or a timeout."""
        if node not in self._broken_at:
            self.spawn(self._probe_until_certain(node))
        self._broken_at[node] = self.loop.time()
        if by_peer:
            self._closed_by_peer.add(node)

    async def _probe_until_certain(self, node: int) -> None:
        backoff, refused_since = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S), math.inf
        try:
            while True:
                # Read first: by the time the host answers, the Controller may have restarted and lead a later term.
                term, asked_at = self._led_by(node), self.loop.time()
                result = await self._query_controller_status(node)
                refused_since = min(refused_since, self.loop.time()) if result == "refused" else math.inf
                if result == "ended" and term is not None:
                    self._on_ended(node, term)
                if result != "refused":
                    if asked_at >= self._broken_at[node] + self._retry_window_s(node, result):
                        return
                elif asked_at >= refused_since + GONE_S:
                    # Also after ``on_killed``: a heartbeat that was still on its way may have undone that verdict.
                    self._on_gone(node)
                    return
                elif node in self._closed_by_peer and not self._has_lane(node):
                    self._closed_by_peer.remove(node)
                    self._on_killed(node)
                await asyncio.sleep(backoff.next_delay_s())
        finally:
            del self._broken_at[node]
            self._closed_by_peer.discard(node)

    def _retry_window_s(self, node: int, result: Result) -> float:
        """For how long after a lane broke this result is not final."""
        if result != "runs":
            return WATCH_S
        # The end of an open lane starts a new probe.
        return 0.0 if self._has_lane(node) and node not in self._closed_by_peer else DYING_S

    async def _query_controller_status(self, node: int) -> Result:
        """Ask this node's host about its Controller."""
        result: Result = "failed"
        for host, port in self._addresses(node):
            try:
                return "ended" if await self._has_ended(host, port) else "runs"
            except ConnectionRefusedError:
                result = "refused"
            except OSError, LaneError:
                return "failed"
        return result
