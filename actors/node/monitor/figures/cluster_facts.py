"""What the overview and the cluster's findings are made of: the metadata, and the nodes' recent answers."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from logeion.admin_api.view import ClusterRow
from logeion.console.time_slices import Recent
from logeion.wire.mirrors import MirrorDescription

from .... import messages as m
from ....metadata.image import MetadataImage
from ....settings.config import Config
from ...machine.figures import build_cluster_summary
from ..service import Monitor
from .mirror_figures import describe_all_mirrors
from .tier_figures import Reports, gather_tiering_reports

ANSWER_S = 0.8


class ClusterFacts(NamedTuple):
    """``answers`` are by node, with None for a silent one. They were asked for at ``at_ms``."""

    image: MetadataImage
    summary: ClusterRow
    voters: list[int]
    answers: dict[int, m.LogsDescribed | None]
    tiers: Reports
    mirrors: list[MirrorDescription]
    at_ms: int

    def list_stalled_partitions(self) -> list[tuple[str, int]]:
        """The partitions whose leaders could take no records."""
        keys = (key for answer in self.answers.values() if answer for key in answer.stalled)
        return [(topic.name, number) for topic_id, number in keys if (topic := self.image.topic_by_id(topic_id))]


class ClusterGathering:
    """Asks only when somebody looks."""

    def __init__(self, monitor: Monitor, config: Config) -> None:
        self._monitor, self._voters = monitor, config.voter_addresses()
        self._clients = Recent(self._fetch_client_stats)
        self._tiers = Recent(lambda: gather_tiering_reports(monitor.peers, ANSWER_S))
        self._mirrors = Recent(lambda: describe_all_mirrors(monitor))
        self._summary: tuple[tuple[int, int], ClusterRow] | None = None

    async def _fetch_client_stats(self) -> tuple[dict[int, m.LogsDescribed | None], int]:
        at_ms = self._monitor.peers.system.now_ms()
        return await self._monitor.offsets.query_nodes(m.DescribeLogs(clients=True), ANSWER_S), at_ms

    async def gather_tier_reports(self) -> Reports:
        """The recent reports of tiered storage."""
        return await self._tiers.get_or_refresh() if self._monitor.node_state.image.uses_remote_storage else {}

    async def gather_facts(self) -> ClusterFacts:
        """The recent answers of the nodes, and the present metadata."""
        asked = self._clients.get_or_refresh(), self.gather_tier_reports(), self._mirrors.get_or_refresh()
        (answers, at_ms), tiers, mirrors = await asyncio.gather(*asked)
        image, leader = self._monitor.node_state.image, self._monitor.node_state.quorum_leader
        if self._summary is None or self._summary[0] != (image.version, leader):
            self._summary = (image.version, leader), build_cluster_summary(image, leader)
        return ClusterFacts(image, self._summary[1], [*(image.voters or self._voters)], answers, tiers, mirrors, at_ms)
