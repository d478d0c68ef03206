"""``/api/attention``: the groups and queues that need an operator, the most urgent first."""

from __future__ import annotations

import asyncio
from itertools import chain

from msgspec.structs import asdict

from logeion.admin_api.access import Need
from logeion.console.routes import Call, Route
from logeion.console.time_slices import Recent, map_in_time_slices
from logeion.progress.findings import (
    Finding,
    find_group_problems,
    find_queue_problems,
    format_command,
    report_deleted_jobs,
    sort_by_urgency,
)

from ... import messages as m
from ...runtime.cluster.permissions import DESCRIBE, GROUP
from .events_api import SIFTED, list_events
from .queries import Listing
from .rebalances import REBALANCE, REBALANCES_MS, find_rebalance_loops
from .service import Monitor
from .user_rights import UserRights
from .verdicts import assess_group_progress, assess_queue_progress, redact_verdicts_for_user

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
            assess = assess_queue_progress if group.share else assess_group_progress
            verdicts = redact_verdicts_for_user(assess(monitor.node_state.image, offsets, group), rights).verdicts
            if group.share:
                return find_queue_problems(group.group, verdicts, described=False)
            return find_group_problems(group.group, verdicts, group.absent_ms, described=False)

        readers = [*offsets.groups, *offsets.queues]
        findings = list(chain.from_iterable(await map_in_time_slices(findings_for_group, readers)))
        # A job joins and leaves at each run, and that is no problem.
        services = {group.group for group in offsets.groups if group.usually_present}
        findings += find_rebalance_loops(
            (event for event in rebalances if event.kind == REBALANCE and event.fields["group"] in services), now_ms
        )
        # The events outlast a move of the index, and tell of queues that it does not watch.
        losses = {str(event.fields["group"]): event.fields for event in deletions if event.kind == "group.jobs_deleted"}
        told = {finding.name for finding in findings if finding.kind == "deleted_jobs"}
        for queue in losses.keys() - told:
            findings.append(report_deleted_jobs(queue, str(losses[queue]["topic"]), int(str(losses[queue]["offsets"]))))
        findings = sort_by_urgency(findings)
        rows = await map_in_time_slices(
            finding_to_json, (found for found in findings if query.match.lower() in found.name.lower())
        )
        settling = monitor.offsets.memory.is_settling(now_ms)
        return {**query.paginate(rows), "complete": offsets.all_groups, "settling": settling, "at_ms": offsets.at_ms}


def finding_to_json(finding: Finding) -> dict[str, object]:
    """The finding for JSON. ``next`` is its command as a line for a shell."""
    return {**asdict(finding), "next": format_command(finding.command) if finding.command else ""}
