"""What the admin HTTP sees of a node."""

from __future__ import annotations

import asyncio

from logeion.console.view import ActorRow, ClusterRow, Metric

from ...settings.config import Config
from ..chaos.steering import NodeSteering
from ..machine.figures import cluster_metrics, cluster_row, node_metrics
from ..machine.machine import NodeMachine
from ..monitor.offset_samples import offset_metrics, queue_metrics
from ..monitor.service import Monitor
from ..repair.service import Repairs


class NodeView:
    """The console's ``View``, and the parts of Node that answer the other routes."""

    def __init__(self, config: Config, machine: NodeMachine, repairs: Repairs, steering: NodeSteering) -> None:
        self.config = config
        self.monitor: Monitor = repairs.monitor
        self.steering = steering
        self._machine, self._state, self._repairs = machine, machine.state, repairs
        self.node: int = machine.state.node

    def actors(self) -> list[ActorRow]:
        return self.steering.inspector.rows()

    def unready(self) -> list[str]:
        return self._machine.readiness.reasons()

    def cluster(self) -> ClusterRow:
        return cluster_row(self._state.image, self._state.quorum_leader)

    def metrics(self) -> list[Metric]:
        figures = self._machine.following.figures
        return node_metrics(self._state.image, figures, self._state.quorum_leader) + self._repairs.metrics()

    def cluster_metrics(self) -> list[Metric]:
        return cluster_metrics(self._state.image)

    async def offset_metrics(self) -> list[Metric]:
        offsets, backlogs = await asyncio.gather(self.monitor.offsets.gather(), self.monitor.offsets.backlogs())
        return offset_metrics(self._state.image, offsets) + queue_metrics(self._state.image, backlogs)
