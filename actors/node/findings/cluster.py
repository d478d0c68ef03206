"""The source of the findings for which ``cluster health`` fails: of the quorum, nodes, partitions and mirrors."""

from __future__ import annotations

from logeion.findings.kinds import KINDS, STATES

from ...runtime.cluster.permissions import Permissions
from ...settings.config import Config
from ..monitor.figures.cluster_facts import ClusterFacts, ClusterGathering
from ..monitor.service import Monitor
from .cluster_rules import find_cluster_problems
from .source import Found, Viewer, read_mutes


class ClusterFindings:
    """The overview shows the same facts, so both share the ``gathering``."""

    def __init__(self, monitor: Monitor, config: Config) -> None:
        self._monitor = monitor
        self.gathering: ClusterGathering = ClusterGathering(monitor, config)

    def summarize_health(self, facts: ClusterFacts, rights: Permissions) -> dict[str, object]:
        """The overview's fields. ``state`` is the worst of ``STATES`` without the muted findings."""
        mutes = read_mutes(self._monitor)
        findings = list(find_cluster_problems(facts, Viewer(rights), mutes))
        states = (KINDS[found.kind].state for found in findings if not mutes.covers(found.subject, found.name))
        return {"healthy": not findings, "state": max(states, key=STATES.index, default="")}

    async def find(self, viewer: Viewer) -> Found:
        """The ``Source``."""
        facts = await self.gathering.gather_facts()
        return Found(list(find_cluster_problems(facts, viewer, read_mutes(self._monitor))))
