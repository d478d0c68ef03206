"""The lanes that a gateway dials: to the Controller, whose metadata log it follows, and to this host's leaders.

A leader is dialled when a link first needs it (``want_leader``): an unused partition costs no lane.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

from logeion.log.steps import Steps

from .. import messages as m
from ..lanes.kept_lane import dial_until_accepted
from ..lanes.lane import Lane
from ..lanes.metadata_lane import MetadataLane, iter_commit_records
from ..lanes.pool import LanePool
from ..lanes.stream import Frame
from ..metadata.image import Key, MetadataRecord, PartitionChanged
from ..metadata.security import SecurityRecord
from ..runtime.cluster.leader_lanes import Route, dial_leader
from ..runtime.loop.pacer import Line
from .core.requests import PIECE
from .state import GatewayState

# The longest pause between two attempts to dial. It may be long, because Node says when a leader runs.
LONGEST_S = 1.0


class Dialler:
    """Opens these lanes. Node's messages (``on_node_message``) tell which leaders run and can be dialled."""

    def __init__(self, gateway: GatewayState, run_dir: Path) -> None:
        self._gateway = gateway
        self._cluster = cluster = gateway.cluster
        self._partitions = gateway.partitions
        self._run_dir = run_dir
        # The epochs of the leaders that run according to Node.
        self._running: dict[Key, int] = cluster.leaders
        self._pool: LanePool[Key] = LanePool(
            cluster.loop, self._dial_until_connected, on_open=self._opened, on_closed=self._on_lane_closed
        )
        # The partitions whose link waits for a lane.
        self._wanted: dict[Key, None] = {}
        cluster.want_leader = self._request_leader_lane
        self._controller: MetadataLane | None = None
        # The metadata up to this offset is applied, or waits in the line.
        self._heard = 0
        self._line = Line(cluster.system.pacer, cluster.loop)

    def start(self) -> None:
        """Dial the Controller; partitions follow when Node names them."""
        cluster = self._cluster
        self._controller = cluster.subscribe_to_metadata(
            self._run_dir, self._on_metadata_commit, lambda: max(cluster.applied, self._heard), packed=True
        )

    def close(self) -> None:
        """Stop dialling."""
        self._cluster.want_leader = lambda key: None
        self._line.close()
        if self._controller is not None:
            self._controller.close()
        self._pool.close()

    def _on_metadata_commit(self, message: m.Committed) -> None:
        self._heard = max(self._heard, message.next_offset)
        self._line.add_with_backpressure(self._apply_metadata_commit(message))

    def _apply_metadata_commit(self, message: m.Committed) -> Steps[None]:
        """Clients must never see a part of a topic. So topics are prepared in steps, but applied at once.

        Many ACLs, users or quotas are applied in steps.
        """
        cluster = self._cluster
        records: list[MetadataRecord] = []
        for record in iter_commit_records(message):
            if type(record) is PartitionChanged:
                cluster.image.intern_replica_lists(record)
            records.append(record)
            if not len(records) % PIECE:
                yield None
        cluster.quorum_leader = message.leader
        offset, done = message.offset, 0
        for cut in () if message.snapshot else range(PIECE, len(records), PIECE):
            if isinstance(records[cut], SecurityRecord):
                self._gateway.apply_metadata(offset + done, offset + cut, records[done:cut], False)
                done = cut
                yield None
        self._gateway.apply_metadata(offset + done, message.next_offset, records[done:], message.snapshot)
        for key in list(self._wanted):
            self._dial_leader_if_ready(key)

    # Partitions -----------------------------------------------------------------------------------------------------

    def on_node_message(self, message: m.AnyMessage) -> None:
        """Handle Node's PartitionRunning or PartitionStopped."""
        if isinstance(message, m.PartitionRunning):
            key = (message.topic_id, message.partition)
            epoch = self._running[key] = max(message.epoch, self._running.get(key, -1))
            # An attempt that is under way may pause for long: the leader that Node names runs now.
            self._pool.cancel_dial(key, "Node has named a leader")
            link, lane = self._partitions.links.get(key), self._pool.get(key)
            if link is not None:
                link.on_leader_running(epoch)
            if lane is not None and lane.peer is not None and (lane.peer.epoch or 0) < epoch:
                # The link then wants a lane to the new leader, if something waits for it.
                lane.close_when_drained("a newer leader serves")
            self._dial_leader_if_ready(key)
            self._partitions.notify_changed([key])
        elif isinstance(message, m.PartitionStopped):
            key = (message.topic_id, message.partition)
            if self._running.get(key, -1) <= message.epoch:
                self._running.pop(key, None)
                self._pool.cancel_dial(key, "the leader has stopped")
                link = self._partitions.links.get(key)
                if link is not None:
                    link.source.on_leader_unreachable()
                if key in self._wanted:
                    self._request_partition_start(key)
            if message.cause:
                self._partitions.on_partition_offline(*key, message.cause, message.code)

    def _request_leader_lane(self, key: Key) -> None:
        """Open a lane to this partition's leader as soon as one runs here."""
        if self._pool.get(key) is None:
            if key not in self._wanted and key not in self._running:
                self._request_partition_start(key)
            self._wanted[key] = None
            self._dial_leader_if_ready(key)

    def _request_partition_start(self, key: Key) -> None:
        self._cluster.tell_node(m.PartitionWanted(topic_id=key[0], partition=key[1]))

    def _dial_leader_if_ready(self, key: Key) -> None:
        """Dial this partition's leader, if its link waits for a lane, a leader runs, and the image places it here."""
        if key not in self._wanted or key not in self._running:
            return
        if key not in self._partitions.links:
            del self._wanted[key]
        elif not self._cluster.leader_error_code(*key):
            self._pool.get_or_start_dial(key)

    async def _dial_until_connected(self, key: Key) -> Lane:
        """Dial until the leader that Node named answers, and the metadata log places it here."""
        cluster = self._cluster
        route, name = Route(*key, cluster.node, self._running[key]), m.leader_socket_name(*key)
        dial = partial(
            dial_leader, cluster.system, route, name, self._run_dir, _drop_early_message, or_later=True, timeout_s=None
        )
        return await dial_until_accepted(dial, lambda lane: not cluster.leader_error_code(*key), longest_s=LONGEST_S)

    def _opened(self, key: Key, lane: Lane) -> None:
        topic = self._cluster.image.topic_by_id(key[0])
        assert lane.peer is not None and lane.peer.epoch is not None and topic is not None
        self._wanted.pop(key, None)
        self._partitions.get_or_create_link(topic, key[1]).on_connected(lane, lane.peer.epoch)
        self._partitions.notify_changed([key])

    def _on_lane_closed(self, key: Key) -> None:
        link = self._partitions.links.get(key)
        if link is not None and link.lane is not None:
            link.on_disconnected(link.lane)


def _drop_early_message(lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
    """Drop what a leader says before its link has the lane."""
