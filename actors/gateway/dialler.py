"""The lanes that a gateway dials: to the Controller, whose metadata log it follows, and to this host's leaders.

A leader is dialled when a link first needs it (``want_leader``): an unused partition costs no lane.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

from logeion.log.steps import Steps

from .. import messages as m
from ..lanes.kept_lane import raise_errors, reach
from ..lanes.lane import Lane, socket_path
from ..lanes.metadata_lane import MetadataLane, records_of
from ..lanes.stream import Frame
from ..metadata.image import Key, MetadataRecord, PartitionChanged
from ..metadata.security import SecurityRecord
from ..runtime.pacer import Line
from .core.requests import PIECE
from .state import GatewayState

# The longest pauses between two attempts to dial. The one for the Controller is short, because clients wait for it; for
# a partition, Node says when its leader runs.
CONTROLLER_S, PARTITION_S = 0.05, 1.0


class Dialler:
    """Opens these lanes. Node's messages (``node_said``) tell which leaders run and can be dialled."""

    def __init__(
        self, gateway: GatewayState, run_dir: Path, tell_node: Callable[[m.Message], None] = lambda message: None
    ) -> None:
        self._tell_node = tell_node
        self._gateway = gateway
        self._cluster = cluster = gateway.cluster
        self._partitions = gateway.partitions
        self._run_dir = run_dir
        self._loop: asyncio.AbstractEventLoop = cluster.loop
        # The epochs of the leaders that run according to Node, and the open lanes to some of them.
        self._running: dict[Key, int] = cluster.leaders
        self._lanes: dict[Key, Lane] = {}
        self._keys: dict[Lane, Key] = {}
        self._dialling: dict[Key, asyncio.Task[None]] = {}
        # The partitions whose link waits for a lane.
        self._wanted: dict[Key, None] = {}
        cluster.want_leader = self._want
        self._controller: MetadataLane | None = None
        self._closed = False
        # The metadata up to this offset is applied, or waits in the line.
        self._heard = 0
        self._line = Line(cluster.system.pacer, cluster.loop)

    def start(self) -> None:
        """Dial the Controller; partitions follow when Node names them."""
        cluster = self._cluster
        self._controller = MetadataLane(
            self._loop,
            partial(cluster.system.dial, socket_path(self._run_dir, "controller")),
            image=lambda: cluster.image,
            applied=lambda: max(cluster.applied, self._heard),
            take=self._take,
            on_open=cluster.controller_connected,
            on_closed=lambda: cluster.controller_connected(None),
            longest_s=CONTROLLER_S,
            packed=True,
        )

    def close(self) -> None:
        """Stop dialling."""
        self._closed = True
        self._line.close()
        if self._controller is not None:
            self._controller.close()
        for task in list(self._dialling.values()):
            task.cancel()

    def _take(self, message: m.Committed) -> None:
        self._heard = max(self._heard, message.next_offset)
        self._line.keep_up(self._apply(message))

    def _apply(self, message: m.Committed) -> Steps[None]:
        """Clients must never see a part of a topic. So topics are prepared in steps, but applied at once.

        Many ACLs, users or quotas are applied in steps.
        """
        cluster = self._cluster
        records: list[MetadataRecord] = []
        for record in records_of(message):
            if type(record) is PartitionChanged:
                cluster.image.share_lists(record)
            records.append(record)
            if not len(records) % PIECE:
                yield None
        cluster.quorum_leader = message.leader
        offset, done = message.offset, 0
        for cut in () if message.snapshot else range(PIECE, len(records), PIECE):
            if isinstance(records[cut], SecurityRecord):
                self._gateway.apply(offset + done, offset + cut, records[done:cut], False)
                done = cut
                yield None
        self._gateway.apply(offset + done, message.next_offset, records[done:], message.snapshot)
        for key in list(self._wanted):
            self._dial(key)

    # Partitions -----------------------------------------------------------------------------------------------------

    def node_said(self, message: m.AnyMessage) -> None:
        """Handle Node's PartitionRunning or PartitionStopped."""
        if isinstance(message, m.PartitionRunning):
            key = (message.topic_id, message.partition)
            epoch = self._running[key] = max(message.epoch, self._running.get(key, -1))
            # An attempt that is under way may pause for long: the leader that Node names runs now.
            self._give_up(key)
            link, lane = self._partitions.links.get(key), self._lanes.get(key)
            if link is not None:
                link.runs(epoch)
            if lane is not None and lane.peer is not None and (lane.peer.epoch or 0) < epoch:
                # The link then wants a lane to the new leader, if something waits for it.
                lane.retire("a newer leader serves")
            self._dial(key)
            self._partitions.changed([key])
        elif isinstance(message, m.PartitionStopped):
            key = (message.topic_id, message.partition)
            if self._running.get(key, -1) <= message.epoch:
                self._running.pop(key, None)
                self._give_up(key)
                link = self._partitions.links.get(key)
                if link is not None:
                    link.source.unreachable()
                if key in self._wanted:
                    self._hurry(key)
            if message.cause:
                self._partitions.partition_offline(*key, message.cause, message.code)

    def _want(self, key: Key) -> None:
        """Open a lane to this partition's leader as soon as one runs here."""
        if key not in self._lanes and not self._closed:
            if key not in self._wanted and key not in self._running:
                self._hurry(key)
            self._wanted[key] = None
            self._dial(key)

    def _hurry(self, key: Key) -> None:
        self._tell_node(m.PartitionWanted(topic_id=key[0], partition=key[1]))

    def _dial(self, key: Key) -> None:
        """Dial this partition's leader, if its link waits for a lane, a leader runs, and the image places it here."""
        if key not in self._wanted or key not in self._running or key in self._dialling:
            return
        if key not in self._partitions.links:
            del self._wanted[key]
            return
        if self._cluster.leader_code(*key):
            return
        task = self._dialling[key] = self._loop.create_task(self._reach(key))
        task.add_done_callback(raise_errors)

    def _give_up(self, key: Key) -> None:
        """End the attempt to reach this partition's leader, if one is under way."""
        task = self._dialling.pop(key, None)
        if task is not None:
            task.cancel()

    async def _reach(self, key: Key) -> None:
        """Dial until the leader that Node named answers."""
        path = socket_path(self._run_dir, m.leader_socket(*key))
        dial = partial(
            self._cluster.system.dial,
            path,
            on_message=self._on_partition_message,
            on_closed=self._on_partition_closed,
        )
        lane = await reach(dial, partial(self._is_leader, key), longest_s=PARTITION_S)
        del self._dialling[key]
        topic = self._cluster.image.topic_by_id(key[0])
        assert lane.peer is not None and lane.peer.epoch is not None and topic is not None
        self._lanes[key] = lane
        self._wanted.pop(key, None)
        self._keys[lane] = key
        self._partitions.link(topic, key[1]).connected(lane, lane.peer.epoch)
        self._partitions.changed([key])

    def _is_leader(self, key: Key, lane: Lane) -> bool:
        """Whether the process at the other end leads this partition, as Node and the metadata log say."""
        peer = lane.peer
        assert peer is not None
        if self._cluster.image.topic_by_id(key[0]) is None or self._cluster.leader_code(*key):
            return False
        same = (peer.topic_id, peer.partition) == key
        return same and peer.epoch is not None and peer.epoch >= self._running.get(key, -1)

    def _on_partition_closed(self, lane: Lane, reason: str) -> None:
        key = self._keys.pop(lane, None)
        if key is None:
            return
        if self._lanes.get(key) is lane:
            del self._lanes[key]
        link = self._partitions.links.get(key)
        if link is not None:
            link.disconnected(lane)

    def _on_partition_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        key = self._keys.get(lane)
        link = self._partitions.links.get(key) if key is not None else None
        if link is None or link.lane is not lane:
            return
        if isinstance(message, m.Advanced):
            link.source.learn(message)
        elif isinstance(message, m.WatchEnded):
            link.source.unsubscribed()
        elif isinstance(message, m.VerifyTransaction):
            link.verify(lane, request, message)
        elif isinstance(message, m.HoldAppends):
            link.hold(request)
        elif isinstance(message, m.ResumeAppends):
            link.resume()
