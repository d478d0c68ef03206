"""``/api/topic/producers``: who has written to a topic recently, at any Gateway of any node."""

from __future__ import annotations

from logeion.admin_api.access import Need
from logeion.admin_api.producers import merge_producer_lists
from logeion.admin_api.shapes import ProducerList
from logeion.console.routes import Call, Route

from .... import messages as m
from ....runtime.cluster.permissions import CLUSTER, DESCRIBE, TOPIC
from ..lag.offsets import LOGS_S
from ..service import Monitor
from .queries import Query, require_topic
from .user_rights import UserRights


class ProducersQuery(Query, frozen=True):
    """The topic."""

    name: str


class ProducersApi:
    """The route. It names users, so it needs the permissions for the list of users."""

    def __init__(self, monitor: Monitor, users: UserRights) -> None:
        self._monitor, self._users = monitor, users
        self.routes: list[Route] = [Route("/api/topic/producers", Need.RECORDS, self._list_producers, for_users=True)]

    async def _list_producers(self, call: Call) -> ProducerList:
        name = call.parse_query(ProducersQuery).name
        self._users.require_permission(call, DESCRIBE, TOPIC, name)
        self._users.require_permission(call, DESCRIBE, CLUSTER)
        topic = require_topic(self._monitor.node_state.image, name)
        question = m.DescribeLogs(clients=True, producers_of=topic.topic_id)
        answers = await self._monitor.offsets.query_nodes(question, LOGS_S)
        return merge_producer_lists([_producers_from_response(node, answer) for node, answer in answers.items()])


def _producers_from_response(node: int, answer: m.LogsDescribed | None) -> ProducerList:
    if answer is None or answer.producers is None:
        return ProducerList(problems=[f"node {node} does not answer"])
    return answer.producers
