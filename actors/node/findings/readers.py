"""The sources of the findings about groups and queues."""

from __future__ import annotations

import asyncio
from itertools import chain

from logeion.console.time_slices import Recent, map_in_time_slices
from logeion.findings.finding import Finding
from logeion.progress.findings import find_group_problems, find_queue_problems, report_deleted_jobs

from ... import messages as m
from ..monitor.events.rebalances import REBALANCE, REBALANCES_MS, find_rebalance_loops
from ..monitor.lag.verdicts import (
    Offsets,
    assess_group_progress,
    assess_queue_progress,
    has_readable_letters,
    redact_verdicts_for_user,
)
from ..monitor.routes.events_api import SIFTED, list_events
from ..monitor.service import Monitor
from .source import Found, Viewer

DELETED_JOBS_MS = 3_600_000


class ReaderFindings:
    """Reads only the watched groups, so idle groups cost it nothing."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self.offsets: Recent[Offsets] = Recent(monitor.offsets.gather_watched_group_offsets)

    async def find_in_offsets(self, viewer: Viewer) -> Found:
        """The ``Source`` of the verdicts."""
        offsets, image = await self.offsets.get_or_refresh(), self._monitor.node_state.image

        def findings_for_group(group: m.GroupPositions) -> list[Finding]:
            if not viewer.may_see("group", group.group):
                return []
            assess = assess_queue_progress if group.share else assess_group_progress
            verdicts = redact_verdicts_for_user(assess(image, offsets, group), viewer.rights).verdicts
            if group.share:
                has_letters = has_readable_letters(image, viewer.rights, group.group)
                return find_queue_problems(group.group, verdicts, described=False, has_letters=has_letters)
            return find_group_problems(group.group, verdicts, described=False)

        found = await map_in_time_slices(findings_for_group, [*offsets.groups, *offsets.queues])
        return Found(list(chain.from_iterable(found)), offsets.all_groups)

    async def find_in_events(self, viewer: Viewer) -> Found:
        """The ``Source`` of repeated rebalances and deleted jobs."""
        monitor, rights, now_ms = self._monitor, viewer.rights, self._monitor.peers.system.now_ms()
        offsets, (rebalances, _), (deletions, _) = await asyncio.gather(
            self.offsets.get_or_refresh(),
            list_events(monitor, rights, m.ListEvents(match=REBALANCE, since_ms=now_ms - REBALANCES_MS, limit=SIFTED)),
            list_events(monitor, rights, m.ListEvents(match="group.jobs_deleted", since_ms=now_ms - DELETED_JOBS_MS)),
        )
        # A job joins and leaves at each run, and that is no problem.
        services = {group.group for group in offsets.groups if group.usually_present}
        of_services = (event for event in rebalances if event.kind == REBALANCE and event.fields["group"] in services)
        findings = list(find_rebalance_loops(of_services, now_ms))
        # The events outlast a move of the index, and tell of queues that it does not watch.
        losses = {str(event.fields["group"]): event.fields for event in deletions if event.kind == "group.jobs_deleted"}
        retired = {queue.group for queue in offsets.queues if any(history.retired for _, _, history in queue.histories)}
        for queue in losses.keys() - retired:
            findings.append(report_deleted_jobs(queue, str(losses[queue]["topic"]), int(str(losses[queue]["offsets"]))))
        return Found(findings)
