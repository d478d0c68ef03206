"""The source that gathers the ``LocalFindings`` of all nodes."""

from __future__ import annotations

from logeion.console.time_slices import Recent

from ... import messages as m
from ...runtime.cluster.permissions import CLUSTER, DESCRIBE, READ, TOPIC
from ..monitor.lag.offsets import LOGS_S
from ..monitor.service import Monitor
from .cluster_rules import HIDDEN, hide_other_names
from .source import Found, Viewer

# These findings change slowly, and each question makes every worker look at all its logs.
KEPT_S = 3.0


class HostFindings:
    """The findings that each node and its workers have about themselves."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._answers = Recent(lambda: monitor.offsets.query_nodes(m.DescribeLogs(warnings=True), LOGS_S), KEPT_S)

    async def find(self, viewer: Viewer) -> Found:
        """The ``Source``. The Kafka port tells of a partition's transactions only a user who may read it."""
        answers, allows = (await self._answers.get_or_refresh()).values(), viewer.rights.allows
        findings = [
            finding
            for answer in filter(None, answers)
            for finding in answer.findings
            if allows(DESCRIBE, CLUSTER) or (finding.subject == "topic" and allows(READ, TOPIC, finding.name))
        ]
        findings = hide_other_names(findings, self._monitor.node_state.image, viewer)
        # ``ClusterFindings`` tells of a full disk too, and names no topic.
        findings = [found for found in findings if (found.kind, found.detail) != ("disk_full", HIDDEN)]
        return Found(findings, None not in answers)
