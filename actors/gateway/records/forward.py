"""Forwarding of held batches to a leader that has moved to another host: over a lane to it, in their order.

Only batches that were accepted before the move are forwarded, and the lane carries nothing else. New requests are
answered NOT_LEADER_OR_FOLLOWER with the new leader's address; on each connection that answer comes after those of the
forwarded batches.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Protocol

from logeion.wire.errors import ConfigError

from ...lanes.kept_lane import dial_until_accepted
from ...lanes.lane import Lane, LaneClosed, refuse_unknown_message
from ...lanes.pool import LanePool
from ...lanes.stream import Frame
from ...messages import AnyMessage, VerifyTransaction, leader_socket_name
from ...metadata.image import BrokerRegistered, Key
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.leader_lanes import Route, dial_leader

log: logging.Logger = logging.getLogger(__name__)

# The longest pause between two attempts to dial: the new leader starts within tens of milliseconds.
LONGEST_S = 0.05


class Forwarder(Protocol):
    """The link whose batches are forwarded."""

    cluster: ClusterView
    key: Key

    def on_forward_lane_opened(self, node: int) -> None: ...
    def on_forward_lane_lost(self) -> None: ...
    def verify_transaction(self, lane: Lane, request: int, message: VerifyTransaction) -> None: ...


class Forward:
    """Dials the leader of this epoch on another host, again and again until ``close``; tells ``link`` of its lane."""

    def __init__(self, link: Forwarder, leader: BrokerRegistered, epoch: int) -> None:
        self.node: int = leader.node
        self.epoch = epoch
        self.lane: Lane | None = None
        # The epoch of the leader on that lane, which may be later than ``epoch``.
        self.peer_epoch: int = -1
        self._link = link
        self._address = (leader.cluster_host, leader.cluster_port)
        self._pool: LanePool[Route] = LanePool(
            link.cluster.loop, self._dial_until_connected, on_open=self._on_lane_opened, on_closed=self._on_lane_closed
        )
        self._pool.get_or_start_dial(Route(*link.key, leader.node, epoch))

    async def _dial_until_connected(self, route: Route) -> Lane:
        system, name = self._link.cluster.system, leader_socket_name(*self._link.key)
        dial = partial(dial_leader, system, route, name, self._address, self._on_message, or_later=True, timeout_s=None)
        try:
            return await dial_until_accepted(dial, longest_s=LONGEST_S)
        except ConfigError as error:
            # A missing secret file must not end the gateway for all clients. The held batches fail when they expire.
            log.error("nothing can be forwarded to node %d: %s", self.node, error)
            raise LaneClosed(str(error)) from error

    def _on_lane_opened(self, route: Route, lane: Lane) -> None:
        assert lane.peer is not None and lane.peer.epoch is not None
        self.lane, self.peer_epoch = lane, lane.peer.epoch
        self._link.on_forward_lane_opened(self.node)

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if isinstance(message, VerifyTransaction):
            self._link.verify_transaction(lane, request, message)
        else:
            refuse_unknown_message(lane, request, message)

    def _on_lane_closed(self, route: Route) -> None:
        log.info("the lane to %s on node %d closed", self._link.key, self.node)
        self.lane = None
        self._pool.get_or_start_dial(route)
        self._link.on_forward_lane_lost()

    def close(self) -> None:
        """Stop forwarding, and close the lane."""
        self.lane = None
        self._pool.close()
