"""The state of a gateway: the metadata image, and the lanes to the Controller and to this host's partitions."""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from logeion.log.steps import Steps
from logeion.log.view import Descriptors, LogView
from logeion.wire.errors import (
    KafkaStorageError,
    LeaderNotAvailableError,
    NotLeaderOrFollowerError,
    RequestTimedOutError,
    UnknownTopicOrPartitionError,
    for_code,
)

from ..lanes.lane import socket_path
from ..lanes.suspicion import Suspicion
from ..messages import AnyMessage, DescribeLog, FindEpochEnd, FindOffset, Message, Traffic
from ..metadata.image import Key, MetadataImage, MetadataRecord, PartitionChanged, Topic, TopicDeleted
from ..rules.refused_batches import AGE_S, Refusals
from ..runtime.pacer import Line
from ..runtime.system import System
from ..settings.config import parse_address
from ..storage.cold import ColdReads
from .admin.metadata_cache import MetadataCache
from .core.confirmation import Confirmation
from .core.requests import most_named
from .core.rights import Access
from .core.waiters import ANYTHING, Waiters
from .groups.routing import Groups
from .port.load import Load
from .port.quotas import Buckets
from .port.turn_end import TurnEnd
from .records.fetch_sessions import Sessions
from .records.links import Link
from .records.parked_fetches import ParkedFetches
from .records.sources import Sources
from .records.timers import Timers
from .transactions.producer_ids import ProducerIds
from .transactions.routing import Transactions

if TYPE_CHECKING:
    from ..lanes.lane import Lane
    from ..rules.refused_batches import Producer
    from ..settings.config import Config
    from .records.fetch import FetchCall

log: logging.Logger = logging.getLogger(__name__)

# Requests that a healthy partition process answers at once.
PROMPT = (FindOffset, FindEpochEnd, DescribeLog)

# The news of a new leader can overtake the old leader's last answers. A batch without a producer id would then fail,
# and its client would write it again. So a link with such a batch looks so often for the answers before it leaves.
DEPOSED_LOOKS, DEPOSED_LOOK_S = 10, 0.002


