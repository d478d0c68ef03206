"""The blocking producer: ``send`` puts a record into a bounded queue, the stage, which the background loop empties."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import CancelledError
from contextvars import Context, copy_context
from typing import Any, ClassVar, NoReturn, Unpack, overload

import msgspec

from logeion.wire.errors import LogeionError

from .. import telemetry
from ..aio.subscriber import transaction_source_for
from ..arguments import coerce_argument, with_argument_checks
from ..errors import BufferFullError, ClosedError, TransactionStateError
from ..forks import register_for_fork, used_after_fork_error, warn_close_after_fork
from ..net.cluster import Cluster
from ..producer.accumulator import Staged
from ..producer.batches import OutgoingBatch
from ..producer.deliveries import RecordMetadata, SpanEnder, build_record_metadata
from ..producer.failures import identify_handling, name_record
from ..producer.producer import Producer as Core
from ..producer.producer import format_unsent_records
from ..producer.record_bytes import (
    GivenHeaders,
    record_size_upper_bound,
    validate_headers,
    validate_partition,
    validate_timestamp,
)
from ..producer.transaction_offsets import GroupIdentity, Offsets
from ..registry.registered import UnregisteredError
from ..settings import StandaloneProducerSettings, validate_settings
from ..topics import Topic
from ..work import Failure, Hold, caller_id, hold_send, loops, works
from .background import (
    Background,
    exit_flush_timeout_s,
    log,
    register_open_client,
    start_own_cluster,
    unregister_client,
)
from .consumer import Consumer
from .shared_hold import SharedHold
from .waiting import wait_interruptibly

STAGE_BYTES = 1024 * 1024
STAGE_S = 0.001

# Called on the loop when a record is done, with its batch; with None if it was refused.
_Notify = Callable[[OutgoingBatch | None], object]


class _NoCondition:
    """What ``concurrent.futures.wait`` and ``as_completed`` use first of a future."""

    def acquire(self) -> NoReturn:
        raise TypeError("a SendFuture is no concurrent.futures.Future: call producer.flush(), and then each result()")


class SendFuture(msgspec.Struct, eq=False):
    """The result of sending one record.

    An error that the program does not get by ``result``, ``exception`` or an errback is logged, and ``flush`` raises
    it. Callbacks run on the client's own thread, so they must not call anything of the client that waits. They see the
    context variables of the call that added them.
    """

    _condition: ClassVar[_NoCondition] = _NoCondition()

    # A Struct, because each record makes one, and an ``__init__`` in Python is slow.
    _producer: Producer
    _batch: OutgoingBatch | None = None
    _timestamp_ms: int = -1
    _index: int = -1
    _failure: Failure | None = None  # of a record that is in no batch
    _waiting: list[_Notify] | None = None  # until the record is in a batch
    _mark: int = -1  # for a shared hold
    is_watched: bool = False
    """Internal: whether the record has an errback."""

    def __repr__(self) -> str:
        return object.__repr__(self)

    def done(self) -> bool:
        """Whether the record is acknowledged or has failed."""
        return self._failure is not None or (self._batch is not None and self._batch.locate_record(self._index)[0].done)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """The record's error, or None if it was acknowledged.

        Waits up to ``timeout`` seconds for the result (None: no limit), then raises TimeoutError.
        """
        if timeout is not None and type(timeout) not in (int, float):
            timeout = coerce_argument("timeout", timeout, float | None)
        if not self.done():
            self._producer.await_future(self, timeout)
        if self._failure is not None:
            self._failure.mark_all_seen()
            return self._failure.error
        assert self._batch is not None
        return self._batch.get_error_and_mark_seen(self._index)

    def peek(self) -> BaseException | None:
        """Internal: the record's error so far. The failure does not count as seen by the program."""
        if self._failure is not None:
            return self._failure.error
        return None if self._batch is None else self._batch.locate_record(self._index)[0].error

    def result(self, timeout: float | None = None) -> RecordMetadata:
        """The record's partition, offset and timestamp, once it is acknowledged.

        Raises the record's error, or TimeoutError after ``timeout`` seconds (None: no limit).
        """
        error = self.exception(timeout)
        if error is not None:
            raise error
        assert self._batch is not None
        return build_record_metadata(self._batch, self._index, self._timestamp_ms)

    get = result

    def succeeded(self) -> bool:
        """Whether the record is already acknowledged. Does not wait."""
        return self.done() and self.peek() is None

    def add_callback(self, callback: Callable[..., object], *args: Any) -> SendFuture:
        """Calls ``callback(*args, RecordMetadata)`` once the record is acknowledged, or now if it already is."""
        return self._register_callback(callback, args, False)

    def add_errback(self, callback: Callable[..., object], *args: Any) -> SendFuture:
        """Calls ``callback(*args, error)`` if the record fails, or now if it already has."""
        return self._register_callback(callback, args, True)

    def _register_callback(self, callback: Any, args: tuple[Any, ...], for_errors: bool) -> SendFuture:
        if not callable(callback):
            coerce_argument("callback", callback, Callable)
        producer = self._producer
        self.is_watched |= for_errors
        producer._added.append(_Callback(self, callback, args, for_errors, copy_context() or None))
        # A staged record needs no wake-up: the loop attaches new callbacks after it has taken records off the stage.
        if self._batch is not None or self._failure is not None:
            if producer.background.is_in_forked_child:
                raise used_after_fork_error()
            producer._wake_loop()
        return self

    # On the background loop only

    def attach(self, notify: _Notify) -> None:
        """Internal: calls ``notify`` once the record is acknowledged or has failed."""
        if (batch := self._batch) is not None:
            index = self._index
            if batch.parts:
                batch, index = batch.locate_record(index)
            if batch.done:
                notify(batch)
            else:
                batch.callbacks.append((index, notify))
        elif self._failure is not None:
            notify(None)
        elif self._waiting is None:
            self._waiting = [notify]
        else:
            self._waiting.append(notify)

    def locate_failure(self) -> tuple[Failure, int] | None:
        """Internal: the record's failure, and its index there."""
        if self._failure is not None:
            return self._failure, 0
        return None if self._batch is None else self._batch.locate_failure(self._index)

    def attach_waiting(self) -> None:
        """Internal: passes on what was attached while the record was staged."""
        waiting, self._waiting = self._waiting, None
        for notify in waiting or ():
            self.attach(notify)

    def abandon(self, error: BaseException) -> None:
        """Internal: fails the future in a forked child, without callbacks: the record belongs to the parent process."""
        self._failure, self._waiting = Failure("", error, 0, 0.0), None

    def refused(self, failure: Failure) -> None:
        """Internal: the core producer has not taken the record."""
        self._failure = failure
        self.attach_waiting()


