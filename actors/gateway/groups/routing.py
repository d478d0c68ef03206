"""The gateway's requests about consumer groups, to the group's Coordinator or to the group index.

Node starts a Coordinator when a gateway asks for it, so the first request waits for the start, within limits. Requests
that were under way when a Coordinator ended are answered NOT_COORDINATOR at once. Reading needs no Coordinator: if none
runs, the group index of the offsets partition answers.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    CoordinatorNotAvailableError,
    NotCoordinatorError,
)

from ... import messages as m
from ...lanes.lane import Lane, LaneClosed, LaneError, LaneTimeout, RefusedError, socket_path
from ...lanes.pool import LanePool
from ...rules.offsets_topic import OFFSETS_TOPIC, coordinator_socket_name, group_index_socket_name
from ...runtime.cluster.waiters import Waiters
from ..core.coordinator_topic import CoordinatorTopic
from ..core.lane_errors import COORDINATOR, check_reply_type, to_kafka_error
from ..core.requests import Deadline, map_concurrently

if TYPE_CHECKING:
    from ...metadata.image import Key
    from ...runtime.cluster.cluster_view import ClusterView

log: logging.Logger = logging.getLogger(__name__)


# How long a request waits for a Coordinator to start; then it gets a retriable error, and the client asks again.
START_S = 5.0
# After this time Node is asked again for the Coordinator, in case Node has restarted meanwhile.
REMIND_S = 0.5
# If many requests wait, each asks less often, so that Node has time for the starts.
REMINDERS_PER_S = 500
RETRY_S = 0.005
# The pause after a failed dial.
REDIAL_S = 0.05
# How long a read that has timed out waits to learn that this node is not cut off.
CONFIRM_S = 1.0
# The most unanswered requests on one lane. Joins wait at the Coordinator until all members have joined, so the limit
# must be larger than a group: otherwise the last member's join would be refused while all others wait for it.
PARKED_MAX = 50_000

# Requests that a healthy coordinator or index answers at once. Joins wait for members, and commits for the log.
PROMPT = (m.HeartbeatGroup, m.DescribeGroup, m.ListGroups, m.QueryGroups)

# The longest name of a group that shares a message to the index with other groups.
SHARED_NAME_MAX = 1_000
# The most names in one ``ListGroups``.
AMONG_MAX = 1_000

# Kafka's settings of the offsets topic, but with a larger batch: all records that a group writes for one request are
# one batch, which may be as large as the request. Segments are smaller, because a new group index reads the whole
# active segment.
OFFSETS_CONFIGS: dict[str, str | None] = {
    "cleanup.policy": "compact",
    "compression.type": "producer",
    "segment.bytes": "33554432",
    "max.message.bytes": "33554432",
}


@dataclass(eq=False)
class Site:
    """One running Coordinator, whose ``key`` is its group, or the group index of the partition ``key``."""

    key: str | Key
    incarnation: int
    path: Path
    # Whether it refuses requests because it is about to end.
    leaving: bool = False


@dataclass
class SharedQuery:
    """The groups that share one ``QueryGroups``. ``replies`` becomes empty if each must ask alone."""

    groups: list[str]
    replies: asyncio.Future[Sequence[m.Message | None]]


class Groups(CoordinatorTopic):
    """The Coordinators and group indexes that this gateway knows."""

    def __init__(self, cluster: ClusterView, run_dir: Path) -> None:
        settings = cluster.config.groups
        super().__init__(
            cluster, OFFSETS_TOPIC, settings.offsets_partitions, settings.offsets_replication_factor, OFFSETS_CONFIGS
        )
        self._run_dir = run_dir
        self._sites: dict[str | Key, Site] = {}
        self._failed: dict[str, str] = {}
        self._waiting = 0
        # The queries that are not sent yet: by partition, client request, and whether they ask for offsets.
        self._shared_queries: dict[tuple[Key, Deadline, bool], SharedQuery] = {}

    @cached_property
    def _start_waiters(self) -> Waiters:
        return Waiters(self._cluster.loop)

    @cached_property
    def _lane_pool(self) -> LanePool[Site]:
        return LanePool(self._cluster.loop, self._open_lane_or_back_off, on_closed=self._on_lane_closed)

    @property
    def running_groups(self) -> list[str]:
        """The groups whose Coordinator is known to run here."""
        return [key for key in self._sites if isinstance(key, str)]

    # What Node says

    def on_node_message(self, message: m.AnyMessage) -> None:
        """Learn from Node which Coordinators and group indexes run, and which have ended."""
        match message:
            case m.CoordinatorRunning(group=group):
                self._failed.pop(group, None)
                self._on_actor_started(group, message.incarnation, coordinator_socket_name(group))
                self._start_waiters.notify_changed([group])
            case m.CoordinatorStopped(group=group):
                self._on_actor_ended(group, message.incarnation)
                if message.cause:
                    self._failed[group] = message.cause
                    self._start_waiters.notify_changed([group])
            case m.IndexRunning():
                key = (message.topic_id, message.partition)
                self._on_actor_started(key, message.incarnation, group_index_socket_name(*key))
            case m.IndexStopped():
                self._on_actor_ended((message.topic_id, message.partition), message.incarnation)
        self._cluster.notify_changed()

    def _on_actor_started(self, key: str | Key, incarnation: int, name: str) -> None:
        self._on_actor_ended(key, incarnation - 1)
        self._sites.setdefault(key, Site(key, incarnation, socket_path(self._run_dir, name)))

    def _on_actor_ended(self, key: str | Key, incarnation: int) -> None:
        """This incarnation and all before it have ended: close the lane, after its last answers."""
        site = self._sites.get(key)
        if site is not None and site.incarnation <= incarnation:
            del self._sites[key]
            site.leaving = True
            self._lane_pool.close_when_drained(site, "this coordinator has ended")

    async def _get_or_dial_lane(self, site: Site | None) -> Lane | None:
        """The lane to this actor, dialled if need be; None if there is no actor, or it does not answer."""
        try:
            return None if site is None else self._lane_pool.get(site) or await self._lane_pool.wait_for_lane(site)
        except LaneError:
            return None

    async def _open_lane_or_back_off(self, site: Site) -> Lane:
        """Open the lane, or fail after a pause: Node keeps naming an actor until it learns that the actor has ended.

        The waiting requests share the pause, so they keep their order. Node's news of the end cancels it.
        """
        try:
            return await self._open_lane(site)
        except OSError, LaneError:
            await asyncio.sleep(REDIAL_S)
            raise

    async def _open_lane(self, site: Site) -> Lane:
        """Not ``dial_leader``: a Coordinator may start many times in one leader epoch, so its incarnation counts."""
        lane = await self._cluster.system.dial(site.path)
        assert lane.peer is not None
        if site.leaving or lane.closed or lane.peer.incarnation != site.incarnation:
            lane.close("not the coordinator that was dialled")
            raise LaneClosed("the coordinator has ended")
        lane.requests_max = PARKED_MAX
        return lane

    def _on_lane_closed(self, site: Site) -> None:
        """Forget a Coordinator whose lane has closed: most likely it has ended, and Node will name the next one."""
        if isinstance(site.key, str):
            self._forget_actor_address(site)
        self._cluster.notify_changed()

    def _forget_actor_address(self, site: Site) -> None:
        if self._sites.get(site.key) is site:
            del self._sites[site.key]

    def close(self) -> None:
        """Close all lanes."""
        self._lane_pool.close()

    # Asking

    async def call_coordinator[Reply: m.Message](
        self, group: str, message: m.Message, expected: type[Reply], timeout_s: float
    ) -> Reply:
        """The answer of the group's Coordinator, which is started if need be. Raises ``KafkaError``.

        If a Coordinator refuses the request because it is about to end, the next one is asked. If a Coordinator dies,
        the answer is NOT_COORDINATOR, because the request may have been carried out.
        """
        deadline = Deadline(START_S)
        while True:
            site, lane = await self._connect_to_coordinator(group, deadline)
            try:
                return check_reply_type(await self._send_request(lane, message, timeout_s), expected)
            except RefusedError as refused:
                if refused.code != NotCoordinatorError.code:
                    raise to_kafka_error(refused, COORDINATOR) from refused
                site.leaving = True
            except LaneError as error:
                raise to_kafka_error(error, COORDINATOR) from error

    async def _send_request(self, lane: Lane, message: m.Message, timeout_s: float) -> m.AnyMessage:
        if isinstance(message, PROMPT):
            return await self._cluster.suspicion.request_with_hang_detection(lane, message, timeout_s=timeout_s)
        return await lane.request(message, timeout_s=timeout_s)

    async def _connect_to_coordinator(self, group: str, deadline: Deadline) -> tuple[Site, Lane]:
        cluster = self._cluster
        if (site := self._running_coordinator(group)) is not None and (lane := self._lane_pool.get(site)) is not None:
            return site, lane
        topic_id, partition = await self.local_partition_for(group, deadline)
        while deadline.remaining_s:
            if (site := self._running_coordinator(group)) is not None:
                if (lane := await self._get_or_dial_lane(site)) is not None:
                    return site, lane
                self._forget_actor_address(site)
            self._failed.pop(group, None)
            cluster.tell_node(m.EnsureCoordinator(group=group, topic_id=topic_id, partition=partition))
            await self._wait_for_coordinator_start(group, deadline)
            if group in self._failed:
                raise CoordinatorNotAvailableError(f"the coordinator of {group} cannot start: {self._failed[group]}")
        raise CoordinatorLoadInProgressError(f"the coordinator of {group} is starting")

    async def _wait_for_coordinator_start(self, group: str, deadline: Deadline) -> None:
        """Thousands of groups may wait after a failover. So a start wakes only its own group's requests."""
        self._waiting += 1
        remind_s = max(REMIND_S, self._waiting / REMINDERS_PER_S)
        try:
            await self._start_waiters.wait(
                lambda: None if self._has_started_or_failed(group) else group, min(remind_s, deadline.remaining_s)
            )
        finally:
            self._waiting -= 1

    def _has_started_or_failed(self, group: str) -> bool:
        return group in self._failed or self._running_coordinator(group) is not None

    def _running_coordinator(self, group: str) -> Site | None:
        site = self._sites.get(group)
        return None if site is None or site.leaving else site

    async def query_coordinator_or_index[Reply: m.Message](
        self, group: str, message: m.Message, expected: type[Reply], deadline: Deadline
    ) -> Reply:
        """The answer to a reading request, from the group's Coordinator if one runs, otherwise from the group index."""
        if (lane := await self._get_or_dial_lane(self._running_coordinator(group))) is not None:
            try:
                return check_reply_type(await self._send_request(lane, message, deadline.remaining_s), expected)
            except RefusedError as refused:
                if refused.code != NotCoordinatorError.code:
                    raise to_kafka_error(refused, COORDINATOR) from refused
            except LaneClosed:
                log.debug("the coordinator of %s has ended; the group index answers instead", group)
            except LaneError as error:
                raise to_kafka_error(error, COORDINATOR) from error
        key = await self.local_partition_for(group, deadline)
        offsets = isinstance(message, m.FetchOffsets) and message.partitions is None
        if (offsets or isinstance(message, m.DescribeGroup)) and len(group) <= SHARED_NAME_MAX:
            reply = await self._query_index_with_others(key, group, offsets, deadline)
            if isinstance(reply, expected):
                return reply
        return await self.query_group_index(key, message, expected, deadline)

    async def _query_index_with_others(
        self, key: Key, group: str, offsets: bool, deadline: Deadline
    ) -> m.Message | None:
        """The index's reply about this group; None if the caller must ask alone.

        A client's request may name thousands of groups. Those that get here in one turn of the loop share a message,
        which the first one sends.
        """
        slot = key, deadline, offsets
        if (query := self._shared_queries.get(slot)) is not None:
            at = len(query.groups)
            query.groups.append(group)
            shared = await query.replies
            return shared[at] if shared else None
        query = self._shared_queries[slot] = SharedQuery([group], self._cluster.loop.create_future())
        replies: Sequence[m.Message | None] = ()
        try:
            try:
                await asyncio.sleep(0)
            finally:
                del self._shared_queries[slot]
            if len(query.groups) > 1:
                message = m.QueryGroups(groups=query.groups, offsets=offsets)
                replies = (await self.query_group_index(key, message, m.GroupsQueried, deadline)).replies
        finally:
            # The future is cancelled if the client's request is.
            if not query.replies.done():
                query.replies.set_result(replies)
        return replies[0] if replies else None

    async def fetch_committed_offsets(self, message: m.FetchOffsets, deadline: Deadline) -> m.OffsetsFetched:
        """The group's committed offsets, with every commit that was acknowledged before this call.

        A host that was paused or cut off still acts as coordinator, while another one acknowledges commits. So after
        the answer it is confirmed that this node has led the group's partition all the time. Raises ``KafkaError``.

        If this node leads the partition in a new epoch, as after a worker's restart, the offsets are read again.
        NOT_COORDINATOR would stall librdkafka, which does not repeat an OffsetFetch after that error.
        """
        while True:
            began = self._cluster.loop.time()
            epoch = await self._coordinator_epoch(message.group, deadline)
            answer = await self._read_offsets_once(message, deadline)
            if not await self._cluster.confirmation.wait_for_confirmation(deadline.remaining_s, began=began):
                raise CoordinatorNotAvailableError("this node cannot confirm that it still coordinates the group")
            if await self._coordinator_epoch(message.group, deadline) == epoch:
                return answer
            if not deadline.remaining_s:
                raise CoordinatorLoadInProgressError("the group's partition has restarted")

    async def _read_offsets_once(self, message: m.FetchOffsets, deadline: Deadline) -> m.OffsetsFetched:
        """One read. After a timeout the client is told to ask again here, unless this node may be cut off."""
        try:
            if message.member_id is not None and message.member_epoch >= 0:
                return await self.call_coordinator(message.group, message, m.OffsetsFetched, deadline.remaining_s)
            return await self.query_coordinator_or_index(message.group, message, m.OffsetsFetched, deadline)
        except CoordinatorNotAvailableError as error:
            if isinstance(error.__cause__, LaneTimeout) and await self._cluster.confirmation.wait_for_confirmation(
                CONFIRM_S
            ):
                raise CoordinatorLoadInProgressError("the coordinator did not answer in time") from error
            raise

    async def _coordinator_epoch(self, group: str, deadline: Deadline) -> int:
        state = self._cluster.image.partition(*await self.local_partition_for(group, deadline))
        return -1 if state is None else state.leader_epoch

    async def query_group_index[Reply: m.Message](
        self, key: Key, message: m.Message, expected: type[Reply], deadline: Deadline
    ) -> Reply:
        """The answer of this partition's group index; waits while the index restarts. Raises ``KafkaError``."""
        while deadline.remaining_s:
            if not await self._cluster.wait_until(lambda: key in self._sites, deadline.remaining_s):
                break
            if (site := self._sites.get(key)) is None:
                continue  # the index has ended again
            lane = await self._get_or_dial_lane(site)
            if lane is None:
                await asyncio.sleep(RETRY_S)
                continue
            try:
                return check_reply_type(
                    await self._send_request(lane, message, max(0.05, deadline.remaining_s)), expected
                )
            except LaneClosed:
                continue
            except LaneError as error:
                raise to_kafka_error(error, COORDINATOR) from error
        raise CoordinatorLoadInProgressError("the group index is starting")

    async def list_local_groups(self, message: m.ListGroups, deadline: Deadline) -> list[m.GroupEntry]:
        """The groups of this node's offsets partitions, from the indexes; running Coordinators have newer entries."""
        topic = self._cluster.image.topic(OFFSETS_TOPIC)
        if topic is None:
            return []
        cluster = self._cluster
        keys = [
            (topic.topic_id, partition)
            for partition in topic.partitions
            if not cluster.leader_error_code(topic.topic_id, partition)
        ]
        entries: dict[str, m.GroupEntry] = {}
        parts, running = [message], self.running_groups
        if (among := message.among) is not None:
            parts = [replace(message, among=among[at : at + AMONG_MAX]) for at in range(0, len(among), AMONG_MAX)]
            running = sorted(set(running).intersection(among))
        for key, part in itertools.product(keys, parts):
            page: m.ListGroups | None = part
            while page is not None:
                listed = await self.query_group_index(key, page, m.GroupsListed, deadline)
                entries.update((entry.group, entry) for entry in listed.groups)
                page = replace(part, after=listed.last) if listed.more else None

        async def refresh_group_entry(group: str) -> None:
            if (lane := await self._get_or_dial_lane(self._running_coordinator(group))) is None:
                return
            try:
                reply = await self._send_request(lane, m.ListGroups(), max(0.05, deadline.remaining_s))
            except LaneError:
                return  # the entry of the index stays
            if isinstance(reply, m.GroupsListed):
                entries.pop(group, None)
                entries.update((entry.group, entry) for entry in reply.groups)

        await map_concurrently(running, refresh_group_entry)
        return list(entries.values())