class GatewayState:
    """One gateway's state; it is used only in the gateway's asyncio loop."""

    def __init__(
        self,
        *,
        node: int,
        config: Config,
        data_dir: Path,
        loop: asyncio.AbstractEventLoop,
        system: System | None = None,
    ) -> None:
        self.system: System = system or System(loop, config)
        self.node = node
        self.config = config
        self.data_dir = data_dir
        self.loop = loop
        self.image: MetadataImage = MetadataImage(self.config.topic_defaults(), node, indexed=False)
        # The offset in the metadata log up to which ``image`` is applied (exclusive).
        self.applied: int = 0
        # The node that leads the metadata quorum, as far as this node's Controller knows; -1 if there is none.
        self.quorum_leader = -1
        # Grows with every change of the image or of the processes that run here.
        self.changes: int = 0
        # The partitions that were seen to be offline at their last change, and how often one was or ceased to be.
        self._offline: set[Key] = set()
        self._offline_changes = 0
        self.failover_wait_ms: int = config.gateway.failover_wait_ms
        # The epochs of the leaders that run on this host, as Node says.
        self.leaders: dict[Key, int] = {}
        # Has this partition's leader dialled as soon as one runs here; the dialler's.
        self.want: Callable[[Key], None] = lambda key: None
        self.links: dict[Key, Link] = {}
        self.sources: Sources = Sources(self)
        # The ids of deleted topics whose links wait for their end, by the topics' names.
        self._deleted: dict[str, list[str]] = {}
        self._ending = Line(self.system.pacer, loop)
        # Frees large requests and their responses.
        self.freeing: Line = Line(self.system.pacer, loop)
        self.parked_fetches: ParkedFetches[FetchCall] = ParkedFetches()
        self.sessions: Sessions = Sessions(self.system.chance.randrange, largest=most_named(config))
        self.timers: Timers = Timers(self, loop)
        self.turn_end: TurnEnd = TurnEnd(loop)
        self.load: Load = Load()
        # By topic id.
        self.traffic: dict[str, Traffic] = defaultdict(Traffic)
        self.failed_logins: dict[str, int] = {listener.label: 0 for listener in config.listeners.all()}
        # How often a connection has paused for a quota.
        self.throttled: int = 0
        self.cold: ColdReads = ColdReads(self.system)
        self.descriptors: Descriptors = Descriptors(self.system.files, later=loop.call_later)
        self.producer_ids: ProducerIds = ProducerIds()
        self.refusals: Refusals = Refusals()
        self.confirmation: Confirmation = Confirmation(self)
        self._aging: asyncio.TimerHandle | None = None
        self.access: Access | None = (
            Access(config.acls, self.image.security, loop.time) if config.acls.enabled else None
        )
        self.buckets: Buckets = Buckets()
        self.answers: MetadataCache = MetadataCache()
        self.suspicion: Suspicion = Suspicion(loop)
        self.groups: Groups = Groups(self, data_dir / "run")
        self.transactions: Transactions = Transactions(self, data_dir / "run")
        self._controller: Lane | None = None
        self._waiters = Waiters(loop)
        # The offsets of the metadata log that tasks wait for.
        self._awaited: list[int] = []

    def now_ms(self) -> int:
        """The loop's own clock in milliseconds: it never goes back, and says nothing about the time of day."""
        return int(self.loop.time() * 1000)

    @property
    def controller_id(self) -> int:
        """The node to which clients shall send administrative requests: the quorum's leader if they can reach it.

        Otherwise it is this node, because every node passes such requests on.
        """
        leader = self.quorum_leader
        return leader if leader in self.image.brokers and leader not in self.image.fenced else self.node

    @property
    def shown(self) -> tuple[int, int, int]:
        """What Metadata responses depend on: one that was cached while this was the same is still right."""
        return self.image.version, self._offline_changes, self.controller_id

    # What others see ------------------------------------------------------------------------------------------------

    async def wait_applied(self, committed: int, timeout_s: float) -> bool:
        """Wait until the image holds all records below ``committed``; False if that takes longer than ``timeout_s``."""
        if self.applied < committed:
            heapq.heappush(self._awaited, committed)
        return await self._waiters.wait(lambda: None if self.applied >= committed else committed, timeout_s)

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Wait until ``condition`` holds; False if that takes longer than ``timeout_s``.

        The condition is checked after each change of the image or of the processes that run here.
        """
        return await self._waiters.wait(lambda: None if condition() else ANYTHING, timeout_s)

    async def wait_running(self, topic_ids: Iterable[str], timeout_s: float) -> bool:
        """Wait until every leader of these topics that belongs on this node has run; False if that takes too long."""
        coming = [
            (topic_id, partition)
            for topic_id in topic_ids
            if (topic := self.image.topic_by_id(topic_id)) is not None
            for partition in topic.partitions
        ]

        def lacks() -> Key | None:
            while coming and (self.running(*coming[-1]) or self.leader_code(*coming[-1])):
                coming.pop()
            return coming[-1] if coming else None

        return await self._waiters.wait(lacks, timeout_s)

    def changed(self, partitions: Collection[Key] = ()) -> None:
        """Count a change of the image or of the running processes, and wake those that wait for it.

        ``partitions`` are those that have changed in the image, or whose leader's process has.
        """
        self.changes += 1
        subjects: list[Hashable] = [*partitions]
        for key in partitions:
            if self.offline(*key) != (key in self._offline):
                self._offline ^= {key}
                self._offline_changes += 1
        while self._awaited and self._awaited[0] <= self.applied:
            subjects.append(heapq.heappop(self._awaited))
        self._waiters.changed(subjects)

    async def ask_controller(self, message: Message, timeout_s: float) -> AnyMessage:
        """The Controller's answer; waits while the Controller restarts.

        Raises ``RefusedError`` (code, reason), ``LaneClosed`` and ``LaneTimeout`` (then the request may have been
        carried out all the same), and ``RequestTimedOutError`` if no Controller could be reached in the time.
        """
        deadline = self.loop.time() + timeout_s
        while (lane := self._controller) is None:
            # A loop, because the lane may have closed again before this task goes on.
            if not await self.wait_until(lambda: self._controller is not None, max(0.0, deadline - self.loop.time())):
                raise RequestTimedOutError("the controller cannot be reached")
        # The answer may take long (it waits for a commit or for the end of a reassignment). A late one only makes Node
        # ping the Controller, and a healthy Controller answers pings.
        return await self.suspicion.request(lane, message, timeout_s=max(0.05, deadline - self.loop.time()))

    def running(self, topic_id: str, partition: int) -> bool:
        """Whether a leader of the partition runs on this host, as Node says."""
        return (topic_id, partition) in self.leaders

    def offline(self, topic_id: str, partition: int) -> bool:
        """Whether no process leads this partition here and none will start by itself (its disk failed, say)."""
        link = self.links.get((topic_id, partition))
        return link is not None and link.offline is not None

    def leader_code(self, topic_id: str, partition: int) -> int:
        """0 if this host leads the partition, otherwise the Kafka error to answer: 3, 5 or 6."""
        state = self.image.partition(topic_id, partition)
        if state is None:
            return UnknownTopicOrPartitionError.code
        if state.leader == self.node:
            return 0
        return LeaderNotAvailableError.code if state.leader < 0 else NotLeaderOrFollowerError.code

    async def ask_partition(
        self, topic_id: str, partition: int, make: Callable[[int], Message], timeout_s: float
    ) -> AnyMessage:
        """The answer of this host's leader to ``make(leader_epoch)``; waits while the leader is dialled or restarts.

        Raises ``RefusedError``, ``LaneClosed``, ``LaneTimeout``, or a ``KafkaError``: NotLeaderOrFollower,
        UnknownTopicOrPartition, KafkaStorage, RequestTimedOut.
        """
        deadline = self.loop.time() + timeout_s

        def lacks() -> Key | None:
            topic = self.image.topic_by_id(topic_id)
            if topic is None or self.leader_code(topic_id, partition):
                return None
            link = self.link(topic, partition)
            link.need()
            return None if link.lane is not None or link.offline is not None else link.key

        while True:
            if not await self._waiters.wait(lacks, max(0.0, deadline - self.loop.time())):
                raise RequestTimedOutError("the partition's leader does not serve yet")
            code = self.leader_code(topic_id, partition)
            if code:
                raise for_code(code)(f"partition {partition} of topic {topic_id}")
            link = self.links.get((topic_id, partition))
            if link is not None and link.offline is not None:
                raise link.offline
            if link is not None and link.lane is not None:
                break  # otherwise the lane has closed again: wait once more
        message, left = make(link.epoch), max(0.05, deadline - self.loop.time())
        if isinstance(message, PROMPT):
            return await self.suspicion.request(link.lane, message, timeout_s=left)
        return await link.lane.request(message, timeout_s=left)

    async def ask_replica(self, topic_id: str, partition: int, message: Message, timeout_s: float) -> AnyMessage:
        """The answer of this host's follower of the partition. Raises ``OSError`` if none runs, or ``LaneError``."""
        lane = await self.system.dial(socket_path(self.data_dir / "run", f"replica-{topic_id}-{partition}"))
        try:
            return await lane.request(message, timeout_s=max(0.05, timeout_s))
        finally:
            lane.close()

    def advertised(self, local: tuple[str, int]) -> tuple[str, int]:
        """Host and port to tell a client that connected to ``local``: the configured ones, otherwise ``local``."""
        advertise = self.config.listeners.at(local[1]).advertise
        return parse_address(advertise, local[1]) if advertise else local

    # Partitions -----------------------------------------------------------------------------------------------------

    def link(self, topic: Topic, partition: int) -> Link:
        """The link of a partition in the image, created when it is first needed."""
        key = (topic.topic_id, partition)
        found = self.links.get(key)
        if found is None:
            # The open files of an earlier topic of this name must not be taken for the new topic's.
            for deleted in self._deleted.get(topic.name, ()):
                self._end_link((deleted, partition))
            if key in self.links:
                return self.links[key]
            view = LogView(f"{self.data_dir}/{topic.name}-{partition}", descriptors=self.descriptors)
            found = self.links[key] = Link(self, topic.topic_id, partition, view)
        return found

    def led(self, topic: Topic, partition: int) -> Link | None:
        """The link of a partition that this host leads by the image; None if ``leader_code`` has an error for it."""
        link = self.links.get((topic.topic_id, partition))
        if link is None or link.led_at != self.image.version:
            state = self.image.partition(topic.topic_id, partition)
            if state is None or state.leader != self.node:
                return None
            link = self.link(topic, partition)
            link.led_at, link.led_epoch = self.image.version, state.leader_epoch
        return link

    def partition_offline(self, topic_id: str, partition: int, cause: str, code: int) -> None:
        """Node has given this partition up; ``cause`` says why."""
        topic = self.image.topic_by_id(topic_id)
        if topic is None or partition not in topic.partitions:
            return
        error = for_code(code or KafkaStorageError.code)
        self.link(topic, partition).give_up(error(cause))
        self.changed([(topic_id, partition)])

    def _settle(self, link: Link, looks: int = DEPOSED_LOOKS) -> None:
        """Adapt a link to the image, which has a new state of its partition."""
        partition = self.image.partition(*link.key)
        if partition is None or self.links.get(link.key) is not link:
            return
        if partition.leader == self.node:
            link.come_back()
        elif looks and any(part.sender is None for part in link.held_batches.unanswered()):
            self.loop.call_later(DEPOSED_LOOK_S, self._settle, link, looks - 1)
        else:
            link.leave(partition)

    def _end_links(self, deleted: Topic) -> Steps[None]:
        for partition in deleted.partitions:
            self._end_link((deleted.topic_id, partition))
            self.changed([(deleted.topic_id, partition)])
            yield None
        self._deleted[deleted.name].remove(deleted.topic_id)
        if not self._deleted[deleted.name]:
            del self._deleted[deleted.name]

    def _end_link(self, key: Key) -> None:
        link = self.links.pop(key, None)
        if link is not None:
            # The answers start further requests, which may make the link of a new topic of this name.
            link.source.close_files()
            link.give_up(NotLeaderOrFollowerError("the partition is gone"))
            link.source.close_files()

    def forget(self, link: Link) -> None:
        """Remove this link and close its files."""
        if self.links.get(link.key) is link:
            del self.links[link.key]
            link.source.close_files()

    def note_refusal(self, producer: Producer, sequence: int) -> None:
        """Note a refused batch, so that later batches of its producer are refused too."""
        self.refusals.note(producer, sequence)
        if self._aging is None:
            self._aging = self.loop.call_later(AGE_S, self._age)

    def _age(self) -> None:
        self.refusals.grow_older()
        self._aging = self.loop.call_later(AGE_S, self._age) if len(self.refusals) else None

    # Metadata -------------------------------------------------------------------------------------------------------

    def controller_connected(self, lane: Lane | None) -> None:
        """Take the new lane to the Controller, or None if the lane closed."""
        self._controller = lane
        self.changed()

    def apply(self, offset: int, next_offset: int, records: list[MetadataRecord], snapshot: bool) -> None:
        """Apply committed metadata: records that are applied already are skipped, and a snapshot replaces the image."""
        touched: dict[Key, None] = {}
        before: list[Topic] = []
        if snapshot:
            if self.image.goes_back(self.applied, next_offset, records):
                raise ValueError(f"a snapshot of the metadata up to {next_offset}, but {self.applied} is applied")
            # The new image continues the versions of the old one, so that nothing made from the old one seems current.
            touched.update(((state.topic_id, state.partition), None) for state in self.image.partitions())
            before += self.image.topics.values()
            self.image = self.image.restored(())
        elif offset > self.applied:
            raise ValueError(f"metadata from offset {offset} on, but only {self.applied} is applied")
        else:
            records = records[self.applied - offset :]
        for record in records:
            if type(record) is PartitionChanged:
                # Nothing waits for a new partition.
                if self.image.put(record) is not None:
                    touched[record.topic_id, record.partition] = None
                continue
            if type(record) is TopicDeleted and record.topic_id in self.image.topics:
                before.append(self.image.topics[record.topic_id])
            self.image.apply(record)
        deleted = [topic for topic in before if topic.topic_id not in self.image.topics]
        for topic in deleted:
            self.traffic.pop(topic.topic_id, None)
            self._deleted.setdefault(topic.name, []).append(topic.topic_id)
        self.applied = max(self.applied, next_offset)
        if self.access is not None:
            self.access.follow(self.image.security)
        for key in touched:
            link = self.links.get(key)
            if link is not None:
                self._settle(link)
        for topic in deleted:
            self._ending.add(self._end_links(topic))
        self.transactions.lanes.follow(self.image)
        self.changed(touched)

    def close(self) -> None:
        """End timers and threads, and close all files and lanes."""
        self.timers.close()
        self.turn_end.close()
        self._ending.close()
        self.freeing.close()
        if self._aging is not None:
            self._aging.cancel()
        self.suspicion.close()
        self.confirmation.close()
        for link in self.links.values():
            link.close()
        self.groups.close()
        self.transactions.lanes.close()
        self.sources.bell.close()
        self.cold.close()
        self.descriptors.close()