class _Callback(msgspec.Struct, eq=False, gc=False):
    """A function of the program that gets a record's result or error.

    Nothing refers to it once its record is done, so the garbage collector need not visit it.
    """

    future: SendFuture
    function: Callable[..., object]
    args: tuple[Any, ...]
    for_errors: bool
    context: Context | None  # None: an empty one

    def __call__(self, batch: OutgoingBatch | None) -> None:
        failed = batch is None or batch.error is not None
        if failed is self.for_errors:
            if failed:
                self.future.exception()  # seen now, because a flush may end before the function runs
            producer = self.future._producer
            if not producer._due:
                producer.background.loop.call_soon(producer._run_due_callbacks)
            producer._due.append(self)


class Producer:
    """Publishes records. Make one directly, with its own connection, or with ``Client.producer``.

    Leaving its ``with`` flushes, and so does the interpreter's exit. By default the producer is idempotent, with
    acks="all". Several threads may use one producer at once. If a record fails and the program does not look at its
    error, the next ``flush``, ``close`` or end of ``with`` raises it. A send in a handler, a job or a group's loop is
    part of that record's work, and its failure is that record's.

    A record with a key gets its partition from the ``partitioner``. Your own function gets ``(key, partitions)``. A
    record without a key joins the open batch, and each new batch goes to the next partition that has a leader. The
    producer learns of new partitions every five minutes, and when ``partition=`` names an unknown one.

    A failure is logged if the program has not looked at it after a second, or when the producer closes. An open
    producer logs at most one such line in ten seconds. Notes on a raised error name its record, and count all failed
    records. At the interpreter's exit, and while another exception is on its way, failures are logged and not raised.
    Closing the producer before a commit aborts the transaction, and logs a warning.

    With ``acks=0`` the broker sends no response, so the client cannot know of errors. ``buffer_memory`` then limits the
    bytes that wait for the socket.

    A logging handler may send and wait for the result, because the client's thread hands its log records to another
    thread. Your own callbacks do run in the event loop of the client's thread. A call in them that would wait for the
    client raises CallbackWaitError. They must not log to a handler that waits for a send either: put that handler
    behind ``logging.handlers.QueueHandler``. Do the same for a handler that waits for an asyncio producer.
    """

    _own_cluster: Cluster | None

    def __init__(
        self, *, config: Mapping[str, Any] | None = None, **settings: Unpack[StandaloneProducerSettings]
    ) -> None:
        """A producer with its own connection; ``Client.producer`` makes one that shares the client's.

        Raises ConfigError, ConnectError.
        """
        taken = validate_settings(StandaloneProducerSettings, settings, config)
        loop, cluster = start_own_cluster(taken)
        try:
            self._initialize(cluster, loop, taken)
        except BaseException:
            loop.run_and_wait(cluster.close())
            raise
        self._own_cluster = cluster

    @classmethod
    def of(cls, cluster: Cluster, background: Background, settings: dict[str, Any]) -> Producer:
        """Internal: a producer on a shared connection, from settings that are already validated. Raises
        ConfigError."""
        self = cls.__new__(cls)
        self._initialize(cluster, background, settings)
        return self

    def _initialize(self, cluster: Cluster, background: Background, taken: dict[str, Any]) -> None:
        self.background = background
        self._own_cluster = None
        buffer = taken.get("buffer_memory", 32 * 1024 * 1024)
        self._stage_limit = min(STAGE_BYTES, max(buffer // 4, 1))
        taken["buffer_memory"] = max(buffer - self._stage_limit, 1)
        self._core = background.run_and_wait(_start_core_producer(cluster, taken))
        self._plain = self._core.plain
        self._transaction = self._core.transaction_state
        self._failures = self._core.failures
        self.maker: int = caller_id()
        """Internal: the thread or task that has made the producer."""
        self._is_hurried = False
        self._open_hold: SharedHold | None = None  # takes a loop's sends until the stage is next emptied
        self._shared_holds: list[SharedHold] = []  # those that do not follow their batches yet
        self._ending = 0  # the number of the last transaction whose commit or abort has begun
        self._stage: deque[Staged] = deque()
        self._staged_bytes = 0
        self._staged = self._given = 0  # records put on and taken off the stage: ``flush`` waits for those before it
        self._scheduled = False
        self._added: deque[_Callback] = deque()  # for the loop to attach
        self._awaited: deque[tuple[SendFuture, _Notify]] = deque()  # threads have begun to wait for these
        self._wake_pending = [False]
        self._stage_timer: asyncio.TimerHandle | None = None
        self._due: list[_Callback] = []
        # ``send`` takes the lock itself, not the condition: a condition enters its lock through Python code, which is
        # slow for every record. Reentrant, because a signal handler may send while its own thread holds the lock.
        self._lock = threading.RLock()
        self._room = threading.Condition(self._lock)
        self._topics: set[str] = set()
        self._drainer: asyncio.Task[None] | None = None
        self._closed = False
        register_for_fork(self)
        register_open_client(self)

    def forked(self) -> None:
        """Internal: makes every ``send`` in a forked child fail: with no topic known, ``send`` asks the loop, which
        raises."""
        self._topics = set()
        self._lock = threading.RLock()
        self._room = threading.Condition(self._lock)
        error = used_after_fork_error()
        for future, *_ in self._stage:
            future.abandon(error)
        self._stage = deque()

    def __enter__(self) -> Producer:
        if self._transaction is not None:
            try:
                self.init_transactions()
            except BaseException:
                self.close()
                raise
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.leave(kind)

    def leave(self, kind: object) -> None:
        """Internal: closes the producer at the end of a ``with``, with the class of its exception or None."""
        if kind is not None:
            self._failures.raises = False  # they are logged, so that they do not hide that exception
        self.close(exit_flush_timeout_s(kind))

    @overload
    def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> SendFuture: ...

    @overload
    def send[K, V](
        self,
        topic: Topic[K, V],
        value: V | None = None,
        key: K | None = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> SendFuture: ...

    def send(
        self,
        topic: Any,
        value: Any = None,
        key: Any = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> SendFuture:
        """Queues one record for sending and returns a future of its result.

        Blocks at most ``max_block_ms`` for the topic's schemas and metadata (first record only) and for room in the
        buffer. Then it raises RegistryError, KafkaError, DeadlineError or BufferFullError, and the record is not sent.
        Raises TypeError for a value of the wrong type, TypeError or ValueError for invalid headers, partition or
        timestamp, and ClosedError after ``close``.
        An error raised by your own partitioner becomes the future's error.

        ``headers`` is a dict, or a list of ``(name, value)``. A header's value is bytes, or text that is sent as UTF-8.
        Consumers get bytes.
        """
        name: str
        data: bytes | None
        key_data: bytes | None
        transaction = self._transaction
        number = 0 if transaction is None else transaction.number
        if self._plain and type(value) is bytes and (key is None or type(key) is bytes) and type(topic) is str:
            name, data, key_data = topic, value, key
        elif type(topic) is Topic and not topic.schemas:
            name = topic.name
            data, key_data = topic.encode(value, key)
        else:
            try:
                name, data, key_data = self._core.encoded(topic, value, key)
            except UnregisteredError:
                self.background.run_and_wait(self._core.prepare(topic))
                name, data, key_data = self._core.encoded(topic, value, key)
        headers = validate_headers(headers) if headers else ()
        stamp = time.time_ns() // 1_000_000 if timestamp_ms is None else validate_timestamp(timestamp_ms, name)
        future, span = SendFuture(self, None, stamp), None
        if telemetry.tracer is not None:  # here, because only the caller's thread knows its current span
            span, headers = telemetry.tracer.send(name, headers)
            future.attach(SpanEnder(span, future))  # the loop does not have the future yet
        self._failures.sent_during = None if sys.exception() is None else identify_handling()
        holds: list[Any] = []
        try:
            if name not in self._topics:
                if self._closed:
                    raise ClosedError("the producer was closed")
                self.background.run_and_wait(self._core.prepare(name))
                self._topics.add(name)
            if partition is not None:
                partition = partition if type(partition) is int else validate_partition(partition)
                if self._core.lacks(name, partition) and threading.current_thread() is not self.background.thread:
                    self.background.run_and_wait(self._core.look_up(name, partition))
            if headers:
                size = record_size_upper_bound(key_data, data, headers)
            else:
                size = 24 + (len(key_data) if key_data else 0) + (len(data) if data else 0)
            with self._lock:
                if self._closed:
                    raise ClosedError("the producer was closed")
                if self._staged_bytes and self._staged_bytes + size > self._stage_limit:
                    self._wait_for_stage_space(size)
                shared, mark = self._open_hold, None
                if transaction is not None:
                    transaction.check_can_send(number)
                    if number == self._ending:
                        raise TransactionStateError("the transaction is ending", "finish each send before the commit")
                elif (shared is None or (mark := shared.stride.mark()) is None) and (loops or works.get()):
                    holds += hold_send(self, future)
                    future._waiting = holds if future._waiting is None else future._waiting + holds
                    if self._scheduled and len(holds) == 1:
                        self._share_hold_after(holds[0])
                self._stage.append((future, name, data, key_data, headers, partition, stamp, size))
                if mark is not None and shared is not None:
                    future._mark = mark
                    shared.sends.append(future)
                self._staged_bytes += size
                self._staged += 1
                if not self._scheduled:
                    self._scheduled = True
                    self._wake_loop()
        except BaseException as error:
            for hold in holds:  # a signal's handler has raised
                hold()
            if span is not None:
                span.end(error)
            raise
        return future

    def _share_hold_after(self, first: Hold) -> None:
        if (stride := first.work.begin_stride(first)) is not None:
            self._shared_holds.append(shared := SharedHold(first.work, self, None, True, stride=stride))
            first.work.pending.add(shared)
            self._open_hold = shared  # last, because a signal's handler may raise at any point

    def hurry(self) -> None:
        """Internal: ends the linger of the records so far."""
        self._is_hurried, self._open_hold = True, None
        self._wake_loop()

    def _wake_loop(self) -> None:
        """Wakes the loop, unless a wake-up is pending.

        Each wake-up has its own flag, which is published last. So a signal cannot leave a flag without a wake-up.
        """
        if not self._wake_pending[0]:
            pending = [True]
            self.background.loop.call_soon_threadsafe(self._on_loop_wakeup, pending)
            self._wake_pending = pending

    def _wait_for_stage_space(self, size: int) -> None:
        self.background.loop.call_soon_threadsafe(self._drain_staged_records)
        limit = self._core.max_block_s
        if threading.current_thread() is self.background.thread:
            limit = 0.0  # a callback sends: the loop cannot wait for itself

        def has_space_or_closed() -> bool:
            return self._closed or not self._staged_bytes or self._staged_bytes + size <= self._stage_limit

        if not wait_interruptibly(lambda seconds: self._room.wait_for(has_space_or_closed, seconds), limit):
            raise BufferFullError(
                f"the producer's buffer (buffer_memory) is full, and had no room for another record within {limit:g} s "
                "(max_block_ms)",
                "check that the brokers answer, or raise buffer_memory",
            )
        if self._closed:
            raise ClosedError("the producer was closed")

    @with_argument_checks
    def flush(self, timeout: float | None = None) -> None:
        """Waits until every record sent before is acknowledged or has failed.

        Raises TimeoutError after ``timeout`` seconds (None: no limit). It then raises the first error that the
        program has not looked at.
        """
        self._wait_for_acks(timeout)
        self._failures.raise_unseen_error()

    def _wait_for_acks(self, timeout: float | None) -> None:
        with self._lock:
            mark = self._staged
        try:
            self.background.run_and_wait(self._flush(mark), timeout)
        except TimeoutError:
            left = f"{self._unacknowledged_count()} records are not acknowledged"
            raise TimeoutError(f"not flushed within {timeout or 0:g} s: {left}") from None

    @contextlib.contextmanager
    def transaction(self, *consumers: Consumer[Any, Any]) -> Iterator[None]:
        """A block whose records are committed together at its end. An exception aborts them all.

        The transaction also commits the offsets of all records that ``consumers`` have handed out. After an abort the
        consumers hand out these records again. Raises TransactionFailedError (aborted: repeat the work),
        TransactionPendingError (call ``commit_transaction``) and TransactionFatalError (close the producer).

        The transaction fails if the group has evicted a consumer, even if no offset has moved. Consumers commit past
        markers and aborted records.
        """
        self.begin_transaction(*consumers)
        try:
            yield
            self.commit_transaction()
        except BaseException as error:
            self.background.run_and_wait(self._abort_transaction(error))
            raise

    def init_transactions(self) -> None:
        """Fences earlier producers with this ``transactional_id``, and ends their open transaction.

        The producer's own ``with`` and its first transaction do this, too. Raises TransactionError.
        """
        self.background.run_and_wait(self._core.transactions.init_transactions())

    def begin_transaction(self, *consumers: Consumer[Any, Any]) -> None:
        """Opens a transaction; see ``transaction`` for ``consumers``. Raises TransactionError, ConfigError."""
        for consumer in consumers:
            if not isinstance(consumer, Consumer):
                raise TypeError(f"a transaction takes consumers from client.consume(…), not {type(consumer).__name__}")
        self.background.run_and_wait(
            self._core.transactions.begin(
                [transaction_source_for(consumer.subscriber, consumer) for consumer in consumers]
            )
        )

    @with_argument_checks
    def send_offsets_to_transaction(self, offsets: Offsets, group: str | GroupIdentity) -> None:
        """Commits these offsets of ``group`` with the open transaction. Raises TransactionError.

        For programs that assign partitions themselves. Pass a member of a group to ``transaction`` instead.

        A later ``transaction(consumer)`` in the same process keeps such an offset until the consumer reads or seeks in
        that partition.
        """
        self.background.run_and_wait(self._core.transactions.send_offsets(offsets, group))

    def commit_transaction(self) -> None:
        """Sends the remaining records and commits the transaction. Raises TransactionError."""
        self.background.run_and_wait(self._commit_transaction())

    def abort_transaction(self) -> None:
        """Aborts the transaction, if one is open. Raises TransactionError."""
        self.background.run_and_wait(self._abort_transaction(None))

    @with_argument_checks
    def close(self, timeout: float | None = None) -> None:
        """Flushes for at most ``timeout`` seconds (None: no limit), then closes the producer.

        Records that are not acknowledged by then fail with ClosedError. The call then raises as ``flush`` does.
        """
        if self.background.is_in_forked_child:
            warn_close_after_fork()
            return
        if not self._closed:
            self.background.check_may_wait()
        with self._lock:
            if self._closed:
                return
            self._closed = True  # other threads can send no more; what they sent before is flushed
            self._room.notify_all()
        try:
            try:
                # The unsent records are logged below, as after any other interruption of the flush.
                with contextlib.suppress(TimeoutError):
                    self._wait_for_acks(timeout)
            finally:
                unregister_client(self)
                self.background.run_and_wait(self._close_and_fail_unsent())
                if self._own_cluster is not None:
                    self.background.run_and_wait(self._own_cluster.close())
        except BaseException:
            self._failures.log_now()
            raise
        self._failures.report_remaining()

    def close_at_exit(self, timeout_s: float) -> None:
        """Internal: closes the producer at the interpreter's exit: sends what it can, and logs what it could not
        send."""
        self._failures.raises = False
        try:
            self.close(timeout_s)
        except (LogeionError, CancelledError) as error:
            log.warning("a producer could not be closed at exit: %s", error)

    def _flush_at_exit(self, timeout_s: float) -> None:
        """Sends what it can before the process ends without a close, and logs what it could not send."""
        with contextlib.suppress(TimeoutError, LogeionError):
            self._wait_for_acks(timeout_s)
        if left := self._unacknowledged_count():
            log.warning("a producer's process exits, and %d of its records are not acknowledged", left)
        self._failures.log_now()

    def _unacknowledged_count(self) -> int:
        return len(self._stage) + self._core.unacknowledged

    def await_future(self, future: SendFuture, timeout: float | None) -> None:
        """Internal: waits until the future's record is acknowledged or has failed. Raises TimeoutError."""
        self.background.check_may_wait()
        known, waiting = threading.Lock(), True
        known.acquire()

        def on_record_done(_: object) -> None:
            if waiting and future.peek() is not None:
                future.exception()  # seen now, because another thread's flush may end before this thread runs
            known.release()

        try:
            self._awaited.append((future, on_record_done))
            self._wake_loop()
            wait_interruptibly(lambda seconds: known.acquire(timeout=seconds), timeout)
        finally:
            waiting = False
        if not future.done():
            raise TimeoutError(f"the record was not acknowledged within {timeout:g} s")

    # On the background loop only

    def _on_loop_wakeup(self, pending: list[bool]) -> None:
        pending[0] = False
        if not (self._awaited or self._is_hurried):
            self._attach_callbacks()
            if self._stage:
                self._stage_timer = self.background.loop.call_later(STAGE_S, self._drain_staged_records)
            return
        if self._stage_timer is not None:
            self._stage_timer.cancel()
            self._stage_timer = None
        self._core.send_after(self._move_awaited_to_core)

    def _move_awaited_to_core(self) -> None:
        awaited = [self._awaited.popleft() for _ in range(len(self._awaited))]
        is_hurried, self._is_hurried = self._is_hurried, False
        self._move_staged_to_core()  # also if the drainer is about to run: these records need their batches now
        if self._stage:
            self._drain_staged_records()
        for future, wake in awaited:
            future.attach(wake)
            if future._batch is not None and self._core.on_wait is not None:
                self._core.on_wait(future._batch)
        if is_hurried:
            self._core._sender.hurry()

    def _attach_callbacks(self) -> None:
        added = self._added
        for _ in range(len(added)):
            callback = added.popleft()
            callback.future.attach(callback)

    def _run_due_callbacks(self) -> None:
        due, self._due = self._due, []
        for callback in due:
            future, context = callback.future, callback.context or Context()
            try:
                if callback.for_errors or future._batch is None:
                    outcome: object = future.peek()
                else:
                    outcome = build_record_metadata(future._batch, future._index, future._timestamp_ms)
                if callback.args:
                    context.run(callback.function, *callback.args, outcome)
                else:
                    context.run(callback.function, outcome)
            except BaseException:  # it must not cost other records their callbacks
                log.exception("a callback for a record raised an exception")

    def _drain_staged_records(self) -> None:
        if self._drainer is None:
            self._move_staged_to_core()
            if self._stage:
                self._drainer = self.background.loop.create_task(self._drain_when_buffer_frees())

    def _move_staged_to_core(self) -> bool:
        """Moves staged records to the core producer. Returns False if its buffer has no room for the next one."""
        place, stage, places_many = self._core.place, self._stage, self._core.places_many
        freed, fits = 0, True
        while stage:
            future, topic, value, key, headers, partition, stamp, size = stage[0]
            try:
                batch, future._index = place(topic, value, key, headers, partition, stamp)
                future._batch = batch  # set last: other threads read the index once the batch is set
                if future._waiting is not None:
                    future.attach_waiting()
            except BufferFullError:
                fits = False
                break
            except (
                Exception,
                SystemExit,
                KeyboardInterrupt,
            ) as error:  # from the program's own partitioner: it fails this record only
                telemetry.SENT.add(1, topic, telemetry.error_type_label(error))
                if self._transaction is not None:
                    self._core.transactions.fail_transaction(error)
                self._refuse(stage[0], error)
            stage.popleft()
            self._given += 1
            freed += size
            if stage and places_many:
                moved, moved_bytes = self._core._place_many(stage)
                self._given += moved
                freed += moved_bytes
        self._attach_callbacks()
        with self._lock:
            self._staged_bytes -= freed
            self._scheduled = bool(stage)
            if freed:
                self._room.notify_all()
        self._follow_shared_holds()
        return fits

    def _follow_shared_holds(self) -> None:
        if self._shared_holds:
            with self._lock:  # no send is between the stage and its hold
                holds, self._shared_holds, self._open_hold = self._shared_holds, [], None
            for hold in holds:
                hold.follow_batches()

    async def _drain_when_buffer_frees(self) -> None:
        try:
            while self._stage:
                # A record may also be left because another thread has staged it just now.
                if not self._move_staged_to_core():
                    *_, size = self._stage[0]
                    await self._core.room(size)
        finally:
            self._drainer = None

    async def _flush(self, mark: int) -> None:
        while True:
            self._drain_staged_records()
            given = self._given
            await self._core.settle()
            if given >= mark:
                return
            await asyncio.sleep(0)

    def _seal_transaction(self) -> None:
        """Lets no more records join the transaction."""
        with self._lock:
            self._ending = self._core.transactions.state.number

    async def _commit_transaction(self) -> None:
        self._seal_transaction()
        self._drain_staged_records()
        if self._stage:
            await self._flush(self._staged)
        await self._core.transactions.commit()

    async def _abort_transaction(self, error: BaseException | None) -> None:
        transactions = self._core.transactions
        self._seal_transaction()
        if self._stage:
            transactions.state.mark_aborted_by_user()
            self._move_staged_to_core()  # refuses all staged records
        await (transactions.abort() if error is None else transactions.abort_after_error(error))

    async def _close_and_fail_unsent(self) -> None:
        if self._drainer is not None:
            self._drainer.cancel()
        if left := self._unacknowledged_count():
            topics = self._core.unsent_topics() | {topic for _, topic, *_ in self._stage}
            log.warning("a producer was closed with %s", format_unsent_records(left, topics))
        await self._core.end(told=True)
        error = ClosedError("the producer was closed before this record was sent")
        while self._stage:
            self._refuse(self._stage.popleft(), error)
        self._attach_callbacks()
        self._follow_shared_holds()

    def _refuse(self, staged: Staged, error: BaseException) -> None:
        self._follow_shared_holds()  # a loop learns of the failure at once
        future, topic, value, key, _, partition, stamp, _ = staged
        future.refused(self._failures.add(topic, error, 1, [name_record(topic, partition, key, value, stamp)]))


async def _start_core_producer(cluster: Cluster, settings: dict[str, Any]) -> Core:
    return await Core(cluster, **settings).__aenter__()
