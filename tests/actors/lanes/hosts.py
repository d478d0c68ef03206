"""Dials a cluster port without a ``System``."""

from logeion.actors.lanes.cluster_port import connect_and_authenticate
from logeion.actors.lanes.lane import open_lane_on_socket


async def dial_host(loop, host, port, target, *, secret):
    return await open_lane_on_socket(loop, await connect_and_authenticate(loop, host, port, target, secret=secret))
