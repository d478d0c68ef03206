"""The consumer without a group: the caller assigns partitions and start offsets. ``Subscriber`` builds on it."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Container, Coroutine, Iterable, Mapping
from types import TracebackType
from typing import Any, cast

from logeion.wire import apis
from logeion.wire.errors import (
    FencedLeaderEpochError,
    KafkaError,
    LogeionError,
    NotLeaderOrFollowerError,
    OffsetOutOfRangeError,
    UnknownTopicOrPartitionError,
    for_code,
)
from logeion.wire.records import RAW, Record

from .. import clock
from ..answers import Piece
from ..arguments import with_argument_checks
from ..errors import ClosedError, error_from_code
from ..forks import register_for_fork
from ..net.backoff import Troubles
from ..net.cluster import Cluster
from ..net.retries import retry_advice
from ..permissions import add_missing_permission, name_permission_on_denial
from ..positions import Position, Start, TopicPartition, all_topic_ids_known, partitions_by_topic
from ..time_units import explained_numbers, warn_once_of_time_unit
from ..topics import Record as PublicRecord
from ..topics import TopicName, topic_name_of
from .fetch_session import FetchSession
from .open_transactions import TransactionWatch
from .read_replicas import ReadReplicas
from .resets import EARLIEST as EARLIEST
from .resets import LATEST as LATEST
from .resets import Resets
from .scan import offsets_by_record_count

FETCH, LIST_OFFSETS = 1, 2
NO_LEADER = -1  # stands for the node id of a missing leader
WATCH = -2  # stands for a node id where the task that logs open transactions is kept
ISOLATION = {"read_uncommitted": 0, "read_committed": 1}
# After a final error a partition is fetched again, and its error raised again, only after this time.
QUIET_S = 1.0
# How often ``wait_for_transactions`` asks.
LOOK_AGAIN_S = 0.05


class Consumer:
    """Reads partitions without a group. Use it with ``async with``, then call ``assign``.

    Iterating yields (TopicPartition, Record) one by one; ``getmany`` returns many records at once. The consumer fetches
    ahead from all leaders in parallel, up to ``buffer_bytes``.
    """

    @with_argument_checks
    def __init__(
        self,
        cluster: Cluster,
        *,
        fetch_min_bytes: int = 1,
        fetch_max_wait_ms: int = 500,
        fetch_max_bytes: int = 8 * 1024 * 1024,
        max_partition_fetch_bytes: int = 1024 * 1024,
        buffer_bytes: int = 32 * 1024 * 1024,
        auto_offset_reset: str | None = None,
        isolation_level: str = "read_uncommitted",
        client_rack: str = "",
    ) -> None:
        """Sizes are in bytes, times in milliseconds.

        ``auto_offset_reset`` says where to continue if the position is no longer in the log: "earliest", "latest" or
        "none" (raise an error). By default that is the oldest record if retention has deleted the position, and else
        the end. ``isolation_level="read_committed"`` leaves out records of aborted and unfinished transactions. With
        ``client_rack``, a leader may send the consumer to a follower in that rack.
        """
        self._cluster = cluster
        self._purpose = cluster.own_purpose("fetch")
        self._fetch_min_bytes = fetch_min_bytes
        self._fetch_max_wait_ms = fetch_max_wait_ms
        self._fetch_max_bytes = fetch_max_bytes
        self._max_partition_fetch_bytes = max_partition_fetch_bytes
        self._partition_buffer_bytes = 2 * max_partition_fetch_bytes
        self.buffer_bytes: int = buffer_bytes
        self._resets = Resets(cluster, auto_offset_reset, self.offsets)
        self._isolation = ISOLATION[isolation_level]
        self._rack = client_rack
        self._read_replicas = ReadReplicas()
        # Partitions whose records are not handed out yet, because a rebalance callback may still seek in them.
        self.held: set[TopicPartition] = set()
        # During ``run``: the partitions that are neither fetched nor handed out now, and whether one has unfinished
        # records. Its reset or its error waits for those.
        self.blocked: set[TopicPartition] = set()
        self.is_busy: Callable[[Position], bool] | None = None
        self.transactions: TransactionWatch = TransactionWatch(cluster)
        self._awaited: Container[TopicPartition] = ()  # ``wait_for_transactions`` logs these, so fetching does not
        self.is_interrupted: bool = False  # the waiting read, or else the next one, returns without records
        self._positions: dict[TopicPartition, Position] = {}
        self.endless = False  # True: more partitions may be assigned later, so reading never finishes
        self.ends: dict[TopicPartition, int] | None = None  # if set, where every partition stops; 0 if it is not named
        self.drops: int = 0  # how often a Position was dropped or replaced
        self.has_more: bool = False  # the last read has ended at a full piece
        self._turns: deque[Position] = deque()  # in a round, each partition hands out one answer
        self._buffered = 0
        self._fetchers: dict[int, asyncio.Task[None]] = {}
        self._sessions: dict[int, FetchSession] = {}
        self._arrived = asyncio.Event()
        self._wanted = asyncio.Event()
        self._changed = asyncio.Event()  # a full partition may have room again
        self._error: LogeionError | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._stopped = asyncio.Event()
        self._troubles = Troubles()
        register_for_fork(self)

    def forked(self) -> None:
        """Internal: drops fetched records and tasks in a forked child: they belong to the parent process."""
        for position in self._positions.values():
            position.gone = True
        self._keeper, self._fetchers = None, {}

    async def __aenter__(self) -> Consumer:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    @with_argument_checks
    async def assign(
        self, topic: TopicName, start: Start, *, partitions: Iterable[int] | None = None, to_end: bool = False
    ) -> None:
        """Reads these partitions (default: all) from ``start``. With ``to_end``, stops at their current ends.

        With "read_committed", the way to such an end waits for the transactions that are open now. A read raises
        DeadlineError if one holds it up for ``default_api_timeout_ms``.

        Raises UnknownTopicOrPartitionError and other errors of the broker, and OffsetOutOfRangeError for an offset
        outside the log.
        """
        topic = topic_name_of(topic)
        with name_permission_on_denial("READ"):
            info = await self._cluster.retrying(
                lambda: self._cluster.topic(topic, fresh=True), what=f"metadata of {topic!r}"
            )
        wanted = [entry.index for entry in info.partitions] if partitions is None else list(partitions)
        for index in wanted:
            if not 0 <= index < len(info.partitions):
                raise UnknownTopicOrPartitionError(
                    f"topic {topic!r} has {len(info.partitions)} partitions, but no partition {index}"
                )
        # A live reader begins before the open transactions, so that it gets their records.
        is_live = not to_end and start.kind in ("end", "last")
        ends = await (self.offsets if is_live else self.uncommitted_offsets)(topic, wanted, LATEST)
        begins = await self.offsets(topic, wanted, EARLIEST) if start.kind in ("start", "last", "offset") else {}
        times = await self.uncommitted_offsets(topic, wanted, start.value) if start.kind == "time" else {}
        spans = {TopicPartition(topic, n): (begins[n], ends[n]) for n in wanted if start.kind == "last"}
        lasts = await self.offsets_of_last_records(spans, start.value)
        for index in wanted:
            tp, end = TopicPartition(topic, index), ends[index]
            match start.kind:
                case "start":
                    offset = begins[index]
                case "last" if start.value:
                    offset = lasts[tp]
                case "time":
                    offset = times[index] if times[index] >= 0 else end
                case "offset":
                    offset = min(max(start.value, begins[index]), end) if len(wanted) > 1 else start.value
                    if not begins[index] <= offset <= end:
                        raise OffsetOutOfRangeError(
                            f"{topic}[{index}]: offset {offset} is not between {begins[index]} and {end}"
                        )
                case _:
                    offset = end
            self.place(tp, offset, end if to_end else None)

    async def offsets_of_last_records(
        self, spans: Mapping[TopicPartition, tuple[int, int]], count: int
    ) -> dict[TopicPartition, int]:
        """Internal: where the last ``count`` records of each (start, end) begin. Waits for open transactions."""
        await self.wait_for_transactions({tp: end for tp, (start, end) in spans.items() if count and start < end})
        return await offsets_by_record_count(self._cluster, spans, -count, committed=bool(self._isolation))

    async def wait_for_transactions(self, ends: Mapping[TopicPartition, int]) -> None:
        """Internal: with "read_committed", waits until no transaction is open below these offsets.

        Raises KafkaError, and OpenTransactionError after the timeout.
        """
        watch = TransactionWatch(self._cluster)
        watch.limit_s = self.transactions.limit_s
        left = list(ends) if self._isolation else []
        self._awaited = ends
        try:
            while left:
                for tp, stable in (await self.offsets_at(left, LATEST)).items():
                    watch.on_stable_offset(tp, stable, ends[tp])
                    watch.on_reader_at(tp, stable, ends[tp])
                if left := list(watch.waits):
                    await watch.check_waits()
                    await clock.sleep(LOOK_AGAIN_S)
        finally:
            self._awaited = ()

    def use_default_resets(self) -> None:
        """Internal: treats a position that is no longer in the log as if ``auto_offset_reset`` were not set."""
        self._resets = Resets(self._cluster, None, self.offsets)

    def place(self, tp: TopicPartition, offset: int, stop_at: int | None = None, *, epoch: int = -1) -> Position:
        """Internal: reads this partition from ``offset`` on, and drops what was fetched of it before.

        ``epoch`` is the leader epoch of the record before that offset, if known.
        """
        return self._set_position(Position(tp, offset, stop_at if self.ends is None else self.ends.get(tp, 0), epoch))

    def seek(self, tp: TopicPartition, offset: int) -> Position:
        """Internal: ``assign_at_offset``, at the program's own offset. Everything before it counts as finished."""
        # Records handed out before the seek belong to the old Position, so finishing them does not affect the new one.
        before = self._positions.get(tp)
        position = self.place(tp, offset)
        position.progress.mark_finished(offset)
        position.progress.sought = offset
        if before is not None:
            position.progress.inherit_committed_offset(before.progress)
            position.progress.inherit_uncommitted_records(before.progress)
        return position

    def _set_position(self, position: Position) -> Position:
        position.paused = self.drop(position.tp)
        self._positions[position.tp] = position
        if self._keeper is None:
            self._keeper = asyncio.create_task(self._fetch_loop())
        self._wanted.set()
        return position

    def drop(self, tp: TopicPartition) -> bool:
        """Internal: stops reading this partition. Returns whether it was paused."""
        position = self._positions.pop(tp, None)
        if position is None:
            return False
        position.gone = True
        self.transactions.end_wait(tp)
        self.drops += 1
        self._buffered -= position.buffered
        return position.paused

    @with_argument_checks
    def pause(self, tp: TopicPartition, paused: bool) -> None:
        """Pauses or resumes this partition. Raises KeyError if it is not assigned."""
        self._positions[tp].paused = paused
        if paused:
            self.transactions.end_wait(tp)
        self._wake_fetcher_and_readers()

    def _interrupt_read(self) -> None:
        """Ends the wait of ``getchunks``. Call it when ``blocked`` or ``is_busy`` has changed."""
        self.is_interrupted = True
        self._wake_fetcher_and_readers()

    def release(self, partitions: Iterable[TopicPartition]) -> None:
        """Internal: removes these partitions from ``held``, so that their records are handed out."""
        self.held.difference_update(partitions)
        self._arrived.set()

    def at(self, tp: TopicPartition) -> Position | None:
        """Internal: the Position in this partition; None if the partition is not assigned."""
        return self._positions.get(tp)

    @property
    def positions(self) -> list[Position]:
        """Internal: the Position of each assigned partition."""
        return list(self._positions.values())

    @property
    def paused(self) -> set[TopicPartition]:
        """The partitions that are paused."""
        return {tp for tp, position in self._positions.items() if position.paused}

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that the consumer reads now."""
        return sorted(self._positions)

    @with_argument_checks
    async def offsets(self, topic: TopicName, partitions: Iterable[int], timestamp: int) -> dict[int, int]:
        """By partition, the offset of the first record from ``timestamp`` or later; -1 if there is none.

        ``timestamp`` is in milliseconds since 1970; -1 asks for the end, -2 for the start. Raises KafkaError.
        """
        found = await self.found_offsets(topic, partitions, timestamp)
        return {index: answer.offset for index, answer in found.items()}

    async def uncommitted_offsets(self, topic: str, partitions: Iterable[int], timestamp: int) -> dict[int, int]:
        """Internal: ``offsets``, which here also looks in and behind open transactions."""
        found = await self._find_offsets(topic, partitions, timestamp, ISOLATION["read_uncommitted"])
        return {index: answer.offset for index, answer in found.items()}

    async def offsets_at(
        self, partitions: Iterable[TopicPartition], timestamp: int, *, uncommitted: bool = False
    ) -> dict[TopicPartition, int]:
        """Internal: ``offsets`` for partitions of any topics. A partition without such a record gets its end.

        A time is also looked for behind open transactions. With ``uncommitted``, so is the end.
        """
        found: dict[TopicPartition, int] = {}
        find = self.uncommitted_offsets if uncommitted or timestamp >= 0 else self.offsets
        for topic, indexes in partitions_by_topic(partitions).items():
            offsets = await find(topic, indexes, timestamp)
            if older := [index for index, offset in offsets.items() if offset < 0]:
                offsets |= await find(topic, older, LATEST)
            found |= {TopicPartition(topic, index): offset for index, offset in offsets.items()}
        return found

    @with_argument_checks
    async def found_offsets(
        self, topic: TopicName, partitions: Iterable[int], timestamp: int
    ) -> dict[int, apis.ListOffsetsPartitionResponse]:
        """Like ``offsets``, but with the timestamp and leader epoch of each record found."""
        return await self._find_offsets(topic_name_of(topic), partitions, timestamp, self._isolation)

    async def _find_offsets(
        self, topic: str, partitions: Iterable[int], timestamp: int, isolation: int
    ) -> dict[int, apis.ListOffsetsPartitionResponse]:
        if timestamp not in explained_numbers:
            warn_once_of_time_unit("the time to seek", timestamp, topic)
        left = set(partitions)
        found: dict[int, apis.ListOffsetsPartitionResponse] = {}

        async def list_offsets_once() -> None:
            await self._cluster.topic(topic)
            by_leader: dict[int, list[int]] = {}
            for index in sorted(left):
                by_leader.setdefault(self._cluster.metadata.leader_id(topic, index), []).append(index)
            for node, indexes in by_leader.items():
                answer = await list_offsets(self._cluster, node, {topic: indexes}, timestamp, isolation=isolation)
                for (_, index), entry in answer.items():
                    if entry.error_code:
                        raise add_missing_permission(
                            _partition_error(topic, index, entry.error_code), "DESCRIBE", topic=topic
                        )
                    found[index] = entry
                    left.discard(index)

        await self._cluster.retrying(list_offsets_once, what=f"offsets of {topic!r}")
        return found

    @with_argument_checks
    def position(self, topic: TopicName, partition: int) -> int:
        """The offset of the next record to be handed out. Raises KeyError if the partition is not assigned."""
        return self._positions[TopicPartition(topic_name_of(topic), partition)].next_record

    @with_argument_checks
    def high_watermark(self, tp: TopicPartition) -> int:
        """The last known high watermark; -1 before the first fetch. Raises KeyError if ``tp`` is not assigned."""
        return self._positions[tp].high_watermark

    @property
    def finished(self) -> bool:
        """Whether every partition was read to the end that ``to_end`` set."""
        if self.endless and self.ends is None:
            return False
        return all(position.has_reached_stop_offset for position in self._positions.values())

    @with_argument_checks
    async def getmany(self, *, timeout_s: float | None = None) -> dict[TopicPartition, list[Record]]:
        """Waits for records and returns them by partition, in order of their offsets: at most 2,000 at a time.

        Returns an empty dict if all partitions are ``finished``, after ``timeout_s`` seconds (None: no limit), or if
        the consumer is closed meanwhile. Raises KafkaError if fetching fails for good, CorruptMessageError, and
        ClosedError after ``close``.
        """
        return {position.tp: records for position, records in await self.getchunks(timeout_s=timeout_s)}

    async def getchunks(
        self,
        *,
        timeout_s: float | None = None,
        idle: bool = True,
        bounded: bool = True,
        public: Container[str] | None = None,
    ) -> list[tuple[Position, Any]]:
        """Internal: the records of ``getmany``, each list with its Position.

        Records are outdated once their ``Position.gone`` is set. ``idle`` says that the program has finished all of its
        records. Only then may a position move to the offset that a reset has chosen: a commit of that offset would
        otherwise skip records that the program is still working on. Unless ``bounded``, each partition gives all
        records of one fetch.

        ``public`` is for a ``Handout``: those topics are decoded straight to ``logeion.Record``, and a ``Deferred`` may
        stand in for the list of any topic.
        """
        self._cluster.check_here()
        if self._stopped.is_set():
            raise ClosedError("the consumer was closed", "create another consumer")
        until = None if timeout_s is None else clock.now() + timeout_s
        while not self._stopped.is_set():
            if self.has_more:
                self.has_more = False
                await asyncio.sleep(0)  # other tasks run between the pieces of a backlog
                continue
            if self._error is not None:
                raise self._error
            if idle and self._resets.ready:
                for before, anew in self._resets.pop_ready_resets(self.is_busy):
                    if not before.gone:
                        if not before.remade:
                            anew.progress.inherit_committed_offset(before.progress)
                        self._set_position(anew)
            self._raise_partition_error()
            # Before the decoding: a partition that is no longer blocked may still have records in the handout.
            if self.is_interrupted:
                self.is_interrupted = False
                break
            piece = Piece(bounded=bounded)
            if found := self.decode(piece, public):
                return found
            if piece.is_full:  # of records before the position
                continue
            self._raise_partition_error()  # ``take`` may have found an unreadable batch
            if self.finished:
                return []
            if self.transactions.waits:
                self._raise_if_held_up()
            self._arrived.clear()
            self._wanted.set()
            try:
                async with clock.timeout_at(until):
                    await self._arrived.wait()
            except TimeoutError:
                break
        return []

    @property
    def is_in_round(self) -> bool:
        """Internal: whether the last piece has ended before each partition has handed out one fetch response."""
        return bool(self._turns)

    def decode(self, piece: Piece, public: Container[str] | None) -> list[tuple[Position, Any]]:
        """Internal: goes on with the round until the piece is full. Begins a new round if the old one has no more."""
        found: list[tuple[Position, Any]] = []
        turns, is_new = self._turns, False
        while not piece.is_full:
            if not turns:
                if found or is_new:
                    break
                turns += [position for position in self._positions.values() if position.batches]
                is_new = True
                continue
            position = turns[0]
            tp = position.tp
            if not position.batches or position.gone or position.paused or tp in self.held or tp in self.blocked:
                turns.popleft()
                continue
            answer = position.batches[0]
            form = (PublicRecord, tp.topic, tp.partition) if public and tp.topic in public else RAW
            records, freed = position.take(piece, form, public is not None)
            if freed or not position.batches:
                self._buffered -= freed
                self._wanted.set()
            # An answer may hold only markers or aborted records. The partition then keeps its turn.
            if records:
                found.append((position, records))
                if answer.is_done:
                    turns.popleft()
        self.has_more = piece.is_full
        return found

    def _raise_partition_error(self) -> None:
        """Raises the error that stopped a partition, once all records before the error are handed out.

        The same partition raises again only after ``QUIET_S``. A program that goes on after the error gets the other
        partitions' records meanwhile.
        """
        now = clock.now()
        for position in self._positions.values():
            error = position.error
            if error is None or position.batches or position.paused or now < position.quiet_until:
                continue
            if position.tp in self.held:
                continue  # ``on_assigned`` may still seek
            if self.is_busy is not None and self.is_busy(position):
                continue
            position.quiet_until = now + QUIET_S
            clock.Timer(position.quiet_until, self._wake_fetcher_and_readers)
            if not isinstance(error, OffsetOutOfRangeError):
                position.error = None  # fetched again then; an offset out of range needs a seek
            raise error

    def _raise_if_held_up(self) -> None:
        """Raises OpenTransactionError for a wait whose time is over, once the program has finished all that it can."""
        waits, waiting = self.transactions.waits, []
        for tp, position in self._positions.items():
            if self.is_busy is not None and self.is_busy(position):
                return
            if position.stop_at is not None and position.fetchable and tp not in self.held and tp not in self.blocked:
                if tp not in waits:
                    return
                waiting.append(tp)
        if (error := self.transactions.find_overdue_error(waiting)) is not None:
            raise error

    def _wake_fetcher_and_readers(self) -> None:
        self._wanted.set()
        self._arrived.set()

    async def __aiter__(self) -> AsyncIterator[tuple[TopicPartition, Record]]:
        while not self._stopped.is_set() and (records := await self.getmany()):
            for tp, some in records.items():
                for record in some:
                    if self._stopped.is_set():
                        return
                    yield tp, record

    def stop(self) -> None:
        """Hands out no more records and ends waiting reads. ``close`` does the rest."""
        self._stopped.set()
        for position in self._positions.values():
            position.gone = True
        self._arrived.set()

    async def close(self) -> None:
        """Stops fetching. A loop that reads from the consumer ends."""
        self.stop()
        tasks = [*self._fetchers.values(), *([self._keeper] if self._keeper is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._cluster.release(self._purpose)

    # Fetching: one task keeps one fetch in flight at every node that serves a partition that can be fetched

    async def _fetch_loop(self) -> None:
        while True:
            leaderless = False
            by_node: dict[int, list[Position]] = {}
            full: dict[int, list[Position]] = {}
            at_followers: set[TopicPartition] = set()
            now = clock.now()
            for position in self._positions.values():
                if not position.fetchable or now < position.quiet_until or position.tp in self.blocked:
                    continue
                if position.buffered >= self._partition_buffer_bytes:
                    if self._is_full_and_being_read(position):
                        full.setdefault(position.node, []).append(position)
                    continue
                try:
                    leader, epoch, topic_id = self._cluster.metadata.leader_epoch_and_topic_id(*position.tp)
                except KafkaError as error:
                    if retry_advice(error).retry:
                        leaderless = True
                    else:
                        self._fail_partitions([position], error)
                    continue
                position.update_leader_epoch(topic_id, epoch)
                node = self._read_replicas.choose_fetch_node(position, leader, now) if self._rack else leader
                if node != leader:
                    at_followers.add(position.tp)
                by_node.setdefault(node, []).append(position)
            if self._buffered >= self.buffer_bytes:
                by_node = self._fetches_beyond_full_buffer(by_node)
            for node, positions in by_node.items():
                if node not in self._fetchers:
                    self._start_fetcher(
                        node, self._fetch_from_broker(node, positions, at_followers, full.get(node, []))
                    )
            # In a task of its own, so that partitions with a leader are fetched meanwhile.
            if leaderless and NO_LEADER not in self._fetchers:
                self._start_fetcher(NO_LEADER, self._refresh_leaders_after_delay())
            await self._wanted.wait()
            self._wanted.clear()
            self._changed.set()

    def _fetches_beyond_full_buffer(self, by_node: dict[int, list[Position]]) -> dict[int, list[Position]]:
        """Paused and blocked partitions may fill the buffer for good. The others then fetch one response at a time."""
        unread = sum(at.buffered for at in self._positions.values() if at.paused or at.tp in self.blocked)
        if self._buffered - unread >= self.buffer_bytes:
            return {}
        empty = {node: [at for at in positions if not at.batches] for node, positions in by_node.items()}
        return {node: positions for node, positions in empty.items() if positions}

    def _is_full_and_being_read(self, position: Position) -> bool:
        """Whether only its full buffer keeps this partition out of a fetch, and the program reads from that buffer."""
        return position.buffered >= self._partition_buffer_bytes and position.fetchable and position.tp not in self.held

    async def _wait_for_buffer_space(self, full: list[Position]) -> None:
        """Waits until one of these partitions has room, for at most as long as a fetch would have waited."""
        with contextlib.suppress(TimeoutError):
            async with clock.timeout(self._fetch_max_wait_ms / 1000):
                while all(map(self._is_full_and_being_read, full)):
                    self._changed.clear()
                    await self._changed.wait()

    def _start_fetcher(self, node: int, work: Coroutine[Any, Any, None]) -> None:
        task = self._fetchers[node] = asyncio.create_task(work)
        task.add_done_callback(lambda done: self._on_fetcher_done(node, done))

    async def _refresh_leaders_after_delay(self) -> None:
        await clock.sleep(self._troubles.retry_delay_s(NO_LEADER, clock.now()))
        await self._refresh_metadata()

    def _on_fetcher_done(self, node: int, done: asyncio.Task[None]) -> None:
        self._fetchers.pop(node, None)
        self._wanted.set()
        if not done.cancelled() and done.exception() is not None:
            cause = done.exception()
            self.fail(cause if isinstance(cause, LogeionError) else LogeionError(f"fetching stopped: {cause!r}"))

    def fail(self, error: LogeionError) -> None:
        """Internal: makes every read raise this error from now on: the consumer does not recover from it."""
        self._error = error
        self._arrived.set()

    def _fail_partitions(self, positions: Iterable[Position], error: LogeionError) -> None:
        for position in positions:
            position.error = error
        self._arrived.set()

    async def _refresh_metadata(self) -> None:
        try:
            await self._cluster.refresh({tp.topic for tp in self._positions})
        except LogeionError as error:
            if not retry_advice(error).retry:
                self._fail_partitions(self._positions.values(), error)

    async def _fetch_from_broker(
        self, node: int, positions: list[Position], at_followers: set[TopicPartition], full: list[Position]
    ) -> None:
        """``full`` has the node's partitions that are left out until the program has read some of their records.

        A fetch that waited at the broker would keep them out for too long. So the wait is then here, where it can end.
        """
        unsure = [position for position in positions if position.doubtful or position.remade]
        if unsure:
            await self._run_offset_reset(self._resets.validate_positions(node, unsure, self._purpose), unsure)
            return
        # Partitions with the least buffered data go first: an answer is cut at fetch_max_bytes.
        positions.sort(key=lambda position: position.buffered)
        asked = {position.tp: (position, position.next_fetch) for position in positions}
        most = self._max_partition_fetch_bytes
        wanted = {tp: (offset, most, position.leader_epoch) for tp, (position, offset) in asked.items()}
        session = self._sessions.setdefault(node, FetchSession())
        # By name, an offset of a deleted topic would be looked up in the next topic of that name.
        names = {position.topic_id: position.tp.topic for position in positions}
        by_id = all_topic_ids_known(names)
        ask = session.build_request_fields(
            wanted, {name: topic_id for topic_id, name in names.items()} if by_id else None
        )
        request = apis.FetchRequest(
            max_wait_ms=0 if full else self._fetch_max_wait_ms,
            min_bytes=self._fetch_min_bytes,
            max_bytes=self._fetch_max_bytes,
            isolation_level=self._isolation,
            session_id=ask.session_id,
            session_epoch=ask.session_epoch,
            topics=ask.topics,
            forgotten_topics_data=ask.forgotten,
            rack_id=self._rack,
        )
        timeout_s = self._cluster.request_timeout_s + self._fetch_max_wait_ms / 1000
        asked_at = clock.now()
        try:
            answered = await self._cluster.call(
                FETCH, request, node=node, timeout_s=timeout_s, purpose=self._purpose, by_id=by_id
            )
            answer = cast(apis.FetchResponse, answered)
            if not session.on_response(answer.error_code, answer.session_id):
                return
            if answer.error_code:
                raise for_code(answer.error_code)(f"broker {node} refused a fetch")
        except LogeionError as error:
            session.reset()
            self._read_replicas.clear_preferred_replicas(asked)
            await self._on_fetch_error(error, positions)
            return
        trouble: KafkaError | None = None
        received = 0
        for topic_answer in answer.responses:
            topic = topic_answer.topic or names.get(topic_answer.topic_id, "")
            for entry in topic_answer.partitions:
                tp = TopicPartition(topic, entry.partition_index)
                if tp not in asked:
                    continue
                if self._isolation and not entry.error_code:  # also after a seek: a session tells this only once
                    self.transactions.on_stable_offset(tp, entry.last_stable_offset, entry.high_watermark)
                position, offset = asked[tp]
                if position.gone or position.next_fetch != offset:
                    continue  # the position was moved by a seek meanwhile
                if entry.error_code:
                    del asked[tp]
                    refused = add_missing_permission(_partition_error(*tp, entry.error_code), "READ", topic=tp[0])
                    if tp in at_followers:
                        # Only the leader's error counts. The pause keeps two nodes from passing us to and fro.
                        self._read_replicas.clear_preferred_replicas([tp])
                        trouble = _partition_error(*tp, NotLeaderOrFollowerError.code)
                    elif isinstance(refused, OffsetOutOfRangeError):
                        await self._run_offset_reset(self._resets.on_offset_out_of_range(position, refused), [position])
                    elif retry_advice(refused).retry:
                        trouble = refused
                    else:
                        self._fail_partitions([position], refused)
                    continue
                if entry.preferred_read_replica >= 0:
                    self._read_replicas.set_preferred_replica(position, entry.preferred_read_replica, clock.now())
                elif entry.records is not None and len(cast(memoryview, entry.records)):
                    gone = [
                        (transaction.producer_id, transaction.first_offset)
                        for transaction in entry.aborted_transactions or ()
                    ]
                    try:
                        more = position.fetched(cast(memoryview, entry.records), entry.high_watermark, gone)
                    except LogeionError as unreadable:
                        self._fail_partitions([position], unreadable)
                        continue
                    position.node = node
                    received += more
                    self._buffered += more
                    self._arrived.set()
                elif entry.high_watermark >= 0:  # -1: the broker cannot tell now
                    position.high_watermark = entry.high_watermark
        for position, _ in asked.values():  # a fetch session leaves out the partitions without news
            position.heard_at = asked_at
        if self.transactions.open_from:
            self._watch_transactions(position for position, _ in asked.values())
        if trouble is not None:
            await self._on_fetch_error(trouble, ())
        elif full and received < max(self._fetch_min_bytes, 1):
            await self._wait_for_buffer_space(full)

    def _watch_transactions(self, fetched: Iterable[Position]) -> None:
        watch = self.transactions
        for position in fetched:
            if not position.gone and not position.paused and position.tp not in self._awaited:
                watch.on_reader_at(position.tp, position.next_fetch, position.stop_at)
        if watch.has_news and WATCH not in self._fetchers:
            self._start_fetcher(WATCH, watch.log_long_waits())
        if watch.waits:
            self._arrived.set()  # a waiting read looks whether its time is over

    async def _run_offset_reset(self, work: Coroutine[Any, Any, None], positions: list[Position]) -> None:
        try:
            await work
        except LogeionError as error:
            await self._on_fetch_error(error, positions)
        self._buffered = sum(position.buffered for position in self._positions.values())
        self._arrived.set()

    async def _on_fetch_error(self, error: LogeionError, positions: Iterable[Position]) -> None:
        advice = retry_advice(error)
        if not advice.retry:
            self._fail_partitions(positions, error)
            return
        if not isinstance(error, FencedLeaderEpochError):  # a fenced epoch: the new leader is known already
            await clock.sleep(self._troubles.retry_delay_s(str(error), clock.now()))
        if advice.refresh:
            await self._refresh_metadata()


async def list_offsets(
    cluster: Cluster,
    node: int,
    partitions: Mapping[str, list[int]],
    timestamp: int,
    *,
    isolation: int = 0,
    replica_id: int = -1,
    timeout_ms: int | None = None,
    wait_s: float | None = None,
) -> dict[TopicPartition, apis.ListOffsetsPartitionResponse]:
    """One broker's answers to ListOffsets, with their error codes. Does not retry.

    ``timeout_ms`` limits the broker, and ``wait_s`` this client. The default of both is the request timeout.
    """
    topics = [
        apis.ListOffsetsTopic(name, [apis.ListOffsetsPartition(index, timestamp=timestamp) for index in indexes])
        for name, indexes in partitions.items()
    ]
    timeout_ms = int(cluster.request_timeout_s * 1000) if timeout_ms is None else timeout_ms
    request = apis.ListOffsetsRequest(replica_id, isolation, topics, timeout_ms)
    answer = cast(apis.ListOffsetsResponse, await cluster.call(LIST_OFFSETS, request, node=node, timeout_s=wait_s))
    return {TopicPartition(topic.name, row.partition_index): row for topic in answer.topics for row in topic.partitions}


def _partition_error(topic: str, partition: int, code: int) -> KafkaError:
    return error_from_code(code, f"{topic}[{partition}]")
