"""One task of a processor: which record or timer comes next, and what a commit holds. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

import msgspec

from logeion.client import telemetry
from logeion.client.address_secrets import remove_address_secrets
from logeion.client.errors import RejectError, RetryLaterError, said
from logeion.client.letters.headers import ERROR_TEXT_MAX, Death, iter_letter_forms
from logeion.client.positions import TopicPartition
from logeion.client.registry.readers import Read, SchemaNeededError
from logeion.client.topics import DecodeError
from logeion.wire.records import Record as RawRecord

from .draft import CURRENT, EVERY_PARTITION, UNCOMMITTED, Draft, Output, Task
from .errors import ProcessingError, StoreError, StreamsError
from .history import VersionRows, Versions
from .processor import Handler, Processor
from .state.rows import NEVER, Rows
from .state.store import Row
from .state.stored_schemas import Schemas
from .state.stream_time import MARK_HEADER, Mark, StreamTime
from .tables import USED_KEYS, Due, State, Timer
from .task.changelogs import due_time_headers
from .task.checkpoint import CHECKPOINT_KEY, Checkpoint
from .task.exchange import AHEAD_BYTES, Arrival, Exchange, Receiver
from .task.inputs import Fetched, Input, input_with_oldest_record
from .task.keys import EVERY_CALLS, FIRST_CALLS, KeyCheck, Seen
from .task.late_records import LateLetter, LateRecords
from .windows import Windows

# An idle task repeats its mark, because retention deletes the earlier ones.
MARK_AGAIN_MS = 60_000
# While a row waits to be due, a restart sets the time of an idle task back by at most this much.
RUN_ON_MS = 10_000


class Counts(msgspec.Struct):
    """What a processor has committed."""

    records: int = 0
    """The processed input records."""
    late: int = 0
    """The records that came too late."""
    failed: int = 0
    """The failed calls of handlers."""
    restored: int = 0
    """The changelog records that were read to restore state."""
    commits: int = 0
    """The number of commits."""


class Failure(NamedTuple):
    """A failed call. ``topic`` is the input, or the changelog of the timer or window."""

    topic: str
    error_type: str
    text: str


class Wait(NamedTuple):
    """A task does nothing for a while, because a call has raised RetryLaterError."""

    since_ms: int
    for_ms: float
    text: str
    place: tuple[TopicPartition, int]
    error: RetryLaterError


class _MustWaitError(Exception):
    """Ends a task's turn before the call that it will repeat."""


