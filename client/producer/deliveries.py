"""The result of sending a record. Pure but for waiting."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Generator
from typing import Any, NamedTuple, Protocol, cast

import msgspec

from logeion.wire.errors import LogeionError

from ..arguments import coerce_argument
from ..telemetry import SENT, Span, error_type_label
from ..work import Failure, Hold
from .batches import Done, OutgoingBatch
from .failures import NAMED, Failures, name_record

log: logging.Logger = logging.getLogger("logeion.client")


class RecordMetadata(NamedTuple):
    """Where an acknowledged record is stored."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number, from 0."""
    offset: int
    """The record's offset. It is -1 with acks=0, and for a duplicate whose offset the broker has forgotten."""
    timestamp_ms: int
    """The record's timestamp; the broker's time if the topic uses LogAppendTime."""


def build_record_metadata(batch: OutgoingBatch, index: int, timestamp_ms: int) -> RecordMetadata:
    """The place of an acknowledged record."""
    if batch.parts:
        batch, index = batch.locate_record(index)
    offset = batch.base_offset + index if batch.base_offset >= 0 else -1
    stamp = batch.log_append_time_ms if batch.log_append_time_ms >= 0 else timestamp_ms
    return tuple.__new__(RecordMetadata, (batch.topic, batch.partition, offset, stamp))  # without a call in Python


class Delivery:
    """The result of sending one record. Await it for the RecordMetadata; it raises the record's error.

    An error that the program does not get by ``await``, ``result`` or ``exception`` is logged, and ``flush``
    raises it.
    """

    __slots__ = ("_batch", "_index", "_on_wait", "_timestamp_ms")

    def __init__(self, batch: OutgoingBatch, index: int, timestamp_ms: int, on_wait: Done | None = None) -> None:
        """Internal: ``Producer.send_nowait`` makes it."""
        self._batch = batch
        self._index = index
        self._timestamp_ms = timestamp_ms
        self._on_wait = on_wait

    def done(self) -> bool:
        """Whether the record is acknowledged or has failed."""
        return self._batch.locate_record(self._index)[0].done

    def exception(self) -> LogeionError | None:
        """The record's error; None if the record is acknowledged, or not done yet."""
        return self._batch.get_error_and_mark_seen(self._index)

    def peek(self) -> LogeionError | None:
        """Internal: like ``exception``, but the failure does not count as seen by the program."""
        return self._batch.locate_record(self._index)[0].error

    @property
    def is_watched(self) -> bool:
        """Internal: False, because a callback must ask for the error itself."""
        return False

    def locate_failure(self) -> tuple[Failure, int] | None:
        """Internal: the record's failure, and its index there."""
        return self._batch.locate_failure(self._index)

    def attach_holds(self, holds: list[Hold]) -> None:
        """Internal: calls each hold once the record is done."""
        batch, index = self._batch.locate_record(self._index) if self._batch.parts else (self._batch, self._index)
        for hold in holds:
            hold.send = self
            if batch.done:
                hold(batch)
            else:
                batch.callbacks.append((index, hold))

    def result(self) -> RecordMetadata:
        """The record's place. Raises the record's error, or asyncio.InvalidStateError before it is done."""
        batch, index = self._batch.locate_record(self._index)
        if not batch.done:
            raise asyncio.InvalidStateError("the record is not acknowledged yet")
        if batch.error is not None:
            batch.get_error_and_mark_seen(index)
            raise batch.error
        return build_record_metadata(batch, index, self._timestamp_ms)

    def add_done_callback(self, callback: Callable[[Delivery], object]) -> None:
        """Calls ``callback(delivery)`` once the record is done, or now if it already is.

        What the callback raises is only logged.
        """
        if not callable(cast(object, callback)):
            coerce_argument("callback", callback, Callable)
        batch, index = self._batch.locate_record(self._index)
        if batch.done:
            self._run_callback(callback)
        else:
            batch.add_done_callback(lambda _: self._run_callback(callback), index)

    def _run_callback(self, callback: Callable[[Delivery], object]) -> None:
        # An error in the program's callback must not end the task that handles the other records of this answer.
        try:
            callback(self)
        except Exception:
            log.exception(
                "a callback for a record of %s[%d] raised an exception", self._batch.topic, self._batch.partition
            )

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        batch, index = self._batch.locate_record(self._index)
        if not batch.done:
            arrived: asyncio.Future[None] = asyncio.get_running_loop().create_future()

            def wake_waiter(_: OutgoingBatch) -> None:
                if not arrived.done():
                    self.exception()  # seen now, because another task's flush may end before this task runs
                    arrived.set_result(None)

            batch.add_done_callback(wake_waiter, index)
            if self._on_wait is not None:
                self._on_wait(batch)
            yield from arrived.__await__()
        return self.result()


class Outcome(Protocol):
    """A record that is acknowledged or has failed."""

    def peek(self) -> BaseException | None: ...

    def result(self) -> RecordMetadata: ...


class SpanEnder(msgspec.Struct, eq=False, gc=False):
    """A callback that ends the span of sending a record.

    Nothing refers to it once its record is done, so the garbage collector need not visit it.
    """

    span: Span
    outcome: Outcome

    def __call__(self, _: object) -> None:
        if (error := self.outcome.peek()) is None and self.span.keeps_place:
            place = self.outcome.result()
            self.span.stored(place.partition, place.offset)
        self.span.end(error)


def end_span_when_done(delivery: Delivery, span: Span) -> Delivery:
    """The delivery, which ends ``span`` once it is done."""
    delivery.add_done_callback(SpanEnder(span, delivery))
    return delivery


def record_batch_outcome(failures: Failures, batch: OutgoingBatch) -> None:
    """Adds a batch that is acknowledged or has failed to the metrics, and a failed one to ``failures``."""
    SENT.add(len(batch.entries), batch.topic, error_type_label(batch.error))
    if batch.error is not None:
        first = batch.entries[:NAMED]
        names = [name_record(batch.topic, batch.partition, key, value, stamp) for stamp, key, value, _ in first]
        batch.failure = failures.add(batch.topic, batch.error, len(batch.entries), names)


def as_bytes(data: Any, part: str) -> bytes | None:
    """A key or value for a topic without types, as bytes. Raises TypeError."""
    if data is None or type(data) is bytes:
        return data
    if isinstance(data, bytearray | memoryview):
        return bytes(data)
    raise TypeError(
        f"{part}: a topic given as a str takes bytes, not {type(data).__name__}; "
        "use Topic(name, key=…, value=…) or a serializer"
    )
