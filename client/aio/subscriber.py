"""The asyncio consumer of typed topics, with or without a group. It commits only records that are finished."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Collection,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from functools import partial
from typing import Any, Unpack

from logeion.wire.errors import ConfigError, LogeionError, UnknownTopicOrPartitionError

from .. import clock, crashes, telemetry, troubles
from ..answers import Piece
from ..arguments import coerce_argument, with_argument_checks
from ..consumer import starts
from ..consumer.closing import Closing
from ..consumer.consumer import EARLIEST, LATEST, Consumer
from ..consumer.controls import Controls
from ..consumer.group_offsets import GroupOffsets
from ..consumer.groupless import Groupless
from ..consumer.handout import Ends, Gathered, Handout, refused_during_run
from ..consumer.joining import create_member
from ..consumer.life import Event, Life, State
from ..consumer.look_ahead import FURTHER_PIECES
from ..consumer.loop_stop import LoopStop
from ..consumer.member import LAST_COMMIT_S, Callback, Member
from ..consumer.spans import HandedSpans, TracedLoop
from ..consumer.tasks import cancel_and_wait, start_unlogged_task
from ..consumer.unfinished import Unfinished
from ..consumer.unused_options import UnusedOptions
from ..errors import ArgumentError, ClosedError
from ..forks import warn_close_after_fork
from ..handlers.checks import check_handler
from ..handlers.dispatcher import Dispatcher, Handlers, log
from ..letters.writer import LetterWriter
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo
from ..net.retries import retry_advice
from ..positions import Position, TopicPartition
from ..producer.transaction_offsets import TransactionSource
from ..registry.readers import Readers
from ..settings import ConsumerSettings, FetchSettings, validate_settings
from ..stop_signals import StoppableLoop, stop_task_on_sigterm
from ..topics import Record, Topic, TopicName, raw_topic
from .handler_tasks import HandlerTasks
from .safety import parse_safety

# A first read without a group waits at least this long to learn where "latest" is. A record sent after it is then read.
PLACING_S = 1.0
# How often a member at the end of its partitions asks whether the group will give it more.
SETTLING_S = 0.25
# How long ``committed`` waits for a transaction that holds a partition's first offset.
FIRST_COMMIT_S = 5.0


class Batch[K, V](list[Record[K, V]]):
    """Records that count as finished together: when the loop asks for the next batch, or at ``commit``."""

    def __init__(self, records: Iterable[Record[K, V]], subscriber: Subscriber[K, V], ends: Ends | None = None) -> None:
        """Internal: ``Subscriber.batches`` makes it."""
        super().__init__(records)
        self._subscriber, self._ends = subscriber, ends

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # unpickled as a plain list: another process has no consumer to commit with

    def __copy__(self) -> Batch[K, V]:
        return Batch(self, self._subscriber, self._ends)

    async def commit(self) -> None:
        """Marks these records as finished, and commits them and those before them now. Raises KafkaError.

        Later batches are left out. Does nothing without a group, or if a later batch is committed already.
        """
        await self._subscriber.commit_to(self._ends)


class Subscriber[K, V]:
    """Reads records: iterate over the subscriber. A record counts as finished when the loop asks for the next one.

    With a group, a record's sends must have succeeded too. The loop raises the error of a send that the program has not
    looked at, and goes back to its record. A new loop begins at the record that the last one has left unfinished.

    With a group, finished records are committed every ``auto_commit_interval_ms``, before a partition is revoked, and
    on close. With ``enable_auto_commit=False`` only ``commit`` commits. A loop that does not ask for the next record
    within ``max_poll_interval_ms`` loses its partitions. The callbacks get lists of TopicPartition and may be
    coroutine functions.

    In the main thread, SIGTERM ends a loop after its current record or batch, and then the program, as it does ``run``.

    Without a group all partitions are read. Partitions that are added later are read from their beginning.
    With ``until="end"`` a loop ends at the offsets where the partitions ended when the consumer started. It waits
    for the transactions that were open then, and raises DeadlineError after ``default_api_timeout_ms``.
    """

    def __init__(
        self,
        cluster: Cluster,
        topics: Sequence[Topic[K, V]],
        *,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> None:
        """Raises ConfigError."""
        taken = validate_settings(ConsumerSettings, settings, config)
        self._cluster = cluster
        self._topics = {topic.name: topic for topic in topics}
        self._readers = Readers(cluster)
        self._group: str | None = taken.get("group_id")
        self._until_end = taken.get("until") == "end"
        taken.setdefault("isolation_level", "read_committed")
        if self._until_end or self._group is not None:
            taken.setdefault("auto_offset_reset", "earliest")
        self._reset = taken.get("auto_offset_reset", "latest")
        self._at_end = False
        self.max_records: int = taken.get("max_poll_records", 500)
        fetch = {name: value for name, value in taken.items() if name in FetchSettings.__annotations__}
        self._consumer = Consumer(cluster, **fetch)
        self._consumer.endless = True
        self._letters = LetterWriter(cluster, self._group)
        self._safety = parse_safety(taken, self._topics, self._letters)
        self._started = self._placed = False
        self._steps: dict[str, asyncio.Task[Any]] = {}
        self.closing: Closing = Closing("consumer")
        self._spans = HandedSpans(self._group)
        self.handler_limit_s: float = taken.get("max_poll_interval_ms", 300_000) / 1000
        self._dispatcher: Dispatcher | None = None  # during ``run``
        self._overdue: Collection[object] = ()  # the handlers that the last ``run`` has left running
        self._is_stop_wanted = False
        self.member: Member | None = None
        self._assigner: Member | Groupless
        callbacks = on_assigned, on_revoked, on_lost
        check_callbacks(callbacks)
        self._unused_options = UnusedOptions(taken, callbacks)
        if self._group is not None:
            self.member = create_member(cluster, self._consumer, self._group, list(self._topics), taken, callbacks)
            self._life, self._assigner = self.member.life, self.member
            if self._until_end:
                troubles.note_run_to_end()
        else:
            self._life = Life(float("inf"), clock.now())
            self._assigner = Groupless(cluster, self._consumer, self._life, self._topics, self._reset)
        self._handout = Handout(self._consumer, self._life, self._readers, topics, self._group)
        is_manual = self.member is not None and not self.member.auto_commit
        self._unfinished = Unfinished(self._consumer, self._handout, self._life, commits_itself=is_manual)
        if self.member is not None:
            self.member.commits.sends = self._unfinished
            self._handout.ahead.commits_list_letters = not is_manual
        is_lookup = self._until_end and self._group is None
        self._loop_stop = LoopStop(self._handout, self._life, self.closing, is_lookup=is_lookup)
        telemetry.LAG.add_source(self._lag_samples)

    async def __aenter__(self) -> Subscriber[K, V]:
        async with self.closing.interrupt_on_close():
            await self._start()
            if not self._placed:
                await self._run_shielded(self._start_partition_assignment)
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        await self.close()

    def usable(self) -> None:
        """Internal: raises ClosedError if the consumer was closed before its first use; a loop would end without an
        error."""
        if not self._started:
            self.closing.raise_if_closing()

    async def _start(self) -> None:
        self._started = True
        if self.member is not None and not self._until_end and not self._placed:
            self._placed = True
            self.member.start()

    async def _start_partition_assignment(self) -> None:
        """The part of the start that needs the brokers."""
        if self._until_end and self._consumer.ends is None:
            self._consumer.ends = await self._consumer.offsets_at(
                await self._find_partitions(), LATEST, uncommitted=True
            )
        if isinstance(self._assigner, Member):
            self._assigner.start()
        else:
            await self._assigner.start()
        self._placed = True

    async def _run_shielded[T](self, work: Callable[..., Coroutine[Any, Any, T]], *arguments: object) -> T:
        """Runs ``work``, which goes on if the caller times out. The next call then waits for the same run."""
        name = work.__name__
        task = self._steps[name] = self._steps.get(name) or start_unlogged_task(work(*arguments))
        if not task.done():
            await asyncio.wait([task])
        self._steps.pop(name, None)
        result: T = task.result()
        return result

    def subscribe(self, topics: Sequence[Topic[K, V]]) -> None:
        """Internal: reads these topics from now on, and those among them that are new from their beginning."""
        self._topics |= {topic.name: topic for topic in topics}
        self._handout.add_topics(topics)
        self._assigner.subscribe(topic.name for topic in topics)

    def __aiter__(self) -> AsyncIterator[Record[K, V]]:
        self._unfinished.enter()
        block = self._loop_stop.new_block(None, self._commit_before_end)
        records = block.end_with(self._iter_records(block))
        return records if telemetry.tracer is None else TracedLoop(records, self._spans, self._spans.begin_record_span)

    async def _before_loop(self) -> None:
        if self._unfinished.on_loop():
            await self._unfinished.restart()

    async def _iter_records(self, block: StoppableLoop) -> AsyncGenerator[Record[K, V]]:
        self.usable()
        crashes.register_reader(self._group, asyncio.current_task())
        async with block:
            await self._before_loop()
            with self.closing:
                while True:
                    for record in self.fetched():
                        yield record
                    await self.fill()
                    if self._at_end:
                        return

    @with_argument_checks
    def batches(self, *, max_records: int | None = None, max_wait: float = 0.2) -> AsyncIterator[Batch[K, V]]:
        """Iterates over batches of up to ``max_records`` records (default: ``max_poll_records``).

        A batch holds the records that arrive within ``max_wait`` seconds of its first one.
        """
        self._unfinished.enter()
        block = self._loop_stop.new_block(None, self._commit_before_end)
        batches = block.end_with(self._iter_batches(block, max_records, max_wait))
        return batches if telemetry.tracer is None else TracedLoop(batches, self._spans, self._spans.begin_batch_span)

    async def _iter_batches(
        self, block: StoppableLoop, max_records: int | None, max_wait: float
    ) -> AsyncGenerator[Batch[K, V]]:
        self.usable()
        crashes.register_reader(self._group, asyncio.current_task())
        async with block:
            await self._before_loop()
            with self.closing:
                while batch := await self.next_batch(max_records, max_wait):
                    yield batch

    @with_argument_checks
    def batch(self, max_records: int | None = None, max_wait: float = 0.2) -> Coroutine[Any, Any, Batch[K, V]]:
        """Await it for the next batch, of at least one record; an empty one only ``at_end``.

        No record is lost to an error or a cancellation: records gathered by then are in the next batch.
        """
        self._unfinished.on_poll()  # not in the coroutine, which ``wait_for`` may run in another task
        return self._next_batch_in_span(max_records, max_wait)

    async def _next_batch_in_span(self, max_records: int | None, max_wait: float) -> Batch[K, V]:
        self._spans.end_span()
        batch = await self.next_batch(max_records, max_wait)
        self._spans.begin_batch_span(batch)
        return batch

    async def next_batch(self, max_records: int | None, max_wait: float) -> Batch[K, V]:
        """Internal: ``batch`` without a span."""
        most = self.max_records if max_records is None else max_records
        if most < 1:
            raise ConfigError(f"max_records={most}: a batch has at least 1 record")
        handout, gathered = self._handout, Gathered()
        handout.mark_records_finished()
        until: float | None = None
        had = 0
        try:
            while gathered.count < most:
                if handout.fill_batch(gathered, most):
                    continue
                now = clock.now()
                if gathered.count and now >= self._life.session_until:  # other members may have these partitions
                    handout.put_back_records(gathered)
                    gathered, until, had = Gathered(), None, 0
                elif gathered.count:
                    until = now + max_wait if until is None else until
                    if gathered.is_stopped or not self._life.rules.hands_out or self._consumer.finished:
                        break
                    # Records that have arrived belong to the batch, also if they are not decoded yet.
                    if now >= until and not (self._consumer.has_more and gathered.count > had):
                        break
                    drops, had = self._consumer.drops, gathered.count
                    await self.fill(until - now, idle=False)
                    if self._consumer.drops != drops:  # by another task's seek, or a lost partition
                        handout.drop_outdated_records(gathered)
                else:
                    await self.fill()
                    if self._at_end:
                        break
        except BaseException:
            handout.put_back_records(gathered)
            raise
        handout.refresh_finished_offsets()
        return Batch(handout.deliver_batch(gathered), self, handout.ends.copy())

    async def run(self, handler: Callable[[Record[K, V]], object], *, concurrency: int) -> None:
        """Calls ``handler`` with each record, in up to ``concurrency`` tasks at once, and in order for each key.

        A key's records in one partition run one after the other. Records without a key have no order. A record is
        finished when its handler has returned, and its sends have succeeded. A failed send that the handler has not
        looked at is its error. A crash repeats the records that have finished since the last commit.

        In a group, a record whose handler raises is retried, and its key waits. It becomes a dead letter if it fails
        ``max_attempts`` times while other records succeed. It does so at once if the handler raises RejectError, or if
        it cannot be decoded. In an outage the retries go on until they succeed. With ``until="end"``, only RejectError
        makes a letter: the call raises a record's error after ``max_attempts`` calls, and a DecodeError at once.

        A handler that raises RetryLaterError gets its record again after that delay, and uses no attempt. With
        ``until="end"`` the record stays unfinished, and the call raises that error once it has handled the other keys.

        Returns after ``stop`` or ``close``, and with ``until="end"`` after the last handler. Without a group, or with
        ``safe=False``, a handler's first error ends the call, and is raised. So is each error that a loop would raise.
        A handler that takes longer than ``max_poll_interval_ms`` is cancelled, and the call raises DeadlineError. A
        cancellation cancels the handlers, and waits for them. The next ``run`` or loop begins at each partition's
        oldest unfinished record, and leaves out the finished ones.

        Meanwhile a seek, a transaction with this consumer, and another loop raise ConfigError. Only ``on_assigned`` may
        seek, in its new partitions. ``commit`` commits the finished records. A paused partition begins no handler.

        In the main thread, SIGTERM means ``stop`` unless the program has a handler for it. The call then waits up to 20
        seconds for the running handlers, and ends the program. The process dies of the signal after its clean-up.
        """
        check_handler(handler, may_await=True, owner="consumer")
        self._spans.end_span()
        crashes.register_reader(self._group, asyncio.current_task())
        await self._before_loop()
        async with stop_task_on_sigterm(self.stop, self._abandon_handlers):
            if (error := await self._run_handlers(HandlerTasks(handler, self._group or ""), concurrency)) is not None:
                raise error

    async def _run_handlers(self, handlers: Handlers, concurrency: int) -> BaseException | None:
        """``run``, but it returns a handler's error. That may be one that would end the client's loop."""
        concurrency = coerce_argument("run(): concurrency", concurrency, int)
        if concurrency < 1:
            raise ConfigError(f"concurrency={concurrency}: at least 1 handler must run")
        self.usable()
        self._cluster.check_here()
        if self._dispatcher is None:
            await self._unfinished.wait_for_sends(None)  # of an earlier loop
            self._unfinished.check()
        if self.closing.begun:
            return None
        self._refuse_during_run("another run()")
        if self.closing.has_waiting_reads:
            raise ConfigError("run() is not possible while another loop reads from the consumer: end that loop first")
        for entry in self._overdue:
            raise ConfigError(f"the handler of {entry} still runs, and run() would begin its record a second time")
        dispatcher = self._dispatcher = Dispatcher(
            *(self._consumer, self._handout, self._life, self._read_for_handlers, handlers),
            group=self._group or "",
            concurrency=concurrency,
            limit_s=self.handler_limit_s,
            must_end=self._until_end,
            safety=self._safety,
        )
        self._overdue = dispatcher.overdue
        if self._is_stop_wanted:
            dispatcher.stop()
        try:
            with contextlib.nullcontext() if self.member is None else self.member.while_running(dispatcher):
                error = await dispatcher.run()
        finally:
            self._dispatcher = None
        await self._commit_before_end()
        if error is None:
            self._is_stop_wanted = False
        return error

    async def _commit_before_end(self) -> None:
        if self.member is not None and not self.closing.begun:
            try:
                await self.member.wait_for_sends()
                await self.member.commit_automatically(LAST_COMMIT_S)
            except LogeionError as failure:
                log.info("a commit of group %r failed and will be repeated: %s", self._group, failure)

    async def _read_for_handlers(self) -> bool:
        with self.closing:
            await self.fill()
        return self._at_end

    def stop(self) -> None:
        """Makes ``run`` return. Another thread, a signal handler or a handler may call ``stop``, also before ``run``.

        No further record begins. ``run`` waits for the running handlers, and commits unless ``enable_auto_commit`` is
        off. The commit lists the finished records beyond its offset, so that they are not repeated.
        Loops over the consumer do not end: use ``close`` for them.
        """
        self._is_stop_wanted = True
        if (dispatcher := self._dispatcher) is not None:
            dispatcher.stop()

    def _abandon_handlers(self) -> None:
        """Ends ``run``, and gives up the running handlers. Call it on the consumer's loop."""
        if self._dispatcher is not None:
            self._dispatcher.abandon_handlers()

    @property
    def _is_running(self) -> bool:
        """Whether ``run`` is under way."""
        return self._dispatcher is not None

    def _refuse_during_run(self, what: str) -> None:
        """Raises ConfigError during ``run``."""
        if self._dispatcher is not None:
            raise refused_during_run(what)

    def _check_seek(self, partitions: Iterable[TopicPartition]) -> None:
        if not (self.in_callback and self._consumer.held.issuperset(partitions)):
            self._refuse_during_run("a seek")

    # The steps of iterating. They run on the thread of the program's own loop.

    def full_batch(self, max_records: int | None) -> Batch[K, V] | None:
        """Internal: ``next_batch`` if that needs no wait, and no rebalance is under way. Else None."""
        handout, most = self._handout, self.max_records if max_records is None else max_records
        if self._life.state is not State.READING or not handout.has_decoded_records(most):
            return None
        handout.mark_records_finished()
        handout.refresh_finished_offsets()
        return Batch(self.ready_batch(most), self, handout.ends.copy())

    def ready_batch(self, max_records: int) -> list[Record[K, V]]:
        """Internal: up to ``max_records`` records that are already fetched. Records handed out before count as
        finished.

        Raises what ``take`` raises.
        """
        handout, gathered = self._handout, Gathered()
        handout.mark_records_finished()
        try:
            handout.fill_batch(gathered, max_records)
        except BaseException:
            handout.put_back_records(gathered)
            raise
        return handout.deliver_batch(gathered)

    def fetched(self) -> Iterator[Record[K, V]]:
        """Internal: yields the records that are already fetched; then call ``fill``.

        A record counts as finished when the next one is asked for. Raises DecodeError, and again at every call until
        the program seeks past the record.
        """
        return self._handout.iter_records()

    def take(self) -> Record[K, V] | None:
        """Internal: the next record that is already fetched, or None: then call ``fill``.

        Records handed out before count as finished. Raises DecodeError, and again at every call until the program seeks
        past the record.
        """
        return self._handout.next_record()

    def finish(self) -> None:
        """Internal: marks all records handed out so far as finished."""
        self._handout.mark_records_finished()

    async def fill(self, timeout_s: float | None = None, *, idle: bool = True) -> None:
        """Internal: waits until there is a record to take, the consumer is ``at_end``, or ``timeout_s`` is over.

        Raises fetch errors, RegistryError and ClosedError.
        """
        until = None if timeout_s is None else clock.now() + timeout_s
        self._unused_options.on_read(is_run=self._is_running)
        async with self.closing.interrupt_on_close():
            self._unfinished.check()
            try:
                self._cluster.check_here()
                if not self._started:
                    await self._start()
                    if self.member is None and self._reset != "earliest":
                        await clock.wait_first_done(
                            [
                                self._steps.setdefault(
                                    "_start_partition_assignment",
                                    start_unlogged_task(self._start_partition_assignment()),
                                )
                            ],
                            PLACING_S,
                        )
                with contextlib.suppress(TimeoutError):
                    async with clock.timeout_at(until):
                        await self._fill_buffer(idle)
            except LogeionError as error:
                if not isinstance(error, ClosedError):
                    telemetry.READ_ERRORS.add(1, self._group or "", telemetry.error_type_label(error))
                raise
            if self._unfinished.failed:
                self._at_end = False
                self._unfinished.check()

    async def _fill_buffer(self, idle: bool) -> None:
        self._at_end = False
        if not self._placed:
            try:
                await self._run_shielded(self._start_partition_assignment)
            except LogeionError as error:
                if isinstance(error, UnknownTopicOrPartitionError) or not retry_advice(error).retry:
                    raise
                return  # an outage: the next read tries again
        if not (letters_topic := self._handout.dead_letter_topic):
            self._handout.dead = None  # only ``run`` makes this letter, and a loop raises the error
        if self._handout.dead is not None:
            write = partial(self._letters.write_together, letters_topic)
            await self._run_shielded(self._handout.ahead.store_letters, self._handout.dead, write)
            self._handout.skip_dead_lettered_record()
        elif not idle:
            await self._fetch_records_or_schema(idle=False)
        else:
            self.finish()
            if self.member is None:
                await self._fetch_records_or_schema(idle=True)
                self._at_end = self._has_read_all
                return
            with self.member.while_polling():
                await self.member.wait_until_readable()
                await self._fetch_records_or_schema(idle=True)
                if self._has_read_all:
                    await self._unfinished.wait_for_sends(self._cluster.deadline_s)
                    final = await self._run_shielded(self._await_stable_assignment)
                    self._at_end = self._has_read_all and final == self.assignment

    @property
    def _has_read_all(self) -> bool:
        return self._consumer.finished and self._handout.is_empty

    async def _await_stable_assignment(self) -> list[TopicPartition] | None:
        """The member's partitions, once the group moves none. A member that ended sooner could leave some unread."""
        assert self.member is not None
        try:
            if (
                self._life.state is State.READING
                and (found := await self.member.fetch_stable_assignment()) == self.assignment
            ):
                return found if self._life.state is State.READING else None
        except LogeionError as error:
            if not retry_advice(error).retry:
                raise
        await clock.sleep(SETTLING_S)
        return None

    @property
    def at_end(self) -> bool:
        """Whether the last read has found that a consumer with ``until="end"`` has no more records."""
        return self._at_end

    async def _fetch_records_or_schema(self, *, idle: bool) -> None:
        if (lacking := self._handout.lacking) is not None:
            self._handout.lacking = None
            await self._readers.fetch_schema(lacking)
            return
        self._handout.fail_undecodable_partition()
        if self.ready and self._life.rules.hands_out:
            return  # left over from before a rebalance
        if chunks := await self._consumer.getchunks(idle=idle, public=self._handout.public):
            self._buffer_records(chunks)
            await self.top_up(self._handout.ahead.wanted_ready, FURTHER_PIECES)

    def can_top_up(self, count: int) -> bool:
        """Internal: whether fewer than ``count`` records are ready only because a piece was full."""
        reads_on = self._consumer.is_in_round and self._life.state is State.READING
        return reads_on and sum(some for at, some in self._handout.buffered_counts().items() if not at.gone) < count

    async def top_up(self, count: int, pieces: float = math.inf) -> None:
        """Internal: makes ``count`` records ready, if they are fetched and within ``pieces``. Waits for no broker."""
        while count and (pieces := pieces - 1) >= 0 and self.can_top_up(count):
            self._buffer_records(self._consumer.decode(Piece(), self._handout.public))
            await asyncio.sleep(0)

    def _buffer_records(self, chunks: list[tuple[Position, Any]]) -> None:
        for position, records in chunks:
            self._readers.clear_unknown_schemas()
            self._handout.add_records(position, records)
            telemetry.CONSUMED.add(len(records), self._group or "", position.tp.topic)

    def _lag_samples(self) -> telemetry.Samples:
        waiting = self._handout.buffered_counts()
        unfinished = {} if (dispatcher := self._dispatcher) is None else dispatcher.unfinished_counts()
        lags: dict[telemetry.Labels, float] = {}
        for at in self._consumer.positions:
            if at.high_watermark >= 0 and not at.gone:
                labels = (self._group or "", at.tp.topic, str(at.tp.partition))
                lags[labels] = max(at.high_watermark - at.next_record, 0) + waiting.get(at, 0)
                lags[labels] += unfinished.get(at.tp, 0)
        return lags

    @with_argument_checks
    def assign(
        self, positions: Mapping[TopicPartition, int], epochs: Mapping[TopicPartition, int] | None = None
    ) -> None:
        """Reads exactly these partitions, from these offsets. Only without a group, and instead of ``async with``.

        ``epochs`` are the leader epochs of the records before those offsets, where known.
        """
        self._refuse_during_run("assign()")
        self._started = self._placed = self._handout.tracks = True
        self._life.on_event(Event.START, clock.now())
        self._life.on_event(Event.SETTLE, clock.now())
        for tp in self._consumer.assignment:
            if tp not in positions:
                self._consumer.drop(tp)
        for tp, offset in positions.items():
            position = self._consumer.place(tp, offset, epoch=-1 if epochs is None else epochs.get(tp, -1))
            position.paused = self._life.controls.is_paused(tp)
        self._life.controls.on_assignment_complete(positions)

    # Positions and commits

    @with_argument_checks
    def position(self, tp: TopicPartition) -> int:
        """The offset of the next record to be handed out. Raises KeyError if the partition is not assigned."""
        return self._position(tp)

    def _position(self, tp: TopicPartition) -> int:
        waiting = self._handout.next_offset(self._consumer.at(tp))
        return self._consumer.position(*tp) if waiting is None else waiting

    @with_argument_checks
    async def end_offsets(self, *partitions: TopicPartition) -> dict[TopicPartition, int]:
        """The offset after the last record of these partitions (default: all of the consumer's topics).

        Except with "read_uncommitted", a partition ends here where its first open transaction begins. Raises
        KafkaError: UnknownTopicOrPartitionError for a topic that does not exist.
        """
        self.closing.raise_if_closed()
        return await self._consumer.offsets_at(await self._find_partitions(*partitions), LATEST)

    async def _find_partitions(self, *partitions: TopicPartition) -> list[TopicPartition]:
        wanted = list(partitions)
        for name in dict.fromkeys(tp.topic for tp in partitions) or self._topics:
            info = await self._wait_for_topic(name)
            if not partitions:
                wanted += [TopicPartition(name, partition.index) for partition in info.partitions]
        for tp in partitions:
            if not 0 <= tp.partition < len(self._cluster.metadata.topic(tp.topic).partitions):
                raise UnknownTopicOrPartitionError(f"topic {tp.topic!r} has no partition {tp.partition}")
        return wanted

    async def _wait_for_topic(self, name: str) -> TopicInfo:
        # A broker may hear of a new topic a moment after its creation.
        patience = clock.now() + starts.MISSING_AGE_S

        async def fetch_topic_once() -> TopicInfo | None:
            try:
                return await self._cluster.topic(name, fresh=True)
            except UnknownTopicOrPartitionError:
                if clock.now() < patience:
                    raise
                return None

        return await self._cluster.retrying(
            fetch_topic_once, what=f"metadata of {name!r}"
        ) or self._cluster.metadata.topic(name)

    def stand(self, *, finished: bool = False) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
        """Internal: the ``position`` of each assigned partition, and the leader epoch of the record before it (-1:
        unknown). With ``finished``, a partition stands before the records that the program is working on."""
        positions = self._consumer.positions
        where = {
            at.tp: max(at.progress.committable_offset, at.progress.start) if finished else self._position(at.tp)
            for at in positions
        }
        return where, {at.tp: at.epoch_before(where[at.tp]) for at in positions}

    @property
    def ready(self) -> bool:
        """Internal: whether ``take`` probably has a record: whether it can be decoded is only known once it is
        taken."""
        return self._handout.has_unpaused_records

    @property
    def handout(self) -> Handout[K, V]:
        """Internal: the fetched records that wait for the program."""
        return self._handout

    @property
    def controls(self) -> Controls:
        """Internal: the pauses, and the seeks that wait for an assignment."""
        return self._life.controls

    @property
    def reader(self) -> Consumer:
        """Internal: the consumer that fetches for this subscriber."""
        return self._consumer

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that the consumer reads now."""
        return self._consumer.assignment

    @property
    def commits_current(self) -> bool:
        """Internal: whether a ``commit`` by this caller includes the records that the program is working on."""
        return self._life.rules.commits_current and not self.in_callback and self._dispatcher is None

    @property
    def in_callback(self) -> bool:
        """Internal: whether the caller is a rebalance callback of this consumer."""
        return self.member is not None and self.member.in_callback

    async def commit(self) -> None:
        """Commits all records handed out so far, including the current one.

        It first waits for their sends, and raises the error of one that the program has not looked at.

        In a rebalance callback, during ``run``, and once ``close`` has begun, it commits only the finished records. A
        handler's own record follows within ``auto_commit_interval_ms`` of its end, also without automatic commits.
        Raises KafkaError if the coordinator refuses the commit, and ClosedError after ``close``.
        """
        self.closing.raise_if_closed()
        if self.commits_current:
            self.finish()
        if self.member is not None:
            self._handout.ahead.commits_list_letters = True
            await self.member.commit_finished_records(is_step=self.commits_current)

    async def commit_to(self, ends: Ends | None) -> None:
        """Internal: ``commit`` without the records that were handed out after a batch, whose ``ends`` these are."""
        if ends is None or self.member is None:
            return await self.commit()
        self.closing.raise_if_closed()
        limits: Ends = {}
        for position in self._consumer.positions:
            tp, handed = position.tp, position.progress.handed
            end = ends.get(tp, -1)
            if handed > end or self._handout.ends.get(tp, -1) != end:
                limits[tp] = end
            elif self.commits_current:
                position.progress.mark_finished(handed)
        self._handout.ahead.commits_list_letters = True
        await self.member.commit_finished_records(limits, is_step=self.commits_current)

    async def committed(self) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition; empty without a group."""
        if self._group is None:
            return {}
        ask = GroupOffsets(self._cluster).fetch_offsets_with_metadata
        found = await ask(self._group, stable=True)
        # Kafka confirms a transaction before its offsets are visible. A first offset is awaited only if asked by name.
        if missing := [tp for tp in self.assignment if tp not in found]:
            with contextlib.suppress(LogeionError):  # the first answer then stands
                found |= await ask(self._group, missing, stable=True, deadline_s=FIRST_COMMIT_S)
        return {tp: found[tp].offset for tp in sorted(found)}

    @with_argument_checks
    async def seek(self, tp: TopicPartition, offset: int) -> None:
        """Continues reading partition ``tp`` at ``offset``. Raises KeyError if the partition is not assigned.

        While the consumer waits for an assignment, the seek applies if that assignment has the partition.
        """
        if offset < 0:
            raise ConfigError(f"offset={offset}: an offset is 0 or more; seek_to_beginning() finds the first one")
        self._check_seek([tp])
        if self._consumer.at(tp) is not None:
            self._seek(tp, offset)
        elif self._may_be_assigned(tp) and not self._life.expelled:
            self._life.controls.seek(tp, offset)
        else:
            raise KeyError(tp)

    def _seek(self, tp: TopicPartition, offset: int) -> None:
        self._handout.cancel_letter([tp])
        self._at_end = False
        self._consumer.seek(tp, offset)

    def _may_be_assigned(self, tp: TopicPartition) -> bool:
        """Whether the consumer waits for partitions, and this one may be among them."""
        return tp.topic in self._topics and not self._consumer.positions

    @with_argument_checks
    async def seek_to_time(self, timestamp_ms: int) -> None:
        """Continues each assigned partition at its first record from ``timestamp_ms`` or later, else at its end.

        While the consumer has no partitions, the seek applies to the next ones that it gets.
        """
        self._check_seek(self.assignment)
        found: dict[TopicPartition, int] = {}
        while unknown := [tp for tp in self.assignment if tp not in found]:  # a rebalance may come between
            found |= await self._consumer.offsets_at(unknown, timestamp_ms)
        self._check_seek(self.assignment)  # ``run`` may have begun meanwhile
        if not self.assignment:
            self._life.controls.seek_to_time(timestamp_ms)
        for tp in self.assignment:
            self._seek(tp, found[tp])

    async def seek_to_beginning(self) -> None:
        """Continues each assigned partition at its first record; see ``seek_to_time``."""
        await self.seek_to_time(EARLIEST)

    @with_argument_checks
    async def pause(self, *partitions: TopicPartition) -> None:
        """Stops reading these partitions until ``resume``, or until they go to another member.

        Without arguments it pauses all partitions, also those that are assigned later. Raises KeyError for a partition
        that is not assigned, unless the consumer waits for an assignment.
        """
        self._set_paused(partitions, True)

    @with_argument_checks
    async def resume(self, *partitions: TopicPartition) -> None:
        """Continues reading these paused partitions (default: all). Raises KeyError as ``pause`` does."""
        self._set_paused(partitions, False)

    def _set_paused(self, partitions: Sequence[TopicPartition], paused: bool) -> None:
        for tp in partitions:
            if self._consumer.at(tp) is None and not self._may_be_assigned(tp):
                raise KeyError(tp)
        assigned = self.assignment
        self._life.controls.set_paused(partitions, paused, assigned)
        for tp in (partitions or assigned) if assigned else ():
            # Fetched records that are not handed out yet are dropped here, and fetched again after ``resume``.
            left = self._handout.next_offset(before := self._consumer.at(tp))
            if paused and left is not None and before is not None and not before.gone:
                self._handout.refetch_from(before, left)
            self._consumer.pause(tp, paused)
            if self._dispatcher is not None:
                self._dispatcher.set_paused(tp, paused)

    async def close(self) -> None:
        """Commits the finished records (not the current one), leaves the group and stops reading.

        A loop that reads from the consumer, or waits for a record, ends. A cancellation is raised only after all that
        is done. In a forked child process ``close`` does nothing: the consumer belongs to the parent.

        During ``run`` it does what ``stop`` does, but cancels the handlers that still run after 5 seconds.
        """
        if self._cluster.elsewhere:
            warn_close_after_fork()
            return
        if self.closing.begun and self.in_callback:
            return  # the first ``close`` waits for this callback
        self._spans.end_span()
        if self._dispatcher is not None:
            self._dispatcher.on_close()
        self._dispatch_event(Event.CLOSE)
        self._consumer.stop()
        await self.closing.close(self._close, lambda: self._dispatch_event(Event.CANCEL))

    def _dispatch_event(self, event: Event) -> None:
        if self.member is None:
            self._life.on_event(event, clock.now())
        else:
            self.member.on_event(event)

    async def _close(self) -> None:
        self._readers.close()
        await cancel_and_wait(*self._steps.values())
        if self._dispatcher is not None and self.member is None:  # a member waits while it sends heartbeats
            await self._dispatcher.wait_for_handlers()
        try:
            await self._assigner.close()
        except Exception:
            await self._disconnect()
            raise
        await self._disconnect()  # not after a cancellation: the second run still needs the connections

    async def _disconnect(self) -> None:
        await self._consumer.close()
        await self._letters.close()
        self._unfinished.close()
        self._dispatch_event(Event.END)