class Machine:
    """Task ``partition`` of ``partitions``. ``store`` has its committed state, and ``checkpoint`` is from there.

    Pass fetched records to ``on_fetched``, then call ``process_records_and_timers``. To commit: send
    ``uncommitted_outputs``, ``build_changelog_records`` and ``resume_offsets`` in one transaction, write
    ``changed_rows`` to the store, and call ``on_committed``. After an abort, make a new Machine.
    """

    def __init__(
        self,
        processor: Processor,
        partition: int,
        partitions: int,
        schemas: tuple[Schemas, Schemas],
        checkpoint: Checkpoint,
        starts: Mapping[str, tuple[int, Read]],
    ) -> None:
        """``schemas`` are of the task's store and of the ``everywhere`` store. ``starts`` has each input's offset."""
        self.partition: int = partition
        self.failures: list[Failure] = []  # the uncommitted calls that were skipped or dead-lettered
        self.late_letters: list[LateLetter] = []  # the uncommitted ones
        self.wait: Wait | None = None
        self.keys: KeyCheck | None = None  # the tasks of a process share one
        self.doubts_clock: bool = False  # the wall clock has just stepped, so ``idle`` must not follow it yet
        self._processor = processor
        self._partitions = partitions
        self._checkpoint = checkpoint
        self._checkpoint_rows: dict[bytes, Row] = {}
        self._time = StreamTime(checkpoint.times, processor.idle_s, processor.sources)
        rows: dict[object, Rows] = {
            state: Rows(state.topic.name, schemas[0].store) for state in (*processor.states, *processor.everywhere)
        }
        for state in processor.states:
            if isinstance(state, Versions):
                rows[state] = VersionRows(state.topic.name, schemas[0].store, checkpoint.horizons)
            elif isinstance(state, Windows):
                self._time.init_emitted_ranges(state.name)
        self._draft = Draft(rows, *schemas, self._time)
        self._windows = [state for state in processor.states if isinstance(state, Windows)]
        self._draft.delays_ms = {each: each.closing_delay_ms(checkpoint.shapes[each.name]) for each in self._windows}
        self._late = LateRecords(processor)
        self._task = Task(partition, self._draft)
        self._inputs = [
            Input(source, TopicPartition(name, partition), starts[name][1], starts[name][0])
            for name, source in sorted(processor.sources.items(), key=lambda item: not item[1].is_table)
        ]
        self._by_topic = {source.where.topic: source for source in self._inputs}
        self._exchange: Exchange | None = None
        self._origins = [source for source in self._inputs if source.source.routes]
        if processor.routes:
            self._exchange = Exchange(processor, self._by_topic, partitions, self._draft, checkpoint)
            self._inputs, self._by_topic[processor.exchange] = self._exchange.inputs, self._exchange
        self._to_end = False
        self._fired = 0
        self._by_stream_time = [state for state in processor.states if not state.by_wall_clock]
        self._by_wall_clock = [state for state in processor.states if state.by_wall_clock]
        self._error_type = ""  # of the call that has a span
        self._rested = False
        self._mark: Mark | None = None
        self._marked_ms = 0
        self._empty: frozenset[int] = frozenset()
        # The result of a window is as old as the window's end, so the time that others are told stays behind.
        self._delay_ms = max(self._draft.delays_ms.values(), default=0)

    def set_stop_offsets(self, ends: Mapping[TopicPartition, int]) -> None:
        """Says that this is a run to the end. ``ends`` has the partitions of all tasks that hold any record."""
        self._to_end = True
        if self._exchange is None:
            streams = {tp.partition for tp in ends if not self._processor.sources[tp.topic].is_table}
            self._empty = frozenset(range(self._partitions)) - streams
        self.on_end_offsets(ends, 0)

    def on_end_offsets(self, ends: Mapping[TopicPartition, int], wall_ms: int) -> None:
        """Takes the ends of all partitions of the repartitioned inputs, as seen between a fetch and ``on_fetched``."""
        if self._exchange is not None:
            self._exchange.on_end_offsets(ends, wall_ms)

    def on_fetched(self, topic: str, fetched: Fetched) -> None:
        """Takes news of an input. Raises StreamsError."""
        source = self._by_topic[topic]
        if fetched.records and self._exchange is not None:
            source.arrived_ms = self._exchange.ends_ms
        source.on_fetched(fetched)

    @property
    def buffered_record_count(self) -> int:
        """The number of records that have arrived and are not processed."""
        return sum(len(source.records) for source in self._inputs + self._origins)

    @property
    def is_waiting_for_input(self) -> bool:
        """Whether nothing can be processed before a record of an input that lags has arrived, or a wait is over."""
        if self.wait is not None or (self._exchange is not None and self._exchange.needs_records):
            return True
        return any(source.lags and not source.records for source in self._inputs)

    @property
    def lagging_upstream_task(self) -> str | None:
        """See ``StreamTime.lagging_upstream_task``."""
        return self._time.lagging_upstream_task

    @property
    def stream_time_ms(self) -> int:
        """The task's stream time."""
        return self._time.now_ms

    @property
    def stream_time_rewind_ms(self) -> int:
        """How far stream time was ahead of the clock, if it was set back since the last commit."""
        return self._time.set_back_ms

    @property
    def inputs_needing_records(self) -> list[TopicPartition]:
        """The inputs without a record."""
        return [source.where for source in self._by_topic.values() if source.needs_records]

    @property
    def at_end(self) -> bool:
        """Whether all inputs are processed up to their ends, and nothing is due."""
        return self._rested and all(source.at_end for source in self._by_topic.values())

    def overdue_timers(self, wall_ms: int) -> list[State[Any, Any]]:
        """The timers that are due by the wall clock, but wait for stream time."""
        timers = (state for state in self._by_stream_time if isinstance(state, Timer))
        return [timer for timer in timers if self._draft.rows[timer].next_due_time_and_key()[0] <= wall_ms]

    @property
    def open_windows(self) -> dict[str, int]:
        """By each aggregation that has open windows, the stream time at which the first of them closes."""
        due = {windows.name: self._draft.rows[windows].next_due_time_and_key()[0] for windows in self._windows}
        return {name: due_ms for name, due_ms in due.items() if due_ms < NEVER}

    def process_records_and_timers(self, wall_ms: int, room_bytes: int, enough: Callable[[], bool]) -> bool:
        """Processes records and timers, until it has filled ``room_bytes`` or has had ``enough``: then returns True.

        Raises SchemaNeededError (call it again), ProcessingError (all before can be committed), StreamsError and
        StoreError.
        """
        draft = self._draft
        draft.wall_ms, full = wall_ms, draft.size + room_bytes
        if self.wait is not None and 0 <= wall_ms - self.wait.since_ms < self.wait.for_ms:
            return False
        self._rested, self.wait = False, None
        token = CURRENT.set(draft)
        try:
            if self._mark is None or (self._mark.idle and self.buffered_record_count):
                self._send_watermark(idle=False)  # before any output, so that the readers wait for this task
            while self._process_next_record_or_timer():
                if draft.size >= full or enough():
                    break
            else:
                self._rested = True
            self._send_watermark(idle=self._time.is_idle)
        except _MustWaitError:
            self._send_watermark(idle=False)
            return False
        finally:
            CURRENT.reset(token)
            if self._exchange is not None:
                for sender in self._exchange.senders.values():
                    sender.flush(to_end=self._to_end)
            if self.keys is not None:
                self.keys.check_copartitioning()  # also after a failed call, whose cause may be a missed look-up
        return not self._rested

    def _process_next_record_or_timer(self) -> bool:
        """Does the next thing, and returns whether there was one. The order does not depend on when commits fall."""
        draft, time = self._draft, self._time
        if draft.soonest_ms <= time.now_ms:
            draft.soonest_ms = self._expire_next_due_row(self._by_stream_time, time.now_ms)
            return True
        if self._by_wall_clock and self._expire_next_due_row(self._by_wall_clock, draft.wall_ms) < 0:
            return True
        exchange = self._exchange
        if exchange is not None and self._repartition_next_record(exchange):
            return True
        source = input_with_oldest_record(self._inputs, time, draft.wall_ms)
        if (exchange is not None and exchange.must_wait_for_older(source)) or source is None:
            confirmed = all(each.fresh and not each.lags for each in self._inputs)
            confirmed = confirmed and (exchange is None or exchange.is_idle(draft.wall_ms))
            return not self.doubts_clock and time.advance_while_idle(draft.wall_ms, confirmed=confirmed)
        if (kind := type(source.head)) is Arrival:
            assert isinstance(source, Receiver)
            source.on_batch_processed()
        elif kind is Mark:
            time.on_upstream_watermark(source.where.topic, source.head, draft.wall_ms)
        elif source.source.is_table:
            self._handle_next_record(source)  # moves no time: one changed row would make all records of a backfill late
        else:
            time.observe_event_time(source.time_ms, draft.wall_ms)
            if draft.soonest_ms <= time.now_ms:
                return True  # what is due by this record's time comes before the record
            if telemetry.tracer is None:
                self._handle_next_record(source)
            else:
                with self._trace_processing(source.where, source.records[0]):
                    self._handle_next_record(source)
        source.records.popleft()
        source.head = None
        return True

    def _repartition_next_record(self, exchange: Exchange) -> bool:
        """Sends one record to the task of its key, and returns whether there was one."""
        for sender in exchange.senders.values():
            origin = sender.origin
            if origin.records and sender.unprocessed_sent_bytes < AHEAD_BYTES:
                self._draft.begin_handler_call(-1)
                try:
                    sender.send_next_record()
                except SchemaNeededError:
                    raise
                except Exception as error:
                    with self._trace_processing(origin.where, origin.records[0]):
                        self._on_unreadable_record(origin, error)
                origin.processed += type(origin.head) is not Mark
                origin.records.popleft()
                return True
        return False

    def _handle_next_record(self, source: Input) -> None:
        draft, record = self._draft, source.head
        source.head = None  # a handler may change its record, so a repeated call gets a new one
        draft.begin_handler_call(source.time_ms)
        draft.raw = source.records[0]
        source.calls += 1
        if isinstance(record, Exception):
            self._on_unreadable_record(source, record)
        else:
            handlers = source.source.handlers
            if draft.raw.headers and source.where.topic in self._late.shared_inputs:
                handlers = self._late.select_handlers(source.where.topic, draft.raw, handlers)
            try:
                if 0 < source.calls < EVERY_CALLS or self.keys is None:
                    for handler in handlers:
                        handler(record, self._task)
                else:
                    self._handle_with_key_sampling(source, record, handlers)
            except Exception as error:
                self._on_processing_failed(source.where, draft.raw, error)
            if draft.missed_by:
                self._keep_late_record(source.where)
        if type(source) is Input:  # a repartitioned record was counted when it was sent
            source.processed += 1

    def _keep_late_record(self, where: TopicPartition) -> None:
        """Adds one letter, however many windows have missed the record at hand."""
        draft, late = self._draft, self._late
        death = late.describe_death(draft.missed_by, self._time.now_ms - draft.time_ms, self._partitions)
        self.late_letters.append(LateLetter(where, draft.raw.offset, len(draft.outputs)))
        addressed = late.address_to_windows(draft.raw, draft.missed_by)
        self._add_dead_letter(self._processor.letters_topic, where, addressed, death)
        draft.missed_by.clear()

    @contextlib.contextmanager
    def _trace_processing(self, where: TopicPartition, raw: RawRecord) -> Iterator[None]:
        if (tracer := telemetry.tracer) is None:
            yield
            return
        span, self._error_type = tracer.process(self._processor.name, *where, raw.offset, raw.headers), ""
        span.enter()
        try:
            yield
        finally:
            span.end(self._error_type)

    def _handle_with_key_sampling(self, source: Input, record: Any, handlers: list[Handler[Any, Any]]) -> None:
        source.calls, name = min(source.calls, 0), source.source.topic.name
        encoded = self._draft.raw.key if name == source.where.topic else None
        with self._sample_used_keys(name, record.key, encoded or b""):
            for handler in handlers:
                handler(record, self._task)

    @contextlib.contextmanager
    def _sample_used_keys(self, name: str = "", key: object = None, encoded: bytes = b"") -> Iterator[None]:
        used: list[tuple[object, object]] = []
        token = USED_KEYS.set(used)
        try:
            yield
        finally:
            USED_KEYS.reset(token)
            if self.keys is not None:
                self.keys.on_handler_called(name, Seen(key, self.partition, encoded), used, self._draft.rows)

    def _on_unreadable_record(self, source: Input, error: Exception) -> None:
        topic = source.source.topic
        own_policy = isinstance(error, DecodeError) and topic.policy != "raise"
        self._on_processing_failed(
            source.where, source.records[0], error, (topic.policy, topic.dead_letters) if own_policy else None
        )

    def _expire_next_due_row(self, states: list[State[Any, Any]], now_ms: int) -> int:
        """Expires the row that is due first and returns -1, or returns that row's time if it is later than now."""
        draft, first, due_ms, key = self._draft, None, NEVER, b""
        for state in states:
            if (found := draft.rows[state].next_due_time_and_key())[0] < due_ms:
                first, (due_ms, key) = state, found
        if first is None or due_ms > now_ms:
            return due_ms
        draft.begin_handler_call(due_ms)
        due = first.expire(draft, draft.rows[first], key)
        if due is not None:
            if telemetry.tracer is None:
                self._run_due_callback(first, key, due, due_ms)
            else:
                with self._trace_processing(TopicPartition(first.topic.name, self.partition), RawRecord(-1)):
                    self._run_due_callback(first, key, due, due_ms)
        return -1

    def _run_due_callback(self, state: State[Any, Any], key: bytes, due: Due, due_ms: int) -> None:
        self._fired += 1
        try:
            if self._fired > FIRST_CALLS and self._fired % EVERY_CALLS:
                due.call(self._task)
            else:
                with self._sample_used_keys():
                    due.call(self._task)
        except Exception as error:
            self._on_processing_failed(
                TopicPartition(state.topic.name, self.partition), RawRecord(-1, due_ms, due.key, due.value), error
            )
            state.expire(self._draft, self._draft.rows[state], key)  # the row is back, but its call is not repeated

    def _on_processing_failed(
        self, where: TopicPartition, raw: RawRecord, error: Exception, policy: tuple[str, str] | None = None
    ) -> None:
        self._draft.roll_back_call()
        self._error_type = telemetry.error_type_label(error)
        if isinstance(error, StreamsError | StoreError):
            raise error
        action, dead_letters = policy or (self._processor.policy, self._processor.dead_letters)
        exception = type(error).__name__
        # In a processor that reads its own letters, each letter would make the next.
        if isinstance(error, RejectError) and self._processor.letters_topic not in self._processor.sources:
            action, dead_letters = "dead-letter", self._processor.letters_topic
            exception = "" if str(error) else exception  # a reason that the handler gave, as in a group's letter
        if isinstance(error, DecodeError) and error.raw is raw:
            text = said(error)
        else:
            what = f"offset {raw.offset}" if raw.offset >= 0 else f"key {raw.key!r}"
            text = ": ".join(filter(None, (f"{where.topic}[{where.partition}] {what}", exception, str(error))))
        text = remove_address_secrets(text)[:ERROR_TEXT_MAX]
        if isinstance(error, RetryLaterError):
            if self._to_end:
                hint = 'run the processor again later: with until="end" it does not wait'
                raise ProcessingError(*where, raw.offset, text, hint) from error
            self.wait = Wait(self._draft.wall_ms, error.after * 1000, text, (where, raw.offset), error)
            raise _MustWaitError
        if action == "stop":
            raise ProcessingError(*where, raw.offset, text) from error
        if dead_letters:
            death = Death(self._processor.name, text, exception, 1, self._partitions)
            self._add_dead_letter(dead_letters, where, raw, death)
        self._draft.size += len(text)
        self.failures.append(Failure(where.topic, self._error_type, text))

    def _add_dead_letter(self, topic: str, where: TopicPartition, raw: RawRecord, death: Death) -> None:
        # With the record's own timestamp, retention might delete the letter at once.
        send = partial(self._draft.add_output, topic, timestamp_ms=self._draft.wall_ms)
        *copies, bare = iter_letter_forms(where, raw, death)
        for letter in copies:
            with contextlib.suppress(ValueError):  # too large
                return send(letter.value, letter.key, letter.headers)
        send(None, None, bare.headers)
        if (tracer := telemetry.tracer) is not None:  # a whole letter has its record's context
            self._draft.trace_last_output(tracer)

    def _send_watermark(self, *, idle: bool) -> None:
        if not self._processor.fed:
            return
        draft, before = self._draft, self._mark
        mark = Mark(self._processor.name, self.partition, self._partitions, self._watermark_ms, idle, self._empty)
        if idle and before is not None and before.idle:
            is_news = abs(draft.wall_ms - self._marked_ms) >= MARK_AGAIN_MS
        else:
            is_news = mark != before
        if is_news:
            self._mark, self._marked_ms = mark, draft.wall_ms
            headers = [(MARK_HEADER, msgspec.json.encode(mark))]
            for topic in self._processor.fed:
                draft.add_output(topic, None, None, headers, EVERY_PARTITION, draft.wall_ms)

    @property
    def _watermark_ms(self) -> int:
        """The time for a mark: rows that are due and not fired yet hold it back."""
        now_ms = self._time.time_for_downstream(self._draft.wall_ms)
        if self._exchange is not None and self._time.times_for_checkpoint.highest_ms < 0:
            now_ms = self._exchange.reached_event_time_ms  # no key has come to this task
        if self._draft.soonest_ms <= now_ms:
            now_ms = min(
                [now_ms, *(self._draft.rows[state].next_due_time_and_key()[0] - 1 for state in self._by_stream_time)]
            )
        return max(now_ms - self._delay_ms, -1)

    # A commit

    @property
    def uncommitted_bytes(self) -> int:
        """The bytes of the uncommitted outputs and rows."""
        return self._draft.size

    @property
    def has_uncommitted_work(self) -> bool:
        """Whether there is anything to commit."""
        draft, checkpoint = self._draft, self._checkpoint
        has_run_on = draft.soonest_ms < NEVER and self._time.now_ms >= checkpoint.times.stream_ms + RUN_ON_MS
        return (
            bool(draft.size or draft.schemas.changed)
            or has_run_on
            or not self.resume_offsets.items() <= checkpoint.offsets.items()
        )

    @property
    def uncommitted_record_counts(self) -> dict[str, int]:
        """By input, the number of uncommitted records."""
        return {topic: source.processed for topic, source in self._by_topic.items() if source is not self._exchange}

    @property
    def late_record_stats(self) -> tuple[int, bool]:
        """(the number of uncommitted late records, whether ``idle`` has made one of them late)."""
        return self._draft.late, self._draft.late_by_idle

    @property
    def uncommitted_outputs(self) -> list[Output]:
        """The uncommitted outputs."""
        return self._draft.outputs

    @property
    def outputs_without_late_letters(self) -> list[Output]:
        """What to commit instead of ``uncommitted_outputs`` while the cluster refuses these letters."""
        letters = {letter.output for letter in self.late_letters}
        return [output for index, output in enumerate(self._draft.outputs) if index not in letters]

    @property
    def resume_offsets(self) -> dict[str, int]:
        """By input, the offset behind the processed records."""
        return {topic: source.resume_offset for topic, source in self._by_topic.items()}

    @property
    def changed_rows(self) -> dict[str, dict[bytes, Row]]:
        """By changelog, the uncommitted rows. After ``build_changelog_records`` the checkpoint is one of them."""
        changed = {state.topic.name: self._draft.rows[state].changed for state in self._processor.states}
        changed[self._processor.checkpoints] = self._checkpoint_rows
        return {topic: rows for topic, rows in changed.items() if rows}

    def build_changelog_records(self) -> Iterator[Output]:
        """The records for the changelogs: each changed key once, and a checkpoint. Call it once for a commit."""
        checkpoint = self._checkpoint
        checkpoint.offsets |= self.resume_offsets  # another version of the processor may have more inputs
        checkpoint.times = self._time.times_for_checkpoint
        if self._exchange is not None:
            self._exchange.update_checkpoint()
        for topic, rows in self.changed_rows.items():
            checkpoint.written[topic] = checkpoint.written.get(topic, 0) + len(rows)
        self._checkpoint_rows = self._draft.schemas.changed | {CHECKPOINT_KEY: (msgspec.json.encode(checkpoint), None)}
        for topic, rows in self.changed_rows.items():
            for key, (value, due_ms) in rows.items():
                yield Output(topic, value, key, due_time_headers(due_ms), self.partition, self._draft.wall_ms)

    def on_committed(self, counts: Counts) -> None:
        """Notes that all is committed and in the store, and adds it to ``counts``."""
        counts.records += sum(self.uncommitted_record_counts.values())
        counts.late += self._draft.late
        counts.failed += len(self.failures)
        self.failures, self.late_letters, self._checkpoint_rows = [], [], {}
        for source in self._by_topic.values():
            source.processed = 0
        self._time.set_back_ms = 0
        self._draft.on_committed()

    def on_task_dropped(self) -> None:
        """Notes that no commit will follow."""
        self._draft.end_output_trace_spans(UNCOMMITTED)

    @property
    def row_caches(self) -> list[Rows]:
        """The caches."""
        return list(self._draft.rows.values())
