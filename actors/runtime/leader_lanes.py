"""Requests to the leaders of partitions, or to the actors beside these leaders, on this host and on others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import cached_property, partial
from pathlib import Path

from logeion.log.steps import Steps

from ..lanes.calls import QUEUED_MAX
from ..lanes.kept_lane import raise_errors
from ..lanes.lane import Lane, LaneBusy, LaneClosed, LaneError, OnReply, socket_path
from ..lanes.suspicion import Suspicion
from ..messages import AnyMessage, Message, Ping
from ..metadata.image import Key, MetadataImage, PartitionChanged
from .pacer import Line
from .system import System

DIAL_S = 2.0
# Requests may wait at the peer, and must not hold up the requests behind them.
UNANSWERED_MAX = 50_000
_PROBE = Ping()


class _Route:
    """The lane for one leader epoch, and the requests that wait while the lane is dialled."""

    def __init__(self, state: PartitionChanged) -> None:
        self.leader, self.epoch = state.leader, state.leader_epoch
        self.lane: Lane | None = None
        self.dialling: asyncio.Task[None] | None = None
        self.waiting: list[tuple[Message, OnReply, float]] = []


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
        self._routes: dict[Key, _Route] = {}
        self._image: MetadataImage

    @cached_property
    def _following(self) -> Line:
        return Line(self._system.pacer, self._system.loop)

    @cached_property
    def _retiring(self) -> Line:
        """The deletion of topics may end thousands of lanes."""
        return Line(self._system.pacer, self._system.loop)

    def call(
        self, image: MetadataImage, state: PartitionChanged, message: Message, on_reply: OnReply, timeout_s: float
    ) -> None:
        """Ask once, as ``Lane.call`` does. The reply is ``LaneClosed`` if the actor cannot be reached."""
        key = (state.topic_id, state.partition)
        route = self._routes.get(key)
        if route is None or (route.lane is not None and route.lane.closed):
            route = self._routes[key] = _Route(state)
            route.dialling = self._system.loop.create_task(self._connect(image, key, route))
            route.dialling.add_done_callback(raise_errors)
        if route.lane is not None:
            self._send(route, route.lane, message, on_reply, timeout_s)
        elif len(route.waiting) < QUEUED_MAX:
            route.waiting.append((message, on_reply, timeout_s))
        else:
            self._system.loop.call_soon(on_reply, LaneBusy(f"{QUEUED_MAX} requests wait"))

    def follow(self, image: MetadataImage) -> None:
        """The image has changed: fail the requests to leaders whose epoch is over."""
        self._image = image
        # A job that has not begun yet will see this image.
        if self._following.jobs < 2:
            self._following.add(self._drop_outdated())

    def _drop_outdated(self) -> Steps[None]:
        for key in list(self._routes):
            route, state = self._routes.get(key), self._image.partition(*key)
            if route and (state is None or (state.leader, state.leader_epoch) != (route.leader, route.epoch)):
                self._drop(key, "the partition has a new leader epoch")
            yield None

    def close(self) -> None:
        """Close all lanes."""
        for key, route in list(self._routes.items()):
            self._drop(key, "closed here")
            if route.lane is not None:
                route.lane.close()

    def _send(self, route: _Route, lane: Lane, message: Message, on_reply: OnReply, timeout_s: float) -> None:
        if route.leader != self._node:
            lane.call(message, on_reply=on_reply, timeout_s=timeout_s)
            return
        number = self._suspicion.begin(lane, _PROBE)

        def answered(reply: AnyMessage | LaneError) -> None:
            self._suspicion.end(number)
            on_reply(reply)

        lane.call(message, on_reply=answered, timeout_s=timeout_s)

    async def _connect(self, image: MetadataImage, key: Key, route: _Route) -> None:
        name = self._socket_of(*key)
        try:
            async with asyncio.timeout(DIAL_S):
                route.lane = await self._dial(image, route.leader, name)
        except (OSError, LaneError) as error:
            reason = f"{name} on node {route.leader} cannot be reached: {error}"
        else:
            reason = f"{name} does not have the leader epoch {route.epoch}"
        lane, route.dialling = route.lane, None
        if lane is not None and lane.peer is not None and lane.peer.epoch == route.epoch:
            lane.requests_max = UNANSWERED_MAX
            waiting, route.waiting = route.waiting, []
            for request in waiting:
                self._send(route, lane, *request)
        elif self._routes.get(key) is route:
            self._drop(key, reason)

    async def _dial(self, image: MetadataImage, node: int, name: str) -> Lane:
        if node == self._node:
            return await self._system.dial(socket_path(self._run_dir, name))
        broker = image.brokers.get(node)
        if broker is None:
            raise LaneClosed("the partition has no leader")
        return await self._system.dial_host(broker.cluster_host, broker.cluster_port, name)

    def _drop(self, key: Key, reason: str) -> None:
        route = self._routes.pop(key)
        if route.dialling is not None:
            route.dialling.cancel()
        if route.lane is not None:
            self._retiring.call(partial(route.lane.retire, reason))
        for _, on_reply, _ in route.waiting:
            self._system.loop.call_soon(on_reply, LaneClosed(reason))
        route.waiting.clear()