def check_callbacks(callbacks: Sequence[object]) -> None:
    """Raises ArgumentError unless each of (on_assigned, on_revoked, on_lost) is a function or None."""
    for name, callback in zip(("on_assigned", "on_revoked", "on_lost"), callbacks, strict=True):
        if callback is not None and not callable(callback):
            raise ArgumentError(f"{name} must be a function that takes the partitions, not {type(callback).__name__}")


def to_topic_objects(topics: Sequence[Any]) -> list[Topic[Any, Any]]:
    """These topics, or lists of topics, as Topic objects; a name stands for a topic of bytes. Raises ArgumentError."""
    lists = (
        given if isinstance(given, Iterable) and not isinstance(given, str | bytes) else [given] for given in topics
    )
    found = [coerce_argument("each of topics", topic, TopicName) for some in lists for topic in some]
    if not found:
        raise ArgumentError("topics is empty: name at least one topic to read")
    return [raw_topic(topic) if isinstance(topic, str) else topic for topic in found]


def transaction_source_for(consumer: Subscriber[Any, Any], owner: object = None) -> TransactionSource:
    """The consumer's part in a new transaction.

    Raises TypeError, and ConfigError for a consumer whose offsets a transaction cannot commit.
    """
    if not hasattr(consumer, "member"):
        raise TypeError(f"a transaction takes consumers from client.consume(…), not {type(consumer).__name__}")
    consumer._refuse_during_run("a transaction with this consumer")
    if consumer.member is None:
        raise ConfigError("a transaction commits offsets for a group: create the consumer with group=…")
    if consumer.member.auto_commit:
        raise ConfigError(
            "this consumer would also commit the offsets of aborted transactions: "
            "create it with enable_auto_commit=False"
        )
    return TransactionSource(consumer.member, consumer.reader, consumer.finish, consumer.seek, owner)
