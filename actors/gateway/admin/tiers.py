"""The request DescribeTiers, which this node's Tiering process answers."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress

from logeion.wire import apis

from ... import messages as m
from ...lanes.lane import LaneError, socket_path
from ...storage.tier_report import TIERING_S, report
from ..core.cluster_view import ClusterView
from ..port.connection import Exchange


async def describe_tiers(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeTiersRequest
) -> apis.DescribeTiersResponse:
    """Handler of DescribeTiers. Like DescribeLogDirs, it covers only this node."""
    answer = await _ask(cluster) if cluster.image.uses_store else None
    response = report(cluster.image, cluster.node, answer)
    response.partitions = [row for row in response.partitions if request.topic in (None, row.topic)]
    return response


async def _ask(cluster: ClusterView) -> m.TieringDescribed | None:
    with suppress(OSError, LaneError):
        async with asyncio.timeout(TIERING_S):
            with closing(await cluster.system.dial(socket_path(cluster.data_dir / "run", m.TIERING))) as lane:
                reply = await lane.request(m.DescribeTiering(), timeout_s=TIERING_S)
        if isinstance(reply, m.TieringDescribed):
            return reply
    return None
