"""The last moments of a leader that moves to another worker.

The gateways hold new batches for the next leader, and this leader answers those that it has. So no batch has an unknown
fate when the leader ends, and even a producer without idempotence gets no error.
"""

from __future__ import annotations

import contextlib

from ..lanes.lane import Lane, LaneError
from ..messages import HoldAppends
from .leader import LeaderService

# After so long the leader ends anyway, as in a crash. The gateways must not hold batches until they expire.
SETTLE_S = 1.0
# A gateway that has only just dialled misses the request, so the request is repeated.
ASK_S = 0.1


async def settle(leader: LeaderService) -> None:
    """Return when no gateway of this host has a batch under way to this leader."""
    deadline = leader.loop.time() + SETTLE_S
    holding: set[Lane] = set()
    while leader.loop.time() < deadline:
        sending = next((lane for lane in leader.gateways if lane not in holding), None)
        if sending is None:
            return
        with contextlib.suppress(LaneError):
            await sending.request(HoldAppends(), timeout_s=ASK_S)
            holding.add(sending)
