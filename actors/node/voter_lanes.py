"""Lanes from Node to other hosts' Controllers, for heartbeats that this host's own Controller does not answer."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping

from ..lanes.lane import Lane, LaneClosed, LaneError
from ..lanes.lookups import verify_peer_node
from ..lanes.pool import LanePool
from ..runtime.system import System

log: logging.Logger = logging.getLogger(__name__)

# How long an unused lane stays open.
IDLE_S = 30.0


def make_voter_lane_pool(system: System, addresses: Callable[[], Mapping[int, tuple[str, int]]]) -> LanePool[int]:
    """``addresses`` maps the voters to their cluster ports, as they are known now. One request may wait for a dial."""

    async def dial_voter(voter: int) -> Lane:
        address = addresses().get(voter)
        if address is None:
            raise LaneClosed(f"there is no lane to the controller of node {voter}")
        try:
            return verify_peer_node(voter, await system.dial_host(*address, "controller"))
        except (OSError, LaneError) as error:
            log.debug("no lane to the controller of node %d: %s", voter, error)
            raise

    return LanePool(system.loop, dial_voter, waiting_max=1, idle_s=IDLE_S)
