"""A producer's sender: it sends the accumulator's batches, and handles the brokers' answers.

It works in steps, which the event loop calls after a ``wake``. They are those of a generator and not of a task, so that
``send_after`` can take a step without a further turn of the loop.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine, Hashable, Iterable, Iterator
from contextvars import Context, copy_context
from functools import partial
from typing import Any, cast
from weakref import WeakSet

from logeion.wire.apis import (
    InitProducerIdRequest,
    InitProducerIdResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from logeion.wire.errors import (
    ClusterAuthorizationFailedError,
    KafkaError,
    LogeionError,
    MessageTooLargeError,
    for_code,
)
from logeion.wire.fields import Struct

from .. import clock
from ..errors import ClientError, ClosedError, ConnectionLostError
from ..forks import register_for_fork, used_after_fork_error
from ..net.backoff import Troubles
from ..net.cluster import ONE_LOOP, Cluster
from ..net.connection import Connection
from ..net.retries import backoff_s, retry_advice
from ..permissions import Permission, add_missing_permission, error_with_required_permission
from .accumulator import Accumulator, OutgoingBatch, Slot
from .failures import CAUSES, Failures
from .placement import Placement
from .too_large import fetch_max_message_bytes, record_too_large_error

log: logging.Logger = logging.getLogger("logeion.client")

PRODUCE, INIT_PRODUCER_ID = 0, 22
REQUESTS_IN_FLIGHT = 5
# Metadata is refreshed after this time even without an error: partitions may have been added.
METADATA_MAX_AGE_S = 300.0
# How long sending waits for fresh metadata. After that, batches go to the leaders known so far.
FRESH_S = 0.1


class Sender:
    """Sends a producer's batches from ``start`` to ``close``. ``ended`` says why it no longer accepts records."""

    def __init__(
        self,
        cluster: Cluster,
        accumulator: Accumulator,
        placement: Placement,
        *,
        acks: int,
        request_timeout_s: float,
    ) -> None:
        self.ended: str = ""
        self.hint: str = ""
        self.failures: Failures = Failures()
        self._cluster = cluster
        self._accumulator = accumulator
        self._placement = placement
        self._acks = acks
        self._request_timeout_s = request_timeout_s
        self._loop = asyncio.get_running_loop()
        self._room: list[asyncio.Future[None]] = []
        self._flushing = 0
        self._awaited = False  # a caller waits for a batch that is not sent yet
        self._unanswered: WeakSet[Connection] = WeakSet()  # with acks=0: connections that may have unsent bytes
        self._task: asyncio.Task[None] | None = None
        self._never = asyncio.Event()  # keeps that task from the garbage collector, also in a forked child
        self._steps: Iterator[None] = iter(())
        self._context = Context()  # the steps see the context variables of ``start``
        self._woken = False  # something has changed since the last look at the batches began
        self._step_due = True  # ``wake`` need not schedule a step: one is scheduled, or ``start`` does that
        self._requests: set[asyncio.Future[Any]] = set()
        self._busy: dict[int, int] = {}
        self._left_out: dict[int, Slot] = {}
        self._connecting: set[int] = set()
        self._trouble: dict[int, LogeionError] = {}
        # max.message.bytes of topics that refused a batch as too large; None: unknown.
        self._limits: dict[str, int | None] = {}
        self._asking_id = False
        self._id_trouble: LogeionError | None = None
        self._dropped = 0
        self._dropped_topics: set[str] = set()
        self._refreshing: asyncio.Task[None] | None = None
        self._metadata_quick = True
        self._refresh_wanted = False
        self._refresh_timer: clock.Timer | None = None
        self._timer: clock.Timer | None = None
        self._troubles = Troubles()
        self._refreshed_at = clock.now()
        register_for_fork(self)

    def forked(self) -> None:
        """Stops the sender in a forked child: the parent process sends the records."""
        error = used_after_fork_error()
        self.ended, self.hint = error.message, error.hint
        self._accumulator.discard_after_fork(error)
        self._task, self._requests, self._room, self._refresh_timer = None, set(), [], None
        self._unanswered.clear()
        self.failures.clear()

    @property
    def started(self) -> bool:
        """Whether ``start`` was called."""
        return self._task is not None

    def start(self) -> None:
        """Begins to send."""
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.create_task(self._watch_loop())
        self._steps, self._context = self._send_in_steps(), copy_context()
        self._loop.call_soon(self._step, context=self._context)

    def wake(self) -> None:
        """Has the sender look at the batches in the loop's next turn."""
        self._woken = True
        self._step_soon()

    def send_after(self, add_records: Callable[[], None]) -> None:
        """Calls ``add_records``. If that wakes the sender, its step follows at once. Not for a callback of a batch."""
        if self._step_due:
            add_records()
            return
        self._step_due = True
        try:
            add_records()
        finally:
            self._step_due = False
            if self._woken:
                self._context.run(self._step)

    async def wait_for_buffer_space(self, size: int = 0) -> None:
        """Waits until the buffer is less than half full, so that ``size`` more bytes usually fit."""
        used, limit = self._accumulator.used, self._accumulator.buffer_bytes
        if not used or (used < limit // 2 and used + size <= limit):
            return
        waiter = self._loop.create_future()
        self._room.append(waiter)
        self.wake()
        await waiter

    def end_linger(self, batch: OutgoingBatch) -> None:
        """For a caller that waits for ``batch``: sends the open batches as soon as no request is in flight.

        So a single caller never waits for the linger. Of many callers, those that come during a request share the next.
        """
        if not batch.tries:
            self.hurry()

    def hurry(self) -> None:
        """Sends the open batches as soon as no request is in flight."""
        if not self._awaited and self._accumulator.records:
            self._awaited = True
            self.wake()

    async def flush(self) -> None:
        """Sends all records now, and waits until those present at the call are acknowledged or have failed."""
        left = self._accumulator.pending_batches()
        if left:
            arrived = self._loop.create_future()
            count = len(left)

            def on_batch_done(_: OutgoingBatch) -> None:
                nonlocal count
                count -= 1
                if not count and not arrived.done():
                    arrived.set_result(None)

            for batch in left:
                batch.add_done_callback(on_batch_done)
            self._flushing += 1
            self.wake()
            try:
                await arrived
            finally:
                self._flushing -= 1
        # With acks=0 a batch is settled before its bytes have left. Closing the connection would lose them.
        try:
            async with clock.timeout(self._request_timeout_s):
                for connection in list(self._unanswered):
                    await connection.wait_until_drained()
                    self._unanswered.discard(connection)
        except TimeoutError:
            log.warning(
                "a broker accepted no data for %g s: records sent with acks=0 may be lost", self._request_timeout_s
            )

    async def close(self, *, warned: bool) -> None:
        """Stops sending. Unacknowledged records fail with ClosedError.

        A warning with their number is logged, unless ``warned`` says that the caller has logged one.
        """
        self.ended = self.ended or "the producer was closed"
        self._cancel_timers()
        self.failures.counted = True
        self.failures.stop_timer()
        if self._accumulator.records and not warned:
            log.warning(
                "a producer was closed with %s", format_unsent_records(self._accumulator.records, self.unsent_topics())
            )
        tasks = [*self._requests, *([self._task] if self._task is not None else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._accumulator.fail_unsent_batches(
            ClosedError("the producer was closed before this record was acknowledged")
        )
        self._wake_buffer_waiters()

    def unsent_topics(self) -> set[str]:
        """The topics of the unacknowledged records."""
        return {batch.topic for batch in self._accumulator.pending_batches()} | self._dropped_topics

    def _stop_with_error(self, cause: BaseException) -> None:
        """Fails all records and accepts no more, after a defect in the client or the end of the event loop."""
        if not self.ended:
            self.ended = f"the producer stopped: {cause!r}"
            if isinstance(cause, asyncio.CancelledError):
                self.ended, self.hint = "the event loop of this producer has ended", ONE_LOOP
            if left := self._accumulator.records + self._dropped:
                why = "event loop ended" if isinstance(cause, asyncio.CancelledError) else f"sender failed ({cause!r})"
                error = None if isinstance(cause, asyncio.CancelledError) else cause
                log.warning(
                    "a producer's %s with %s", why, format_unsent_records(left, self.unsent_topics()), exc_info=error
                )
            self.failures.counted = True
            self.failures.log_now()
        self._cancel_timers()
        for task in self._requests:
            task.cancel()
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()
        self._accumulator.fail_unsent_batches(ClosedError(self.ended, self.hint))
        self._wake_buffer_waiters()

    def _cancel_timers(self) -> None:
        for timer in (self._timer, self._refresh_timer):
            if timer is not None:
                timer.cancel()

    def _spawn_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs ``work`` in its own task, so that it does not delay the sending."""
        task = asyncio.create_task(work)
        self._requests.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._requests.discard(task)
        if not task.cancelled() and (cause := task.exception()) is not None:
            self._stop_with_error(cause)

    async def _watch_loop(self) -> None:
        """Notices the end of the event loop, which cancels all tasks."""
        try:
            await self._never.wait()
        except BaseException as cause:
            self._stop_with_error(cause)
            raise

    def _step_soon(self) -> None:
        if not self._step_due and not self.ended:
            self._step_due = True
            self._loop.call_soon(self._step, context=self._context)

    def _step(self) -> None:
        self._step_due = False
        if self.ended:
            return
        try:
            next(self._steps)
        except BaseException as cause:
            self._stop_with_error(cause)
            raise

    def _send_in_steps(self) -> Iterator[None]:
        accumulator = self._accumulator
        while True:
            now, self._woken = clock.now(), False
            # No batch lingers while a caller waits for room or for a flush.
            flush = bool(self._room or self._flushing)
            if self._awaited and not any(self._busy.values()):
                flush, self._awaited = True, False
            for slot in accumulator.close_lingered_batches(now, flush=flush):
                self._placement.on_batch_closed(slot)
            if accumulator.expire_batches(now, self._blocking_error):
                self._wake_buffer_waiters()
            self._ensure_producer_registered()
            self._placement.refresh_partition_counts()
            if self._refresh_wanted or now - self._refreshed_at >= METADATA_MAX_AGE_S:
                yield from self._refresh_metadata_before_sending(now)
            yield from self._send_ready_batches()
            self._schedule_next_step(now)
            yield

    def _schedule_next_step(self, looked_at: float) -> None:
        """A retry that has become due since ``looked_at`` may not be sent yet, so it also gets a step."""
        if self._woken:
            self._step_soon()
        elif (wake_at := self._accumulator.next_wakeup_time(looked_at)) is not None:
            self._wake_by(max(wake_at, clock.now() + 0.001))

    def _wake_by(self, when: float) -> None:
        self._timer = clock.call_by(when, self.wake, self._timer)

    def _ensure_producer_registered(self) -> None:
        """Asks for what the brokers must know of this producer before they accept its batches."""
        if self._accumulator.needs_producer_id and not self._asking_id and not self._accumulator.is_empty:
            self._asking_id = True
            self._spawn_task(self._acquire_producer_id())

    async def _acquire_producer_id(self) -> None:
        async def send_init_producer_id() -> InitProducerIdResponse:
            request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=2**31 - 1)
            try:
                answer = cast(InitProducerIdResponse, await self._cluster.call(INIT_PRODUCER_ID, request))
                if answer.error_code:
                    raise for_code(answer.error_code)("no producer id")
            except LogeionError as error:
                self._id_trouble = error
                raise
            return answer

        try:
            answer = await self._cluster.retrying(
                send_init_producer_id, what="a producer id", deadline_s=self._accumulator.delivery_timeout_s
            )
        except ClusterAuthorizationFailedError as error:
            # The permission to write any topic is enough for a producer id.
            topics = tuple(sorted({batch.topic for batch in self._accumulator.pending_batches()}))
            self._accumulator.fail_unsent_batches(
                error_with_required_permission(error, Permission("WRITE", "topic", topics))
            )
            self._wake_buffer_waiters()
        except LogeionError as error:
            self._accumulator.fail_unsent_batches(error)
            self._wake_buffer_waiters()
        else:
            self._id_trouble = None
            self._accumulator.set_producer_id(answer.producer_id, answer.producer_epoch)
        finally:
            self._asking_id = False
            self.wake()

    def _refresh_metadata_before_sending(self, now: float) -> Iterator[None]:
        self._refresh_wanted = self._refreshing is not None  # one that runs may be too old
        if self._refresh_wanted:
            return
        self._refreshed_at = now
        self._refreshing = self._spawn_task(self._refresh_metadata())
        # If brokers were slow to answer last time, do not wait again: other partitions do not need the metadata.
        until = clock.now() + (FRESH_S if self._metadata_quick else 0.001)
        while self._refreshing is not None and clock.now() < until:
            self._wake_by(until)
            yield
        self._metadata_quick = self._refreshing is None

    async def _refresh_metadata(self) -> None:
        try:
            await self._cluster.refresh(tuple(self._placement.counts))
        except LogeionError:
            self.schedule_metadata_refresh(None)
        else:
            self._metadata_quick = True
        finally:
            self._refreshing = None
            self.wake()

    def schedule_metadata_refresh(self, trouble: Hashable) -> None:
        """Schedules a metadata refresh, one for all callers. The longer this ``trouble`` lasts, the later it comes."""
        now = clock.now()
        at = now + self._troubles.retry_delay_s(trouble, now)
        if self._refresh_timer is not None:
            if self._refresh_timer.when <= at:
                return
            self._refresh_timer.cancel()
        self._refresh_timer = clock.Timer(at, self._on_refresh_timer)

    def _on_refresh_timer(self) -> None:
        self._refresh_timer = None
        self._refresh_wanted = True
        self.wake()

    def _send_ready_batches(self) -> Iterator[None]:
        accumulator, first = self._accumulator, True
        while True:
            now = clock.now()
            by_node: dict[int, list[Slot]] = {}
            for slot in accumulator.ready_partitions(now):
                try:
                    node = self._cluster.metadata.leader_id(*slot)
                except KafkaError:
                    self.schedule_metadata_refresh(slot)
                    self._placement.on_batch_closed(
                        slot
                    )  # records without a key can go to a partition that has a leader
                    continue
                if self._busy.get(node, 0) < REQUESTS_IN_FLIGHT and accumulator.can_send_to_node(slot, node):
                    by_node.setdefault(node, []).append(slot)
            sent = False
            for node, slots in by_node.items():
                if not first:
                    self._step_soon()
                    yield  # encoding takes time, so other tasks run between two requests
                connection = self._cluster.open_connection(node)
                if connection is None:
                    self._connect_in_background(node)
                    continue
                if self._acks == 0 and not connection.writable:
                    # With acks=0 records are settled once they are sent. Kept here they count towards buffer_memory;
                    # piled up behind a socket they would not.
                    connection.call_when_writable(self.wake)
                    continue
                sent |= self._send_batches_to_node(connection, node, slots)
                first = False
            if not sent:
                return

    def _blocking_error(self, slot: Slot) -> LogeionError | None:
        """The error that keeps this partition's batches from being sent, if there is one."""
        if self._asking_id and self._id_trouble is not None:
            return self._id_trouble
        try:
            return self._trouble.get(self._cluster.metadata.leader_id(*slot))
        except KafkaError as error:
            return error

    def _connect_in_background(self, node: int) -> None:
        """Connects to a broker in its own task: an unreachable broker must not delay the sending to others."""
        if node in self._connecting:
            return

        async def connect() -> None:
            try:
                await self._cluster.connection(node)
                self._trouble.pop(node, None)
                self.wake()
            except LogeionError as error:
                self._trouble[node] = error
                self.schedule_metadata_refresh(node)
            finally:
                self._connecting.discard(node)

        self._connecting.add(node)
        self._spawn_task(connect())

    def _send_batches_to_node(self, connection: Connection, node: int, slots: list[Slot]) -> bool:
        now = clock.now()
        batches: list[OutgoingBatch] = []
        room = self._accumulator.request_bytes_max
        # A request begins with the partition that the last one had no room for, so that a small limit starves none.
        first = self._left_out.pop(node, None)
        turn = slots.index(first) if first in slots else 0
        for slot in slots[turn:] + slots[:turn]:
            try:
                batch = self._accumulator.take_next_batch(slot, now, node, room if batches else math.inf)
            except Exception as cause:
                # Records were checked before, so this is a defect of the client or a lack of memory.
                self._accumulator.fail_unencodable_batch(
                    slot, now, _log_and_wrap_unexpected(f"a batch of {slot[0]}[{slot[1]}]", cause)
                )
                self._wake_buffer_waiters()
                continue
            if batch is not None:
                batches.append(batch)
                room -= batch.request_bytes
            elif batches:
                self._left_out[node] = slot
                break
        if not batches:
            return False
        try:
            request = self._build_produce_request(batches)
            if self._acks == 0:
                connection.send_without_response(PRODUCE, request)
                self._unanswered.add(connection)
                for batch in batches:
                    self._accumulator.on_batch_acknowledged(batch, -1)
                self._wake_buffer_waiters()
                return True
            answer = self._send_produce_request(connection, request)
        except Exception as cause:
            error = (
                cause
                if isinstance(cause, LogeionError)
                else _log_and_wrap_unexpected(f"a Produce to broker {node}", cause)
            )
            for batch in batches:
                self._on_batch_failed(batch, error)
            self._wake_buffer_waiters()
            return True
        self._track_in_flight_request(answer, node, batches)
        return True

    def _send_produce_request(self, connection: Connection, request: ProduceRequest) -> asyncio.Future[Struct]:
        return connection.send(PRODUCE, request, timeout_s=self._request_timeout_s)

    def _build_produce_request(self, batches: list[OutgoingBatch]) -> ProduceRequest:
        topics: dict[str, list[PartitionProduceData]] = {}
        for batch in batches:
            data = PartitionProduceData(index=batch.partition, records=self._accumulator.serialize_batch(batch))
            topics.setdefault(batch.topic, []).append(data)
        return ProduceRequest(
            acks=self._acks,
            timeout_ms=int(self._request_timeout_s * 1000),
            topic_data=[TopicProduceData(name=name, partition_data=data) for name, data in topics.items()],
        )

    def _track_in_flight_request(self, answer: asyncio.Future[Any], node: int, batches: list[OutgoingBatch]) -> None:
        """Counts a request as in flight until ``answer`` is done. A task would cost two more turns of the loop."""
        self._busy[node] = self._busy.get(node, 0) + 1
        self._requests.add(answer)
        answer.add_done_callback(partial(self._on_produce_response, node, batches))
        if self.ended:
            answer.cancel()

    def _on_produce_response(self, node: int, batches: list[OutgoingBatch], answer: asyncio.Future[Any]) -> None:
        self._requests.discard(answer)
        try:
            self._handle_request_result(node, batches, answer)
        except BaseException as cause:
            self._stop_with_error(cause)
            raise

    def _handle_request_result(
        self, node: int, batches: list[OutgoingBatch], answer: asyncio.Future[ProduceResponse | None]
    ) -> None:
        try:
            response = answer.result()  # None from ``_split_oversized_batches``
            if response is not None and (large := self._apply_produce_response(batches, response)):
                self._track_in_flight_request(self._loop.create_task(self._split_oversized_batches(large)), node, large)
        except LogeionError as error:
            for batch in batches:
                self._on_batch_failed(batch, error)
        except asyncio.CancelledError:
            closed = ClosedError(f"{self.ended} before this record was acknowledged")
            left = [batch for batch in batches if batch.in_flight]
            self._dropped += sum(len(batch.entries) for batch in left)
            for batch in left:
                self._dropped_topics.add(batch.topic)
                self._on_batch_failed(batch, closed)
        except Exception as cause:
            defect = _log_and_wrap_unexpected(f"the answer of broker {node}", cause)
            for batch in batches:
                if batch.in_flight:
                    self._on_batch_failed(batch, defect)
        finally:
            self._busy[node] -= 1
            self._wake_buffer_waiters()
            if self._refresh_wanted or self._awaited or not self._accumulator.is_empty:
                self.wake()

    def _apply_produce_response(self, batches: list[OutgoingBatch], response: ProduceResponse) -> list[OutgoingBatch]:
        """Settles batches by the answer. Returns those that are too large, whose topics' limits must be looked up."""
        answers = {
            (topic.name, partition.index): partition
            for topic in response.responses
            for partition in topic.partition_responses
        }
        large = []
        for batch in batches:
            entry = answers.get((batch.topic, batch.partition))
            if entry is None:
                self._on_batch_failed(
                    batch, ConnectionLostError(f"the broker's answer lacks {batch.topic}[{batch.partition}]")
                )
            elif entry.error_code == MessageTooLargeError.code:
                large.append(batch)
            elif entry.error_code:
                kind = for_code(entry.error_code)
                message = entry.error_message or (kind.__doc__ or "").strip()
                error = kind(f"{batch.topic}[{batch.partition}]: {message}")
                self._on_batch_failed(batch, self._add_missing_permission(error, batch.topic))
            else:
                self._accumulator.on_batch_acknowledged(batch, entry.base_offset, entry.log_append_time_ms)
        return large

    def _add_missing_permission(self, error: KafkaError, topic: str) -> KafkaError:
        return add_missing_permission(error, "WRITE", topic=topic)

    async def _split_oversized_batches(self, batches: list[OutgoingBatch]) -> None:
        """Cuts batches to their topics' limits, which are looked up once. A batch of one record fails."""
        self._wake_buffer_waiters()
        for batch in batches:
            topic, size = batch.topic, batch.encoded.size if batch.encoded is not None else 0
            limit = self._limits.get(topic, size)
            if limit is not None and size <= limit:
                limit = self._limits[topic] = await fetch_max_message_bytes(self._cluster, topic)
                if limit is not None:
                    self._accumulator.sizes.limits[topic] = limit
            self._on_batch_failed(batch, record_too_large_error(batch, limit))

    def _on_batch_failed(self, batch: OutgoingBatch, error: LogeionError) -> None:
        self._accumulator.retry_or_fail_batch(batch, error, clock.now(), backoff_s(batch.tries))
        if retry_advice(error).refresh:
            self._refresh_wanted = True

    def _wake_buffer_waiters(self) -> None:
        if self._room and self._accumulator.used < self._accumulator.buffer_bytes // 2:
            waiting, self._room = self._room, []
            for waiter in waiting:
                if not waiter.done():
                    waiter.set_result(None)


def _log_and_wrap_unexpected(what: str, cause: Exception) -> ClientError:
    """The error for an unexpected exception, whose traceback is logged."""
    log.error("%s: %r", what, cause, exc_info=cause)
    error = ClientError(
        f"{what}: {cause!r}",
        "report this with the traceback in the program's log: see 'Report a bug' in Logeion's CONTRIBUTING.md",
    )
    error.__cause__ = cause
    return error


def format_unsent_records(records: int, topics: Iterable[str]) -> str:
    """The words for this many unacknowledged records in a log line."""
    names = sorted(map(repr, topics))
    shown = ", ".join(names[:CAUSES]) + (", …" if names[CAUSES:] else "")
    return f"{records} unacknowledged records, which may be lost (topics: {shown})"
