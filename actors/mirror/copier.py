"""Copies the partitions of one mirror that this node leads. ``machine`` decides; this file sends the requests.

One task reads the logs here, one follows the source's metadata, and one fetches from each broker of the source. That
one appends an answer while it fetches the next, so it holds at most two answers. A task without work waits for
``_wake_tasks``, or for the time of its next retry.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import NamedTuple, cast

from logeion.client.admin.copies import copy_records, partition_error
from logeion.client.errors import ConnectError, error_from_code, said
from logeion.client.net.cluster import METADATA, Cluster
from logeion.wire import apis, errors
from logeion.wire.fields import ZERO_UUID
from logeion.wire.mirrors import PartitionStatus

from ..metadata.mirrors import MirrorStop
from .job import Job
from .machine import Assigned, Copy, Step

log: logging.Logger = logging.getLogger(__name__)

FETCH, LIST_OFFSETS = 1, 2
EARLIEST, LATEST = -2, -1
# The bytes of one fetch, and of the fetches from all brokers together. A larger batch still comes whole.
FETCH_BYTES, ALL_FETCHES_BYTES = 4 << 20, 32 << 20
FETCH_WAIT_MS = 500
# After an answer of fewer bytes the next fetch waits, so that single records do not cost two requests each.
SMALL_BYTES, LINGER_S = 64 << 10, 0.01
METADATA_S, APPEND_S = 10.0, 10.0
# The pause after a request for ends or for metadata, so that the partitions that fail meanwhile share the next one.
GATHER_S = 0.1
# With a limit on bytes a second, one fetch takes the bytes of this time.
BURST_S = 0.25


class Append(NamedTuple):
    copy: Copy
    generation: int
    request: apis.PartitionCopy


class Copier:
    """``assign`` and ``bytes_per_s`` (0 or None: no limit) may change while it runs.

    ``on_news`` is called when ``unsaved_states`` has something.
    """

    def __init__(
        self,
        source: Cluster,
        target: Cluster,
        *,
        mirror: str,
        node: int,
        created_ms: int,
        now_ms: Callable[[], int],
        on_news: Callable[[], None] = lambda: None,
    ) -> None:
        self.bytes_per_s: float | None = None
        self._source, self._target = source, target
        self._mirror, self._node, self._created_ms, self._now_ms = mirror, node, created_ms, now_ms
        self._own_purpose = f"mirror {mirror}"
        self._job = Job(asyncio.get_running_loop())
        self._now = self._job.loop.time
        # The partition that has waited longest for records comes first, because a broker fills its answer in order.
        self._copies: dict[tuple[str, int], Copy] = {}
        self._fetchers: set[int] = set()
        self._debt_bytes = self._debt_at = 0.0
        self._on_news, self._woken = on_news, asyncio.Event()

    def assign(self, partitions: Iterable[Assigned]) -> None:
        """Replaces the partitions to copy."""
        wanted = {(assigned.topic_id, assigned.partition): assigned for assigned in partitions}
        self._copies = {key: copy for key, copy in self._copies.items() if key in wanted}
        for key, assigned in wanted.items():
            if key in self._copies:
                self._copies[key].assigned = assigned
            else:
                self._copies[key] = Copy(assigned, self._created_ms)
        self._wake_tasks()

    def unsaved_states(self) -> list[MirrorStop]:
        """The stops and the progress that the metadata log lacks."""
        return [record for copy in self._copies.values() if (record := copy.unsaved_state())]

    def _wake_tasks(self) -> None:
        """Lets each task look for work."""
        self._woken.set()
        self._woken = asyncio.Event()
        if any(copy.unsaved_state() for copy in self._copies.values()):
            self._on_news()

    async def _wait_for_work(self, times: Iterable[float] = ()) -> None:
        """Waits for ``_wake_tasks``, at most until the first of these times."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(min(times, default=None)):
                await self._woken.wait()

    def partition_statuses(self) -> list[PartitionStatus]:
        """The progress of each assigned partition."""
        return sorted((copy.status() for copy in self._copies.values()), key=lambda row: (row.topic, row.partition))

    async def run(self) -> None:
        """Copies until cancelled. The errors of both clusters are retried, and shown in ``partition_statuses``."""
        for work in (self._read_target_logs, self._follow_metadata, self._start_fetchers):
            self._job.start_task(work)
        await self._job.wait()

    async def _start_fetchers(self) -> None:
        while True:
            for copy in self._copies.values():
                if copy.leader >= 0 and copy.leader not in self._fetchers and copy.step is not Step.STOPPED:
                    self._fetchers.add(copy.leader)
                    self._job.start_task(self._copy_from_source_broker, copy.leader)
            await self._wait_for_work()

    def _copies_at_step(self, *steps: Step, broker: int | None = None) -> list[Copy]:
        copies = self._copies.values()
        return [
            copy
            for copy in copies
            if copy.step in steps and broker in (None, copy.leader) and not copy.waits_for_saved_state
        ]

    def _due_copies(self, *steps: Step, broker: int | None = None) -> list[Copy]:
        now = self._now()
        return [copy for copy in self._copies_at_step(*steps, broker=broker) if copy.due_at <= now]

    async def _read_target_logs(self) -> None:
        while True:
            while not self._due_copies(Step.END, Step.TAIL):
                await self._wait_for_work(copy.due_at for copy in self._copies_at_step(Step.END, Step.TAIL))
            for step, read in (
                (Step.END, self._fetch_target_end_offsets),
                (Step.TAIL, self._fetch_target_last_batches),
            ):
                if copies := self._due_copies(step):
                    try:
                        await read(copies)
                    except errors.LogeionError as error:
                        for copy in copies:
                            copy.on_target_failed(str(error), self._now())
            self._wake_tasks()
            await asyncio.sleep(LINGER_S if self._due_copies(Step.TAIL) else GATHER_S)

    async def _fetch_target_end_offsets(self, copies: list[Copy]) -> None:
        if self._node not in self._target.metadata.brokers:
            await self._target.refresh(())
        asked = [apis.PartitionCopy(copy.assigned.topic_id, copy.assigned.partition) for copy in copies]
        asked_ms = self._now_ms()
        for copy, result in zip(copies, await self._send_copy_records_request(asked, self._own_purpose), strict=True):
            if error := partition_error(result):
                copy.on_target_failed(str(error), self._now())
            elif copy.step is Step.END:
                copy.on_target_end(result, asked_ms)

    async def _fetch_target_last_batches(self, copies: list[Copy]) -> None:
        def make_fetch_partition(copy: Copy) -> apis.FetchPartition:
            return apis.FetchPartition(copy.assigned.partition, -1, copy.tail_offset, partition_max_bytes=FETCH_BYTES)

        rows = [(copy, copy.assigned.topic_id, make_fetch_partition(copy)) for copy in copies]
        for copy, data in await _fetch_partitions(self._target, self._node, self._own_purpose, rows, FETCH_BYTES):
            try:
                if data.error_code:
                    raise error_from_code(data.error_code, "read the copy's last batch")
                if copy.step is Step.TAIL:
                    copy.on_target_tail(_records_view(data))
            except errors.KafkaError as error:
                copy.on_target_failed(str(error), self._now())

    async def _send_copy_records_request(
        self, copies: list[apis.PartitionCopy], purpose: str
    ) -> list[apis.PartitionCopied]:
        return await copy_records(self._target, self._node, self._mirror, copies, timeout_s=APPEND_S, purpose=purpose)

    async def _follow_metadata(self) -> None:
        all_at = 0.0
        while True:
            now = self._now()
            copies = [copy for copy in self._copies.values() if copy.step is not Step.STOPPED]
            if now >= all_at:
                all_at = now + METADATA_S
            else:
                copies = [copy for copy in copies if copy.leader < 0]
            if due := [copy for copy in copies if copy.due_at <= now]:
                await self._find_source_leaders(due)
                self._wake_tasks()
                await asyncio.sleep(GATHER_S)
            else:
                await self._wait_for_work([all_at, *(copy.due_at for copy in copies)])

    async def _find_source_leaders(self, copies: list[Copy]) -> None:
        metadata, began = self._source.metadata, self._now()
        try:
            await self._source.refresh({copy.assigned.topic for copy in copies})
        except errors.LogeionError as error:
            for copy in copies:
                if copy.leader < 0:
                    copy.on_source_failed(format_source_error(error), self._now(), began)
            return
        for copy in copies:
            try:
                copy.check_source_topic_id(metadata.topic(copy.assigned.topic).topic_id)
                copy.on_source_leader(
                    *metadata.leader_epoch_and_topic_id(copy.assigned.topic, copy.assigned.partition)[:2]
                )
            except errors.KafkaError as error:
                # The metadata raises the same object each time, whose traceback would grow.
                copy.on_source_failed(str(error.with_traceback(None)), self._now())

    async def _copy_from_source_broker(self, broker: int) -> None:
        purpose = f"{self._own_purpose} from {broker}"
        appending = self._job.start_task(self._append_to_target, [], purpose)
        try:
            while any(copy.leader == broker and copy.step is not Step.STOPPED for copy in self._copies.values()):
                await self._wait_for_rate_limit()
                appends: list[Append] = []
                if bounds := self._due_copies(Step.BOUNDS, broker=broker):
                    appends = await self._fetch_source_offset_bounds(broker, purpose, bounds)
                # A request must not name a partition twice, so a deletion goes alone.
                if copies := [] if appends else self._due_copies(Step.FETCH, broker=broker):
                    appends = await self._fetch_source_batches(broker, purpose, copies)
                if appends:
                    await appending
                    appending = self._job.start_task(self._append_to_target, appends, purpose)
                if not bounds and not copies:
                    await self._wait_for_work(
                        copy.due_at for copy in self._copies_at_step(Step.BOUNDS, Step.FETCH, broker=broker)
                    )
                elif sum(len(append.request.records) for append in appends) < SMALL_BYTES:
                    await asyncio.sleep(LINGER_S)
            await appending
        finally:
            self._source.release(purpose)
            self._target.release(purpose)
        self._fetchers.remove(broker)
        self._wake_tasks()

    async def _wait_for_rate_limit(self) -> None:
        """Waits until the limit allows all that was fetched."""
        while True:
            now, rate = self._now(), self.bytes_per_s
            self._debt_bytes = max(self._debt_bytes - (now - self._debt_at) * rate, 0.0) if rate else 0.0
            self._debt_at = now
            if not rate or self._debt_bytes < 1:
                return
            await asyncio.sleep(min(self._debt_bytes / rate, BURST_S))

    @contextlib.contextmanager
    def _handle_source_errors(self, copies: list[Copy]) -> Iterator[Callable[[Copy, int], bool]]:
        """Handles the failures of a request to the source. Gives a check of a partition's answer, by its error code."""
        turns, began = {copy: copy.turn for copy in copies}, self._now()

        def check_partition_response(copy: Copy, code: int) -> bool:
            if copy.turn != turns[copy]:
                return False
            if code == errors.OffsetOutOfRangeError.code:
                copy.on_offset_out_of_range()
            elif code:
                if code == errors.UnknownLeaderEpochError.code:
                    # A source that was restored has older epochs, which the known metadata would never accept.
                    self._source.metadata.topics.pop(copy.assigned.topic, None)
                copy.on_source_failed(str(error_from_code(code, f"read {copy.assigned.topic}")), self._now())
            return not code

        try:
            yield check_partition_response
        except errors.LogeionError as error:
            for copy in copies:
                if copy.turn == turns[copy]:
                    copy.on_source_failed(format_source_error(error), self._now(), began)
        if any(copy.turn != turn or copy.unsaved_state() for copy, turn in turns.items()):
            self._wake_tasks()

    async def _fetch_source_offset_bounds(self, broker: int, purpose: str, copies: list[Copy]) -> list[Append]:
        async def fetch_offsets(timestamp: int) -> dict[Copy, int]:
            topics: dict[str, list[apis.ListOffsetsPartition]] = {}
            for (name, index), copy in by_name.items():
                topics.setdefault(name, []).append(apis.ListOffsetsPartition(index, copy.epoch, timestamp))
            request = apis.ListOffsetsRequest(-1, topics=[apis.ListOffsetsTopic(*topic) for topic in topics.items()])
            request.timeout_ms = int(self._source.request_timeout_s * 1000)
            answer = await self._source.call(LIST_OFFSETS, request, node=broker, purpose=purpose)
            return {
                asked: row.offset
                for topic in cast(apis.ListOffsetsResponse, answer).topics
                for row in topic.partitions
                if (asked := by_name.get((topic.name, row.partition_index)))
                if counts(asked, row.error_code) and row.offset >= 0
            }

        by_name = {(copy.assigned.topic, copy.assigned.partition): copy for copy in copies}
        deletions = []
        with self._handle_source_errors(copies) as counts:
            starts = await fetch_offsets(EARLIEST)
            for copy, end in (await fetch_offsets(LATEST)).items():
                if copy in starts and (request := copy.on_source_bounds(starts[copy], end)):
                    deletions.append(Append(copy, copy.generation, request))
                    where = f"mirror {self._mirror}: {copy.assigned.topic}-{copy.assigned.partition}"
                    skipped = f"offsets {copy.position} to {starts[copy] - 1}"
                    log.warning(
                        "%s: the source deleted %s before their copy, which begins again behind them", where, skipped
                    )
        return deletions

    async def _fetch_source_batches(self, broker: int, purpose: str, copies: list[Copy]) -> list[Append]:
        def make_fetch_partition(copy: Copy) -> apis.FetchPartition:
            return apis.FetchPartition(copy.assigned.partition, copy.epoch, copy.fetch_offset, partition_max_bytes=size)

        in_all = min(int(self.bytes_per_s * BURST_S), ALL_FETCHES_BYTES) if self.bytes_per_s else ALL_FETCHES_BYTES
        size = max(min(in_all // len(self._fetchers), FETCH_BYTES), 1)
        rows = [(copy, copy.assigned.source_id, make_fetch_partition(copy)) for copy in copies]
        appends, asked_ms = [], self._now_ms()
        with self._handle_source_errors(copies) as counts:
            answers = await _fetch_partitions(self._source, broker, purpose, rows, size)
            now_ms = self._now_ms()
            for copy, data in answers:
                records, key = _records_view(data), (copy.assigned.topic_id, copy.assigned.partition)
                self._debt_bytes += len(records)
                if self._copies.get(key) is not copy or not counts(copy, data.error_code):
                    continue
                if request := copy.on_fetch_response(
                    records, data.log_start_offset, data.high_watermark, asked_ms, now_ms
                ):
                    appends.append(Append(copy, copy.generation, request))
                    self._copies[key] = self._copies.pop(key)
        return appends

    async def _append_to_target(self, appends: list[Append], purpose: str) -> None:
        if not (appends := [append for append in appends if append.generation == append.copy.generation]):
            return
        began = self._now()
        outcomes: list[int | str]
        try:
            outcomes = [
                result.end if result.matched else _format_append_error(result)
                for result in await self._send_copy_records_request([append.request for append in appends], purpose)
            ]
        except errors.LogeionError as error:
            outcomes = [str(error)] * len(appends)
        for (copy, generation, _), outcome in zip(appends, outcomes, strict=True):
            if generation != copy.generation:
                continue
            if isinstance(outcome, int):
                copy.on_appended(outcome)
            else:
                copy.on_target_failed(outcome, self._now(), began)
        if any(generation != copy.generation or copy.unsaved_state() for copy, generation, _ in appends):
            self._wake_tasks()


def format_source_error(error: errors.LogeionError) -> str:
    """The client's own advice for a broker that it cannot reach is about this cluster. That about TLS holds."""
    if isinstance(error, ConnectError) and not any(word in error.hint for word in ("TLS", "ssl_cafile")):
        return f"{said(error)}; check that this broker runs, and that all nodes here reach this address"
    return str(error)


async def _fetch_partitions(
    cluster: Cluster, node: int, purpose: str, rows: list[tuple[Copy, str, apis.FetchPartition]], size: int
) -> list[tuple[Copy, apis.PartitionData]]:
    """One fetch, with open transactions. Each row has its topic's id. Raises LogeionError."""
    runs = groupby(rows, lambda row: (row[0].assigned.topic, row[1]))
    topics = [apis.FetchTopic(name, topic_id, [row[2] for row in run]) for (name, topic_id), run in runs]
    request = apis.FetchRequest(max_wait_ms=FETCH_WAIT_MS, min_bytes=1, max_bytes=size, topics=topics)
    by_id = all(topic.topic_id != ZERO_UUID for topic in topics)
    answer = cast(apis.FetchResponse, await cluster.call(FETCH, request, node=node, purpose=purpose, by_id=by_id))
    if answer.error_code:
        raise error_from_code(answer.error_code, f"fetch from broker {node}")
    if by_name := {
        topic.topic for topic in answer.responses if topic.topic and any(map(_records_view, topic.partitions))
    }:
        await _check_topic_ids(cluster, node, purpose, [topic for topic in topics if topic.topic in by_name])
    names = {topic.topic_id: topic.topic for topic in topics}
    asked = {(copy.assigned.topic, row.partition): copy for copy, _, row in rows}
    return [
        (copy, data)
        for topic in answer.responses
        for data in topic.partitions
        if (copy := asked.pop((topic.topic or names.get(topic.topic_id, ""), data.partition_index), None))
    ]


async def _check_topic_ids(cluster: Cluster, node: int, purpose: str, topics: list[apis.FetchTopic]) -> None:
    """An older broker fetches by name, so its answer may be from a recreated topic. Raises LogeionError."""
    if ids := {topic.topic: topic.topic_id for topic in topics if topic.topic_id != ZERO_UUID}:
        named = [apis.MetadataRequestTopic(name=name) for name in ids]
        request = apis.MetadataRequest(topics=named, allow_auto_topic_creation=False)
        answer = cast(apis.MetadataResponse, await cluster.call(METADATA, request, node=node, purpose=purpose))
        for topic in answer.topics:
            if topic.error_code or topic.topic_id not in (ZERO_UUID, ids.get(topic.name or "")):
                raise error_from_code(topic.error_code or errors.UnknownTopicIdError.code, f"read {topic.name}")


def _format_append_error(result: apis.PartitionCopied) -> str:
    error = partition_error(result)
    if isinstance(error, errors.CorruptMessageError | errors.InvalidRecordError):
        return f"a batch of the source is refused ({error}); check the log of the source's leader"
    return str(error or "another node has appended to the copy")


def _records_view(data: apis.PartitionData) -> memoryview:
    return memoryview(cast("bytes | None", data.records) or b"")
