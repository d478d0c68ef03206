"""Dials a cluster port without a ``System``."""

from logeion.actors.lanes.cluster_port import connect_host
from logeion.actors.lanes.lane import lane_over


async def dial_host(loop, host, port, target, *, secret):
    return await lane_over(loop, await connect_host(loop, host, port, target, secret=secret))
