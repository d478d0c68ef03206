"""The partitions that this host leads, as a gateway sees them: their links, and the requests that wait for them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import final

from logeion.log.reading.view import LogView
from logeion.log.steps import Steps
from logeion.wire.buffers import Buffer
from logeion.wire.errors import KafkaStorageError, NotLeaderOrFollowerError, RequestTimedOutError, for_code

from ...deadlines import Deadlines
from ...messages import AnyMessage, DescribeLog, FindEpochEnd, FindOffset, Message
from ...metadata.image import Key, Topic
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.loop.pacer import Line
from ...storage.cold import ColdReads
from ...storage.planned_moves import HANDOVER_S
from ..core.requests import max_items_per_request
from ..port.turn_end import TurnEnd
from ..transactions.routing import Transactions
from .fetch_gaps import FetchGaps
from .fetch_sessions import Sessions
from .follower_reads import FollowerReads
from .links import Link
from .loaded_fetches import LoadedFetches
from .produce_call import Outcomes
from .sources import Sources
from .timers import Timers
from .traffic import Counters
from .wait_lists import WaitingFetch

# Requests that a healthy partition process answers at once.
PROMPT = (FindOffset, FindEpochEnd, DescribeLog)

# The news of a new leader overtakes the old leader's last answers. A batch without a producer id would then fail, and
# its client would write it again. So a link with such a batch waits for the handover. The first pause is this long, and
# each further one is twice as long.
DEPOSED_PAUSE_S = 0.002


@final
class Route:
    """What each Produce and Fetch needs of a topic. ``led`` has the links in use that this host leads."""

    def __init__(self, topic: Topic, traffic: Counters) -> None:
        self.topic: Topic = topic
        self.name: str = topic.name
        self.internal: bool = topic.internal
        self.traffic: Counters = traffic
        self.led: dict[int, Link] = {}


class Partitions:
    """The part of the gateway's state for Produce, Fetch and the other requests to partitions."""

    def __init__(self, cluster: ClusterView, transactions: Transactions, turn_end: TurnEnd) -> None:
        loop, system = cluster.loop, cluster.system
        self.cluster = cluster
        self.transactions = transactions
        self.turn_end = turn_end
        self.failover_wait_ms: int = cluster.config.gateway.failover_wait_ms
        self.links: dict[Key, Link] = {}
        self.sources: Sources = Sources(cluster)
        self.follower_reads: FollowerReads = FollowerReads(self.sources)
        # The ids of deleted topics whose links wait for their end, by the topics' names.
        self._deleted: dict[str, list[str]] = {}
        self._ending = Line(system.pacer, loop)
        self.parked_fetches: Deadlines[WaitingFetch] = Deadlines(lambda fetch: fetch.deadline_ms)
        self.sessions: Sessions = Sessions(system.chance.randrange, largest=max_items_per_request(cluster.config))
        self.timers: Timers = Timers(cluster, self.parked_fetches)
        # By topic id.
        self.traffic: dict[str, Counters] = defaultdict(Counters)
        self.gaps: FetchGaps = FetchGaps()
        self.cold: ColdReads = ColdReads(system)
        self.loaded: LoadedFetches = LoadedFetches(cluster, self.cold)
        self.outcomes: Outcomes = Outcomes(cluster)
        # The routes by their topics' ids and names, for one version of the image.
        self._by_id: dict[str, Route] = {}
        self._by_name: dict[str, Route] = {}
        self._routes_version = -1

    def on_metadata_changed(self, touched: Collection[Key], deleted: Collection[Topic]) -> None:
        """Adapt the links to the image, in which these partitions have changed and these topics are gone."""
        for topic in deleted:
            self.traffic.pop(topic.topic_id, None)
            self.outcomes.producers.forget_topic(topic.topic_id)
            self._deleted.setdefault(topic.name, []).append(topic.topic_id)
        self.follower_reads.on_partitions_changed(touched)
        for key in touched:
            link = self.links.get(key)
            if link is not None:
                self._sync_link_with_metadata(link)
        for topic in deleted:
            self._ending.add_job(self._close_deleted_topic_links(topic))

    def notify_changed(self, keys: Collection[Key]) -> None:
        """These partitions have changed in the image, or their leaders' processes have: tell the cluster's view."""
        for key in keys:
            link = self.links.get(key)
            self.cluster.set_offline(key, link is not None and link.offline is not None)
        self.cluster.notify_changed(keys)

    def get_or_create_link(self, topic: Topic, partition: int) -> Link:
        """The link of a partition in the image, created when it is first needed."""
        key = (topic.topic_id, partition)
        found = self.links.get(key)
        if found is None:
            # The open files of an earlier topic of this name must not be taken for the new topic's.
            for deleted in self._deleted.get(topic.name, ()):
                self._close_link((deleted, partition))
            if key in self.links:
                return self.links[key]
            view = LogView(f"{self.cluster.data_dir}/{topic.name}-{partition}", descriptors=self.sources.descriptors)
            found = self.links[key] = Link(key, view, self.sources, self.timers, self._remove_link)
        return found

    def topic_route(self, name: str, by_id: bool) -> Route | None:
        """The route of the topic with this id or name; None without such a topic. It holds until the next ``await``."""
        image = self.cluster.image
        if image.version != self._routes_version:
            self._by_id, self._by_name, self._routes_version = {}, {}, image.version
        routes = self._by_id if by_id else self._by_name
        route = routes.get(name)
        if route is None and (topic := image.topics.get(name) if by_id else image.topic(name)) is not None:
            route = routes[name] = Route(topic, self.traffic[topic.topic_id])
        return route

    def refresh_route(self, route: Route | None) -> Route | None:
        """The same topic's route after an ``await``. That of a deleted topic leads to no link."""
        if route is None:
            return None
        return self.topic_route(route.topic.topic_id, True) or Route(route.topic, route.traffic)

    def link_if_leader(self, route: Route, partition: int) -> Link | None:
        """The link of a partition that this host leads by the image; None if ``leader_error_code`` has an error."""
        link = route.led.get(partition)
        if link is None:
            state = self.cluster.image.partition(route.topic.topic_id, partition)
            if state is None or state.leader != self.cluster.node:
                return None
            link = route.led[partition] = self.get_or_create_link(route.topic, partition)
            link.led_epoch = state.leader_epoch
        return link

    async def call_partition_leader(
        self,
        topic_id: str,
        partition: int,
        make: Callable[[int], Message],
        timeout_s: float,
        payload: Sequence[Buffer] = (),
    ) -> AnyMessage:
        """The answer of this host's leader to ``make(leader_epoch)``; waits while the leader is dialled or restarts.

        Raises ``RefusedError``, ``LaneClosed``, ``LaneTimeout``, or a ``KafkaError``: NotLeaderOrFollower,
        UnknownTopicOrPartition, KafkaStorage, RequestTimedOut.
        """
        deadline = self.cluster.loop.time() + timeout_s

        def partition_awaiting_lane() -> Key | None:
            topic = self.cluster.image.topic_by_id(topic_id)
            if topic is None or self.cluster.leader_error_code(topic_id, partition):
                return None
            link = self.get_or_create_link(topic, partition)
            link.ensure_connecting()
            return None if link.lane is not None or link.offline is not None else link.key

        while True:
            if not await self.cluster.waiters.wait(
                partition_awaiting_lane, max(0.0, deadline - self.cluster.loop.time())
            ):
                raise RequestTimedOutError("the partition's leader does not serve yet")
            code = self.cluster.leader_error_code(topic_id, partition)
            if code:
                raise for_code(code)(f"partition {partition} of topic {topic_id}")
            link = self.links.get((topic_id, partition))
            if link is not None and link.offline is not None:
                raise link.offline.with_traceback(None)  # the traceback would grow with each request
            if link is not None and link.lane is not None:
                break  # otherwise the lane has closed again: wait once more
        message, left = make(link.epoch), max(0.05, deadline - self.cluster.loop.time())
        if isinstance(message, PROMPT):
            return await self.cluster.suspicion.request_with_hang_detection(link.lane, message, timeout_s=left)
        return await link.lane.request(message, payload, timeout_s=left)

    def on_partition_offline(self, topic_id: str, partition: int, cause: str, code: int) -> None:
        """Node has given this partition up; ``cause`` says why."""
        topic = self.cluster.image.topic_by_id(topic_id)
        if topic is None or partition not in topic.partitions:
            return
        error = for_code(code or KafkaStorageError.code)
        self.get_or_create_link(topic, partition).mark_offline(error(cause))
        self.notify_changed([(topic_id, partition)])

    def _sync_link_with_metadata(self, link: Link, pause_s: float = DEPOSED_PAUSE_S) -> None:
        """Adapt a link to the image, which has a new state of its partition."""
        partition = self.cluster.image.partition(*link.key)
        if partition is None or self.links.get(link.key) is not link:
            return
        if partition.leader == self.cluster.node:
            link.on_leadership_regained()
        elif pause_s < HANDOVER_S and any(part.producer_id < 0 for part in link.held_batches.in_flight_batches()):
            self.cluster.start_timer(pause_s, self._sync_link_with_metadata, link, 2 * pause_s)
        else:
            link.on_leadership_lost(partition)

    def _close_deleted_topic_links(self, deleted: Topic) -> Steps[None]:
        for partition in deleted.partitions:
            self._close_link((deleted.topic_id, partition))
            self.notify_changed([(deleted.topic_id, partition)])
            yield None
        self._deleted[deleted.name].remove(deleted.topic_id)
        if not self._deleted[deleted.name]:
            del self._deleted[deleted.name]

    def _close_link(self, key: Key) -> None:
        link = self.links.pop(key, None)
        if link is not None:
            self._routes_version = -1
            # The answers start further requests, which may make the link of a new topic of this name.
            link.source.close_files()
            link.mark_offline(NotLeaderOrFollowerError("the partition is gone"))
            link.source.close_files()

    def _remove_link(self, link: Link) -> None:
        """Remove this link and close its files."""
        if self.links.get(link.key) is link:
            del self.links[link.key]
            self._routes_version = -1
            link.source.close_files()

    def close(self) -> None:
        """End timers and threads, and close all links and files."""
        self.timers.close()
        self._ending.close()
        self.outcomes.close()
        self.follower_reads.close()
        for link in self.links.values():
            link.close()
        self.sources.bell.close()
        self.sources.remote.close()
        self.cold.close()
        self.sources.descriptors.close()
