"""What a task has done since its last commit, and what a handler sees of the task. Pure."""

from __future__ import annotations

import operator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

import msgspec

from logeion.client import telemetry, topics
from logeion.client.producer.record_bytes import (
    GivenHeaders,
    Headers,
    record_size_upper_bound,
    validate_headers,
    validate_timestamp,
)
from logeion.client.topics import Topic
from logeion.wire.records import Record as RawRecord

from .errors import StreamsError
from .state.rows import NEVER, OVERHEAD_BYTES, Rows
from .state.store import Row
from .state.stored_schemas import Schemas
from .state.stream_time import StreamTime

if TYPE_CHECKING:

    class Record[K, V](topics.Record[K, V], frozen=True):
        """``logeion.Record``, for handlers that take the key for granted. A table refuses the key None."""

        key: K

else:
    Record = topics.Record

EVERY_PARTITION = -1
# Apache Kafka refuses a timestamp that is further ahead.
AHEAD_MAX_MS = 3_600_000
# By default a topic takes batches of 1 MiB. A larger record must fail its own call, and not the whole commit.
RECORD_BYTES_MAX = 1_048_000
# The error in the span of an output whose call or commit has failed.
UNCOMMITTED = "uncommitted"


class Output(msgspec.Struct, gc=False):
    """A record to be sent. ``topic`` is a Topic only if key or value still need the id of a schema."""

    topic: str | Topic[Any, Any]
    value: bytes | None
    key: bytes | None
    headers: Headers
    partition: int | None
    timestamp_ms: int


