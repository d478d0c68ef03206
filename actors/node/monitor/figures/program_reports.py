"""Reads the reports of the programs of ``logeion run``, for ``/api/jobs`` and for the findings."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from logeion.admin_api.shapes import Search
from logeion.console import jobs
from logeion.console.time_slices import Recent

from ....lanes.lane import LaneError
from ....metadata.image import Topic
from ..service import Monitor

JOBS_MAX, AT_ONCE = 1_000, 8

# A record's time, key and value.
Report = tuple[int, str, str]


class Reported(NamedTuple):
    """A program, and the ``reports`` that it is made of, the newest first."""

    job: jobs.Job
    reports: list[Report]


class ProgramReports:
    """``recent`` has all programs, those with a problem first."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._searches = asyncio.Semaphore(AT_ONCE)
        self.recent: Recent[list[Reported]] = Recent(self._fetch_programs)

    async def _fetch_programs(self) -> list[Reported]:
        topics = self._monitor.node_state.image.topics.values()
        named = {
            name: topic for topic in topics if (name := jobs.job_name_from_topic(topic.name)) and 0 in topic.partitions
        }
        found = await asyncio.gather(*(self._read_program(name, named[name]) for name in sorted(named)[:JOBS_MAX]))
        return sorted(found, key=lambda program: (not program.job.problem, program.job.state == "stopped"))

    async def _read_program(self, name: str, topic: Topic) -> Reported:
        now_ms = self._monitor.peers.system.now_ms()
        try:
            reports = await self.read_reports(topic, jobs.REPORTS_MAX, now_ms - jobs.SHOWN_MS)
            reports = reports or await self.read_reports(topic, 1)
        except LaneError as error:
            return Reported(jobs.job_with_unknown_state(name, f"the program's reports cannot be read: {error}"), [])
        return Reported(jobs.job_from_reports(name, reports, now_ms), reports)

    async def read_reports(self, topic: Topic, limit: int, since_ms: int | None = None) -> list[Report]:
        """The newest records of one of a program's topics. Raises ``LaneError``."""
        wanted = Search(partition=0, backward=True, limit=limit, cut=jobs.REPORT_BYTES, share=1 / 4)
        async with self._searches:
            found = await self._monitor.search_log(topic, wanted, since_ms)
        return [(each.timestamp, each.key.text, each.value.text) for each in found.records if each.key and each.value]
