"""Node tells the workers of other hosts where their followers' leaders run."""

from __future__ import annotations

import asyncio

from ..component import Component, handles
from ..lanes.lane import Lane
from ..messages import FindLeaders, LeadersFound, WantedLeader
from .machine.state import NodeState


class LeaderLookups(Component):
    """The other end of ``replica/finder.py``."""

    def __init__(self, loop: asyncio.AbstractEventLoop, node_state: NodeState) -> None:
        super().__init__(loop)
        self._node_state = node_state

    @handles(FindLeaders)
    def _on_find_leaders(self, lane: Lane, request: int, message: FindLeaders) -> LeadersFound:
        if self._node_state.actors and not self._node_state.can_reconcile:
            # A Node that has started again without a quorum does not know the leaders that still run.
            return LeadersFound(pids=[])
        return LeadersFound(pids=[self._leader_pid(leader) for leader in message.leaders])

    def _leader_pid(self, leader: WantedLeader) -> int:
        state, key = self._node_state, (leader.topic_id, leader.partition)
        return state.actors[state.locals[key].actor].pid if state.serving_epoch(key) == leader.epoch else 0
