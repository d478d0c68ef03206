"""KafkaProducer: send records, flush, write transactions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from logeion.client.arguments import with_argument_checks
from logeion.client.blocking.background import start_own_cluster
from logeion.client.blocking.producer import Producer, SendFuture
from logeion.client.consumer.group_offsets import CommittedOffset
from logeion.client.producer.record_bytes import validate_headers
from logeion.client.producer.transaction_offsets import GroupIdentity
from logeion.client.settings import StandaloneProducerSettings, validate_settings
from logeion.client.topics import TopicName, topic_name_of

from .configs import adapt_serializer, select_supported_configs
from .errors import IllegalStateError, translated
from .structs import (
    ConsumerGroupMetadata,
    OffsetAndMetadata,
    RecordMetadata,
    TopicPartition,
    headers_size,
    serialized_size,
)

KNOWN = {
    "acks",
    "enable_idempotence",
    "linger_ms",
    "batch_size",
    "max_request_size",
    "compression_type",
    "delivery_timeout_ms",
    "max_block_ms",
    "partitioner",
    "key_serializer",
    "value_serializer",
    "buffer_memory",
    "transactional_id",
    "transaction_timeout_ms",
    "raise_on_failure",  # not one of kafka-python's
}
_PAYLOAD = (bytes, bytearray, memoryview, type(None))


class FutureRecordMetadata:
    """The future result of sending one record."""

    __slots__ = ("_future", "_sizes")

    def __init__(self, future: SendFuture, sizes: tuple[int, int, int]) -> None:
        """Internal: ``KafkaProducer.send`` makes it."""
        self._future = future
        self._sizes = sizes

    @property
    def is_done(self) -> bool:
        """Whether the record is acknowledged or has failed."""
        return self._future.done()

    def succeeded(self) -> bool:
        """Whether the record is acknowledged by now."""
        return self._future.succeeded()

    def failed(self) -> bool:
        """Whether sending the record has failed by now."""
        return self._future.done() and self._future.exception() is not None

    def retriable(self) -> bool:
        """Whether the record failed with an error that a new attempt may avoid."""
        return bool(getattr(self.exception, "retriable", False))

    @property
    def value(self) -> RecordMetadata | None:
        """Where the record is stored; None unless it is acknowledged."""
        return self.get(0) if self.succeeded() else None

    @property
    def exception(self) -> BaseException | None:
        """The record's error; None unless it has failed."""
        return self._future.exception() if self.is_done else None

    def get(self, timeout: float | None = None) -> RecordMetadata:
        """Waits for the result, at most ``timeout`` seconds. Raises the record's error or KafkaTimeoutError."""
        with translated():
            return self._to_record_metadata(self._future.result(timeout))

    def _to_record_metadata(self, where: Any) -> RecordMetadata:
        tp = TopicPartition(where.topic, where.partition)
        return RecordMetadata(*tp, tp, where.offset, where.timestamp_ms, None, *self._sizes)

    def add_callback(self, f: Callable[..., object], *args: Any, **kwargs: Any) -> FutureRecordMetadata:
        """Calls ``f(*args, RecordMetadata, **kwargs)`` once the record is acknowledged."""
        self._future.add_callback(lambda where: f(*args, self._to_record_metadata(where), **kwargs))
        return self

    def add_errback(self, f: Callable[..., object], *args: Any, **kwargs: Any) -> FutureRecordMetadata:
        """Calls ``f(*args, error, **kwargs)`` if the record fails."""
        self._future.add_errback(lambda error: f(*args, error, **kwargs))
        return self

    def add_both(self, f: Callable[..., object], *args: Any, **kwargs: Any) -> FutureRecordMetadata:
        """Adds ``f`` as a callback and as an errback."""
        return self.add_callback(f, *args, **kwargs).add_errback(f, *args, **kwargs)


