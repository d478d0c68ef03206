"""The blocking consumer: it iterates over a ``Subscriber`` that runs on the background loop."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Unpack, overload

from logeion.wire.errors import LogeionError

from .. import clock, crashes, instance, telemetry
from ..aio.subscriber import Subscriber, check_callbacks, to_topic_objects
from ..arguments import coerce_argument, with_argument_checks
from ..consumer.forgotten import Collectable, Finalizer
from ..consumer.handout import Ends
from ..consumer.member import Callback
from ..consumer.spans import HandedSpans
from ..consumer.tasks import await_shielded, start_unlogged_task
from ..errors import ClosedError
from ..handlers.checks import check_handler
from ..handlers.dispatcher import CANCEL_AFTER_S
from ..net.cluster import Cluster
from ..positions import TopicPartition
from ..settings import StandaloneConsumerSettings, reject_settings_dict, validate_settings
from ..stop_signals import stop_on_sigterm
from ..topics import Record, Topic
from ..work import SENDS_S
from .background import Background, log, register_open_client, start_own_cluster, unregister_client
from .handler_threads import HandlerThreads

# The steps of closing have their own deadlines; this one is for a background loop too busy to reach them.
CLOSE_S = 10.0 + SENDS_S


class Batch[K, V](list[Record[K, V]]):
    """Records that count as finished together: when the loop asks for the next batch, or at ``commit``."""

    def __init__(self, records: Iterable[Record[K, V]], consumer: Consumer[K, V], ends: Ends | None = None) -> None:
        """Internal: ``Consumer.batches`` makes it."""
        super().__init__(records)
        self._consumer, self._ends = consumer, ends

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # unpickled as a plain list: another process has no consumer to commit with

    def __copy__(self) -> Batch[K, V]:
        return Batch(self, self._consumer, self._ends)

    def commit(self) -> None:
        """Marks these records as finished, and commits them and those before them now. Raises KafkaError.

        Later batches are left out. Does nothing without a group, or if a later batch is committed already.
        """
        self._consumer._background.run_and_wait(self._consumer.subscriber.commit_to(self._ends))


class Consumer[K, V](Collectable):
    """Reads records: iterate over the consumer. A record counts as finished when the loop asks for the next one.

    In a group, a record's sends must have succeeded too. A loop or ``poll`` raises the error of a send that the program
    has not looked at, and goes back to its record. A new loop begins at the record that the last one has left
    unfinished, also after ``break``.

    Make one directly, with its own connection, or with ``Client.consume``. The consumer starts at its first use.
    Leaving its ``with`` or closing the client closes it and commits the finished records. Use a consumer in one thread
    only; ``close`` and ``stop`` may come from any thread. Rebalance callbacks run on other threads, one at a time.

    In the main thread, SIGTERM ends a loop after its current record or batch, unless the program has a handler for it.
    The loop then raises SystemExit, as ``run`` does.

    A member of a group is also closed when it is garbage collected. That happens in the background, so prefer ``with``.

    The consumer gets committed records only. Without a group it is a live view, and begins at the end. A group begins
    at the oldest record wherever it has no committed offset. With ``auto_offset_reset="latest"`` it begins at the end,
    and commits that position, so it also gets the records that arrive while its members are down. It waits for offsets
    that another client has committed in an open transaction. For a topic that does not exist yet, it logs a warning and
    waits. It notices new topics within 2 seconds and new partitions within 30, also without a group, and reads them
    from their start.

    Finished records are committed every ``auto_commit_interval_ms``, and before a partition goes to another member. A
    consumer gives up partitions only between records. If a record or a callback takes longer than
    ``max_poll_interval_ms``, the consumer loses its partitions, commits nothing for them, and logs why. It gets new
    ones at the next poll. A callback may call the client; a coroutine function runs on the client's own loop. With
    ``group_protocol="consumer"``, members go on reading the partitions that they keep in a rebalance.

    With ``until="end"``, a member of a group ends when it has read its own partitions and no rebalance is under way.
    At such an end the consumer waits for the transactions that were open at its start, and logs which. It raises
    DeadlineError if one holds it up for ``default_api_timeout_ms``.

    Some errors stop one partition, such as a corrupt batch or a missing permission. The consumer first returns the
    records that it has fetched, and then raises the error. If the program continues, the consumer retries that
    partition after a second. After a DecodeError, a ``seek`` past the bad record resumes reading.

    If a position is no longer valid, the consumer logs a warning. With ``auto_offset_reset="none"`` it raises
    OffsetOutOfRangeError until the program seeks. Otherwise it resumes:

    - from the oldest record, if retention has deleted the offset, unless you have set "latest";
    - where a consumer without a committed offset begins, if the offset is beyond the log's end;
    - from the first offset that differs, if an unclean election has lost records that were read (KIP-320);
    - from the start, if the topic was deleted and recreated.

    The consumer recognises a recreated topic by its id, if the broker supports Fetch 13 and OffsetCommit 10. Commits in
    a transaction, and commits from outside the group, carry only the topic's name.
    """

    _own_cluster: Cluster | None

    @overload
    def __init__(
        self,
        *topics: Topic[K, V] | Iterable[Topic[K, V]],
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[StandaloneConsumerSettings],
    ) -> None: ...

    @overload
    def __init__(
        self: Consumer[bytes, bytes],
        *topics: str | Iterable[str],
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[StandaloneConsumerSettings],
    ) -> None: ...

    def __init__(
        self,
        *topics: Any,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[StandaloneConsumerSettings],
    ) -> None:
        """A consumer with its own connection; ``Client.consume`` makes one that shares the client's.

        Raises ConfigError, ConnectError.
        """
        reject_settings_dict("Consumer(topic, config={…})", *topics)
        taken = validate_settings(StandaloneConsumerSettings, settings, config)
        loop, cluster = start_own_cluster(taken)
        taken.pop("request_timeout_ms", None)
        try:
            self._initialize(cluster, loop, topics, (on_assigned, on_revoked, on_lost), taken)
        except BaseException:
            loop.run_and_wait(cluster.close())
            raise
        self._own_cluster = cluster
        self._close_when_collected()

    @classmethod
    def of(
        cls,
        cluster: Cluster,
        background: Background,
        topics: Sequence[Any],
        told: tuple[Callback | None, Callback | None, Callback | None],
        settings: dict[str, Any],
    ) -> Consumer[Any, Any]:
        """Internal: a consumer on a shared connection, from settings that are already validated. Raises
        ConfigError."""
        self = cls.__new__(cls)
        self._initialize(cluster, background, topics, told, settings)
        return self

    def _initialize(
        self,
        cluster: Cluster,
        background: Background,
        topics: Sequence[Any],
        callbacks: tuple[Callback | None, Callback | None, Callback | None],
        settings: dict[str, Any],
    ) -> None:
        check_callbacks(callbacks)
        assigned, revoked, lost = (wrap_rebalance_callback(callback, background) for callback in callbacks)

        async def create_subscriber() -> Subscriber[Any, Any]:
            return Subscriber(
                cluster, to_topic_objects(topics), on_assigned=assigned, on_revoked=revoked, on_lost=lost, **settings
            )

        self._core: Subscriber[K, V] = background.run_and_wait(create_subscriber())
        self._background = background
        self._own_cluster = None
        self._group: str = settings.get("group_id") or ""
        self._watched_group = settings.get("group_id") if instance.name() else None
        self._spans = HandedSpans(settings.get("group_id"))
        self._started = False
        self._handout = self._core.handout
        self._polls_directly = False  # a ``poll`` has started the consumer, and has no span or crash to note
        # ``close`` waits for a callback that runs, and then for ``on_revoked``.
        self._callbacks_s = 2 * settings.get("max_poll_interval_ms", 300_000) / 1000 if any(callbacks) else 0.0
        self._closed = False  # set once closing is complete
        self._finalizer: Finalizer[Consumer[K, V]] | None = None
        if self._core.member is not None:
            self._finalizer = Finalizer(self, Consumer._close_after_gc, background.loop)
            self._finalizer.watch_member(self._core.member)

    @property
    def stand_in(self) -> Consumer[K, V]:
        """Internal: what the client and the exit handler hold to close this consumer."""
        return self if self._finalizer is None else self._finalizer.stand_in

    def __enter__(self) -> Consumer[K, V]:
        self._mark_started()
        self._background.run_and_wait(self._core.__aenter__())
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        crashes.on_exception_raised(error)
        self.close()

    def _before_read(self) -> None:
        self._spans.end_span()
        crashes.register_reader(self._watched_group)
        self._mark_started()

    def _before_loop(self) -> None:
        self._before_read()
        self._polls_directly = False
        if self._core._unfinished.on_loop():
            self._background.run_and_wait(self._core._unfinished.restart())

    def _mark_started(self) -> None:
        if not self._started:
            self._core.closing.raise_if_closing()
            self._started = True
            register_open_client(self.stand_in)
            self._close_when_collected()

    def _close_when_collected(self) -> None:
        """Called once there is something to close. From then on, a callback that refers to the consumer keeps it."""
        if self._finalizer is not None:
            self._finalizer.watch_consumer(self)

    def __iter__(self) -> Iterator[Record[K, V]]:
        self._core.usable()
        try:
            with self._core._loop_stop.new_block(self._background.loop), self._core.closing:
                self._before_loop()
                while True:
                    records = self._core.fetched()
                    yield from (
                        records
                        if telemetry.tracer is None
                        else self._spans.iter_in_spans(records, self._spans.begin_record_span)
                    )
                    self._background.run_and_wait(self._core.fill())
                    if self._core.at_end:
                        return
        finally:
            del self  # a notebook keeps the traceback of an interrupt, and with it this frame

    @with_argument_checks
    def batches(self, *, max_records: int | None = None, max_wait: float = 0.2) -> Iterator[Batch[K, V]]:
        """Iterates over batches of up to ``max_records`` records (default: ``max_poll_records``).

        A batch holds the records that arrive within ``max_wait`` seconds of its first one.
        """
        self._core.usable()
        try:
            with self._core._loop_stop.new_block(self._background.loop), self._core.closing:
                self._before_loop()
                core, run = self._core, self._background.run_and_wait
                while batch := core.full_batch(max_records) or run(core.next_batch(max_records, max_wait)):
                    yield from self._spans.iter_in_spans(
                        [Batch(batch, self, batch._ends)], self._spans.begin_batch_span
                    )
        finally:
            del self  # a notebook keeps the traceback of an interrupt, and with it this frame

    def run(self, handler: Callable[[Record[K, V]], object], *, concurrency: int) -> None:
        """Calls ``handler`` with each record, in up to ``concurrency`` threads at once, and in order for each key.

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
        The call first waits for the running handlers, also after KeyboardInterrupt. The next ``run`` or loop begins at
        each partition's oldest unfinished record, and leaves out the finished ones.

        If a handler takes longer than ``max_poll_interval_ms``, the call raises DeadlineError without waiting for it.
        Its thread goes on, and until it ends another ``run`` raises ConfigError.

        Meanwhile a seek, a transaction with this consumer, and another loop raise ConfigError. Only ``on_assigned`` may
        seek, in its new partitions. Handlers may call ``commit``, which commits the finished records, and ``pause``.
        A paused partition begins no handler.

        In the main thread, SIGTERM means ``stop`` unless the program has a handler for it. The call then waits up to 20
        seconds for the running handlers, and raises SystemExit. The process dies of the signal after its clean-up.
        """
        check_handler(handler, may_await=False, owner="consumer")
        self._core.usable()
        self._before_loop()
        running: list[asyncio.Task[Any]] = []

        async def run_handlers() -> BaseException | None:
            running.extend(filter(None, [asyncio.current_task()]))
            return await self._core._run_handlers(threads, concurrency)

        with stop_on_sigterm(self.stop, self._abandon_handlers):
            threads = HandlerThreads(handler, self._group, self._background.loop)  # with the context of this block
            try:
                error = self._background.run_and_wait(run_handlers())
            finally:
                if running and not running[0].done():  # an interrupt has cancelled it, and it waits for the threads
                    self._wait_for_interrupted_run(running[0])
                threads.join()
            if error is not None:
                raise error

    def _wait_for_interrupted_run(self, run: asyncio.Task[Any]) -> None:
        try:
            self._background.run_and_wait(asyncio.wait([run]))
        except KeyboardInterrupt, SystemExit:
            self._abandon_handlers()  # else ``close`` would wait for them once more
            raise

    def _abandon_handlers(self) -> None:
        self._background.loop.call_soon_threadsafe(self._core._abandon_handlers)

    def stop(self) -> None:
        """Makes ``run`` return. Another thread, a signal handler or a handler may call ``stop``, also before ``run``.

        No further record begins. ``run`` waits for the running handlers, and commits unless ``enable_auto_commit`` is
        off. The commit lists the finished records beyond its offset, so that they are not repeated.
        Loops over the consumer do not end: use ``close`` for them.
        """
        self._core.stop()

    def poll(self, timeout: float | None = 0.0) -> Record[K, V] | None:
        """The next record, or None if none arrives within ``timeout`` seconds or before the consumer is closed.

        A ``timeout`` of None is no limit. A consumer that is ``at_end`` returns None at once. Raises ClosedError after
        ``close``.

        The call returns in time, also during an outage or a callback. There is one exception: without a group and
        without ``with``, the first ``poll`` may take a second to find where "latest" is.
        """
        if (
            type(timeout) is not float and type(timeout) is not int
        ):  # ``with_argument_checks`` is too slow for each record
            timeout = coerce_argument("poll(): timeout", timeout, float | None)
        if not self._polls_directly or telemetry.tracer is not None or self._core.closing.begun:
            self._core.closing.raise_if_closing()
            with self._core.closing:
                self._before_read()
            self._core._unfinished.on_poll()
            self._polls_directly = telemetry.tracer is None and self._watched_group is None
        record = self._handout.next_record()
        if record is not None and self._polls_directly:
            return record
        until = None if timeout is None else clock.now() + timeout
        while record is None:
            try:
                self._background.run_and_wait(self._core.fill(None if until is None else until - clock.now()))
            except ClosedError:  # after SIGTERM, the body of a loop must still finish what it has gathered
                if not self._core.closing.refuses_reads:
                    raise
            # What has arrived may not be a record to hand out yet: its schema may have to be fetched first.
            record = self._core.take()
            if (until is not None and clock.now() >= until) or self._core.closing.refuses_reads or self._core.at_end:
                break
        if record is not None:
            self._spans.begin_record_span(record)
        return record

    @property
    def at_end(self) -> bool:
        """Whether the last read has found that a consumer with ``until="end"`` has no more records."""
        return self._core.at_end

    @property
    def subscriber(self) -> Subscriber[K, V]:
        """Internal: the asyncio consumer behind this one. It runs on the client's own thread."""
        return self._core

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that the consumer reads now."""
        return self._core.assignment

    def position(self, tp: TopicPartition) -> int:
        """The offset of the next record to be handed out. Raises KeyError if the partition is not assigned."""
        if not self._started:
            self.__enter__()
        return self._core.position(tp)

    def end_offsets(self, *partitions: TopicPartition) -> dict[TopicPartition, int]:
        """The offset after the last record of these partitions (default: all of the consumer's topics).

        Except with "read_uncommitted", a partition ends here where its first open transaction begins. Raises
        KafkaError: UnknownTopicOrPartitionError for a topic that does not exist.
        """
        return self._background.run_and_wait(self._core.end_offsets(*partitions))

    def commit(self) -> None:
        """Commits all records handed out so far, including the current one.

        It first waits for their sends, and raises the error of one that the program has not looked at.

        In a rebalance callback, during ``run``, and once ``close`` has begun, it commits only the finished records. A
        handler's own record follows within ``auto_commit_interval_ms`` of its end, also without automatic commits.
        Raises KafkaError if the coordinator refuses the commit, and ClosedError after ``close``.
        """
        self._background.run_and_wait(self._core.commit())

    def committed(self) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition; empty without a group."""
        return self._background.run_and_wait(self._core.committed())

    def seek(self, tp: TopicPartition, offset: int) -> None:
        """Continues reading partition ``tp`` at ``offset``. Raises KeyError if the partition is not assigned.

        While the consumer waits for an assignment, the seek applies if that assignment has the partition.
        """
        self._background.run_and_wait(self._core.seek(tp, offset))

    def seek_to_time(self, timestamp_ms: int) -> None:
        """Continues each assigned partition at its first record from ``timestamp_ms`` or later, else at its end.

        While the consumer has no partitions, the seek applies to the next ones that it gets.

        Partitions that come in a later rebalance begin at their committed offsets.
        """
        self._background.run_and_wait(self._core.seek_to_time(timestamp_ms))

    def seek_to_beginning(self) -> None:
        """Continues each assigned partition at its first record; see ``seek_to_time``."""
        self._background.run_and_wait(self._core.seek_to_beginning())

    def pause(self, *partitions: TopicPartition) -> None:
        """Stops reading these partitions until ``resume``, or until they go to another member.

        Without arguments it pauses all partitions, also those that are assigned later. Raises KeyError for a partition
        that is not assigned, unless the consumer waits for an assignment.

        Keep polling during a pause, or the consumer leaves its group.
        """
        self._background.run_and_wait(self._core.pause(*partitions))

    def resume(self, *partitions: TopicPartition) -> None:
        """Continues reading these paused partitions (default: all). Raises KeyError as ``pause`` does."""
        self._background.run_and_wait(self._core.resume(*partitions))

    def close(self) -> None:
        """Commits the finished records (not the current one), leaves the group and stops reading.

        Takes seconds at most, even if no broker answers, plus the time of ``on_revoked``. Another thread or a signal
        handler may call ``close``: a loop that reads from the consumer then ends.

        The commit is also made during a rebalance; a warning is logged if it fails. ``on_revoked`` may take up to
        ``max_poll_interval_ms``. A second ``close`` does nothing.

        During ``run`` it first does what ``stop`` does, and waits for the running handlers.
        """
        handlers_s = CANCEL_AFTER_S + self._core.handler_limit_s if self._core._is_running else 0.0
        self._close(CLOSE_S + self._callbacks_s + handlers_s)

    def _close(self, limit_s: float) -> None:
        self._spans.end_span()
        if self._closed or (self._core.closing.begun and self._core.in_callback):
            return
        unregister_client(self.stand_in)
        if self._finalizer is not None:
            self._finalizer.cancel()
        try:
            self._background.run_close_unless_forked(self._close_core_and_cluster(), limit_s)
        except TimeoutError:
            log.warning("a consumer is not closed yet after %g s", limit_s)
        finally:
            self._closed = True

    async def _close_core_and_cluster(self) -> None:
        try:
            await self._core.close()
        finally:
            if self._own_cluster is not None:
                await self._own_cluster.close()

    async def _close_after_gc(self) -> None:
        self._spans.end_span()
        try:
            await self._close_core_and_cluster()
        finally:
            self._closed = True
            unregister_client(self)

    def close_at_exit(self, timeout_s: float) -> None:
        """Internal: closes the consumer at the interpreter's exit.

        Leaving the group spares the other members the wait for this member's session timeout.
        """
        try:
            self._close(CLOSE_S)
        except (LogeionError, TimeoutError) as error:
            log.warning("a consumer could not be closed at exit: %s", error)


def wrap_rebalance_callback(callback: Callback | None, loop: Background) -> Any:
    """The rebalance callback, wrapped for the background loop.

    A plain function runs in a thread, because it may call the client and wait. A coroutine function runs on the
    client's own loop, so it must not use this client's blocking calls.
    """
    if callback is None or inspect.iscoroutinefunction(callback):
        return callback

    async def call_in_thread(partitions: list[TopicPartition]) -> None:
        context = contextvars.copy_context()
        thread = start_unlogged_task(loop.run_in_thread(lambda: context.run(callback, partitions)))
        try:
            result = await await_shielded(thread)
        except asyncio.CancelledError:
            await asyncio.wait([thread])  # a thread cannot be stopped, and the next callback must not run beside it
            raise
        if inspect.isawaitable(result):
            await result

    return call_in_thread
