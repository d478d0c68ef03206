"""The list of findings and the mutes, as Prometheus gets them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import get_args

from logeion.admin_api.view import Metric
from logeion.console.metrics import make_labelled_metric, one_label_metric, unlabelled_metric
from logeion.console.time_slices import map_in_time_slices
from logeion.findings.finding import Finding, Level
from logeion.findings.kinds import KINDS, LABELS
from logeion.findings.mutes import Mutes

from .listing import FindingList
from .source import Viewer


def count_findings(findings: Iterable[Finding]) -> Metric:
    """Each kind has its series, also without a finding."""
    counts = Counter({(kind, level): 0 for kind in KINDS for level in get_args(Level)})
    counts.update((finding.kind, finding.level) for finding in findings)
    return make_labelled_metric(
        "logeion_findings", [({"kind": kind, "level": level}, count) for (kind, level), count in counts.items()]
    )


async def list_muted_subjects(mutes: Mutes, names: Mapping[str, Iterable[str]]) -> Metric:
    """The muted ones among these names, which are given by subject."""
    wanted, empty = {mute.subject for mute in mutes.active}, dict.fromkeys(LABELS.values(), "")
    subjects = [(subject, name) for subject in wanted.intersection(names) for name in names[subject]]
    muted = await map_in_time_slices(lambda named: named if mutes.covers(*named) else None, subjects)
    samples = [(empty | {LABELS[subject]: name}, 1) for subject, name in filter(None, muted)]
    return make_labelled_metric("logeion_muted", samples)


async def describe_node_mutes(mutes: Mutes, node: int, findings: FindingList) -> list[Metric]:
    """What the rules on a node's own page need. Without such mutes, nobody is asked."""
    if not any(mute.subject in ("cluster", "node", "topic") for mute in mutes.active):
        return []
    listed = await findings.list_server_findings(Viewer())
    loud, muted = (
        {alert for finding in some if finding.kind in KINDS for alert in KINDS[finding.kind].alerts}
        for some in (listed.findings, listed.muted)
    )
    alerts = one_label_metric("logeion_muted_alerts", {f"Logeion{alert}": 1 for alert in sorted(muted - loud)})
    return [alerts, unlabelled_metric("logeion_node_muted", mutes.covers("node", str(node)))]