class KafkaProducer:
    """kafka-python's producer, with its settings. The default of ``buffer_memory`` is this client's own.

    Unlike in kafka-python 3, records without a key stay in one partition for a whole batch. ``init_transactions`` is
    optional, and a commit raises KafkaTimeoutError after ``max_block_ms``. A failed record that the program does not
    look at is logged. With ``raise_on_failure=True``, ``flush`` and ``close`` raise it.
    """

    def __init__(self, **configs: Any) -> None:
        settings = select_supported_configs("KafkaProducer", KNOWN, configs)
        self._key = adapt_serializer(settings.pop("key_serializer", None))
        self._value = adapt_serializer(settings.pop("value_serializer", None))
        settings.setdefault("raise_on_failure", False)
        settings.setdefault("linger_ms", 0)
        settings.setdefault("batch_size", 16_384)
        if settings.get("acks") == -1:
            settings["acks"] = "all"
        if settings.get("acks", "all") != "all":
            settings.setdefault("enable_idempotence", False)
        partitioner = settings.get("partitioner")
        if callable(partitioner):
            settings["partitioner"] = _adapt_partitioner(partitioner)
        self._closed = False
        with translated():
            settings = validate_settings(StandaloneProducerSettings, settings)
            self._background, self._cluster = start_own_cluster(settings)
            try:
                self._producer = Producer.of(self._cluster, self._background, settings)
            except BaseException:
                self._background.run_and_wait(self._cluster.close())
                raise

    def __enter__(self) -> KafkaProducer:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self._close(lambda: self._producer.leave(kind))

    def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: Iterable[tuple[str, bytes | None]] | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> FutureRecordMetadata:
        """Sends a record in the background.

        Raises TypeError if the serialized key or value is not bytes, KafkaTimeoutError if the buffer stays full.
        """
        if self._closed:
            raise IllegalStateError("KafkaProducer already closed!")
        pairs = list(validate_headers(headers)) if headers else []
        data = value if self._value is None else self._value(topic, pairs, value)
        key_data = key if self._key is None else self._key(topic, pairs, key)
        for what, payload in (("value", data), ("key", key_data)):
            if not isinstance(payload, _PAYLOAD):
                raise TypeError(f"Unsupported type for serialized {what}: {type(payload)}")
        try:
            future = self._producer.send(
                topic, data, key_data, headers=pairs, partition=partition, timestamp_ms=timestamp_ms
            )
        except Exception:
            with translated():  # only now: entering it costs as much as the send
                raise
        return FutureRecordMetadata(future, (serialized_size(key_data), serialized_size(data), headers_size(pairs)))

    def flush(self, timeout: float | None = None) -> None:
        """Waits until all records are acknowledged or failed. Raises KafkaTimeoutError after ``timeout`` seconds."""
        with translated():
            self._producer.flush(timeout)

    def init_transactions(self) -> None:
        """Fences earlier producers with this ``transactional_id``, and ends their open transaction."""
        with translated():
            self._producer.init_transactions()

    def begin_transaction(self) -> None:
        """Opens a transaction."""
        with translated():
            self._producer.begin_transaction()

    def send_offsets_to_transaction(
        self, offsets: Mapping[TopicPartition, OffsetAndMetadata], group_metadata: ConsumerGroupMetadata | str
    ) -> None:
        """Commits these offsets with the transaction. Pass ``consumer.group_metadata()``, or the group's name."""
        member = ConsumerGroupMetadata(group_metadata) if isinstance(group_metadata, str) else group_metadata
        if member.group_id is None:
            raise ValueError("a transaction commits offsets for a group: create the consumer with group_id")
        wanted = {
            tp: CommittedOffset(offset.offset, offset.metadata or "", offset.leader_epoch)
            for tp, offset in offsets.items()
        }
        with translated():
            self._producer.send_offsets_to_transaction(wanted, GroupIdentity(member.group_id, *member[1:4]))

    def commit_transaction(self) -> None:
        """Commits the transaction. After KafkaTimeoutError, call it again; after ProducerFencedError, close."""
        with translated():
            self._producer.commit_transaction()

    def abort_transaction(self) -> None:
        """Aborts the transaction."""
        with translated():
            self._producer.abort_transaction()

    @with_argument_checks
    def partitions_for(self, topic: TopicName) -> set[int]:
        """The partitions of this topic. Raises UnknownTopicOrPartitionError."""
        with translated():
            info = self._background.run_and_wait(self._cluster.topic(topic_name_of(topic)))
        return {partition.index for partition in info.partitions}

    def bootstrap_connected(self) -> bool:
        """Whether a broker was found: True until ``close``, because the constructor connects."""
        return not self._closed

    def metrics(self, raw: bool = False) -> dict[str, Any]:
        """An empty dictionary: this client keeps no metrics."""
        return {}

    @with_argument_checks
    def close(self, timeout: float | None = None) -> None:
        """Flushes for at most ``timeout`` seconds, then closes the producer."""
        self._close(lambda: self._producer.close(timeout))

    def _close(self, close_producer: Callable[[], None]) -> None:
        if self._closed:
            return
        with translated():
            if not self._background.is_in_forked_child:
                self._background.check_may_wait()
        self._closed = True
        try:
            with translated():
                close_producer()
        finally:
            self._background.run_close_unless_forked(self._cluster.close())


def _adapt_partitioner(partitioner: Callable[[bytes, list[int], list[int]], int]) -> Callable[[bytes, int], int]:
    """A partitioner for this client from one of kafka-python's, which gets lists of all and of available partitions."""
    return lambda key, count: partitioner(key, list(range(count)), list(range(count)))
