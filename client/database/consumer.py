"""A consumer that stores its offsets in the transaction that applies the records.

Each transaction first locks and reads the stored offsets, and applies only the records from there on. So safety does
not depend on the group: a member that has lost its partition applies nothing that the new owner has applied.
"""

from __future__ import annotations

import contextlib
import inspect
import math
import shlex
import threading
import time
from collections import Counter
from collections.abc import Callable, Generator, Sequence
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, Unpack, cast

from logeion.wire.errors import ConfigError, KafkaError, LogeionError, OffsetOutOfRangeError
from logeion.wire.letter_topics import default_dead_letter_topic

from .. import clock, crashes, telemetry, troubles
from ..arguments import with_argument_checks
from ..blocking.batch_sends import with_its_sends
from ..blocking.client import Client
from ..blocking.consumer import Consumer
from ..errors import ClientError, HandlerNotRunError, RejectError, RetryLaterError
from ..handlers.failure_log import describe_error
from ..positions import TopicPartition
from ..settings import ConsumerSettings, validate_settings
from ..stop_signals import stop_on_sigterm
from ..topics import DecodeError, Record, Topic, topic_name_of
from .failures import is_conflict, is_temporary, may_come_from_preparing
from .letters import Letters
from .pace import Pace
from .reading import StoredRecord, read_records
from .repeats import RepeatFilter
from .restores import find_data_loss_evidence
from .shown_offsets import ShownOffsets, format_offset_update
from .sql import Sql, TransactionEndedError, log, run_with_reconnects
from .write_lock import WriteLockSchedule

Handler = Callable[[Record[Any, Any], Any], object]

POLL_S = 0.2
# How often an idle consumer compares its positions with the stored offsets, and the group's offsets are committed.
CHECK_S = 5.0
FIXED: ConsumerSettings = {
    "enable_auto_commit": False,
    "auto_offset_reset": "none",
    "isolation_level": "read_committed",
    "safe": False,
}
_ENDS_AT_ERROR = "a handler's error ends it. Raise RejectError for a dead letter, or RetryLaterError for a retry"
# The settings of a consumer that ``run_consumer`` would not obey, each with the reason.
NOT_OBEYED = {
    **dict.fromkeys(("safe", "max_attempts", "retry_delays_ms"), _ENDS_AT_ERROR),
    **dict.fromkeys(("enable_auto_commit", "auto_commit_interval_ms"), "each transaction stores its offsets"),
    "auto_offset_reset": "it goes on at the offsets in logeion_offsets, and a new group at the oldest record",
    "isolation_level": "it applies only committed records",
    "group_id": "group= names its group",
}
ROW = "WHERE group_id = ? AND topic = ? AND partition_id = ?"
# After a refusal, ``topic_id`` ends with this mark and the offset. The refusal lasts while that offset is stored.
REFUSED = " not "
NOT_RUN = "handler must be a plain function: the body of an `async def` or a generator would never run"
NOT_BEGUN = (CoroutineType, GeneratorType, AsyncGeneratorType)
WARN_EVERY_S = 60.0


class StoredOffsetError(ClientError):
    """The offsets in the database do not fit the topic. Going on could skip records, or apply them twice."""


