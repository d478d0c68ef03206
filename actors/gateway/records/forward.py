"""Forwarding of held batches to a leader that has moved to another host: over a lane to it, in their order.

Only batches that were accepted before the move are forwarded, and the lane carries nothing else. New requests are
answered NOT_LEADER_OR_FOLLOWER with the new leader's address; on each connection that answer comes after those of the
forwarded batches.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Protocol

from logeion.wire.errors import ConfigError

from ...lanes.kept_lane import raise_errors, reach
from ...lanes.lane import Lane
from ...lanes.stream import Frame
from ...messages import AnyMessage, VerifyTransaction, leader_socket
from ...metadata.image import BrokerRegistered, Key
from ...runtime.cluster_view import ClusterView

log: logging.Logger = logging.getLogger(__name__)

# The longest pause between two attempts to dial: the new leader starts within tens of milliseconds.
LONGEST_S = 0.05


class Forwarder(Protocol):
    """The link whose batches are forwarded."""

    cluster: ClusterView
    key: Key

    def reached(self, forward: Forward, epoch: int) -> None: ...
    def unreached(self, forward: Forward) -> None: ...
    def verify(self, lane: Lane, request: int, message: VerifyTransaction) -> None: ...


class Forward:
    """Dials the leader of this epoch on another host, again and again until ``close``; tells ``link`` of its lane."""

    def __init__(self, link: Forwarder, leader: BrokerRegistered, epoch: int) -> None:
        self.node: int = leader.node
        self.epoch = epoch
        self.lane: Lane | None = None
        self._cluster = link.cluster
        self._link = link
        self._host, self._port = leader.cluster_host, leader.cluster_port
        self._closed = False
        self._task: asyncio.Task[None] = self._begin()

    def _begin(self) -> asyncio.Task[None]:
        task = self._cluster.loop.create_task(self._reach())
        task.add_done_callback(raise_errors)
        return task

    async def _reach(self) -> None:
        topic_id, partition = self._link.key
        target = leader_socket(topic_id, partition)
        dial = partial(self._cluster.system.dial_host, self._host, self._port, target, on_closed=self._gone)
        try:
            self.lane = await reach(dial, self._is_newest, longest_s=LONGEST_S)
        except ConfigError as error:
            # A missing secret file must not end the gateway for all clients. The held batches fail when they expire.
            log.error("nothing can be forwarded to node %d: %s", self.node, error)
            return
        self.lane.on_message = self._on_message
        peer = self.lane.peer
        assert peer is not None and peer.epoch is not None
        self._link.reached(self, peer.epoch)

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if isinstance(message, VerifyTransaction):
            self._link.verify(lane, request, message)

    def _is_newest(self, lane: Lane) -> bool:
        """Whether the partition is led there in this epoch or a later one."""
        peer = lane.peer
        assert peer is not None
        mine = (peer.topic_id, peer.partition) == self._link.key
        return mine and peer.epoch is not None and peer.epoch >= self.epoch

    def _gone(self, lane: Lane, reason: str) -> None:
        if lane is not self.lane:
            return
        self.lane = None
        if not self._closed:
            log.info("the lane to %s on node %d closed: %s", self._link.key, self.node, reason)
            self._task = self._begin()
            self._link.unreached(self)

    def close(self) -> None:
        """Stop forwarding, and close the lane."""
        self._closed = True
        self._task.cancel()
        lane, self.lane = self.lane, None
        if lane is not None:
            lane.close("nothing is left to forward")
