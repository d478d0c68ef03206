"""An actor's view of the cluster: the metadata image, the leaders that run here, and the lane to the Controller."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Collection, Hashable, Iterable
from functools import partial
from pathlib import Path

from logeion.wire import errors

from ...component import Component
from ...lanes.lane import Lane, socket_path
from ...lanes.metadata_lane import MetadataLane
from ...lanes.suspicion import Suspicion
from ...messages import AnyMessage, Committed, Message
from ...metadata.image import Key, MetadataImage, MetadataRecord, PartitionChanged, Topic, TopicDeleted
from ...settings.addresses import parse_address
from ...settings.config import Config
from ..system import System
from .confirmation import Confirmation
from .limit_reports import LimitReports
from .permissions import Access
from .waiters import ANYTHING, Waiters

# The longest pause between two attempts to dial the Controller. It is short, because clients wait.
CONTROLLER_S = 0.05


class ClusterView(Component):
    """The state that the Gateway, the mirrors, the tiering and the schema registry build on.

    Their small parts, such as the handlers of Kafka's requests, take tasks and timers from this component.
    """

    def __init__(
        self, node: int, config: Config, data_dir: Path, loop: asyncio.AbstractEventLoop, system: System
    ) -> None:
        super().__init__(loop)
        self.node = node
        self.config = config
        self.data_dir = data_dir
        self.system = system
        self.image: MetadataImage = MetadataImage(config.topic_defaults(), node, indexed=False)
        # The offset in the metadata log up to which ``image`` is applied (exclusive).
        self.applied: int = 0
        # The node that leads the metadata quorum, as far as this node's Controller knows; -1 if there is none.
        self.quorum_leader = -1
        # While this node is cut off: the nodes that it cannot reach. Node tells only the Gateways.
        self.cut_off_from: list[int] = []
        # Grows with every change of the image or of the processes that run here.
        self.changes: int = 0
        # The leader epochs of the leaders that run on this host, as Node says. ``image`` comes from the Controller, so
        # its epochs may be older or newer.
        self.leaders: dict[Key, int] = {}
        # Requests a lane to this partition's leader, as soon as one runs here. The Gateway's dialler sets it.
        self.want_leader: Callable[[Key], None] = lambda key: None
        # The partitions that are offline here, and how often that set has changed.
        self._offline: set[Key] = set()
        self._offline_changes = 0
        self.access: Access | None = (
            Access(config.acls, self.image.security, loop.time) if config.acls.enabled else None
        )
        self.confirmation: Confirmation = Confirmation(self)
        # Sends Node a message that has no answer; the Gateway's shell sets it.
        self.tell_node: Callable[[Message], None] = lambda message: None
        # The present lane to Node, for requests; the Gateway's shell sets it.
        self.node_lane: Callable[[], Lane | None] = lambda: None
        self.suspicion: Suspicion = Suspicion(loop, lambda message: self.tell_node(message))
        self.limit_reports: LimitReports = LimitReports(loop, lambda message: self.tell_node(message))
        self.waiters: Waiters = Waiters(loop)
        # The offsets of the metadata log that tasks wait for, as a heap. Each is removed once ``applied`` reaches it.
        self._awaited: list[int] = []
        self._controller: Lane | None = None

    def monotonic_ms(self) -> int:
        """The loop's own clock in milliseconds: it never goes back, and says nothing about the time of day."""
        return int(self.loop.time() * 1000)

    @property
    def controller_id(self) -> int:
        """The node to which clients shall send administrative requests: the quorum's leader if they can reach it.

        Otherwise it is this node, because every node passes such requests on.
        A node that is cut off names one of the other side.
        """
        for node in self.cut_off_from:
            if node in self.image.brokers and node not in self.image.fenced:
                return node
        leader = self.quorum_leader
        return leader if leader in self.image.brokers and leader not in self.image.fenced else self.node

    @property
    def metadata_cache_key(self) -> tuple[int, int, int]:
        """What Metadata responses depend on: one that was cached while this was the same is still valid."""
        return self.image.version, self._offline_changes, self.controller_id

    def advertised_address(self, local: tuple[str, int]) -> tuple[str, int]:
        """Host and port to tell a client that connected to ``local``: the configured ones, otherwise ``local``."""
        advertise = self.config.listeners.listener_at_port(local[1]).advertise
        return parse_address(advertise, local[1]) if advertise else local

    def is_leader_running(self, topic_id: str, partition: int) -> bool:
        """Whether a leader of the partition runs on this host, as Node says."""
        return (topic_id, partition) in self.leaders

    def is_offline(self, topic_id: str, partition: int) -> bool:
        """Whether no process leads this partition here and none will start by itself (its disk failed, say)."""
        return (topic_id, partition) in self._offline

    def set_offline(self, key: Key, offline: bool) -> None:
        """Note whether this partition is offline now."""
        if offline != (key in self._offline):
            self._offline ^= {key}
            self._offline_changes += 1

    def leader_error_code(self, topic_id: str, partition: int) -> int:
        """0 if this host leads the partition, otherwise the Kafka error to answer: 3, 5 or 6."""
        state = self.image.partition(topic_id, partition)
        if state is None:
            return errors.UnknownTopicOrPartitionError.code
        if state.leader == self.node:
            return 0
        return errors.LeaderNotAvailableError.code if state.leader < 0 else errors.NotLeaderOrFollowerError.code

    async def wait_for_metadata_offset(self, committed: int, timeout_s: float) -> bool:
        """Wait until the image holds all records below ``committed``; False if that takes longer than ``timeout_s``."""
        if self.applied < committed:
            heapq.heappush(self._awaited, committed)
        return await self.waiters.wait(lambda: None if self.applied >= committed else committed, timeout_s)

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Wait until ``condition`` holds; False if that takes longer than ``timeout_s``.

        The condition is checked after each change of the image or of the processes that run here.
        """
        return await self.waiters.wait(lambda: None if condition() else ANYTHING, timeout_s)

    async def wait_leaders_running(self, topic_ids: Iterable[str], timeout_s: float) -> bool:
        """Wait until every leader of these topics that belongs on this node has run; False if that takes too long."""
        coming = [
            (topic_id, partition)
            for topic_id in topic_ids
            if (topic := self.image.topic_by_id(topic_id)) is not None
            for partition in topic.partitions
        ]

        def next_missing_leader() -> Key | None:
            while coming and (self.is_leader_running(*coming[-1]) or self.leader_error_code(*coming[-1])):
                coming.pop()
            return coming[-1] if coming else None

        return await self.waiters.wait(next_missing_leader, timeout_s)

    def notify_changed(self, partitions: Collection[Key] = ()) -> None:
        """Count a change of the image or of the running processes, and wake those that wait for it.

        ``partitions`` are those that have changed in the image, or whose leader's process has.
        """
        self.changes += 1
        subjects: list[Hashable] = [*partitions]
        while self._awaited and self._awaited[0] <= self.applied:
            subjects.append(heapq.heappop(self._awaited))
        self.waiters.notify_changed(subjects)

    def follow_metadata(self, run_dir: Path, on_applied: Callable[[Committed], None]) -> MetadataLane:
        """Keep this view current, in a process that is no Gateway. ``on_applied`` runs before the waiters."""

        def on_committed(message: Committed) -> None:
            self.apply_metadata_records(message.offset, message.next_offset, message.records, message.snapshot)
            on_applied(message)
            self.notify_changed()

        return self.subscribe_to_metadata(run_dir, on_committed, lambda: self.applied)

    def subscribe_to_metadata(
        self, run_dir: Path, take: Callable[[Committed], None], applied: Callable[[], int], *, packed: bool = False
    ) -> MetadataLane:
        """Keep this view's lane to the Controller. ``take`` must apply the records; see ``MetadataLane``."""

        def on_committed(message: Committed) -> None:
            if message.lane_lost:
                self.confirmation.end_lease()
            else:
                take(message)

        return MetadataLane(
            self.loop,
            partial(self.system.dial, socket_path(run_dir, "controller")),
            image=lambda: self.image,
            applied=applied,
            take=on_committed,
            on_open=self.set_controller_lane,
            on_closed=partial(self.set_controller_lane, None),
            longest_s=CONTROLLER_S,
            packed=packed,
        )

    def set_controller_lane(self, lane: Lane | None) -> None:
        """Take the new lane to the Controller, or None if the lane closed."""
        self._controller = lane
        if lane is None:
            self.confirmation.end_lease()
        self.notify_changed()

    async def call_controller(self, message: Message, timeout_s: float) -> AnyMessage:
        """The Controller's answer; waits while the Controller restarts.

        Raises ``RefusedError`` (code, reason), ``LaneClosed`` and ``LaneTimeout`` (then the request may have been
        carried out all the same), and ``RequestTimedOutError`` if no Controller could be reached in the time.
        """
        deadline = self.loop.time() + timeout_s
        while (lane := self._controller) is None:
            # A loop, because the lane may have closed again before this task goes on.
            if not await self.wait_until(lambda: self._controller is not None, max(0.0, deadline - self.loop.time())):
                raise errors.RequestTimedOutError("the controller cannot be reached")
        # The answer may take long (it waits for a commit or for the end of a reassignment). A late one only makes Node
        # ping the Controller, and a healthy Controller answers pings.
        return await self.suspicion.request_with_hang_detection(
            lane, message, timeout_s=max(0.05, deadline - self.loop.time())
        )

    async def call_local_follower(
        self, topic_id: str, partition: int, message: Message, timeout_s: float
    ) -> AnyMessage:
        """The answer of this host's follower of the partition. Raises ``OSError`` if none runs, or ``LaneError``."""
        lane = await self.system.dial(socket_path(self.data_dir / "run", f"replica-{topic_id}-{partition}"))
        try:
            return await lane.request(message, timeout_s=max(0.05, timeout_s))
        finally:
            lane.close()

    def apply_metadata_records(
        self, offset: int, next_offset: int, records: list[MetadataRecord], snapshot: bool
    ) -> tuple[Collection[Key], list[Topic]]:
        """Apply committed metadata: records that are applied already are skipped, and a snapshot replaces the image.

        Returns the partitions that have changed, and the deleted topics.
        """
        touched: dict[Key, None] = {}
        before: list[Topic] = []
        if snapshot:
            if self.image.is_stale_snapshot(self.applied, next_offset, records):
                raise ValueError(f"a snapshot of the metadata up to {next_offset}, but {self.applied} is applied")
            # The new image continues the versions of the old one, so that nothing made from the old one seems current.
            touched.update(((state.topic_id, state.partition), None) for state in self.image.partitions())
            before += self.image.topics.values()
            self.image = self.image.build_from_snapshot(())
        elif offset > self.applied:
            raise ValueError(f"metadata from offset {offset} on, but only {self.applied} is applied")
        else:
            records = records[self.applied - offset :]
        for record in records:
            if type(record) is PartitionChanged:
                # Nothing waits for a new partition.
                if self.image.put_partition(record) is not None:
                    touched[record.topic_id, record.partition] = None
                continue
            if type(record) is TopicDeleted and record.topic_id in self.image.topics:
                before.append(self.image.topics[record.topic_id])
            self.image.apply(record)
        self.applied = max(self.applied, next_offset)
        if self.access is not None:
            self.access.update_acls(self.image.security)
        return touched, [topic for topic in before if topic.topic_id not in self.image.topics]

    def close(self) -> None:
        """Cancel the tasks, and stop monitoring requests for late replies."""
        self.suspicion.close()
        self.cancel_tasks()