@with_argument_checks
def run_consumer(
    client: Client,
    database: Any,
    *topics: str | Topic[Any, Any],
    group: str,
    handler: Handler,
    stop: threading.Event | None = None,
    **settings: Unpack[ConsumerSettings],
) -> None:
    """Calls ``handler(record, connection)`` for each record, in a transaction that also stores the group's offsets.

    ``database`` is what ``run_relay`` takes. The handler writes through ``connection``, and neither commits nor rolls
    back. A transaction has up to ``max_poll_records`` records (default: 100). An event that a relay has published twice
    is applied once. A transaction waits for what the handler has sent, and a failed send is the handler's error.

    A new group starts at the beginning of the topics. ``logeion group reset`` has no effect: the
    next start logs that, with the SQL statement that does what the reset has asked.

    RejectError from the handler makes a dead letter, in ``dead_letter_topic`` or else in ``dlq.<group>``. After
    RetryLaterError the record's partition waits, and the others go on; with ``until="end"`` that error is raised. Both
    roll the transaction back, so the handler gets its earlier records again.

    ``settings`` are those of a consumer. Those about retries, commits, the start and the isolation do not apply, and
    raise ConfigError.

    Runs until ``stop`` is set, or with ``until="end"`` to the topics' end. An error of the database or the cluster is
    logged and retried, and raised after a minute without success. After any other error of the handler, the records
    before the failed one are decoded and applied again, and committed. Then the error is raised, with a note that names
    the record. Raises StoredOffsetError, ConfigError.

    In the main thread, SIGTERM sets ``stop`` unless the program has a handler for it. The call then waits up to 20
    seconds for the open transaction, and raises SystemExit. The process dies of the signal after its clean-up.
    """
    if not topics or not 0 < len(group) <= 255:
        raise ConfigError("run_consumer() needs at least one topic, and a group's name of 1 to 255 characters")
    if inspect.iscoroutinefunction(handler):
        raise HandlerNotRunError(NOT_RUN)
    taken = _complete_settings(group, dict(settings))
    if (letters_topic := taken.pop("dead_letter_topic", "")) and letters_topic in map(topic_name_of, topics):
        raise ConfigError(f"run_consumer() would read its own dead letters in {letters_topic!r}: name another topic")
    letters = Letters(client.cluster, group, letters_topic or default_dead_letter_topic(group))
    member = Member(client, topics, group, handler, taken, letters)
    stop = stop or threading.Event()
    with member.consumer, contextlib.closing(letters), stop_on_sigterm(stop.set):
        run_with_reconnects(f"the consumer of group {group!r}", database, member.run_steps, stop, group)


def _complete_settings(group: str, given: dict[str, Any]) -> ConsumerSettings:
    """The consumer's settings, with those of a ``config``. Raises ConfigError for one that would not be obeyed."""
    config = given.pop("config", None)
    taken, own = validate_settings(ConsumerSettings, given, config), {**FIXED, "group_id": group}
    for name, value in taken.items():
        if name in NOT_OBEYED and (name, value) not in own.items():
            raise ConfigError(f"run_consumer() does not obey {name}={value!r}, so leave it out: {NOT_OBEYED[name]}")
    return cast(ConsumerSettings, taken | own)


