"""The request DescribeTiers: the state of this node's tiered storage and disk, and its warnings."""

from __future__ import annotations

import asyncio
import math
from contextlib import closing, suppress
from pathlib import Path

from logeion.log.formats.names import SET_ASIDE
from logeion.wire import apis

from ... import messages as m
from ...lanes.lane import LaneError, socket_path
from ...runtime.cluster.cluster_view import ClusterView
from ...storage.tier_report import TIERING_S, build_tiers_response, format_first_names
from ..port.connection import Exchange
from .tombstones import tombstone_warnings

# How long to wait for Node.
NODE_S = 1.0


async def describe_tiers(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeTiersRequest
) -> apis.DescribeTiersResponse:
    """Handler of DescribeTiers. Like DescribeLogDirs, it covers only this node."""
    answer = await _request_tiering_status(cluster) if cluster.image.uses_remote_storage else None
    response = build_tiers_response(cluster.image, cluster.node, answer)
    response.partitions = [row for row in response.partitions if request.topic in (None, row.topic)]
    if names := await asyncio.to_thread(_list_set_aside_dirs, cluster.data_dir):
        kept = f"node {cluster.node} has set aside records in {format_first_names(names)}: see `logeion doctor`"
        response.set_aside = [*response.set_aside, kept]
    syncs, limits = await asyncio.gather(
        _try_request_from_node(cluster, m.DescribeSyncs()), _try_request_from_node(cluster, m.DescribeLimits())
    )
    if isinstance(syncs, m.SyncsDescribed):
        response.sync_us = math.ceil(syncs.usual_s * 1e6)
    response.unreachable = limits.unreachable if isinstance(limits, m.LimitsDescribed) else []
    blocking = limits.warnings if isinstance(limits, m.LimitsDescribed) else []
    response.warnings = blocking + tombstone_warnings(cluster.image, cluster.node)
    response.disk_full = isinstance(limits, m.LimitsDescribed) and limits.disk_full
    return response


async def _try_request_from_node(cluster: ClusterView, question: m.Message) -> m.Message | None:
    if (lane := cluster.node_lane()) is not None:
        with suppress(LaneError):
            return await lane.request(question, timeout_s=NODE_S)
    return None


def _list_set_aside_dirs(data_dir: Path) -> list[str]:
    with suppress(OSError):
        return [path.name for path in data_dir.iterdir() if path.name.endswith(SET_ASIDE)]
    return []


async def _request_tiering_status(cluster: ClusterView) -> m.TieringDescribed | None:
    with suppress(OSError, LaneError):
        async with asyncio.timeout(TIERING_S):
            with closing(await cluster.system.dial(socket_path(cluster.data_dir / "run", m.TIERING))) as lane:
                reply = await lane.request(m.DescribeTiering(), timeout_s=TIERING_S)
        if isinstance(reply, m.TieringDescribed):
            return reply
    return None
