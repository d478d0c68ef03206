"""``/api/jobs``: the programs of ``logeion run``, by the newest reports in their status topics."""

from __future__ import annotations

from msgspec.structs import asdict

from logeion.admin_api.access import Need
from logeion.console import jobs
from logeion.console.routes import Call, Route

from ....runtime.cluster.permissions import READ, TOPIC
from ..figures.program_reports import ProgramReports
from .queries import Listing
from .user_rights import UserRights


class JobsApi:
    """The route. A user sees the programs whose status topics the user may read."""

    def __init__(self, reports: ProgramReports, users: UserRights) -> None:
        self._reports, self._users = reports, users
        self.routes: list[Route] = [Route("/api/jobs", Need.READ, self._list_jobs, for_users=True)]

    async def _list_jobs(self, call: Call) -> object:
        query = call.parse_query(Listing)
        found = [job for job, _ in await self._reports.recent.get_or_refresh() if query.matches(job.name, job.state)]
        rights = self._users.permissions_for(call)
        seen = [job for job in found if rights.allows(READ, TOPIC, jobs.STATUS_PREFIX + job.name)]
        return query.paginate(
            [{**asdict(job), "may": self._users.allowed_program_actions(call, job.name)} for job in seen]
        )
