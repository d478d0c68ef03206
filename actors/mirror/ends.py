"""Where the partitions of either cluster end. A broker that fails costs only the answers for its own partitions."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection

from logeion.client.consumer.consumer import list_offsets
from logeion.client.net.cluster import Cluster
from logeion.client.positions import partitions_by_topic
from logeion.wire.errors import LogeionError

EARLIEST, LATEST = -2, -1

Place = tuple[str, int]


async def query_leaders(
    cluster: Cluster, places: Collection[Place], ask: Callable[[int, list[Place]], Awaitable[None]], within_s: float
) -> None:
    """Call ``ask`` once for each leader, with its partitions. Errors and late answers are dropped."""

    async def query_leader_ignoring_errors(node: int, led: list[Place]) -> None:
        with contextlib.suppress(LogeionError):
            await ask(node, led)

    if not places:
        return
    with contextlib.suppress(LogeionError, TimeoutError):
        async with asyncio.timeout(within_s):
            await cluster.refresh({topic for topic, _ in places})
            by_leader: dict[int, list[Place]] = {}
            for place in places:
                with contextlib.suppress(LogeionError):
                    by_leader.setdefault(cluster.metadata.leader_id(*place), []).append(place)
            await asyncio.gather(*(query_leader_ignoring_errors(node, led) for node, led in by_leader.items()))


async def fetch_end_offsets(
    cluster: Cluster, places: Collection[Place], within_s: float, *, stable: bool = False, at: int = LATEST
) -> dict[Place, int]:
    """The high watermarks that are told in time, or the last ``stable`` offsets. ``at`` may ask for the starts."""
    ends: dict[Place, int] = {}

    async def fetch_offsets_from_leader(node: int, led: list[Place]) -> None:
        rows = await list_offsets(cluster, node, partitions_by_topic(led), at, isolation=int(stable))
        ends.update((place, row.offset) for place, row in rows.items() if not row.error_code and row.offset >= 0)

    await query_leaders(cluster, places, fetch_offsets_from_leader, within_s)
    return ends
