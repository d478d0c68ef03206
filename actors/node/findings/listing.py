"""The one list of findings, which the console, the commands and the metric show."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from logeion.findings.finding import Finding, sort_by_urgency

from ...settings.config import Config
from ..monitor.service import Monitor
from .cluster import ClusterFindings
from .failures import FailureFindings
from .hosts import HostFindings
from .programs import ProgramFindings
from .readers import ReaderFindings
from .refusals import RefusalFindings
from .source import Found, Source, Viewer, read_mutes


class Listed(NamedTuple):
    """The findings that a viewer may see, the most urgent first. The ``muted`` ones are not among ``findings``."""

    findings: list[Finding]
    muted: list[Finding]
    complete: bool


class FindingList:
    """Asks the sources only when somebody looks."""

    def __init__(self, monitor: Monitor, config: Config) -> None:
        self._monitor = monitor
        self.cluster: ClusterFindings = ClusterFindings(monitor, config)
        readers = ReaderFindings(monitor)
        self._of_servers: list[Source] = [HostFindings(monitor).find, self.cluster.find]
        self._verdicts: Source = readers.find_in_offsets
        self._refusals = RefusalFindings(monitor, readers.offsets)
        self.programs: ProgramFindings = ProgramFindings(monitor, readers.offsets)
        failures = FailureFindings(monitor)
        self._sources: list[Source] = [
            self._refusals.find_refusals,
            readers.find_in_events,
            failures.find_letters,
            failures.find_failing_jobs,
        ]

    async def list_findings(self, viewer: Viewer) -> Listed:
        """All findings."""
        sources = (*self._of_servers, self._verdicts, *self._sources, self.programs.find)
        return await self._join_answers(viewer, await asyncio.gather(*(find(viewer) for find in sources)))

    async def list_server_findings(self, viewer: Viewer) -> Listed:
        """The findings of the cluster, its nodes, partitions and mirrors."""
        return await self._join_answers(viewer, await asyncio.gather(*(find(viewer) for find in self._of_servers)))

    async def describe_reader(self, viewer: Viewer, name: str, verdicts: list[Finding]) -> Listed:
        """The findings of one group or queue. The caller has its ``verdicts``, also if it is not watched."""
        answers = [Found(verdicts)]
        for findings, complete in await asyncio.gather(*(find(viewer) for find in self._sources)):
            own = [finding for finding in findings if finding.name == name and finding.subject in ("group", "queue")]
            answers.append(Found(own, complete))
        return await self._join_answers(viewer, answers)

    async def _join_answers(self, viewer: Viewer, answers: Sequence[Found]) -> Listed:
        """If two sources have a finding of one kind and subject, the first source's counts."""
        findings: list[Finding] = []
        for answer in answers:
            told = {(finding.kind, finding.name) for finding in findings}
            new = (finding for finding in answer.findings if (finding.kind, finding.name) not in told)
            findings += (finding for finding in new if viewer.may_see(finding.subject, finding.name))
        findings = await self._refusals.add_causes(viewer, await self.programs.add_causes(viewer, findings))
        listed, mutes = Listed([], [], all(answer.complete for answer in answers)), read_mutes(self._monitor)
        for finding in sort_by_urgency(findings):
            (listed.muted if mutes.covers(finding.subject, finding.name) else listed.findings).append(finding)
        return listed
