"""Lanes from Node to other hosts' Controllers, for heartbeats that this host's own Controller does not answer."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping

from .. import messages as m
from ..lanes.lane import Lane, LaneClosed, LaneError, OnReply
from ..lanes.lookups import to_node
from ..lanes.pool import LanePool
from ..runtime.system import System

log: logging.Logger = logging.getLogger(__name__)

# A lane that has not been used for so long is closed.
IDLE_S = 30.0
REQUEST_S = 2.0


class VoterLanes:
    """``addresses`` maps the nodes of the metadata quorum to their cluster ports, as they are known now."""

    def __init__(self, system: System, addresses: Callable[[], Mapping[int, tuple[str, int]]]) -> None:
        self._system = system
        self._addresses = addresses
        self._pool = LanePool(system.loop, self._dial, waiting_max=1, idle_s=IDLE_S)

    def close(self) -> None:
        """Close all lanes, and stop dialling."""
        self._pool.close()

    def call(self, voter: int, message: m.Message, on_reply: OnReply) -> None:
        """Ask that node's Controller, and dial first if need be. Further requests fail while the dial is under way."""
        self._pool.call(voter, message, on_reply, REQUEST_S)

    async def _dial(self, voter: int) -> Lane:
        address = self._addresses().get(voter)
        if address is None:
            raise LaneClosed(f"there is no lane to the controller of node {voter}")
        try:
            return to_node(voter, await self._system.dial_host(*address, "controller"))
        except (OSError, LaneError) as error:
            log.debug("no lane to the controller of node %d: %s", voter, error)
            raise
