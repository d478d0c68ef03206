"""``/api/transactions``: the transactional ids, and the partitions in which open transactions hold consumers back."""

from __future__ import annotations

import asyncio
from itertools import compress

from logeion.admin_api.access import Need
from logeion.console.routes import Call, Route
from logeion.console.time_slices import Recent, map_in_time_slices, wait_for_time_slice

from .... import messages as m
from ....metadata.image import Key
from ....runtime.cluster.permissions import DESCRIBE, READ, TOPIC, TRANSACTIONAL_ID
from ..service import Monitor
from .queries import Listing
from .user_rights import UserRights


class TransactionsApi:
    """The route. The oldest open transaction comes first."""

    def __init__(
        self, monitor: Monitor, logs: Recent[tuple[dict[Key, m.LogEnds], int]], late_ms: int, users: UserRights
    ) -> None:
        self._users = users
        self._monitor, self._logs, self._late_ms = monitor, logs, late_ms
        self._entries = monitor.offsets.details.transactions
        self.routes: list[Route] = [Route("/api/transactions", Need.READ, self._list_transactions, for_users=True)]

    async def _list_transactions(self, call: Call) -> object:
        query = call.parse_query(Listing)
        (entries, complete), (logs, at_ms) = await asyncio.gather(
            self._entries.get_or_refresh(), self._logs.get_or_refresh()
        )
        rights = self._users.permissions_for(call)
        if rights.access is not None:
            seen = await map_in_time_slices(
                lambda entry: rights.allows(DESCRIBE, TRANSACTIONAL_ID, entry.transactional_id), entries
            )
            entries = list(compress(entries, seen))
        await wait_for_time_slice()
        topics = self._monitor.node_state.image.topics
        held = [log for log in logs.values() if log.held_back and log.topic_id in topics]
        # The Kafka port tells a partition's producers only to a user who may read it.
        held = [log for log in held if rights.allows(READ, TOPIC, topics[log.topic_id].name)]
        partitions = [
            {
                "topic": topics[log.topic_id].name,
                "partition": log.partition,
                "last_stable": log.end - log.held_back,
                "held_back": log.held_back,
                "idle_ms": log.transaction_idle_ms,
                "hanging": log.transaction_idle_ms > self._late_ms,
            }
            for log in sorted(held, key=lambda log: -log.transaction_idle_ms)[: query.limit]
        ]
        page = query.paginate([entry for entry in entries if query.matches(entry.transactional_id, entry.state)])
        return {**page, "complete": complete, "partitions": partitions, "at_ms": at_ms}