class Draft:
    """The uncommitted rows and outputs of one task. What follows a ``begin_handler_call`` can be taken back."""

    def __init__(self, rows: dict[object, Rows], schemas: Schemas, everywhere: Schemas, time: StreamTime) -> None:
        self.rows: dict[object, Rows] = rows  # by table, timer or window
        self.schemas: Schemas = schemas
        self.everywhere: Schemas = everywhere  # with the store of those tables
        self.time: StreamTime = time
        self.outputs: list[Output] = []
        self.delays_ms: dict[object, int] = {}  # by aggregation, how long after its end a window closes
        self.missed_by: list[str] = []  # the windows without ``late=`` for which the record at hand is late
        self.late: int = 0
        self.late_by_idle: bool = False
        self.size: int = 0  # of the rows and outputs in memory, at most
        self.soonest_ms: int = -1  # no row is due before
        self.wall_ms: int = 0
        self.time_ms: int = -1  # of the record or timer at hand
        self.raw: RawRecord = RawRecord()
        self._undo: list[tuple[Rows, bytes, Row | None]] = []
        self._begun = (0, 0)
        self._spans: list[tuple[int, telemetry.Span]] = []  # each with the index of its output

    def begin_handler_call(self, time_ms: int) -> None:
        """Begins a call with this event time."""
        self.time_ms = time_ms
        self._undo.clear()
        self._begun = len(self.outputs), self.late

    def roll_back_call(self) -> None:
        """Drops all that was done since ``begin_handler_call``."""
        while self._undo:
            rows, key, before = self._undo.pop()
            if before is None:
                del rows.changed[key]
            else:
                rows.changed[key] = before
        outputs, self.late = self._begun
        del self.outputs[outputs:]
        self.missed_by.clear()
        self.end_output_trace_spans(UNCOMMITTED, outputs)

    def put_row(self, rows: Rows, key: bytes, value: bytes | None, due_ms: int | None = None) -> None:
        """Writes a row; without a value it is deleted."""
        if due_ms is not None:
            if due_ms >= NEVER:
                raise ValueError(f"the time {due_ms} is too large: times are milliseconds since 1970")
            if due_ms < self.soonest_ms:
                self.soonest_ms = due_ms
        if (size := len(key) + (len(value) if value else 0)) > RECORD_BYTES_MAX:
            raise _too_large_error("a key with its value", size)
        self._undo.append((rows, key, rows.put(key, (value, due_ms))))
        self.size += OVERHEAD_BYTES + size

    def add_output(
        self,
        topic: str | Topic[Any, Any],
        value: bytes | None,
        key: bytes | None,
        headers: Headers = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> None:
        """Adds an encoded output. Its timestamp is the call's event time, if a broker would take that."""
        if timestamp_ms is None:
            timestamp_ms = self.time_ms if 0 <= self.time_ms < self.wall_ms + AHEAD_MAX_MS else self.wall_ms
        if (size := record_size_upper_bound(key, value, headers)) > RECORD_BYTES_MAX:
            raise _too_large_error("an output", size)
        self.outputs.append(Output(topic, value, key, headers, partition, timestamp_ms))
        self.size += OVERHEAD_BYTES + size

    def add_traced_output(
        self,
        topic: Topic[Any, Any],
        value: bytes | None,
        key: bytes | None,
        headers: Headers,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> None:
        """Like ``add_output``, for a topic of the program. The output gets a span if the program is traced."""
        self.add_output(topic if topic.schemas else topic.name, value, key, headers, partition, timestamp_ms)
        if (tracer := telemetry.tracer) is not None:
            self.trace_last_output(tracer)

    def trace_last_output(self, tracer: telemetry.Tracer) -> None:
        """Gives the last output a span that lasts until the commit, and that span's context if there is room for it."""
        output = self.outputs[-1]
        span, headers = tracer.send(
            output.topic if isinstance(output.topic, str) else output.topic.name, output.headers
        )
        self._spans.append((len(self.outputs) - 1, span))
        if (size := record_size_upper_bound(output.key, output.value, headers)) <= RECORD_BYTES_MAX:
            self.size += size - record_size_upper_bound(output.key, output.value, output.headers)
            output.headers = headers

    def end_output_trace_spans(self, error: str | None = None, first: int = 0) -> None:
        """Ends the spans of the outputs from this index on."""
        while self._spans and self._spans[-1][0] >= first:
            self._spans.pop()[1].end(error)

    def on_committed(self) -> None:
        """Notes that all is committed, and written to the store."""
        for rows in self.rows.values():
            rows.on_committed()
        self.schemas.changed = {}
        self.end_output_trace_spans()
        self.outputs, self.late, self.late_by_idle, self.size = [], 0, False, 0


def _too_large_error(what: str, size: int) -> ValueError:
    return ValueError(f"{what} has {size} bytes, but may have at most {RECORD_BYTES_MAX}")


# The draft of the task whose handler runs in this thread.
CURRENT: ContextVar[Draft] = ContextVar("draft")


def current_draft_and_rows(owner: object) -> tuple[Draft, Rows]:
    """The draft of the running task, and its rows of this table, timer or window. Raises StreamsError."""
    try:
        draft = CURRENT.get()
        return draft, draft.rows[owner]
    except LookupError:
        raise StreamsError(
            f"{owner!r} is used outside the handlers of its processor", "read a table with streams.view or Driver.table"
        ) from None


class Task:
    """The owner of one partition of each input, as a handler sees it. Times are milliseconds since 1970."""

    def __init__(self, partition: int, draft: Draft) -> None:
        """Internal: handlers get their task as an argument."""
        self.partition: int = partition
        """The number of the partition that this task reads."""
        self._draft = draft

    @property
    def time_ms(self) -> int:
        """The event time of the record at hand, or the time for which the timer was set."""
        return self._draft.time_ms

    @property
    def stream_time_ms(self) -> int:
        """The time by which this task closes windows and fires timers.

        It is the task's highest event time, but never later than the wall clock. A task takes the input with the oldest
        next record, tables first, and waits for an input that lags. The records of a ``table_of`` do not move the time.
        With ``idle=None`` a replay gives the same results, unless a record was ahead of the clock or the inputs arrived
        out of step.

        A record that is more than 5 seconds ahead of the clock is handled, but does not move the time. If all records
        have been ahead for a minute, the time follows the clock. A record whose ``time=`` is ahead also holds its input
        back until the task's other inputs are drained.

        The time goes back only after a wrong clock, when a record finds it more than a minute ahead of the clock.
        """
        return self._draft.time.now_ms

    @property
    def wall_time_ms(self) -> int:
        """The time of day at which the task took up its current run of records. A Driver has its own."""
        return self._draft.wall_ms

    def send[K, V](
        self,
        topic: Topic[K, V],
        value: V | None = None,
        key: K | None = None,
        *,
        headers: GivenHeaders = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> None:
        """Publishes a record with the next commit. Its timestamp is ``time_ms`` by default.

        Raises TypeError, ValueError.
        """
        if not isinstance(topic, Topic):
            raise TypeError(f"task.send takes a Topic, such as Topic({topic!r}), not {type(topic).__name__}")
        if partition is not None and operator.index(partition) < 0:
            raise ValueError(f"partition={partition}: must be 0 or more")
        encoded_value, encoded_key = topic.encode(value, key)
        self._draft.add_traced_output(
            topic,
            encoded_value,
            encoded_key,
            validate_headers(headers) if headers else (),
            partition,
            None if timestamp_ms is None else validate_timestamp(timestamp_ms, topic.name),
        )
