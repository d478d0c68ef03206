"""The offsets of the whole cluster, gathered when an HTTP client or a group index asks for them.

This host's workers report where their logs begin and end; the Nodes of other hosts report the logs led there. The
group index of each offsets partition, on any host, reports the groups' committed offsets.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from itertools import starmap

from msgspec.structs import replace

from logeion.admin_api.producers import merge_producer_lists
from logeion.admin_api.refusals import merge_refusals
from logeion.admin_api.shapes import ProducerList
from logeion.console.time_slices import Recent
from logeion.findings.finding import Finding

from .... import messages as m
from ....component import Component, handles
from ....lanes.lane import Lane, LaneError
from ....metadata.image import Key, PartitionChanged
from ....rules.offsets_topic import OFFSETS_TOPIC, group_index_socket_name, partition_for_group
from ....rules.queues_topic import QUEUES_TOPIC, queue_store_socket_name
from ..peers import Peers
from .lag_details import LagDetails
from .offset_samples import Backlogs
from .reader_memory import ReaderMemory
from .verdicts import Offsets

# Later answers are left out: Prometheus waits 10 s for the whole page.
POSITIONS_S, LOGS_S = 4.0, 2.0
# The logs that one question may have opened.
OPENED_MAX = 200
# The gaps in one message, and the partitions with fetches.
GAPS_MAX = 10_000


class OffsetsGathering(Component):
    """Gathers the offsets. ``lanes`` lead to the actors of this host, by their ids."""

    def __init__(self, peers: Peers, lanes: Mapping[str, Lane], unreachable: Callable[[], list[str]] = list) -> None:
        super().__init__(peers.system.loop)
        self._unreachable = unreachable
        self._peers = peers
        self._lanes = lanes
        self._gathering: asyncio.Future[tuple[Offsets]] | None = None
        self._unable: set[Key] = set()
        self.stalled: Recent[list[Key]] = Recent(self._find_stalled_partitions)
        self._disk_full = False
        self.details: LagDetails = LagDetails(peers, self._query_node)
        self.memory: ReaderMemory = ReaderMemory()
        self.add_schedule: Callable[[m.LogEnds], m.LogEnds] = lambda log: log
        self.find_locally: Callable[[], Awaitable[list[Finding]]] | None = None

    async def gather_cluster_offsets(self) -> Offsets:
        """The offsets that arrive in time. Concurrent callers share one gathering."""
        if self._gathering is None:
            # Not spawned: an error fails the callers' requests, and must not end Node.
            self._gathering = asyncio.gather(self._fetch_group_and_log_offsets())
            self._gathering.add_done_callback(self._on_gather_done)
        return (await asyncio.shield(self._gathering))[0]

    def _on_gather_done(self, gathering: asyncio.Future[tuple[Offsets]]) -> None:
        self._gathering = None

    async def _fetch_group_and_log_offsets(self) -> Offsets:
        # Positions first: a log never ends before a position that was committed earlier.
        offsets = await self._fetch_group_offsets(m.ListPositions())
        return await self._add_log_offsets_and_details(offsets, None)

    async def gather_watched_group_offsets(self) -> Offsets:
        """Only the groups and queues that may need attention, and their logs."""
        offsets, image = await self._fetch_group_offsets(m.ListPositions(watched=True)), self._peers.image()
        topics = {entry[0] for group in offsets.groups for entry in group.histories}
        if queues := [group for group in offsets.groups if group.share]:
            entries, complete = await self.gather_queue_entries({queue.group for queue in queues})
            offsets.queues, offsets.entries = queues, _group_by_queue(entries)
            offsets.all_groups &= complete
        return await self._add_log_offsets_and_details(offsets, list(topics.intersection(image.topics)))

    async def gather_quietly(self) -> Offsets:
        """The watched groups and all open logs, for a caller that nobody waits for. No log is opened or read."""
        offsets = await self._fetch_group_offsets(m.ListPositions(watched=True))
        offsets.logs = await self.gather_log_ends(background=True)
        return offsets

    async def _add_log_offsets_and_details(self, offsets: Offsets, topics: list[str] | None) -> Offsets:
        offsets.groups = [group for group in offsets.groups if not group.share]
        offsets.logs = await self.gather_log_ends(topics)
        return await self.details.add_timestamps_and_transactions(offsets)

    async def _fetch_group_offsets(self, request: m.ListPositions) -> Offsets:
        """The groups that arrive in time."""
        topic, found = self._peers.image().topic(OFFSETS_TOPIC), Offsets(at_ms=self._peers.system.now_ms())
        partitions = topic.partitions.values() if topic else ()
        if request.watched:
            request = replace(request, also=self.memory.list_groups(found.at_ms))
        found.all_groups = all(
            await asyncio.gather(*(self._add_committed_offsets(state, request, found) for state in partitions))
        )
        return found

    async def fetch_group_positions(self, group: str) -> m.GroupPositions | None:
        """The offsets of one group; None if it has none, or its index does not answer."""
        if (topic := self._peers.image().topic(OFFSETS_TOPIC)) is None:
            return None
        state = topic.partitions[partition_for_group(group, len(topic.partitions))]
        name, question = group_index_socket_name(state.topic_id, state.partition), m.ListPositions(only=group)
        listed = await self._peers.try_request(state.leader, name, question, m.PositionsListed, POSITIONS_S)
        return next((found for found in listed.groups if found.group == group), None) if listed else None

    async def gather_share_group_backlogs(self, *, members: bool = True) -> Backlogs:
        """The figures of share groups that arrive in time. A cluster without share groups is asked nothing."""
        if self._peers.image().topic(QUEUES_TOPIC) is None:
            return Backlogs()
        listed, (entries, complete) = await asyncio.gather(
            self._fetch_group_offsets(m.ListPositions(watched=not members)), self.gather_queue_entries()
        )
        queues = [group for group in listed.groups if group.share]
        offsets = Offsets(queues=queues, entries=_group_by_queue(entries), at_ms=listed.at_ms)
        if members:
            await self._add_log_offsets_and_details(offsets, list({entry.topic_id for entry in entries}))
        return Backlogs(
            entries=entries,
            members={queue.group: queue.members for queue in queues},
            complete=listed.all_groups and complete,
            offsets=offsets,
        )

    async def gather_queue_entries(self, among: set[str] | None = None) -> tuple[list[m.QueueEntry], bool]:
        """The partitions of these queues or of all, and whether all stores have answered."""
        topic, question = self._peers.image().topic(QUEUES_TOPIC), m.DescribeQueues(among=among)

        async def query_queue_store(state: PartitionChanged) -> m.QueuesDescribed | None:
            store = queue_store_socket_name(state.topic_id, state.partition)
            return await self._peers.try_request(state.leader, store, question, m.QueuesDescribed, POSITIONS_S)

        stores = await asyncio.gather(*map(query_queue_store, topic.partitions.values() if topic else ()))
        return [entry for store in stores if store for entry in store.entries], None not in stores

    async def _add_committed_offsets(self, state: PartitionChanged, request: m.ListPositions, found: Offsets) -> bool:
        """Add what the groups of one offsets partition have committed; returns whether all of it came."""
        name, after, complete = group_index_socket_name(state.topic_id, state.partition), None, True
        with suppress(LaneError, TimeoutError):
            async with asyncio.timeout(POSITIONS_S):
                while True:
                    question = replace(request, after=after)
                    page = await self._peers.request(state.leader, name, question, m.PositionsListed, POSITIONS_S)
                    found.groups += (self.memory.restore_losses(group, state, found.at_ms) for group in page.groups)
                    found.left_out += page.left_out
                    complete &= page.complete
                    if not page.more:
                        return complete
                    after = page.groups[-1].group
        return False

    async def gather_log_ends(
        self, topics: list[str] | None = None, *, background: bool = False
    ) -> dict[Key, m.LogEnds]:
        """The logs of all leaders that answer; with ``topics`` at least those of the topics with these ids."""
        answers = (
            {} if topics == [] else await self.query_nodes(m.DescribeLogs(topics=topics, background=background), LOGS_S)
        )
        return {(log.topic_id, log.partition): log for answer in answers.values() if answer for log in answer.logs}

    async def gather_for_index(self, asked: m.GatherLogs) -> m.Message:
        """The facts that a group index needs for a sample."""
        if asked.queues:
            return m.QueuesDescribed(entries=(await self.gather_queue_entries(set(asked.queues)))[0])
        if asked.since:
            return m.LogsDescribed(logs=[], offsets=await asyncio.gather(*starmap(self._find_offset, asked.since)))
        if asked.gaps:
            return await self.gather_out_of_range_fetches(asked.topics)
        return m.LogsDescribed(logs=list((await self.gather_log_ends(asked.topics, background=True)).values()))

    async def _find_offset(self, key: Key, since_ms: int) -> int | None:
        if (state := self._peers.image().partition(*key)) is None:
            return None
        leader, question = m.leader_socket_name(*key), m.FindOffset(epoch=state.leader_epoch, timestamp=since_ms)
        found = await self._peers.try_request(state.leader, leader, question, m.OffsetFound, LOGS_S)
        return None if found is None else found.offset

    async def gather_out_of_range_fetches(self, topics: list[str]) -> m.LogsDescribed:
        """The recent fetches of deleted offsets in the topics with these ids, from all nodes that answer."""
        return _merge_out_of_range_fetches(
            (await self.query_nodes(m.DescribeLogs(topics=topics, gaps=True), LOGS_S)).values()
        )

    async def query_nodes(self, question: m.DescribeLogs, timeout_s: float) -> dict[int, m.LogsDescribed | None]:
        """The answers of this node and of all nodes that are not fenced; None for a silent node."""
        others = self._peers.other_unfenced_nodes()
        asked = [self._peers.try_request(node, "node", question, m.LogsDescribed, timeout_s) for node in others]
        answers = await asyncio.gather(self._describe_local_logs(question), *asked)
        return dict(zip([self._peers.node, *others], answers, strict=True))

    async def _query_node(self, node: int, request: m.DescribeLogs) -> m.LogsDescribed | None:
        if node == self._peers.node:
            return await self._describe_local_logs(request)
        return await self._peers.try_request(node, "node", request, m.LogsDescribed, LOGS_S / 2)

    async def query_processes(self, kind: str, question: m.DescribeLogs) -> dict[str, m.LogsDescribed]:
        """The answers of this host's workers or Gateways, by their ids."""
        replies = await self._query_actors(kind, question)
        return {actor: reply for actor, reply in replies.items() if isinstance(reply, m.LogsDescribed)}

    async def gather_sync_times(self) -> dict[str, m.SyncsDescribed]:
        """The sync times of this host's workers, by their ids."""
        replies = await self._query_actors("worker", m.DescribeSyncs())
        return {actor: reply for actor, reply in replies.items() if isinstance(reply, m.SyncsDescribed)}

    async def _query_actors(self, kind: str, question: m.Message) -> dict[str, m.AnyMessage | None]:
        actors = [actor for actor in self._lanes if actor.startswith(kind)]
        return dict(
            zip(actors, await asyncio.gather(*(self._query_actor(actor, question) for actor in actors)), strict=True)
        )

    async def _query_actor(self, actor: str, question: m.Message) -> m.AnyMessage | None:
        with suppress(LaneError, KeyError):
            return await self._lanes[actor].request(question, timeout_s=LOGS_S / 3)
        return None

    async def _describe_local_logs(self, question: m.DescribeLogs) -> m.LogsDescribed:
        if question.warnings:
            return m.LogsDescribed(logs=[], findings=await self.find_locally() if self.find_locally else [])
        if question.gaps:
            return _merge_out_of_range_fetches((await self.query_processes("gateway", question)).values())
        if question.refusals:
            answers = (await self.query_processes("gateway", question)).values()
            return m.LogsDescribed(
                logs=[], refusals=merge_refusals(row for answer in answers for row in answer.refusals)
            )
        if question.producers_of:
            return m.LogsDescribed(logs=[], producers=await self._gather_producers(question))
        if question.clients:
            return await self._gather_client_stats(question)
        workers = (await self.query_processes("worker", question)).values()
        closed = [actor for answer in workers for actor in answer.closed][:OPENED_MAX]
        opened = await asyncio.gather(*map(self._open_and_describe_log, closed))
        return m.LogsDescribed(
            logs=[*(self.add_schedule(log) for answer in workers for log in answer.logs), *filter(None, opened)],
            timestamps=[entry for answer in workers for entry in answer.timestamps],
        )

    async def _open_and_describe_log(self, actor: str) -> m.LogEnds | None:
        """The figures of a leader that opens its log for this question."""
        hello = self._lanes[actor].peer if actor in self._lanes else None
        reply = await self._query_actor(actor, m.DescribeLog())
        if hello is None or not isinstance(reply, m.LogDescribed):
            return None
        assert hello.topic_id is not None and hello.partition is not None
        return m.LogEnds(hello.topic_id, hello.partition, reply.log_start, reply.high_watermark, reply.size)

    async def _gather_producers(self, question: m.DescribeLogs) -> ProducerList:
        silent = ProducerList(problems=[f"a gateway of node {self._peers.node} does not answer"])
        replies = (await self._query_actors("gateway", question)).values()
        lists = [reply.producers if isinstance(reply, m.LogsDescribed) else None for reply in replies]
        return merge_producer_lists([listed or silent for listed in lists] or [silent])

    async def _gather_client_stats(self, question: m.DescribeLogs) -> m.LogsDescribed:
        total, connections = m.Traffic(), Counter[str]()
        answers, stalled = await asyncio.gather(
            self.query_processes("gateway", question), self.stalled.get_or_refresh()
        )
        for answer in answers.values():
            connections.update(answer.connections)
            for traffic in answer.traffic.values():
                total.records_in += traffic.records_in
                total.bytes_in += traffic.bytes_in
                total.bytes_out += traffic.bytes_out
        return m.LogsDescribed(
            logs=[],
            traffic={"": total} if answers else {},
            connections=connections,
            stalled=stalled,
            unreachable=self._unreachable(),
            disk_full=self._disk_full,
        )

    async def _find_stalled_partitions(self) -> list[Key]:
        """The partitions led here that could take no records, at the last look too: a quick start is no stall."""
        workers, node = await self.query_processes("worker", m.DescribeLogs(clients=True)), self._peers.node
        led = {
            (partition.topic_id, partition.partition)
            for partition in self._peers.image().partitions_on_node(node)
            if partition.leader == node
        }
        self._disk_full = any(answer.disk_full for answer in workers.values())
        before, self._unable = self._unable, led.difference(*(answer.able for answer in workers.values()))
        return list(before & self._unable)

    @handles(m.DescribeLogs)
    async def _on_describe_logs(self, lane: Lane, request: int, question: m.DescribeLogs) -> m.Message:
        """The Node of another host asks."""
        return await self._describe_local_logs(question)


def _merge_out_of_range_fetches(answers: Iterable[m.LogsDescribed | None]) -> m.LogsDescribed:
    known = list(filter(None, answers))
    gaps, fetches = (
        [gap for answer in known for gap in answer.gaps],
        [row for answer in known for row in answer.fetches],
    )
    return m.LogsDescribed(logs=[], gaps=gaps[:GAPS_MAX], fetches=fetches[:GAPS_MAX])


def _group_by_queue(entries: Iterable[m.QueueEntry]) -> dict[str, list[m.QueueEntry]]:
    grouped: dict[str, list[m.QueueEntry]] = defaultdict(list)
    for entry in entries:
        grouped[entry.group].append(entry)
    return grouped
