"""How a leader finishes its requests before it moves to another worker.

The gateways hold new batches for the next leader, and this leader answers those that it has. So no batch has an unknown
outcome when the leader ends, and even a producer without idempotence gets no error.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging

from ..lanes.lane import Lane, LaneError
from ..messages import HoldAppends, ResumeAppends
from .leader import LeaderService

log: logging.Logger = logging.getLogger(__name__)

# The time after which the move is cancelled: the gateways must not hold batches until they expire.
SETTLE_S = 0.5
# A gateway that has only just dialled misses the request, so the request is repeated.
ASK_S = 0.1
LOOK_S = 0.002
# The time after which the leader moves with its entries in the journal.
LEAVE_S = 0.1


async def sync_segment_before_move(leader: LeaderService) -> None:
    """Sync the segment while this leader still serves. Then the next leader need not read the journal."""
    deadline = leader.loop.time() + LEAVE_S
    leader.syncer.set_journal_allowed(False)
    while leader.log.links.spent and leader.loop.time() < deadline:
        await asyncio.sleep(LOOK_S)


async def wait_until_idle(leader: LeaderService) -> bool:
    """Wait until no batch of this host's gateways and no sync is under way. False: the leader has to stay."""
    deadline = leader.loop.time() + SETTLE_S
    holding: set[Lane] = set()
    while leader.loop.time() < deadline:
        sending = next((lane for lane in leader.publisher.gateway_lanes if lane not in holding), None)
        if sending is not None:
            with contextlib.suppress(LaneError):
                await sending.request(HoldAppends(), timeout_s=ASK_S)
                holding.add(sending)
        elif leader.syncer.sync_in_progress:
            # The next leader could not start before the end of that sync.
            await asyncio.sleep(LOOK_S)
        else:
            return True
    for lane in leader.publisher.gateway_lanes:
        lane.tell(ResumeAppends())
    log.info("the move of %s is called off: a batch or a sync is still under way after %g s", leader.name, SETTLE_S)
    return False
