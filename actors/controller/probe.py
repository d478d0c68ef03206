"""Finds out what has become of a Controller whose lane broke: its own host knows that long before a timeout.

If only the Controller has died, its Node says so. The term that it led has no leader then, and an election need not
wait for its lease. If a node's whole process tree is dead but its host is alive, the host refuses connections to the
node's cluster port. If the network or the host has failed, nothing is refused, and lease and session decide as usual.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ..component import Component
from ..lanes.lane import LaneError

# For how long a port must refuse without a break. A Node that restarts is away for less.
GONE_S = 0.25
# How long to ask again while the Controller still seems to run: a dying process may close its lanes before its other
# sockets.
DYING_S = 0.1
AGAIN_S = 0.02

HasEnded = Callable[[str, int], Awaitable[bool]]
"""Asks the host with this cluster port; raises ``ConnectionRefusedError`` if no process listens there."""


class Probe(Component):
    """Probes nodes, with one probe at a time for each node.

    ``on_gone`` gets a node whose cluster port refuses connections. ``on_ended`` gets a node whose Controller has ended,
    and the term in which that Controller led (``led_by``) before its host was asked.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        has_ended: HasEnded,
        addresses: Callable[[int], list[tuple[str, int]]],
        *,
        led_by: Callable[[int], int | None],
        on_ended: Callable[[int, int], None],
        on_gone: Callable[[int], None],
    ) -> None:
        super().__init__(loop)
        self._has_ended = has_ended
        self._addresses = addresses
        self._led_by = led_by
        self._on_ended = on_ended
        self._on_gone = on_gone
        self._probed: set[int] = set()

    def broken(self, node: int) -> None:
        """A lane to or from this node's Controller has closed."""
        if node not in self._probed:
            self._probed.add(node)
            self.spawn(self._probe(node))

    async def _probe(self, node: int) -> None:
        try:
            began = self.loop.time()
            while True:
                # Read first: by the time the host answers, the Controller may have restarted and lead a later term.
                term = self._led_by(node)
                ended = await self._ask(node)
                waited = self.loop.time() - began
                if ended is None:
                    if waited >= GONE_S:
                        self._on_gone(node)
                        return
                elif ended:
                    if term is not None:
                        self._on_ended(node, term)
                    return
                elif term is None or waited >= DYING_S:
                    return
                await asyncio.sleep(AGAIN_S)
        finally:
            self._probed.remove(node)

    async def _ask(self, node: int) -> bool | None:
        """Whether this node's Controller has ended; None if its host refuses connections."""
        ended: bool | None = False
        for host, port in self._addresses(node):
            try:
                return await self._has_ended(host, port)
            except ConnectionRefusedError:
                ended = None
            except (OSError, LaneError):
                return False
        return ended
