"""``/api/attention``: the groups and queues that need an operator, the worst first."""

from __future__ import annotations

import asyncio
from itertools import chain

from msgspec.structs import asdict

from logeion.console.access import Need
from logeion.console.attention import (
    REBALANCES_MS,
    Finding,
    deleted_job_findings,
    find_group_problems,
    find_rebalance_loops,
    format_command,
)
from logeion.console.routes import Call, Route
from logeion.console.time_slices import Recent, map_in_time_slices

from ... import messages as m
from ...runtime.cluster.permissions import DESCRIBE, GROUP
from .events_api import SIFTED, list_events
from .queries import Listing
from .rebalances import REBALANCE
from .service import Monitor
from .user_rights import UserRights
from .verdicts import assess_group_progress, redact_verdicts_for_user

DELETED_JOBS_MS = 3_600_000


class AttentionApi:
    """The route. It reads only the watched groups, so idle groups cost it nothing."""

    def __init__(self, monitor: Monitor, users: UserRights) -> None:
        self._monitor, self._users = monitor, users
        self._offsets = Recent(monitor.offsets.gather_watched_group_offsets)
        self.routes: list[Route] = [
            Route("/api/attention", Need.READ, self._list_groups_needing_attention, for_users=True)
        ]

    async def _list_groups_needing_attention(self, call: Call) -> object:
        query, rights, monitor = call.parse_query(Listing), self._users.permissions_for(call), self._monitor
        now_ms = monitor.peers.system.now_ms()
        offsets, (rebalances, _), (deletions, _) = await asyncio.gather(
            self._offsets.get_or_refresh(),
            list_events(monitor, rights, m.ListEvents(match=REBALANCE, since_ms=now_ms - REBALANCES_MS, limit=SIFTED)),
            list_events(monitor, rights, m.ListEvents(match="group.jobs_deleted", since_ms=now_ms - DELETED_JOBS_MS)),
        )

        def findings_for_group(group: m.GroupPositions) -> list[Finding]:
            if not rights.allows(DESCRIBE, GROUP, group.group):
                return []
            visible = redact_verdicts_for_user(assess_group_progress(monitor.node_state.image, offsets, group), rights)
            return list(find_group_problems(group.group, visible.verdicts, group.absent_ms, described=False))

        findings = list(chain.from_iterable(await map_in_time_slices(findings_for_group, offsets.groups)))
        # A job joins and leaves at each run, and that is no problem.
        services = {group.group for group in offsets.groups if group.usually_present}
        findings += find_rebalance_loops(
            (event for event in rebalances if event.kind == REBALANCE and event.fields["group"] in services), now_ms
        )
        findings += deleted_job_findings(event for event in deletions if event.kind == "group.jobs_deleted")
        findings.sort(key=lambda finding: (finding.level != "error", finding.name))
        rows = await map_in_time_slices(
            finding_to_json, (found for found in findings if query.match.lower() in found.name.lower())
        )
        return {**query.paginate(rows), "complete": offsets.all_groups, "at_ms": offsets.at_ms}


def finding_to_json(finding: Finding) -> dict[str, object]:
    """The finding for JSON. ``next`` is its command as a line for a shell."""
    return {**asdict(finding), "next": format_command(finding.command) if finding.command else ""}
