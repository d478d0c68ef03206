"""The asyncio producer: it puts records into a bounded accumulator, which the sender empties."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import time
import weakref
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, overload

from logeion.wire.compression import CODECS
from logeion.wire.errors import ConfigError, LogeionError, UnknownTopicOrPartitionError

from .. import clock, telemetry
from ..arguments import coerce_argument, with_argument_checks
from ..errors import BufferFullError, ClosedError, TransactionStateError
from ..instance import own_id
from ..net.cluster import Cluster
from ..partitioner import Partitioner
from ..registry.registered import Registered, UnregisteredError
from ..topics import Topic, TopicName
from ..work import call_soon, caller_id, hold_send, loops, works
from .accumulator import Accumulator, OutgoingBatch, Staged
from .batches import Done
from .deliveries import Delivery as Delivery
from .deliveries import RecordMetadata as RecordMetadata
from .deliveries import as_bytes, end_span_when_done, record_batch_outcome
from .failures import Failures, identify_handling
from .placement import Placement
from .record_bytes import (
    GivenHeaders,
    encode_to_fit,
    record_size_upper_bound,
    validate_headers,
    validate_partition,
    validate_timestamp,
)
from .record_bytes import Headers as Headers
from .sender import REQUESTS_IN_FLIGHT, Sender
from .sender import format_unsent_records as format_unsent_records
from .task_sends import TaskSend
from .too_large import DEFAULT_BYTES, fetch_max_message_bytes
from .transaction_accumulator import TransactionAccumulator
from .transaction_requests import TransactionRequests
from .transaction_sender import TransactionSender
from .transaction_state import TransactionState, check_transaction_settings
from .turns import Lines, Turn

ACKS: dict[str | int, int] = {"all": -1, -1: -1, 1: 1, 0: 0}
LINGER_MS = 5
REQUEST_BYTES_MAX = 4 * 1024 * 1024
# The most bytes of a Produce request beside its topics, its client id and its transactional id.
REQUEST_HEADER_BYTES = 40


class Producer:
    """Publishes records. Start it with ``async with``; leaving it flushes.

    By default the producer is idempotent, with acks="all". Retries and failovers then neither lose nor duplicate a
    record, and they keep the order within a partition. A record that is not acknowledged within ``delivery_timeout_ms``
    fails. The broker may still have written that record if a request was under way (``request_timeout_ms``).
    """

    _traced = False  # Logeion's own records and copies keep their headers as they are

    @with_argument_checks
    def __init__(
        self,
        cluster: Cluster,
        *,
        acks: str | int = "all",
        enable_idempotence: bool | None = None,
        linger_ms: float | None = None,
        batch_size: float = 1_000_000,
        max_request_size: float | None = None,
        buffer_memory: float = 32 * 1024 * 1024,
        compression_type: str | None = None,
        delivery_timeout_ms: float = 120_000,
        request_timeout_ms: float = 30_000,
        max_block_ms: float = 60_000,
        partitioner: str | Partitioner = "murmur2",
        key_serializer: Callable[[Any], bytes | None] | None = None,
        value_serializer: Callable[[Any], bytes | None] | None = None,
        transactional_id: str | None = None,
        transaction_timeout_ms: float = 60_000,
        max_transaction_version: int = 2,
        raise_on_failure: bool | None = None,
    ) -> None:
        """Sizes are in bytes, times in milliseconds. Raises ConfigError.

        Without ``linger_ms`` a batch lingers for 5 ms, or less if a caller waits for one of its records.
        Without ``max_request_size`` the connection's setting counts.
        Without ``raise_on_failure`` a producer raises unless it is transactional: its commit does that.
        """
        if acks not in ACKS:
            raise ConfigError(f"acks={acks!r}: must be 'all', 1 or 0")
        self._acks = ACKS[acks]
        if enable_idempotence and self._acks != -1:
            raise ConfigError(f"enable_idempotence=True needs acks='all', not {acks!r}")
        codec = CODECS.get(compression_type or "none")
        if codec is None:
            raise ConfigError(f"compression_type={compression_type!r}: must be one of {', '.join(CODECS)}")
        self._placement = Placement(cluster.metadata, partitioner)
        self._cluster = cluster
        self.max_block_s: float = max_block_ms / 1000
        self._registered = Registered(cluster, self.max_block_s)
        self._key_serializer = key_serializer
        self._value_serializer = value_serializer
        self.plain: bool = key_serializer is None and value_serializer is None
        # Attributes that every record needs, looked up once.
        self._partitions = self._placement.counts
        self._sticky = self._placement.sticky
        self._current = self._sticky.current
        if max_request_size is None:
            max_request_size = cluster.settings.get("max_request_size", REQUEST_BYTES_MAX)
        ids = cluster.client_id + ("" if transactional_id is None else own_id(transactional_id))
        buffer: dict[str, Any] = {
            "batch_bytes": batch_size,
            "linger_s": (LINGER_MS if linger_ms is None else linger_ms) / 1000,
            "buffer_bytes": buffer_memory,
            "delivery_timeout_s": delivery_timeout_ms / 1000,
            "codec": codec,
            "idempotent": enable_idempotence if enable_idempotence is not None else self._acks == -1,
            "in_flight_max": REQUESTS_IN_FLIGHT,
            "request_bytes_max": max_request_size - REQUEST_HEADER_BYTES - len(ids.encode(errors="replace")),
        }
        timeout_s = request_timeout_ms / 1000
        self.transaction_state: TransactionState | None = None
        if transactional_id is None:
            self._accumulator = Accumulator(**buffer)
            self._sender = Sender(
                cluster, self._accumulator, self._placement, acks=self._acks, request_timeout_s=timeout_s
            )
        else:
            check_transaction_settings(
                transactional_id, transaction_timeout_ms, max_transaction_version, buffer["idempotent"]
            )
            self.transaction_state = TransactionState(own_id(transactional_id))
            self._accumulator = batches = TransactionAccumulator(self.transaction_state, **buffer)
            requests = TransactionRequests(
                cluster,
                batches,
                timeout_ms=int(transaction_timeout_ms),
                max_version=max_transaction_version,
                deadline_s=self.max_block_s,
            )
            self._sender = TransactionSender(cluster, batches, self._placement, requests, request_timeout_s=timeout_s)
        self._loop = asyncio.get_running_loop()
        self._clock = clock.now
        self.failures: Failures = self._sender.failures
        """Internal: the failed records that the program has not looked at."""
        self.failures.raises = transactional_id is None if raise_on_failure is None else raise_on_failure
        self.maker: int = caller_id()
        """Internal: the task that has made the producer."""
        self.is_held: bool = transactional_id is None
        """Internal: whether records and jobs wait for its sends. A transaction commits them with their inputs."""
        self._accumulator.on_done = partial(record_batch_outcome, self.failures)
        # For a program that ends without closing the producer, and without cancelling the tasks of its loop.
        self._last_log = weakref.finalize(self, self.failures.log_now)
        self._append = self._accumulator.append
        self.on_wait: Done | None = self._sender.end_linger if linger_ms is None else None
        """Internal: to be called with the batch that a caller begins to wait for."""
        self.send_after: Callable[[Callable[[], None]], None] = self._sender.send_after
        """Internal: calls a function that places records, and sends them in the same turn of the loop."""
        self.places_many: bool = transactional_id is None and isinstance(partitioner, str)
        """Internal: whether a record can join an open batch without a check or a call that may raise."""
        self._lines: Lines = {}
        self._closed = False

    async def __aenter__(self) -> Producer:
        self._sender.start()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        if kind is not None:
            self.failures.raises = False  # they are logged, so that they do not hide the body's error
        # After an error in the body its records are still flushed; after a cancellation, closing must not wait.
        await self.close(flush=kind is None or issubclass(kind, Exception))

    @with_argument_checks
    async def prepare(self, topic: str | Topic[Any, Any], *, auto_create: bool = True) -> int:
        """Fetches the topic's metadata and registers its schemas, as ``send_nowait`` needs.

        Returns the number of partitions. Raises KafkaError, RegistryError.
        """
        if isinstance(topic, Topic):
            if topic.schemas and not self._sender.ended:
                await self._registered.register_schemas(topic)
            topic = topic.name
        if self._sender.ended:
            raise ClosedError(self._sender.ended, self._sender.hint)

        async def fetch_partition_count() -> int:
            info = await self._cluster.topic(topic, auto_create=auto_create)
            if not info.partitions:
                raise UnknownTopicOrPartitionError(f"topic {topic!r} has no partitions yet")
            return len(info.partitions)

        await self._cluster.retrying(fetch_partition_count, what=f"metadata of {topic!r}", deadline_s=self.max_block_s)
        return self._placement.track_topic(topic)

    def lacks(self, topic: str, partition: int | None) -> bool:
        """Internal: whether a record for this partition needs newer metadata: the topic is new, or may have grown."""
        count = self._partitions.get(topic)
        return count is None or (partition is not None and partition >= count)

    async def look_up(self, topic: str, partition: int | None) -> None:
        """Internal: fetches once the metadata that the producer ``lacks``.

        Raises KafkaError for a missing topic. For a missing partition, ``place`` raises the error later.
        """
        if topic not in self._partitions:
            await self.prepare(topic)
        if self.lacks(topic, partition):
            with contextlib.suppress(LogeionError, TimeoutError):
                async with clock.timeout(self.max_block_s):
                    await self._cluster.refresh((topic,))
            self._placement.refresh_partition_counts()

    @overload
    async def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> RecordMetadata: ...

    @overload
    async def send[K, V](
        self,
        topic: Topic[K, V],
        value: V | None = None,
        key: K | None = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> RecordMetadata: ...

    async def send(
        self,
        topic: Any,
        value: Any = None,
        key: Any = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> RecordMetadata:
        """Publishes one record and waits until it is acknowledged; ``send_nowait`` gives more throughput.

        If ``topic`` is a str, key and value are bytes, or what the serializers accept. A ``Topic`` has its own types.
        Waits at most ``max_block_ms`` for each of the registry, metadata and room. Raises KafkaError, DeadlineError,
        BufferFullError, RegistryError. Concurrent calls for one topic keep their order: each waits for the earlier.
        """
        state = self.transaction_state
        number = 0 if state is None else state.number
        span = None
        if type(topic) is not str and type(topic) is not Topic:
            coerce_argument("topic", topic, TopicName)
        if partition is not None:
            partition = validate_partition(partition)
        self.failures.sent_during = None if sys.exception() is None else identify_handling()
        # Before the first wait: a handler that has left this call to a task may end meanwhile.
        holds = hold_send(self) if self.is_held and (loops or works.get()) else []
        in_task = None
        if holds and (task := asyncio.current_task()) and getattr(task.get_coro(), "cr_frame", None) is sys._getframe():
            in_task, holds = TaskSend(task, holds), []
        try:
            with Turn(self._lines, topic.name if isinstance(topic, Topic) else topic) as turn:
                try:
                    topic, value, key = self.encoded(topic, value, key)
                except UnregisteredError:
                    await self.prepare(topic)
                    topic, value, key = self.encoded(topic, value, key)
                headers = validate_headers(headers) if headers else ()
                stamp = time.time_ns() // 1_000_000 if timestamp_ms is None else validate_timestamp(timestamp_ms, topic)
                if telemetry.tracer is not None and self._traced:
                    span, headers = telemetry.tracer.send(topic, headers)
                if self.lacks(topic, partition):
                    await self.look_up(topic, partition)
                until = clock.now() + self.max_block_s
                if not turn.is_first:
                    await turn.wait_until_first()
                while True:
                    if state is not None:
                        state.check_can_send(number)  # a record that has waited must not join a later transaction
                    try:
                        batch, index = self.place(topic, value, key, headers, partition, stamp)
                        break
                    except BufferFullError as full:
                        if clock.now() >= until:
                            raise
                        turn.woken = 1
                        try:
                            async with clock.timeout_at(until):
                                await self.room(record_size_upper_bound(key, value, headers))
                        except TimeoutError:
                            raise full from None
        except BaseException as error:
            for hold in holds:
                hold()
            if span is not None:
                span.end(error)
            raise
        delivery = Delivery(batch, index, stamp, self.on_wait)
        delivery.attach_holds(holds)
        if in_task is not None:
            in_task.delivery = delivery
        return await (delivery if span is None else end_span_when_done(delivery, span))

    def encoded(self, topic: Any, value: Any, key: Any) -> tuple[str, bytes | None, bytes | None]:
        """Internal: (topic name, value, key) as they are sent. Raises what the serializers or the topic's codec
        raise."""
        if self.plain and type(value) is bytes and (key is None or type(key) is bytes) and type(topic) is str:
            return topic, value, key
        if isinstance(topic, Topic):
            if topic.schemas:
                return topic.name, *self._registered.encode_value_and_key(topic, value, key)
            value, key = topic.encode(value, key)  # faster than a star
            return topic.name, value, key
        if type(topic) is not str:
            coerce_argument("topic", topic, TopicName)
        if self._value_serializer is not None:
            value = self._value_serializer(value)
        if self._key_serializer is not None:
            key = self._key_serializer(key)
        return topic, as_bytes(value, "value"), as_bytes(key, "key")

    @overload
    def send_nowait(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> Delivery: ...

    @overload
    def send_nowait[K, V](
        self,
        topic: Topic[K, V],
        value: V | None = None,
        key: K | None = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> Delivery: ...

    def send_nowait(
        self,
        topic: Any,
        value: Any = None,
        key: Any = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> Delivery:
        """Queues one record for sending, without waiting. Await the returned Delivery for the result.

        Call ``prepare`` (or ``send``) for the topic first. Raises BufferFullError (await ``room()`` and try again),
        UnknownTopicOrPartitionError, ClosedError.
        """
        topic, value, key = self.encoded(topic, value, key)
        headers = validate_headers(headers) if headers else ()
        stamp = time.time_ns() // 1_000_000 if timestamp_ms is None else validate_timestamp(timestamp_ms, topic)
        self.failures.sent_during = None if sys.exception() is None else identify_handling()
        span = None
        if telemetry.tracer is not None and self._traced:
            span, headers = telemetry.tracer.send(topic, headers)
        try:
            batch, index = self.place(topic, value, key, headers, partition, stamp)
        except BaseException as error:
            if span is not None:
                span.end(error)
            raise
        delivery = Delivery(batch, index, stamp, self.on_wait)
        if self.is_held and (loops or works.get()):
            delivery.attach_holds(hold_send(self))
        return delivery if span is None else end_span_when_done(delivery, span)

    def hurry(self) -> None:
        """Internal: ends the linger of the records so far. Any thread may call this."""
        call_soon(self._loop, self._sender.hurry)

    def place(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Headers,
        partition: int | None,
        timestamp_ms: int,
    ) -> tuple[OutgoingBatch, int]:
        """Internal: like ``send_nowait``, but for encoded records; returns the record's batch and its index there.

        ``headers`` and ``timestamp_ms`` have passed ``validate_headers`` and ``validate_timestamp``. Raises what
        ``send_nowait`` raises, and what the program's own partitioner raises.
        """
        count = self._partitions.get(topic)
        if count is None:
            if partition is not None:
                validate_partition(partition)
            raise UnknownTopicOrPartitionError(f"topic {topic!r} is not prepared: await producer.prepare({topic!r})")
        if self._sender.ended:
            raise ClosedError(self._sender.ended, self._sender.hint)
        movable = False
        if partition is None:
            if key is None:
                movable = count > 1
                partition = self._current.get(topic, count)
                if partition >= count:
                    partition = self._sticky.current_partition(topic, count)
            else:
                partition = self._placement.by_key(key, count)
        elif not 0 <= (partition := partition if type(partition) is int else validate_partition(partition)) < count:
            self._check_partition_exists(topic, partition)
        batch, index, closed = self._append(topic, partition, key, value, headers, timestamp_ms, self._clock, movable)
        if closed or not index:
            if movable and closed:
                self._placement.on_batch_closed((topic, partition))
                partition = self._sticky.current_partition(topic, count)
                batch, index, _ = self._append(topic, partition, key, value, headers, timestamp_ms, self._clock)
            self._sender.wake()
        return batch, index

    async def place_large(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Headers,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        *,
        limit: int | None = None,
    ) -> Delivery:
        """Internal: ``place`` for a record that is sent again, and may once have fitted only by its writer's codec.

        The record gets a batch of its own, which is compressed until it fits ``limit``, by default the topic's.
        """
        stamp = time.time_ns() // 1_000_000 if timestamp_ms is None else timestamp_ms
        if limit is None:
            limit = await fetch_max_message_bytes(self._cluster, topic) or DEFAULT_BYTES
        encoded = await asyncio.to_thread(encode_to_fit, (stamp, key, value, headers), limit)
        while True:
            self._accumulator.close_open_batches()
            try:
                batch, index = self.place(topic, value, key, headers, partition, stamp)
                break
            except BufferFullError:
                self._sender.wake()
                await self.room(record_size_upper_bound(key, value, headers))
        self._accumulator.close_open_batches()
        batch.encoded = encoded
        return Delivery(batch, index, stamp, self.on_wait)

    def _place_many(self, stage: deque[Staged]) -> tuple[int, int]:
        """``Accumulator.fill_open_batches``. Only if ``places_many``."""
        return (0, 0) if self._sender.ended else self._accumulator.fill_open_batches(stage, self._placement)

    def _check_partition_exists(self, topic: str, partition: int) -> None:
        """Raises UnknownTopicOrPartitionError, unless metadata received since then has the partition."""
        self._placement.refresh_partition_counts()
        count = self._partitions[topic]
        if not 0 <= partition < count:
            self._sender.schedule_metadata_refresh(topic)
            raise UnknownTopicOrPartitionError(f"topic {topic!r} has {count} partitions, but no partition {partition}")

    @property
    def transactions(self) -> TransactionSender:
        """Internal: the sender of a transactional producer. Raises TransactionStateError for any other producer."""
        if not isinstance(self._sender, TransactionSender):
            raise TransactionStateError("this producer has no transactions", "create it with transactional_id=…")
        return self._sender

    @property
    def unacknowledged(self) -> int:
        """The number of records that are neither acknowledged nor failed yet."""
        return self._accumulator.records

    @property
    def has_room(self) -> bool:
        """Whether the buffer has room for another record."""
        return self._accumulator.used < self._accumulator.buffer_bytes

    async def room(self, size: int = 0) -> None:
        """Waits until the buffer is less than half full, so that ``size`` more bytes usually fit."""
        await self._sender.wait_for_buffer_space(size if type(size) is int else coerce_argument("size", size, float))

    async def flush(self) -> None:
        """Sends all records now and waits until each is acknowledged or has failed.

        Does not wait for records that are sent meanwhile. It then raises the first error that the program has not
        looked at.
        """
        await self._sender.flush()
        self.failures.raise_unseen_error()

    async def settle(self) -> None:
        """Internal: ``flush``, without raising a record's error."""
        await self._sender.flush()

    def unsent_topics(self) -> set[str]:
        """Internal: the topics of the unacknowledged records."""
        return self._sender.unsent_topics()

    @with_argument_checks
    async def close(self, *, flush: bool = True, told: bool = False) -> None:
        """Closes the producer. Records that are not flushed fail with ClosedError.

        A warning with their number is logged, unless ``told`` says that the caller has logged one. The call then
        raises as ``flush`` does.
        """
        if self._closed:
            return
        if self._loop.is_closed():
            self._closed = True  # the sender ended with the loop, and logged the unsent records
        else:
            try:
                try:
                    if flush:
                        await self._sender.flush()
                finally:
                    await self.end(told=told)
            except BaseException:
                self.failures.log_now()
                raise
        self.failures.report_remaining()

    async def end(self, *, told: bool) -> None:
        """Internal: closes the producer without a flush. The caller calls ``failures.report_remaining``."""
        self._closed = True
        self._last_log.detach()
        self._registered.close()
        await self._sender.close(warned=told)
