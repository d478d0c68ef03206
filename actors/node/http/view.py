"""What the admin HTTP sees of a node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from logeion.admin_api.view import ActorRow, ClusterRow, Metric
from logeion.console.time_slices import map_in_time_slices

from ...lanes.lane import LaneError
from ...messages import DescribeQuorum, QuorumDescribed
from ...settings.config import Config
from ..chaos.steering import NodeSteering
from ..findings.listing import FindingList
from ..findings.metrics import count_findings, list_muted_subjects
from ..findings.source import Viewer, read_mutes
from ..machine.figures import build_cluster_summary, cluster_metrics, node_metrics
from ..machine.machine import NodeMachine
from ..machine.readiness import voter_lag_reasons
from ..monitor.figures.mirror_figures import describe_all_mirrors, mirror_metrics
from ..monitor.figures.tier_figures import gather_tiering_reports, tier_metrics
from ..monitor.lag.offset_samples import (
    groups_to_assess,
    offset_metrics,
    progress_metrics,
    queue_metrics,
    queue_progress_metrics,
)
from ..monitor.lag.verdicts import assess_group_progress, assess_queue_progress
from ..monitor.service import Monitor
from ..repair.service import Repairs

# Long enough for an election, and shorter than the timeout of the generated probe.
QUORUM_S, ASK_AGAIN_S = 4.0, 0.1


class NodeView:
    """The console's ``View``, and the parts of Node that answer the other routes."""

    def __init__(self, config: Config, machine: NodeMachine, repairs: Repairs, steering: NodeSteering) -> None:
        self.config = config
        self.monitor: Monitor = repairs.monitor
        self.steering = steering
        self.findings: FindingList = FindingList(self.monitor, config)
        self._machine, self._state, self._repairs = machine, machine.state, repairs
        self.node: int = machine.state.node

    def local_actors(self) -> list[ActorRow]:
        return self.steering.inspector.list_actor_rows()

    def not_ready_reasons(self) -> list[str]:
        return self._machine.readiness.not_ready_reasons()

    async def out_of_sync_reasons(self) -> list[str]:
        if reasons := self._machine.readiness.out_of_sync_reasons():
            return reasons
        if self.config.registry.is_enabled and not self.steering.inspector.is_running(f"registry/{self.node}"):
            return ["the schema registry is not running"]
        applied = self._state.applied
        try:
            async with asyncio.timeout(QUORUM_S):
                return voter_lag_reasons(self.node, applied, await self._describe_quorum())
        except TimeoutError:
            return ["no leader of the metadata quorum answers"]

    async def _describe_quorum(self) -> QuorumDescribed:
        """Asks until a leader answers: a question is lost when the leader changes."""
        ask = self.monitor.peers.request
        while True:
            try:
                return await ask(self.node, "controller", DescribeQuorum(), QuorumDescribed, QUORUM_S)
            except LaneError:
                await asyncio.sleep(ASK_AGAIN_S)

    def cluster_state(self) -> ClusterRow:
        return build_cluster_summary(self._state.image, self._state.quorum_leader)

    def node_metrics(self) -> list[Metric]:
        figures = self._machine.following.figures
        return node_metrics(self._state.image, figures, self._state.quorum_leader) + self._repairs.metrics()

    def cluster_metrics(self) -> list[Metric]:
        return cluster_metrics(self._state.image)

    async def offset_metrics(self) -> list[Metric]:
        offsets, backlogs, mirrors, tiers, listed = await asyncio.gather(
            self.monitor.offsets.gather_cluster_offsets(),
            self.monitor.offsets.gather_share_group_backlogs(),
            describe_all_mirrors(self.monitor),
            gather_tiering_reports(self.monitor.peers),
            self.findings.list_findings(Viewer()),
        )
        image = self._state.image
        verdicts = await map_in_time_slices(
            lambda group: (group.group, assess_group_progress(image, offsets, group)), groups_to_assess(offsets)
        )
        found = offset_metrics(image, offsets) + progress_metrics(verdicts) + queue_metrics(image, backlogs)
        queues = await map_in_time_slices(
            lambda queue: (queue.group, assess_queue_progress(image, backlogs.offsets, queue)), backlogs.offsets.queues
        )
        names: dict[str, Iterable[str]] = {
            "group": (group.group for group in offsets.groups),
            "queue": {*backlogs.members, *backlogs.offsets.entries},
            "mirror": image.mirrors,
            "topic": (topic.name for topic in image.topics.values()),
            "node": map(str, image.brokers),
        }
        found += (count_findings(listed.findings), await list_muted_subjects(read_mutes(self.monitor), names))
        return found + queue_progress_metrics(queues) + mirror_metrics(mirrors) + tier_metrics(image, tiers)
