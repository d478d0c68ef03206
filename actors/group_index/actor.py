"""The actor of a group index: it follows its partition's log, answers from it, and asks for upkeep.

Receives (-> the reply): ``ReadGroup`` -> ``GroupRead``; ``ListGroups`` -> ``GroupsListed``; ``ListPositions`` ->
``PositionsListed``; ``DescribeGroup`` -> ``GroupDescribed``; ``FetchOffsets`` -> ``OffsetsFetched``;
``QueryGroups`` -> ``GroupsQueried``.

Sends ``Watch`` to its partition, ``TopicsGone``, ``UseKafkaFormat`` and ``DescribeGroup`` to Coordinators,
``EnsureCoordinator``, ``GatherLogs`` and ``OffsetsMissed`` to Node.

It writes nothing. A group without a Coordinator may need upkeep: retention, positions in deleted topics, members that
may be dead. That is the work of the group's own Coordinator. The index asks Node to start it, for a few groups at a
time.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import get_args

from logeion.log.reading.view import Descriptors, LogView
from logeion.log.steps import Steps
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import CoordinatorLoadInProgressError, KafkaError, NotCoordinatorError

from .. import messages as m
from ..component import handles
from ..coordinator.machine import OFFSETS_CHECK_MS
from ..coordinator.step import Now
from ..coordinator.stored import Stored, pack_stored_records
from ..lanes.lane import Lane, LaneError, LaneTimeout
from ..messages.groups import KAFKA_FORMAT
from ..metadata.features import writes_offsets_in_kafka_format
from ..rules.offsets_topic import group_index_socket_name
from ..runtime.cluster.topics import Topics
from ..runtime.companion import CompanionShell
from ..runtime.loop.pacer import Line
from ..runtime.specs import CompanionSpec
from ..runtime.system import System
from ..storage.tail import Tail
from .assignees import list_awaited_members
from .idle_groups import Survey
from .index import PAGE_GROUPS, GroupIndex
from .watch import Facts

# The level that operators set for the coordinators holds for the indexes too.
log: logging.Logger = logging.getLogger("logeion.actors.coordinator.index_actor")

REACH_S = 10.0
# Bytes of records in one answer to a Coordinator that loads (a lane's header holds 16 MiB).
CHUNK_BYTES = 8 * 1024 * 1024
# Upkeep waits until clients that survived a restart have come back, and their Coordinators with them.
FIRST_UPKEEP_S = 5.0
# With more groups the first survey takes about a second or longer, so metrics do not wait for it.
AWAITED_GROUPS_MAX = 2_000
# Coordinators asked for at once.
UPKEEPS = 4
UPKEEP_S = 20.0
# The limits of the pause between two samples of the groups' progress, and the pause while no group is active.
SAMPLE_MIN_S, SAMPLE_MAX_S, SAMPLE_IDLE_S = 2.0, 25.0, 5.0
# The partitions that are sampled in a second. One request for the logs' ends costs as much as ``REQUEST_COST`` of them.
SAMPLED_PER_S, REQUEST_COST = 150, 30
# The most Coordinators that one sample asks about their rebalances, and how long it waits for them.
REBALANCES_MAX, REBALANCES_S = 100, 1.0
# The most searches by time for one sample.
ORIGINS_MAX = 500

IndexRequest = m.ReadGroup | m.ListGroups | m.ListPositions | m.DescribeGroup | m.FetchOffsets | m.QueryGroups


class IndexShell(CompanionShell):
    """Answers from the ``GroupIndex`` of one partition. It only reads, so it fences no writer."""

    _tail: Tail

    def __init__(self, spec: CompanionSpec, system: System) -> None:
        super().__init__(spec, system)
        self.index: GroupIndex = GroupIndex(self.config.groups)
        self.index.kafka_format = KAFKA_FORMAT in spec.configs
        self._topics = Topics(system, spec.run_dir, self._on_topics_changed)
        # All that reads or changes the index is a job of this line.
        self._line = Line(system.pacer, self.loop)
        # The groups whose Coordinator has read its group here and still runs, with that Coordinator's lane.
        self._coordinators: dict[str, Lane] = {}
        self._group_of_lane: dict[Lane, str] = {}
        # The records of each Coordinator that is between two parts of its load.
        self._loading: dict[Lane, list[tuple[Stored, bool]]] = {}
        self._asked: dict[str, float] = {}
        self._existing: set[str] = set()
        self._upkeep_due = asyncio.Event()
        self._replaying = True
        self._surveyed = asyncio.Event()
        self._sample_due = asyncio.Event()

    async def start(self) -> None:
        """Read all that the partition's leader knows to be committed; then keep up, and look after the groups."""
        spec = self.spec
        self._tail = Tail(
            await self.dial_partition_leader(),
            epoch=spec.epoch,
            view=LogView(Path(spec.log_directory), descriptors=Descriptors(self.system.files, later=self.start_timer)),
            line=self._line,
            on_batch=self._apply_batch,
            skip_batches=self.index.skip_irrelevant_markers,
            suspicion=self.suspicion,
        )
        began = self.loop.time()
        await self._tail.catch_up()
        self._replaying = False
        self.index.expiry_delay.begin(self.loop.time())
        log.info("%d groups indexed in %.2f s", len(self.index.groups), self.loop.time() - began)
        self._topics.start()
        self.spawn(self._tail.follow())
        self.spawn(self._run_upkeep())
        self.index.on_change = self._sample_due.set
        self.spawn(self._watch_stored_groups())
        self.spawn(self._sample_progress_forever())
        self.listen(group_index_socket_name(spec.topic_id, spec.partition))

    def _apply_batch(self, batch: memoryview, header: BatchHeader) -> None:
        if self._replaying and self.index.groups.defer_decoding(batch, header):
            return
        for skipped in self.index.apply_batch(batch, header):
            log.warning("%s", skipped)

    # Requests of gateways, and of Coordinators that load their groups

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        """Forget the Coordinator at this lane."""
        self._loading.pop(lane, None)
        group = self._group_of_lane.pop(lane, None)
        if group is not None and self._coordinators.get(group) is lane:
            del self._coordinators[group]

    @handles(*get_args(IndexRequest))
    async def _on_request(self, lane: Lane, request: int, message: IndexRequest) -> m.Message:
        try:
            if isinstance(message, m.ReadGroup):
                await self._tail.read_until_offset(message.end, REACH_S)
            elif not isinstance(message, (m.ListGroups, m.ListPositions)) or message.after is None:
                await self._tail.read_all_committed(REACH_S)
            has_few_groups = len(self.index.groups) <= AWAITED_GROUPS_MAX
            if isinstance(message, m.ListPositions) and message.only is None and has_few_groups:
                async with asyncio.timeout(REACH_S):
                    await self._surveyed.wait()
            return await self._line.run_job(self._query_index(lane, message))
        except TimeoutError:
            return m.Refused(code=CoordinatorLoadInProgressError.code, reason="the group index is starting")
        except KafkaError as error:
            return m.Refused(code=error.code, reason=str(error))

    def _query_index(self, lane: Lane, message: IndexRequest) -> Steps[m.Message]:
        index = self.index
        match message:
            case m.ReadGroup():
                return (yield from self._read_group_page(lane, message))
            case m.ListGroups(after=after, among=among, omit_idle=omit_idle):
                return (yield from index.list_groups_page(after, self.system.now_ms(), among, omit_idle=omit_idle))
            case m.ListPositions(only=None) if not self._surveyed.is_set():
                now = Now(self.loop.time(), self.system.now_ms())
                return (yield from index.list_active_group_offsets(message, self._coordinators, now))
            case m.ListPositions():
                return (yield from index.list_group_offsets(message, self.loop.time()))
            case m.DescribeGroup(group=group):
                return (yield from index.describe_group(group))
            case m.QueryGroups():
                return (yield from index.query_groups(message))
            case m.FetchOffsets():
                return (yield from index.run_group_read(message.group, partial(index.fetch_offsets, message)))

    def _read_group_page(self, lane: Lane, message: m.ReadGroup) -> Steps[m.GroupRead]:
        """A part of the group's records. All parts show the same moment, although markers may come between them."""
        about = partial(self.index.run_group_read, message.group)
        records = self._loading.pop(lane, None) or (yield from about(partial(self.index.stored_records, message.group)))
        at, size = message.at, 0
        while at < len(records) and size < CHUNK_BYTES:
            size += records[at][0].size
            at += 1
        more, for_upkeep = at < len(records), message.group in self._asked
        if lane.closed:
            raise NotCoordinatorError("the Coordinator that loads this group has ended")
        if more:
            self._loading[lane] = records
        else:
            if self.index.kafka_format:
                lane.tell(m.UseKafkaFormat())
            self._coordinators[message.group] = lane
            self._group_of_lane[lane] = message.group
            self._asked.pop(message.group, None)
        gone: list[str] = []
        if not more and self._topics.known.is_set():
            gone = yield from about(partial(self.index.deleted_topic_ids, message.group, self._existing))
        now_ms = self.system.now_ms()
        return m.GroupRead(
            records=pack_stored_records(records[message.at : at]),
            next=at if more else -1,
            gone=gone,
            keep_s=self.index.expiry_delay.update_remaining_delay(self.loop.time(), now_ms),
            surplus_since_ms=self.index.surplus_since_ms(message.group, now_ms) if for_upkeep else None,
        )

    # The groups' progress

    async def _watch_stored_groups(self) -> None:
        await self._surveyed.wait()
        after = None
        while page := self.index.group_names_page(after):
            await self._line.run_job(self.index.watch_stored_groups(page, self.system.now_ms()))
            after = page[-1]
        await self._line.run_job(self.index.watch_groups_that_may_return())
        self._sample_due.set()

    async def _sample_progress_forever(self) -> None:
        await self._topics.known.wait()
        watch = self.index.watch
        while True:
            self._sample_due.clear()
            logs = await self._sample_progress()
            topic = self._topics.image.topic_by_id(self.spec.topic_id)
            active = watch.count_active_groups_and_partitions(self.loop.time())
            cost = (active + logs + REQUEST_COST) * (len(topic.partitions) if topic else 1)
            pause_s = min(max(cost / SAMPLED_PER_S, SAMPLE_MIN_S if active else SAMPLE_IDLE_S), SAMPLE_MAX_S)
            # A returning group is sampled early, before it can commit, unless samples are expensive.
            least_s = pause_s if cost > SAMPLED_PER_S * SAMPLE_MIN_S else SAMPLE_MIN_S / 8
            await asyncio.sleep(least_s)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s - least_s if watch.groups else None):
                    await self._sample_due.wait()

    async def _sample_progress(self) -> int:
        """Compare the watched groups with their logs. Returns the number of logs."""
        watch, logs = self.index.watch, list[m.LogEnds]()
        names, topics = list(watch.groups), set[str]()
        # Each page is a job of its own, so that requests come between them.
        pages = [names[at : at + PAGE_GROUPS] for at in range(0, len(names), PAGE_GROUPS)]
        for page in pages:
            topics |= await self._line.run_job(watch.topic_ids_to_sample(page, self._topics.image))
        entries = await self._request_queue_entries()
        if topics := topics.union(entry.topic_id for entry in entries):
            logs = (await self._request_log_descriptions(m.GatherLogs(topics=sorted(topics)))).logs
            # A commit that came before a trim must be known, or its records would count as unread.
            try:
                await self._tail.catch_up()
            except LaneTimeout:
                return len(logs)
        facts = Facts(self.system.now_ms(), {(log.topic_id, log.partition): log for log in logs})
        for entry in entries:
            facts.queues[entry.group].append(entry)
        watch.begin_sample(facts, self.loop.time())
        await self._gather_causes(facts)
        for page in pages:
            for missed in await self._line.run_job(watch.sample_progress(page, self._topics.image, self.loop.time())):
                self.send_to_node(missed)
        watch.drop_empty_groups(self.loop.time())
        return len(logs) + len(facts.fetches)

    async def _gather_causes(self, facts: Facts) -> None:
        """Add the facts that only some readers need. A healthy group needs none."""
        watch = self.index.watch
        if topics := watch.list_topics_needing_fetches(self.loop.time()):
            facts.add_fetches(await self._request_log_descriptions(m.GatherLogs(topics=topics, gaps=True)))
        if missing := watch.list_missing_origins()[:ORIGINS_MAX]:
            request = m.GatherLogs(topics=[], since=[(key, at_ms) for _, key, at_ms in missing])
            offsets = (await self._request_log_descriptions(request)).offsets
            for (group, key, _), offset in zip(missing, offsets, strict=False):
                if offset is not None:
                    watch.add_origin(group, key, offset)
        standing = [group for group in watch.list_standing_groups() if group in self._coordinators]
        await asyncio.gather(*(self._add_awaited_members(facts, group) for group in standing[:REBALANCES_MAX]))

    async def _add_awaited_members(self, facts: Facts, group: str) -> None:
        """The log does not show a rebalance until it ends, so the group's Coordinator is asked."""
        with suppress(LaneError, KeyError):
            reply = await self._coordinators[group].request(m.DescribeGroup(group=group), timeout_s=REBALANCES_S)
            if isinstance(reply, m.GroupDescribed):
                facts.awaited[group] = list_awaited_members(reply.members)

    async def _request_queue_entries(self) -> list[m.QueueEntry]:
        queues = self.index.watch.list_due_queues(self.loop.time())
        reply = await self._request_from_node(m.GatherLogs(topics=[], queues=queues)) if queues else None
        return reply.entries if isinstance(reply, m.QueuesDescribed) else []

    async def _request_log_descriptions(self, request: m.GatherLogs) -> m.LogsDescribed:
        """Node's answer; an empty one if Node is silent."""
        reply = await self._request_from_node(request)
        return reply if isinstance(reply, m.LogsDescribed) else m.LogsDescribed(logs=[])

    async def _request_from_node(self, request: m.GatherLogs) -> m.AnyMessage | None:
        if self.node_lane is not None:
            with suppress(LaneError):
                return await self.node_lane.request(request, timeout_s=REACH_S)
        return None

    # Upkeep

    def _on_topics_changed(self) -> None:
        """Have the positions in topics removed that are no longer in the metadata, and follow the feature level."""
        self._update_record_format()
        before, self._existing = self._existing, set(self._topics.image.topics)
        gone = sorted(before - self._existing)
        if not gone:
            return
        # All Coordinators are told: the index may be behind them, so it cannot tell which groups have such positions.
        for lane in self._coordinators.values():
            lane.tell(m.TopicsGone(topic_ids=gone))
        self._upkeep_due.set()

    def _update_record_format(self) -> None:
        before, self.index.kafka_format = self.index.kafka_format, writes_offsets_in_kafka_format(self._topics.image)
        if self.index.kafka_format and not before:
            for lane in self._coordinators.values():
                lane.tell(m.UseKafkaFormat())
            self._upkeep_due.set()

    async def _run_upkeep(self) -> None:
        await self._survey_groups()
        self._surveyed.set()
        for skipped in self.index.groups.skipped:
            log.warning("%s", skipped)
        await self._topics.known.wait()
        await asyncio.sleep(FIRST_UPKEEP_S)
        while True:
            self._upkeep_due.clear()
            await self._tail.catch_up()
            await self._survey_groups()
            if self.index.survey.warning:
                log.warning("%s", self.index.survey.warning)
            for page in self._inactive_group_name_pages():
                for group in await self._line.run_job(self._find_groups_due_upkeep(page)):
                    await self._request_upkeep(group)
            try:
                async with asyncio.timeout(OFFSETS_CHECK_MS / 1000):
                    await self._upkeep_due.wait()
            except TimeoutError:
                continue

    def _inactive_group_name_pages(self) -> Iterator[list[str]]:
        """The groups without a Coordinator. Each page is a job of its own, so that requests come between them."""
        after = None
        while page := self.index.group_names_page(after):
            after = page[-1]
            yield [group for group in page if group not in self._coordinators]

    async def _survey_groups(self) -> None:
        settings, topic = self.config.groups, self._topics.image.topic_by_id(self.spec.topic_id)
        partitions = len(topic.partitions) if topic and topic.partitions else settings.offsets_partitions
        survey = Survey(settings, self.system.now_ms(), partitions)
        for page in self._inactive_group_name_pages():
            await self._line.run_job(self.index.add_to_survey(survey, page))
        await Line(self.system.pacer, self.loop).run_job(survey.choose_surplus_groups())
        self.index.survey = survey

    def _find_groups_due_upkeep(self, groups: list[str]) -> Steps[list[str]]:
        return (
            yield from self.index.find_groups_due_upkeep(
                groups, self._existing, Now(self.loop.time(), self.system.now_ms())
            )
        )

    async def _request_upkeep(self, group: str) -> None:
        """Ask Node for this group's Coordinator, once fewer than ``UPKEEPS`` are under way."""
        spec = self.spec
        while len(self._asked) >= UPKEEPS:
            now = self.loop.time()
            for late in [asked for asked, since in self._asked.items() if now - since > UPKEEP_S]:
                del self._asked[late]
            await asyncio.sleep(0.05)
        if self.node_lane is not None and group not in self._coordinators:
            self._asked[group] = self.loop.time()
            self.send_to_node(
                m.EnsureCoordinator(group=group, topic_id=spec.topic_id, partition=spec.partition, upkeep=True)
            )

    @handles(m.CoordinatorRunning, m.CoordinatorStopped)
    def _on_node_response(self, lane: Lane, request: int, message: m.Message) -> None:
        """Ignore Node's answer: the index learns that a Coordinator runs when that reads its group."""
