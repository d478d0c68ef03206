"""A consumer that stores its offsets in the transaction that applies the records.

Each transaction first locks and reads the stored offsets, and applies only the records from there on. So safety does
not depend on the group: a member that has lost its partition applies nothing that the new owner has applied.
"""

from __future__ import annotations

import contextlib
import re
import threading
from collections.abc import Callable, Generator, Sequence
from typing import Any, Unpack

from logeion.wire.errors import ConfigError, KafkaError, LogeionError, OffsetOutOfRangeError

from .. import clock
from ..arguments import checks_arguments
from ..blocking.client import Client
from ..blocking.consumer import Consumer
from ..errors import ClientError
from ..positions import TopicPartition
from ..settings import ConsumerSettings
from ..topics import Record, Topic
from .outbox import HEADER
from .sql import Sql, digest, keep_running, log

Handler = Callable[[Record[Any, Any], Any], object]

POLL_S = 0.2
# How often an idle consumer compares its positions with the stored offsets, and the group's offsets are committed.
CHECK_S = 5.0
FIXED: ConsumerSettings = {
    "enable_auto_commit": False,
    "auto_offset_reset": "none",
    "isolation_level": "read_committed",
}
ROW = "WHERE group_id = ? AND topic = ? AND partition_id = ?"
EVENT = re.compile(rb"([0-9a-f]{32}):(\d{1,18}):(.*)")


class StoredOffsetError(ClientError):
    """The offsets in the database do not fit the topic. Going on could skip records, or apply them twice."""


