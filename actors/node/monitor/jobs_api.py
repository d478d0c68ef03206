"""``/api/jobs``: the programs of ``logeion run``, by the newest reports in their status topics."""

from __future__ import annotations

import asyncio

from msgspec.structs import asdict

from logeion.admin_api.access import Need
from logeion.admin_api.shapes import Search
from logeion.console import jobs
from logeion.console.routes import Call, Route
from logeion.console.time_slices import Recent

from ... import messages as m
from ...lanes.lane import LaneError
from ...metadata.image import Topic
from ...runtime.cluster.permissions import READ, TOPIC
from .queries import Listing
from .service import Monitor
from .user_rights import UserRights

SEARCH_S = 2.0
JOBS_MAX, AT_ONCE = 1_000, 8


class JobsApi:
    """The route. A user sees the programs whose status topics the user may read."""

    def __init__(self, monitor: Monitor, users: UserRights) -> None:
        self._monitor, self._users = monitor, users
        self._jobs = Recent(self._fetch_jobs)
        self._searches = asyncio.Semaphore(AT_ONCE)
        self.routes: list[Route] = [Route("/api/jobs", Need.READ, self._list_jobs, for_users=True)]

    async def _list_jobs(self, call: Call) -> object:
        query = call.parse_query(Listing)
        found = [job for job in await self._jobs.get_or_refresh() if query.matches(job.name, job.state)]
        rights = self._users.permissions_for(call)
        seen = [job for job in found if rights.allows(READ, TOPIC, jobs.STATUS_PREFIX + job.name)]
        return query.paginate(
            [{**asdict(job), "may": self._users.allowed_program_actions(call, job.name)} for job in seen]
        )

    async def _fetch_jobs(self) -> list[jobs.Job]:
        topics = self._monitor.node_state.image.topics.values()
        named = {
            name: topic for topic in topics if (name := jobs.job_name_from_topic(topic.name)) and 0 in topic.partitions
        }
        found = await asyncio.gather(*(self._read_job_status(name, named[name]) for name in sorted(named)[:JOBS_MAX]))
        return sorted(found, key=lambda job: (not job.problem, job.state == "stopped"))

    async def _read_job_status(self, name: str, topic: Topic) -> jobs.Job:
        monitor, leader, now_ms = self._monitor, topic.partitions[0].leader, self._monitor.peers.system.now_ms()
        wanted = Search(partition=0, backward=True, limit=jobs.REPORTS_MAX, cut=jobs.REPORT_BYTES, share=1 / 4)
        message = m.SearchLog(topic_id=topic.topic_id, search=wanted, time_ms=now_ms - jobs.SHOWN_MS)
        try:
            async with self._searches:
                if leader == monitor.peers.node:
                    answer = await monitor.search_local_log(message)
                else:
                    answer = await monitor.peers.request(leader, m.MONITOR, message, m.LogSearched, SEARCH_S)
        except LaneError as error:
            return jobs.job_with_unknown_state(name, f"the program's reports cannot be read: {error}")
        reports = [
            (record.timestamp, record.key.text, record.value.text)
            for record in answer.found.records
            if record.key and record.value
        ]
        return jobs.job_from_reports(name, reports, now_ms)
