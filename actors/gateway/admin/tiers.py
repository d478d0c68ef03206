"""The request DescribeTiers: the state of this node's tiered storage, and of its disk."""

from __future__ import annotations

import asyncio
import math
from contextlib import closing, suppress
from pathlib import Path

from logeion.log.formats.names import SET_ASIDE
from logeion.wire import apis

from ... import messages as m
from ...lanes.lane import LaneError, socket_path
from ...runtime.cluster_view import ClusterView
from ...storage.tier_report import TIERING_S, named, report
from ..port.connection import Exchange

# How long to wait for the sync times.
SYNCS_S = 1.0


async def describe_tiers(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeTiersRequest
) -> apis.DescribeTiersResponse:
    """Handler of DescribeTiers. Like DescribeLogDirs, it covers only this node."""
    answer = await _ask(cluster) if cluster.image.uses_store else None
    response = report(cluster.image, cluster.node, answer)
    response.partitions = [row for row in response.partitions if request.topic in (None, row.topic)]
    if names := await asyncio.to_thread(_set_aside, cluster.data_dir):
        kept = f"node {cluster.node} has set aside records in {named(names)}: see `logeion doctor`"
        response.set_aside = [*response.set_aside, kept]
    response.sync_us = math.ceil(await _usual_sync_s(cluster) * 1e6)
    return response


async def _usual_sync_s(cluster: ClusterView) -> float:
    if (lane := cluster.node_lane()) is not None:
        with suppress(LaneError):
            if isinstance(reply := await lane.request(m.DescribeSyncs(), timeout_s=SYNCS_S), m.SyncsDescribed):
                return reply.usual_s
    return 0.0


def _set_aside(data_dir: Path) -> list[str]:
    with suppress(OSError):
        return [path.name for path in data_dir.iterdir() if path.name.endswith(SET_ASIDE)]
    return []


async def _ask(cluster: ClusterView) -> m.TieringDescribed | None:
    with suppress(OSError, LaneError):
        async with asyncio.timeout(TIERING_S):
            with closing(await cluster.system.dial(socket_path(cluster.data_dir / "run", m.TIERING))) as lane:
                reply = await lane.request(m.DescribeTiering(), timeout_s=TIERING_S)
        if isinstance(reply, m.TieringDescribed):
            return reply
    return None