@checks_arguments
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
    is applied once. A new group starts at the beginning of the topics.

    Runs until ``stop`` is set, or with ``until="end"`` to the topics' end. An error of the database or the cluster is
    logged and retried, and raised after a minute without success. Any other error of the handler rolls back, and is
    raised. Raises StoredOffsetError, ConfigError.
    """
    if not topics or not 0 < len(group) <= 255:
        raise ConfigError("run_consumer() needs at least one topic, and a group's name of 1 to 255 characters")
    for name, value in FIXED.items():
        if settings.get(name, value) != value:
            raise ConfigError(f"run_consumer() sets {name}={value!r} by itself: leave that setting out")
    member = Member(client, topics, group, handler, settings | FIXED)
    with member.consumer:
        keep_running(f"the consumer of group {group!r}", database, "logeion_offsets", member.steps, stop)


class Member:
    """One member of the group. Only the caller's thread uses the database, as Django and SQLite demand."""

    def __init__(
        self, client: Client, topics: Sequence[Any], group: str, handler: Handler, settings: ConsumerSettings
    ) -> None:
        self._client, self._group, self._handler = client, group, handler
        self._most = settings.get("max_poll_records", 100)
        # By partition, the stored offset from which this member has read on without a gap.
        self._read_from: dict[TopicPartition, int] = {}
        self._owned: frozenset[TopicPartition] = frozenset()  # unlike ``assignment``, only between the callbacks
        self._must_seek = threading.Event()
        self.consumer: Consumer[Any, Any] = client.consume(
            *topics, group=group, on_assigned=self._gain, on_revoked=self._lose, on_lost=self._lose, **settings
        )

    def _gain(self, partitions: list[TopicPartition]) -> None:
        if partitions:
            self.consumer.pause(*partitions)
            self._owned = self._owned.union(partitions)
            self._must_seek.set()

    def _lose(self, partitions: list[TopicPartition]) -> None:
        self._owned = self._owned.difference(partitions)
        self._must_seek.set()

    def steps(self, sql: Sql) -> Generator[bool, None, None]:
        """Applies records on this connection."""
        sql.set_autocommit(False)
        self._must_seek.set()
        check_at = 0.0
        while True:
            if self._must_seek.is_set():
                self._seek(sql)
            records = self._poll()
            try:
                ends = {tp: self.consumer.position(tp) for tp in self._read_from}
            except KeyError:
                self._must_seek.set()
                continue
            if self._must_seek.is_set():
                continue
            if not (due := clock.now() >= check_at or self.consumer.at_end):
                ends = {tp: end for tp, end in ends.items() if end != self._read_from[tp]}
            if ends and not self._apply(sql, records, ends):
                self._must_seek.set()
                continue
            if due:
                check_at = clock.now() + CHECK_S
                with contextlib.suppress(KafkaError):
                    self.consumer.commit()  # only for the tools that show a group's lag
            if self.consumer.at_end:
                return
            yield bool(records)

    def _poll(self) -> list[Record[Any, Any]]:
        records: list[Record[Any, Any]] = []
        try:
            while len(records) < self._most and (record := self.consumer.poll(0 if records else POLL_S)) is not None:
                records.append(record)
        except OffsetOutOfRangeError as error:
            if self._must_seek.is_set() or set(self.consumer.assignment) != self._read_from.keys():
                self._must_seek.set()  # the error is about the group's offset, and not about the stored one
            elif not records:
                hint = "set next_offset in logeion_offsets to where the group shall go on, or rebuild its tables"
                raise StoredOffsetError(
                    f"group {self._group!r} cannot go on from its stored offset: {error}", hint
                ) from error
        except LogeionError:
            if not records:  # else they are applied first, and the error comes again
                raise
        return records

    def _topic_ids(self, partitions: Sequence[TopicPartition]) -> dict[str, str]:
        return {name: self._client.admin.topic(name).topic_id for name in {tp.topic for tp in partitions}}

    def _stored(self, sql: Sql, tp: TopicPartition, lock: bool = False) -> tuple[Any, ...] | None:
        """The partition's (topic id, next offset)."""
        select = f"SELECT topic_id, next_offset FROM logeion_offsets {ROW}"
        if lock and sql.dialect == "sqlite":
            sql.run(f"UPDATE logeion_offsets SET next_offset = next_offset {ROW}", self._group, *tp)
        elif lock:
            select += " FOR UPDATE"
        return next(iter(sql.run(select, self._group, *tp)), None)

    def _seek(self, sql: Sql) -> None:
        """Continues each assigned partition at its stored offset."""
        self._must_seek.clear()
        self._read_from = {}
        partitions = sorted(self._owned)
        ids = self._topic_ids(partitions)
        try:
            # Read before the rows: a member commits to the group only after its row exists.
            committed = self.consumer.committed()
            with sql.transaction():
                rows = {tp: self._stored(sql, tp) for tp in partitions}
            if None in rows.values():
                self.consumer.seek_to_beginning()
            for tp, row in rows.items():
                if row is None:
                    row = self._begin(sql, tp, ids[tp.topic], committed.get(tp, 0))
                if row[0] != ids[tp.topic]:
                    self._replace_topic(sql, tp, ids[tp.topic], row[1])
                self.consumer.seek(tp, row[1])
                self.consumer.resume(tp)
                self._read_from[tp] = row[1]
        except KeyError:
            self._must_seek.set()  # a rebalance has taken the partition meanwhile

    def _begin(self, sql: Sql, tp: TopicPartition, topic_id: str, committed: int) -> tuple[str, int]:
        if committed > 0:
            raise StoredOffsetError(
                f"group {self._group!r} has read {tp.topic}[{tp.partition}] up to offset {committed}, but the database "
                "has no offset for it: the database is new or restored, or another kind of consumer has used the group",
                f"to apply the topic from its beginning, run `logeion group delete {self._group}`; to go on, insert a "
                f"row for each partition into logeion_offsets, with topic_id '{topic_id}'",
            )
        start = self.consumer.position(tp)
        with sql.transaction():
            sql.insert(
                "logeion_offsets", "group_id, topic, partition_id",
                group_id=self._group, topic=tp.topic, partition_id=tp.partition, topic_id=topic_id, next_offset=start,
            )  # fmt: skip
        return topic_id, start

    def _replace_topic(self, sql: Sql, tp: TopicPartition, topic_id: str, offset: int) -> None:
        if offset > 0:
            raise StoredOffsetError(
                f"topic {tp.topic!r} was created again since group {self._group!r} has stored its offsets",
                "to read it from its beginning, delete the group's rows of that topic in logeion_offsets; "
                f"if it is a copy with the same offsets, set their topic_id to '{topic_id}'",
            )
        with sql.transaction():
            sql.run(f"UPDATE logeion_offsets SET topic_id = ? {ROW} AND next_offset = 0", topic_id, self._group, *tp)

    def _apply(self, sql: Sql, records: list[Record[Any, Any]], ends: dict[TopicPartition, int]) -> bool:
        """Applies the records, and stores ``ends``. Returns False, with nothing applied, if the member must seek."""
        ids = self._topic_ids(list(ends))
        with sql.transaction():
            stored: dict[TopicPartition, int] = {}
            for tp in sorted(ends):
                row = self._stored(sql, tp, lock=True)
                if row is None or row[0] != ids[tp.topic] or row[1] < self._read_from[tp]:
                    log.warning("the stored offset of group %r in %s[%d] has changed", self._group, *tp)
                    return False
                stored[tp] = row[1]
            published_ms: dict[str, int] = {}
            with sql.kept_open():
                for record in records:
                    tp = TopicPartition(record.topic, record.partition)
                    reader = digest(self._group, *tp)
                    if record.offset >= stored[tp] and self._is_new(sql, record, reader, published_ms):
                        self._handler(record, sql.connection)
            # After the handler: if it commits by mistake, no offset is stored for a record that it has not applied.
            for tp, end in ends.items():
                if end > stored[tp]:
                    sql.run(f"UPDATE logeion_offsets SET next_offset = ? {ROW}", end, self._group, *tp)
            for reader, now in published_ms.items():
                # No relay publishes an event after its deadline, so no repeat of these follows in the partition.
                past = "SELECT event_id FROM logeion_applied WHERE reader = ? AND deadline_ms < ? LIMIT ?"
                sql.delete("logeion_applied", [row[0] for row in sql.run(past, reader, now, 2 * self._most + 300)])
        self._read_from |= ends
        return True

    def _is_new(self, sql: Sql, record: Record[Any, Any], reader: str, published_ms: dict[str, int]) -> bool:
        """Whether the record is no repeat of an outbox's event. Remembers the event, and notes the relay's time."""
        found = EVENT.fullmatch(dict(record.headers).get(HEADER) or b"")
        if found is None or found[3] != record.topic.encode():  # a program may have copied the headers
            return True
        published_ms[reader] = record.timestamp_ms
        event_id = digest(self._group, found[1])
        sql.insert(
            "logeion_applied", "event_id",
            event_id=event_id, reader=reader, record_offset=record.offset, deadline_ms=int(found[2]),
        )  # fmt: skip
        # The first copy is also applied after an operator has set the stored offset back.
        first = sql.run("SELECT reader, record_offset FROM logeion_applied WHERE event_id = ?", event_id)
        return first == [(reader, record.offset)]
