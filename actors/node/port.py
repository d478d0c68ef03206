"""A node's cluster port, at which Node also tells the workers of other hosts where their followers' leaders run."""

from __future__ import annotations

from pathlib import Path

from ..lanes.bind import bind
from ..lanes.cluster_port import HostPort
from ..lanes.lane import Lane, socket_path
from ..lanes.stream import Frame
from ..messages import LEADERS, AnyMessage, FindLeaders, LeadersFound, WantedLeader
from ..runtime.system import System
from ..settings.config import ClusterSection
from .machine.state import NodeState


class NodePort(HostPort):
    """The other end of ``replica/finder.py``. Raises ``ConfigError``."""

    def __init__(self, system: System, settings: ClusterSection, run_dir: Path, node_state: NodeState) -> None:
        super().__init__(system.loop, bind([settings.bind], settings.port), run_dir, system.secret(), system.tls())
        self._node_state = node_state
        self._listener = system.listen(socket_path(run_dir, LEADERS), self._on_lane)

    def close(self) -> None:
        """Stop listening."""
        super().close()
        self._listener.close()

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._on_message

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if not isinstance(message, FindLeaders):
            lane.close(f"{LEADERS} does not answer {type(message).__name__}")
        elif self._node_state.actors and not self._node_state.settled:
            # A Node that has started again without a quorum does not know the leaders that still run.
            lane.reply(request, LeadersFound(pids=[]))
        else:
            lane.reply(request, LeadersFound(pids=[self._pid(leader) for leader in message.leaders]))

    def _pid(self, leader: WantedLeader) -> int:
        state, key = self._node_state, (leader.topic_id, leader.partition)
        return state.actors[state.locals[key].actor].pid if state.serving_epoch(key) == leader.epoch else 0
