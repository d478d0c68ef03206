"""The source of the findings about the programs of ``logeion run``. It also gives their readers' findings a cause."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import NamedTuple

from logeion.admin_api.access import Need
from logeion.console import jobs
from logeion.console.time_slices import Recent, map_in_time_slices
from logeion.findings.finding import Finding
from logeion.progress.facts import Member

from ...lanes.lane import LaneError
from ...messages import GroupPositions
from ...runtime.cluster.permissions import READ, TOPIC
from ..monitor.figures.program_reports import ProgramReports, Reported
from ..monitor.lag.verdicts import Offsets
from ..monitor.service import Monitor
from .causes import Cause, explain_findings, format_error
from .program_rules import (
    Problem,
    describe_silence,
    find_program_problems,
    has_run_to_end,
    is_waiting_as_asked,
    measure_silence_s,
    report_problem,
)
from .source import Found, Viewer, is_copy

# The programs' reports change no faster.
KEPT_S = 2.0
# The programs that are judged in one turn of the loop. One that fails takes about a millisecond.
PIECE = 10


class Judged(NamedTuple):
    """A program's problems. ``texts`` has the reports with the texts of its errors, by their keys."""

    job: jobs.Job
    problems: list[Problem]
    texts: dict[str, jobs.RunnerStatus]
    complete: bool


class ProgramFindings:
    """``/api/jobs`` shows the same facts, so both share the ``reports``."""

    def __init__(self, monitor: Monitor, offsets: Recent[Offsets]) -> None:
        self._monitor, self._offsets = monitor, offsets
        self.reports: ProgramReports = ProgramReports(monitor)
        self._judged = Recent(self._judge_programs, KEPT_S)
        # By program: when its status topic was last seen to refuse reports.
        self._closed_ms: dict[str, int] = {}

    async def _judge_programs(self) -> list[Judged]:
        programs, now_ms = await self.reports.recent.get_or_refresh(), self._monitor.peers.system.now_ms()
        image = self._monitor.node_state.image
        own = (program for program in programs if not is_copy(image, jobs.STATUS_PREFIX + program.job.name))
        self._closed_ms = {name: at_ms for name, at_ms in self._closed_ms.items() if now_ms - at_ms < jobs.LOST_MS}
        judged = await map_in_time_slices(lambda program: self._judge_program(program, now_ms), own, PIECE)
        await asyncio.gather(*(self._add_texts(each) for each in judged if any(its.error for its in each.problems)))
        return judged

    def _judge_program(self, program: Reported, now_ms: int) -> Judged:
        """A runner is not called lost until it has had time to report to a cluster that was down."""
        job, image = program.job, self._monitor.node_state.image
        topic = image.topic(jobs.STATUS_PREFIX + job.name)
        if job.state == "unknown" or topic is None or topic.partitions[0].is_under_min_isr(image.min_isr(topic.name)):
            self._closed_ms[job.name] = now_ms
        is_known = now_ms - self._closed_ms.get(job.name, self._monitor.started_ms) >= jobs.LOST_MS
        problems = find_program_problems(job, program.reports, now_ms)
        sure = [problem for problem in problems if is_known or problem.kind != "program_lost"]
        return Judged(job, sure, {}, job.state != "unknown" and len(sure) == len(problems))

    async def _add_texts(self, judged: Judged) -> None:
        topic = self._monitor.node_state.image.topic(jobs.ERRORS_PREFIX + judged.job.name)
        with contextlib.suppress(LaneError):
            for record in await self.reports.read_reports(topic, jobs.REPORTS_MAX // 5) if topic else ():
                if record[1] not in judged.texts and (report := jobs.decode_report(*record)):
                    judged.texts[record[1]] = report

    async def _list_visible(self, viewer: Viewer) -> list[Judged]:
        return [each for each in await self._judged.get_or_refresh() if viewer.may_see("program", each.job.name)]

    async def find(self, viewer: Viewer) -> Found:
        """The ``Source``."""
        programs = await self._list_visible(viewer)
        findings = [_report(each, problem, viewer) for each in programs for problem in each.problems]
        return Found(findings, all(each.complete for each in programs))

    async def add_causes(self, viewer: Viewer, findings: list[Finding]) -> list[Finding]:
        """The findings, with the cause for each reader whose program fails. Nothing is said twice."""
        if not any(finding.subject in ("group", "queue") for finding in findings):
            return findings
        programs = await self._list_visible(viewer)
        causes = {
            problem.error.group: Cause(_report(each, problem, viewer), _describe_error(each, problem, viewer))
            for each in programs
            for problem in reversed(each.problems)
            if problem.error and problem.error.group and problem.kind != "outbox_waits"
        }
        waiting = await self._list_groups_of(programs, is_waiting_as_asked)
        excused = {("stuck", group) for group, _, runner in waiting if runner.error and runner.error.group == group}
        excused |= {("no_consumer", group) for group, _, _ in await self._list_groups_of(programs, has_run_to_end)}
        for group, name, runner in await self._list_groups_of(programs, measure_silence_s):
            causes.setdefault(group, Cause(report_problem(name, describe_silence(runner), ""), ""))
        return explain_findings(findings, causes, excused)

    async def _list_groups_of(
        self, programs: list[Judged], is_wanted: Callable[[jobs.RunnerStatus], object]
    ) -> list[tuple[str, str, jobs.RunnerStatus]]:
        """(group, program, runner). A runner may name any group, so only those count that have a member of its own."""
        wanted = [(each.job.name, runner) for each in programs for runner in each.job.runners if is_wanted(runner)]
        groups = (await self._offsets.get_or_refresh()).groups if wanted else []
        members = {(member.id.partition(".")[0], group.group) for group in groups for member in _list_members(group)}
        return [(group, name, runner) for name, runner in wanted for owner, group in members if owner == name]


def _list_members(group: GroupPositions) -> list[Member]:
    """The present ones, or else the last."""
    present = [assignee.member for assignee in group.assignees]
    return present or [history.last_member for _, _, history in group.histories if history.last_member]


def _report(judged: Judged, problem: Problem, viewer: Viewer) -> Finding:
    return report_problem(judged.job.name, problem, _describe_error(judged, problem, viewer))


def _describe_error(judged: Judged, problem: Problem, viewer: Viewer) -> str:
    """The class is in the status topic. The text needs the rights of a record in the errors' topic."""
    error, whole = problem.error, judged.texts.get(problem.runner.record_key)
    may_read = Need.RECORDS in viewer.needs and viewer.rights.allows(READ, TOPIC, jobs.ERRORS_PREFIX + judged.job.name)
    if error is None:
        return ""
    told = problem._replace(runner=whole).error if whole and may_read else None
    return format_error(error.name, told.text if told and told.name == error.name else "")
