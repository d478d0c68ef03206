"""The lanes that this voter dials to the other voters. They carry its messages and requests, and bring back the
answers.

A voter is dialled when there is a message for it. A voter whose address is unknown gets its messages on the lane that
it has dialled itself: that is a leader which was added after this node had lost its disk. A message that cannot be
delivered is dropped, because the quorum's machines send again what matters. A request that was not sent is given back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from ..lanes.errors import NotReached
from ..lanes.lane import Lane, LaneError, OnClosed, OnMessage
from ..lanes.lookups import verify_peer_node
from ..lanes.pool import LanePool
from ..messages import Message

# Limit for the requests that wait for a lane that is being dialled.
WAITING_MAX = 1_000
REDIAL_S = 0.05


class DialController(Protocol):
    """Dials the Controller of the host that has this cluster port."""

    def __call__(
        self, host: str, port: int, *, on_message: OnMessage | None = None, on_closed: OnClosed | None = None
    ) -> Awaitable[Lane]: ...


class PeerLanes(LanePool[int]):
    """All lanes to the other voters.

    ``addresses`` gives the addresses of a node's cluster port, ``caller`` the lane that a node has dialled to this one.
    ``on_message`` gets the messages that come back on a dialled lane. ``on_gone`` gets the node whose lane has closed,
    and the reason.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dial: DialController,
        addresses: Callable[[int], list[tuple[str, int]]],
        caller: Callable[[int], Lane | None],
        on_message: OnMessage,
        on_gone: Callable[[int, str], None],
    ) -> None:
        super().__init__(loop, self._dial_voter, waiting_max=WAITING_MAX, redial_s=REDIAL_S)
        self._on_gone = on_gone
        self._dial_port = dial
        self._addresses = addresses
        self._caller = caller
        self._on_message = on_message

    def tell(self, key: int, message: Message) -> None:
        """Send a message to this node now, or as soon as there is a lane. It is dropped if neither is possible."""
        caller = self._caller(key) if self.get(key) is None and not self._addresses(key) else None
        if caller is None:
            super().tell(key, message)
        elif not caller.congested:
            caller.tell(message)

    def _on_lane_closed(self, key: int, lane: Lane, reason: str) -> None:
        was_in_use = self._lanes.get(key) is lane
        super()._on_lane_closed(key, lane, reason)
        if was_in_use:
            self._on_gone(key, reason)

    async def _dial_voter(self, node: int) -> Lane:
        for host, port in self._addresses(node):
            try:
                lane = verify_peer_node(node, await self._dial_port(host, port, on_message=self._on_message))
            except OSError, LaneError:
                continue
            if not lane.closed:
                return lane
        raise NotReached(f"there is no lane to node {node}")
