"""``/api/history``: the last hour of the cluster, a topic, a group, a queue or a mirror, from this node's memory."""

from __future__ import annotations

from logeion.admin_api.access import Need
from logeion.console.routes import Call, Route

from ....runtime.cluster.permissions import CLUSTER, DESCRIBE, GROUP, TOPIC
from ..history import History, Kind
from ..service import Monitor
from .queries import Query
from .user_rights import UserRights


class HistoryQuery(Query, frozen=True):
    """The cluster has no name."""

    kind: Kind = "cluster"
    name: str = ""


class HistoryApi:
    """The route. A reader's figures are ``hidden`` if they count a topic that the user may not describe."""

    def __init__(self, monitor: Monitor, users: UserRights) -> None:
        self._history, self._users = monitor.history, users
        self.routes: list[Route] = [Route("/api/history", Need.READ, self._get_history, for_users=True)]

    async def _get_history(self, call: Call) -> object:
        query = call.parse_query(HistoryQuery)
        if query.kind in ("cluster", "mirror"):
            rights = self._users.require_permission(call, DESCRIBE, CLUSTER)
        else:
            rights = self._users.require_permission(
                call, DESCRIBE, TOPIC if query.kind == "topic" else GROUP, query.name
            )
        subject = (query.kind, query.name)
        hidden = not all(rights.allows(DESCRIBE, TOPIC, topic) for topic in self._history.topics_of(subject))
        return {**(History() if hidden else self._history).read(subject), "hidden": hidden}
