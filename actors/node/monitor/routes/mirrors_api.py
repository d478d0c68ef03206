"""``/api/mirrors`` and ``/api/mirror``. As at the Kafka port, a user needs DESCRIBE on the cluster."""

from __future__ import annotations

from msgspec.structs import asdict

from logeion.admin_api.access import Need
from logeion.console.routes import Call, HttpError, Route
from logeion.console.time_slices import Recent, map_in_time_slices, wait_for_time_slice
from logeion.wire.mirrors import MirrorDescription

from ....runtime.cluster.permissions import CLUSTER, DESCRIBE
from ..figures.mirror_figures import (
    STATES,
    count_partitions_by_state,
    describe_all_mirrors,
    lag_if_reliable,
    partition_display_state,
)
from ..service import Monitor
from .queries import Listing, Named
from .user_rights import UserRights

# Each mirror's row in the list, and its description, by name.
Gathered = dict[str, tuple[dict[str, object], MirrorDescription]]


class MirrorsApi:
    """The routes. Partitions with a problem come first, and then those with the largest lag."""

    def __init__(self, monitor: Monitor, users: UserRights) -> None:
        self._monitor, self._users = monitor, users
        self._mirrors = Recent(self._fetch_mirrors)
        self.routes: list[Route] = [
            Route("/api/mirrors", Need.READ, self._list_mirrors, for_users=True),
            Route("/api/mirror", Need.READ, self._get_mirror, for_users=True),
        ]

    async def _fetch_mirrors(self) -> tuple[Gathered, int]:
        at_ms, gathered = self._monitor.peers.system.now_ms(), Gathered()
        for mirror in await describe_all_mirrors(self._monitor):
            await wait_for_time_slice()
            mirror.partitions.sort(
                key=lambda row: (STATES.index(partition_display_state(row)), -(lag_if_reliable(row) or 0))
            )
            await wait_for_time_slice()
            gathered[mirror.definition.name] = (_summarize_mirror(mirror), mirror)
        return gathered, at_ms

    async def _list_mirrors(self, call: Call) -> object:
        query = call.parse_query(Listing)
        self._users.require_permission(call, DESCRIBE, CLUSTER)
        gathered, at_ms = await self._mirrors.get_or_refresh()
        rows = [summary for name, (summary, _) in gathered.items() if query.match.lower() in name.lower()]
        return {**query.paginate(rows), "at_ms": at_ms}

    async def _get_mirror(self, call: Call) -> object:
        query = call.parse_query(Named)
        self._users.require_permission(call, DESCRIBE, CLUSTER)
        gathered, at_ms = await self._mirrors.get_or_refresh()
        if query.name not in gathered:
            raise HttpError(404, f"there is no mirror {query.name}")
        summary, mirror = gathered[query.name]
        found = [row for row in mirror.partitions if query.matches(row.topic, row.state)]
        rows = await map_in_time_slices(lambda row: asdict(row) | {"lag": lag_if_reliable(row)}, found)
        details = {"problems": mirror.problems, "notes": mirror.notes}
        return {**summary, **details, **query.paginate(rows), "at_ms": at_ms}


def _summarize_mirror(mirror: MirrorDescription) -> dict[str, object]:
    """``lag`` is the sum of the known lags, and ``problem`` the most urgent one."""
    definition, rows = mirror.definition, mirror.partitions
    lags = [lag for lag in map(lag_if_reliable, rows) if lag is not None]
    errors = (f"{row.topic}-{row.partition}: {row.error}" for row in rows if row.error)
    return {
        "name": definition.name,
        "state": mirror.state,
        "source": definition.source.bootstrap_servers,
        "bytes_per_second": definition.bytes_per_second,
        "topics": len(mirror.topics),
        "partitions": len(rows),
        "states": count_partitions_by_state(mirror),
        "lag": sum(lags) if lags else None,
        "problem": next(errors, "") or next(iter(mirror.problems), ""),
    }