class Member:
    """One member of the group. Only the caller's thread uses the database, as Django and SQLite demand."""

    def __init__(
        self,
        client: Client,
        topics: Sequence[Any],
        group: str,
        handler: Handler,
        settings: ConsumerSettings,
        letters: Letters,
    ) -> None:
        self._client, self._group, self._handler, self._letters = client, group, handler, letters
        # The handler's errors that say what to do with a record, as far as this member can do it.
        self._verdicts: tuple[type[RejectError | RetryLaterError], ...] = ()
        if letters.topic not in map(topic_name_of, topics):  # else each letter would make the next
            self._verdicts += (RejectError,)
        if settings.get("until") != "end":
            self._verdicts += (RetryLaterError,)
        self._retry_at: dict[TopicPartition, float] = {}  # of the partitions that are paused for a RetryLaterError
        # After a wait, this many of a partition's records each end their transaction. Else a batch that exceeds a
        # provider's quota would use it up, and be rolled back, for ever.
        self._single_calls: Counter[TopicPartition] = Counter()
        self._warn_at = -math.inf
        self._most = settings.get("max_poll_records", 100)
        self._pace = Pace(self._most)
        self._write_lock = WriteLockSchedule()
        self._handling: int | None = None  # the index in its batch of the record that the handler has
        self._may_blame_record = False  # whether a record that the handler has had may be the cause of an error
        # By partition, the stored offset from which this member has read on without a gap.
        self._read_from: dict[TopicPartition, int] = {}
        # Asked for after the waiting records were fetched, so a topic that was created again cannot have given them.
        self._topic_ids: dict[str, str] = {}
        self._owned: frozenset[TopicPartition] = frozenset()  # unlike ``assignment``, only between the callbacks
        self._must_seek = threading.Event()
        self.consumer: Consumer[Any, Any] = client.consume(
            *topics,
            group=group,
            on_assigned=self._on_partitions_assigned,
            on_revoked=self._on_partitions_revoked,
            on_lost=self._on_partitions_revoked,
            **settings,
        )
        self._shown = ShownOffsets(client.cluster, self.consumer, group)

    def _on_partitions_assigned(self, partitions: list[TopicPartition]) -> None:
        if partitions:
            self.consumer.pause(*partitions)
            self._owned = self._owned.union(partitions)
            self._must_seek.set()

    def _on_partitions_revoked(self, partitions: list[TopicPartition]) -> None:
        self._owned = self._owned.difference(partitions)
        self._must_seek.set()

    def run_steps(self, sql: Sql) -> Generator[bool]:
        """Applies records on this connection."""
        sql.set_autocommit(False)
        with sql.transaction():
            sql.require_table("logeion_offsets")
        self._must_seek.set()
        check_at = 0.0
        while True:
            if self._must_seek.is_set():
                self._seek_to_stored_offsets(sql)
                self._shown.take_over(self._read_from)
            self._resume_due_partitions()
            records = self._poll_records(sql)
            try:
                ends = {tp: self.consumer.position(tp) for tp in self._read_from}
            except KeyError:
                self._must_seek.set()
                continue
            if self._must_seek.is_set():
                continue
            if not (due := clock.now() >= check_at or self.consumer.at_end):
                ends = {tp: end for tp, end in ends.items() if end != self._read_from[tp]}
            self._pace.on_batch_begun(clock.now())
            if ends and not self._apply_all_records(sql, records, ends):
                self._must_seek.set()
                continue
            if due:
                check_at = clock.now() + CHECK_S
                self._shown.show(self._read_from)
            if self.consumer.at_end:
                return
            yield bool(records)

    def _resume_due_partitions(self) -> None:
        for tp in [tp for tp, at in self._retry_at.items() if at <= clock.now()]:
            del self._retry_at[tp]
            if tp in self._read_from:
                with contextlib.suppress(KeyError):  # a rebalance has taken it meanwhile
                    self.consumer.resume(tp)

    def _poll_records(self, sql: Sql) -> list[StoredRecord]:
        records: list[StoredRecord] = []
        crashes.register_reader(self._group)
        try:
            while (room := self._pace.size - len(records)) > 0 and (
                more := read_records(self.consumer.subscriber, room, 0 if records else POLL_S, self._topic_ids.clear)
            ):
                records += more
        except OffsetOutOfRangeError as error:
            if self._must_seek.is_set() or set(self.consumer.assignment) != self._read_from.keys():
                self._must_seek.set()  # the error is about the group's offset, and not about the stored one
            elif not records:
                for tp, offset in self._read_from.items():
                    if str(error).startswith(f"{tp.topic}[{tp.partition}]"):
                        self._mark_offset_refused(sql, tp, offset)
                with contextlib.suppress(StoredOffsetError, KafkaError):
                    self._seek_to_stored_offsets(sql)  # examines the other partitions before they grow
                hint = "set next_offset in logeion_offsets to where the group shall go on, or rebuild its tables"
                raise StoredOffsetError(
                    f"group {self._group!r} cannot go on from its stored offset: {error}", hint
                ) from error
        except LogeionError as error:
            if not records:  # else they are applied first, and the error comes again
                if isinstance(error, DecodeError):
                    error.add_note(self._format_skip_hint(*error.where, error.raw.offset))
                raise
        return records

    def _fetch_topic_ids(self, partitions: Sequence[TopicPartition]) -> dict[str, str]:
        for name in {tp.topic for tp in partitions} - self._topic_ids.keys():
            self._topic_ids[name] = self._client.admin.topic(name).topic_id
        return self._topic_ids

    def _read_stored_offset(self, sql: Sql, tp: TopicPartition, lock: bool = False) -> tuple[Any, ...] | None:
        """The partition's (topic id, next offset)."""
        select = f"SELECT topic_id, next_offset, group_id FROM logeion_offsets {ROW}"
        if lock and sql.dialect == "sqlite":
            sql.execute(f"UPDATE logeion_offsets SET next_offset = next_offset {ROW}", self._group, *tp)
        elif lock:
            select += " FOR UPDATE"
        rows = sql.execute(select, self._group, *tp)
        if rows and rows[0][2] != self._group and rows[0][2].rstrip() == self._group.rstrip():
            raise ConfigError(f"MySQL takes group {self._group!r} for group {rows[0][2]!r}: choose another name")
        return rows[0][:2] if rows else None

    def _seek_to_stored_offsets(self, sql: Sql) -> None:
        """Continues each assigned partition at its stored offset."""
        self._must_seek.clear()
        self._read_from, self._topic_ids = {}, {}
        partitions = sorted(self._owned)
        ids = self._fetch_topic_ids(partitions)
        try:
            # Read before the rows: a member commits to the group only after its row exists.
            committed = self.consumer.committed()
            with sql.transaction():
                rows = {tp: self._read_stored_offset(sql, tp) for tp in partitions}
            self._check_for_lost_records(sql, rows, ids, committed)
            if None in rows.values():
                self.consumer.seek_to_beginning()
            for tp, row in rows.items():
                if row is None:
                    row = self._insert_initial_offset(sql, tp, ids[tp.topic], committed.get(tp, 0))
                if row[0].partition(REFUSED)[0] != ids[tp.topic]:
                    self._adopt_recreated_topic(sql, tp, ids[tp.topic], row[1])
                self.consumer.seek(tp, row[1])
                (self.consumer.pause if tp in self._retry_at else self.consumer.resume)(tp)
                self._read_from[tp] = row[1]
        except KeyError:
            self._must_seek.set()  # a rebalance has taken the partition meanwhile

    def _check_for_lost_records(
        self,
        sql: Sql,
        rows: dict[TopicPartition, tuple[Any, ...] | None],
        ids: dict[str, str],
        committed: dict[TopicPartition, int],
    ) -> None:
        """Raises StoredOffsetError if partitions have lost applied records, until an operator changes their rows."""
        losses = []
        for tp, row in rows.items():
            if row is None or row[0].partition(REFUSED)[0] != ids[tp.topic]:
                continue
            loss = find_data_loss_evidence(self._client.cluster, sql, self._group, tp, committed.get(tp, 0), row[1])
            if loss or row[0].endswith(f"{REFUSED}{row[1]}"):
                self._mark_offset_refused(sql, tp, row[1])
                losses.append(
                    f"{row[1]} in {tp.topic}[{tp.partition}]: {loss or 'it did not fit the partition before'}"
                )
            elif REFUSED in row[0]:
                with sql.transaction():
                    self._set_topic_id(sql, tp, ids[tp.topic], row[1])
        if losses:
            raise StoredOffsetError(
                f"group {self._group!r} cannot go on from its stored offset {'; '.join(losses)}",
                "set next_offset in logeion_offsets to where the group shall go on. After a restore of the cluster, "
                "that is where the partition ended in the backup",
            )

    def _mark_offset_refused(self, sql: Sql, tp: TopicPartition, offset: int) -> None:
        with sql.transaction():
            if row := self._read_stored_offset(sql, tp, lock=True):
                self._set_topic_id(sql, tp, f"{row[0].partition(REFUSED)[0]}{REFUSED}{offset}", offset)

    def _set_topic_id(self, sql: Sql, tp: TopicPartition, topic_id: str, offset: int) -> None:
        sql.execute(
            f"UPDATE logeion_offsets SET topic_id = ? {ROW} AND next_offset = ?", topic_id, self._group, *tp, offset
        )

    def _insert_initial_offset(self, sql: Sql, tp: TopicPartition, topic_id: str, committed: int) -> tuple[str, int]:
        if committed > 0:
            raise StoredOffsetError(
                f"group {self._group!r} has read {tp.topic}[{tp.partition}] up to offset {committed}, but the database "
                "has no offset for it: the database is new or restored, or another kind of consumer has used the group",
                f"to apply the topic from its beginning, run `logeion group delete {shlex.quote(self._group)}`; to go "
                f"on, insert a row for each partition into logeion_offsets, with topic_id '{topic_id}'",
            )
        start = self.consumer.position(tp)
        with sql.transaction():
            sql.insert_or_lock(
                "logeion_offsets", "group_id, topic, partition_id",
                group_id=self._group, topic=tp.topic, partition_id=tp.partition, topic_id=topic_id, next_offset=start,
            )  # fmt: skip
        return topic_id, start

    def _adopt_recreated_topic(self, sql: Sql, tp: TopicPartition, topic_id: str, offset: int) -> None:
        if offset > 0:
            raise StoredOffsetError(
                f"topic {tp.topic!r} was created again since group {self._group!r} has stored its offsets",
                "to read it from its beginning, delete the group's rows of that topic in logeion_offsets; "
                f"if it is a copy with the same offsets, set their topic_id to '{topic_id}'",
            )
        with sql.transaction():
            self._set_topic_id(sql, tp, topic_id, 0)

    def _apply_all_records(self, sql: Sql, records: list[StoredRecord], ends: dict[TopicPartition, int]) -> bool:
        """Applies all records, and stores ``ends``. Returns False if the member must seek.

        If a record fails, commits those before it, and names it in the error. Any of those may be postponed only now,
        so each transaction leaves out the partitions that wait.
        """
        while ends := {tp: end for tp, end in ends.items() if tp not in self._retry_at}:
            records = [its for its in records if its.tp not in self._retry_at]
            try:
                left = self._apply_in_transaction(sql, records, ends)
            except TransactionEndedError, HandlerNotRunError:
                raise
            except Exception as error:
                if sql.prepare_threshold is not None and may_come_from_preparing(error):
                    sql.prepare_threshold = None
                    continue
                if (index := self._handling) is None or not isinstance(error, self._verdicts):
                    self._on_apply_failed(sql, records, error)
                    raise
                earlier, record, records = records[:index], records[index], records[index + 1 :]
                if not self._apply_all_records(sql, earlier, {its.tp: its.offset + 1 for its in earlier}):
                    return False
                if record.tp in self._retry_at:
                    continue
                if isinstance(error, RetryLaterError):
                    may_go_on = self._postpone(record, error)
                else:
                    may_go_on = self._set_aside(sql, record, error)
                if not may_go_on:
                    return False
                continue
            if sql.dialect == "sqlite" and (pause_s := self._write_lock.on_commit(clock.now())):
                time.sleep(pause_s)
            if not left or self._pace.is_overdue(clock.now()):
                return left == []
            records = left
        return True

    def _set_aside(self, sql: Sql, record: StoredRecord, rejection: RejectError) -> bool:
        """Stores the record's letter, and then passes its offset. Returns False if the member must seek."""
        self._letters.store(record, rejection)
        troubles.note_error(self._group, rejection, is_final=True)
        # At once, because a later record's failure would bring this one back, and with it a second letter.
        return self._apply_all_records(sql, [], {record.tp: record.offset + 1})

    def _postpone(self, record: StoredRecord, request: RetryLaterError) -> bool:
        """Pauses the record's partition before it. Returns False if the member must seek."""
        self._retry_at[record.tp] = clock.now() + max(request.after, POLL_S)
        troubles.note_postponed(self._group, (record.tp, record.offset), request)
        self._single_calls[record.tp] = self._most
        if clock.now() >= self._warn_at:
            self._warn_at = clock.now() + WARN_EVERY_S
            log.warning(
                "group %r waits for %g s at %s[%d] offset %d: %s",
                self._group, request.after, *record.tp, record.offset, describe_error(request),
            )  # fmt: skip
        try:
            self.consumer.pause(record.tp)
            self.consumer.seek(record.tp, record.offset)
        except KeyError:  # a rebalance has taken the partition meanwhile
            return False
        return True

    def _on_apply_failed(self, sql: Sql, records: list[StoredRecord], error: Exception) -> None:
        bad = self._handling
        if is_temporary(error):
            self._pace.on_batch_failed(clock.now(), is_conflict=is_conflict(error))
            if bad == 0:
                error.add_note(self._format_skip_hint(*records[0].tp, records[0].offset))
            return
        if not self._may_blame_record:
            return  # one of our own statements has failed, and no record is to blame
        if len(records) == 1:
            bad = 0
        # One by one, because the database may report a record's fault later: a deferred constraint fails at the commit.
        for record in records[:bad]:
            if not self._apply_all_records(sql, [record], {record.tp: record.offset + 1}):
                return
        if bad is not None and records[bad].tp not in self._retry_at:  # else the hint would skip a postponed record
            error.add_note(note := self._format_skip_hint(*records[bad].tp, records[bad].offset))
            log.error("%s", note)

    def _format_skip_hint(self, topic: str, partition: int, offset: int) -> str:
        update = format_offset_update(self._group, TopicPartition(topic, partition), offset + 1)
        return (
            f"group {self._group!r} has failed at {topic}[{partition}] offset {offset}. Earlier "
            f"records are committed. To skip it: {update} AND next_offset <= {offset}"
        )

    def _lock_group_offsets(self, sql: Sql) -> None:
        """Locks the offsets of the whole group, in the order in which each member locks its own."""
        is_postgres = sql.dialect == "postgresql"
        if is_postgres and not sql.execute("SHOW transaction_isolation")[0][0].startswith("read"):
            # A wait for a row would begin after the transaction's snapshot, and end in a serialization failure.
            sql.execute("LOCK TABLE logeion_offsets IN EXCLUSIVE MODE")
        elif sql.dialect != "sqlite":
            order = 'topic COLLATE "C", partition_id' if is_postgres else "topic, partition_id"
            sql.execute(f"SELECT 1 FROM logeion_offsets WHERE group_id = ? ORDER BY {order} FOR UPDATE", self._group)

    def _apply_in_transaction(
        self, sql: Sql, records: list[StoredRecord], ends: dict[TopicPartition, int]
    ) -> list[StoredRecord] | None:
        """Runs one transaction, and returns the records that it has left for the next. None: the member must seek."""
        self._handling, self._may_blame_record = None, False
        ids = self._fetch_topic_ids(list(ends))
        left: list[StoredRecord] = []
        self._write_lock.on_begin(clock.now())
        with sql.transaction():
            if self._pace.must_run_exclusively(clock.now()):
                self._lock_group_offsets(sql)
            stored: dict[TopicPartition, int] = {}
            for tp in sorted(ends):
                row = self._read_stored_offset(sql, tp, lock=True)
                if row is None or row[0] != ids[tp.topic] or row[1] < self._read_from[tp]:
                    log.warning("the stored offset of group %r in %s[%d] has changed", self._group, *tp)
                    return None
                stored[tp] = row[1]
            self._write_lock.on_lock_acquired(clock.now())
            repeats = RepeatFilter(sql, self._group, records, stored)
            must_commit = False
            with with_its_sends(), sql.guard_open_transaction(), sql.with_prepared_statements():
                for index, fetched in enumerate(records):
                    if must_commit or (sql.dialect == "sqlite" and self._write_lock.must_commit(clock.now(), index)):
                        left = records[index:]
                        ends = ends | {later.tp: later.offset for later in reversed(left)}
                        break
                    if fetched.offset < stored[fetched.tp]:
                        continue
                    tp, record = fetched.tp, fetched.decode_fresh_copy()
                    is_single = self._single_calls.get(tp, 0) > 0
                    if not repeats.admit_record(index, record.timestamp_ms, is_last=is_single):
                        continue
                    self._handling, self._may_blame_record = index, True
                    self._call_handler(record, sql.connection)
                    self._handling = None
                    must_commit = is_single or self._pace.is_overdue(clock.now())
                    if is_single:
                        self._single_calls[tp] -= 1
            has_handled, self._may_blame_record = self._may_blame_record, False
            # After the handler: if it commits by mistake, no offset is stored for a record that it has not applied.
            for tp, end in ends.items():
                if end > stored[tp]:
                    sql.execute(f"UPDATE logeion_offsets SET next_offset = ? {ROW}", end, self._group, *tp)
            repeats.delete_unneeded_rows(2 * self._most + 300)
            hook_errors = sql.collect_hook_errors()
            self._may_blame_record = has_handled  # a deferred constraint fails at the commit
        self._may_blame_record = False
        self._read_from |= ends
        if records:
            self._pace.on_batch_committed(clock.now())
        repeats.warn_of_repeats()
        if hook_errors:
            hook_errors[0].add_note("an on_commit hook has failed. Its batch is committed, and the other hooks ran")
            raise hook_errors[0]
        return left

    def _call_handler(self, record: Record[Any, Any], connection: Any) -> None:
        if (tracer := telemetry.tracer) is None:
            _check_handler_ran(self._handler(record, connection))
            return
        span = tracer.process(self._group, record.topic, record.partition, record.offset, record.headers)
        span.enter()
        try:
            _check_handler_ran(self._handler(record, connection))
        except BaseException as error:
            span.end(error)
            raise
        span.end()


def _check_handler_ran(result: object) -> None:
    """Raises if this is the result of a handler that has not begun. A decorator can hide an ``async def``."""
    if isinstance(result, NOT_BEGUN):
        if not isinstance(result, AsyncGeneratorType):
            result.close()
        raise HandlerNotRunError(NOT_RUN)
