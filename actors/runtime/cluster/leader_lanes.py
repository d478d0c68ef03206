"""How an actor dials the leader of a partition, or the actor beside that leader, on this host or on another.

``dial_leader`` makes one attempt, and checks the leader epoch. ``dial_until_accepted`` repeats attempts, and a
``LanePool`` shares the lane. ``LeaderLanes`` is such a pool for an actor that has an image of the metadata.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from logeion.log.steps import Steps

from ...lanes.lane import Lane, LaneClosed, LaneError, OnMessage, OnReply, socket_path
from ...lanes.pool import LanePool
from ...lanes.suspicion import Suspicion
from ...messages import Message, Ping
from ...metadata.image import MetadataImage, PartitionChanged
from ..loop.pacer import Line
from ..system import System

DIAL_S = 2.0
# Requests may wait at the peer, and must not hold up the requests behind them.
UNANSWERED_MAX = 50_000
_PROBE = Ping()


class Route(NamedTuple):
    """A partition in one leader epoch."""

    topic_id: str
    partition: int
    leader: int
    epoch: int


async def dial_leader(
    system: System,
    route: Route,
    name: str,
    where: Path | tuple[str, int],
    on_message: OnMessage | None = None,
    *,
    or_later: bool = False,
    timeout_s: float | None = DIAL_S,
) -> Lane:
    """A lane to the actor with this socket name, if it has the route's epoch (``or_later``). Raises ``LaneClosed``.

    ``where`` is this node's run directory, or the cluster port of another node. Without ``timeout_s``, only the
    timeouts of the handshakes end the attempt.
    """
    try:
        async with asyncio.timeout(timeout_s):
            if isinstance(where, Path):
                lane = await system.dial(socket_path(where, name), on_message=on_message)
            else:
                lane = await system.dial_host(*where, name, on_message=on_message)
    except (OSError, LaneError) as error:
        raise LaneClosed(f"{name} on node {route.leader} cannot be reached: {error}") from error
    peer = lane.peer
    epoch = peer.epoch if peer and (peer.topic_id, peer.partition) == (route.topic_id, route.partition) else None
    if epoch is None or epoch < route.epoch or (epoch > route.epoch and not or_later):
        reason = f"{name} does not have the leader epoch {route.epoch}"
    elif lane.closed:
        reason = f"the lane to {name} has closed at once"
    else:
        return lane
    lane.close(reason)
    raise LaneClosed(reason)


class LeaderLanes:
    """One lane for each partition in use. ``socket_of(topic_id, partition)`` names the actor at the other end."""

    def __init__(
        self, system: System, node: int, run_dir: Path, socket_of: Callable[[str, int], str], suspicion: Suspicion
    ) -> None:
        self._system = system
        self._node = node
        self._run_dir = run_dir
        self._socket_of = socket_of
        self._suspicion = suspicion
        self._image: MetadataImage

    @cached_property
    def _pool(self) -> LanePool[Route]:
        return LanePool(self._system.loop, self._connect)

    @cached_property
    def _cleanup_jobs(self) -> Line:
        """Closes outdated lanes in steps, because a deletion of topics may affect thousands."""
        return Line(self._system.pacer, self._system.loop)

    def call_leader(
        self, image: MetadataImage, state: PartitionChanged, message: Message, on_reply: OnReply, timeout_s: float
    ) -> None:
        """Ask once, as ``Lane.call`` does. The reply is ``LaneClosed`` if the actor cannot be reached."""
        self._image = image

        def send(lane: Lane) -> None:
            if state.leader == self._node:
                self._suspicion.call_with_hang_detection(
                    lane, message, on_reply=on_reply, timeout_s=timeout_s, probe=_PROBE
                )
            else:
                lane.call(message, on_reply=on_reply, timeout_s=timeout_s)

        self._pool.run_when_connected(
            Route(state.topic_id, state.partition, state.leader, state.leader_epoch), send, on_reply
        )

    def on_metadata_changed(self, image: MetadataImage) -> None:
        """The image has changed: fail the requests to leaders whose epoch is over."""
        self._image = image
        # A job that has not begun yet will see this image.
        if self._cleanup_jobs.job_count < 2:
            self._cleanup_jobs.add_job(self._close_outdated_lanes())

    def _close_outdated_lanes(self) -> Steps[None]:
        for route in self._pool.active_keys:
            state = self._image.partition(route.topic_id, route.partition)
            if state is None or (state.leader, state.leader_epoch) != (route.leader, route.epoch):
                self._pool.close_when_drained(route, "the partition has a new leader epoch")
            yield None

    def close(self) -> None:
        """Close all lanes."""
        self._pool.close()

    async def _connect(self, route: Route) -> Lane:
        name = self._socket_of(route.topic_id, route.partition)
        if route.leader == self._node:
            lane = await dial_leader(self._system, route, name, self._run_dir)
        elif (broker := self._image.brokers.get(route.leader)) is not None:
            lane = await dial_leader(self._system, route, name, (broker.cluster_host, broker.cluster_port))
        else:
            raise LaneClosed(f"{name} cannot be reached: the partition has no leader")
        lane.requests_max = UNANSWERED_MAX
        return lane
