"""The outbox: events are saved in the application's transaction, and a relay publishes them.

Order. A transaction locks an event's key before the event gets its id, and keeps the lock until its end. So the ids of
one key are in the order of commits. The relay has no cursor: it reads the lowest ids that are left, and deletes what it
has published. An id that commits late is therefore not missed.

Several relays. All use one transactional id, and each reads events only after it has fenced the others. So a frozen
relay cannot publish what it has read earlier. The lease in the database only keeps relays from fencing each other in
turn; safety does not depend on it.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import threading
import time
import uuid
from collections.abc import Generator, Iterator
from typing import Any, Literal, NamedTuple, TypeVar

import msgspec

from logeion.wire import errors

from .. import clock, instance
from ..arguments import checks_arguments
from ..blocking.client import Client
from ..blocking.producer import Producer
from ..errors import TransactionFailedError, TransactionStateError
from ..producer.record_bytes import GivenHeaders, checked_headers
from ..topics import Topic, raw_topic
from .sql import Sql, digest, keep_running, log, sql_of

K = TypeVar("K")
V = TypeVar("V")

HEADER = "logeion.outbox"  # its value is "<event id>:<deadline in ms>:<topic>"
WEEK_S = 7 * 86_400
LOCKS = 65_536
BATCH_EVENTS, BATCH_BYTES = 500, 8 * 1024 * 1024
POLL_S, LEASE_S, RETRY_MAX_MS = 0.1, 10.0, 600_000
TOPIC_REFUSALS = (errors.UnknownTopicOrPartitionError, errors.TopicAuthorizationFailedError, errors.InvalidTopicError)
EVENT_REFUSALS = (
    errors.MessageTooLargeError,
    errors.RecordListTooLargeError,
    errors.InvalidRecordError,
    errors.InvalidTimestampError,
    errors.PolicyViolationError,
)
BLOCKED = "(SELECT blocks FROM logeion_outbox WHERE retry_ms > ?)"
READY = f"FROM logeion_outbox WHERE key_hash NOT IN {BLOCKED} AND topic NOT IN {BLOCKED} ORDER BY id LIMIT ?"


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def save_event(
    connection: Any,
    topic: str | Topic[K, V],
    value: V | None = None,
    key: K | None = None,
    *,
    headers: GivenHeaders = (),
    publish_within: float = WEEK_S,
) -> None:
    """Saves an event in the connection's open transaction. ``run_relay`` publishes it after the commit.

    ``connection`` is Django's connection, SQLAlchemy's Connection or Session, or a DB-API connection. The call waits
    while another open transaction has saved an event with the same topic and key.

    ``run_consumer`` remembers the event for ``publish_within`` seconds, to recognise a repeat. The relay holds back an
    event that is older. Raises TransactionStateError outside a transaction, ConfigError, TypeError, and the database's
    errors.
    """
    typed: Topic[Any, Any] = topic if isinstance(topic, Topic) else raw_topic(topic)
    if not re.fullmatch(r"[A-Za-z0-9._-]{1,249}", typed.name):
        raise errors.ConfigError(f"{typed.name!r} is no topic's name: use up to 249 letters, digits, '.', '_' and '-'")
    if typed.schemas:
        raise errors.ConfigError(f"{typed!r} needs a schema registry, which the outbox cannot ask: use JSON or msgpack")
    if not isinstance(publish_within, int | float) or not 0 < publish_within < 1e10:
        raise errors.ConfigError(f"publish_within={publish_within!r}: must be a positive number of seconds")
    data, key_data = typed.encode(value, key)
    packed = msgspec.msgpack.encode([header for header in checked_headers(headers) if header[0] != HEADER])
    sql = sql_of(connection)
    if not sql.in_transaction():
        raise TransactionStateError(
            "save_event() needs an open database transaction, but the connection commits each statement by itself",
            "call it inside transaction.atomic() in Django; elsewhere begin a transaction, or turn autocommit off",
        )
    event_id = key_hash = uuid.uuid4().hex
    if key_data is not None:
        key_hash = digest(typed.name, key_data)
        sql.insert("logeion_outbox_locks", "id", id=int(key_hash, 16) % LOCKS)
    size, now = len(data or b"") + len(key_data or b"") + len(packed), _now_ms()
    sql.insert(
        "logeion_outbox", event_id=event_id, topic=typed.name, key_hash=key_hash, event_key=key_data, event_value=data,
        headers=packed, size=size, saved_ms=now, deadline_ms=now + int(publish_within * 1000),
    )  # fmt: skip


class Event(NamedTuple):
    """A row of the outbox."""

    id: int
    event_id: str
    topic: str
    key_hash: str
    event_key: bytes | None
    event_value: bytes | None
    headers: bytes
    saved_ms: int
    deadline_ms: int
    error: str | None


@checks_arguments
def run_relay(
    client: Client, database: Any, *, until: Literal["end"] | None = None, stop: threading.Event | None = None
) -> None:
    """Publishes the saved events, each key's in the order of their commits, and deletes them from the outbox.

    ``database`` is Django's connection, SQLAlchemy's Engine, or a function that opens a DB-API connection. Of several
    relays one publishes, and another takes over when that one has been silent for 10 seconds.

    Runs until ``stop`` is set. With ``until="end"`` it returns once no event is ready. An error of the database or the
    cluster is logged and retried, and raised after a minute without success. Raises ConfigError.
    """
    if until not in (None, "end"):
        raise errors.ConfigError(f"until={until!r}: must be 'end' or None")
    relay = Relay(client, to_end=until == "end")
    with contextlib.closing(relay.progress):
        keep_running("the outbox's relay", database, "logeion_outbox", relay.steps, stop)


class Relay:
    """One relay of an outbox."""

    def __init__(self, client: Client, *, to_end: bool) -> None:
        self._client = client
        self._to_end = to_end
        # A restarted instance of ``logeion run`` has the same name, so it need not wait for its own lease.
        self._name = instance.name() or uuid.uuid4().hex
        self._limit = BATCH_EVENTS
        self._seen: tuple[object, float] = None, 0.0  # another relay's lease, and since when it is unchanged
        self.progress: instance.Progress = instance.Progress("outbox relay")

    def steps(self, sql: Sql) -> Generator[bool, None, None]:
        """Publishes on this connection. Each statement commits by itself, so a frozen relay holds no lock."""
        try:
            while not (self._to_end and not self._count_ready(sql)):
                if outbox_id := self._lease(sql):
                    yield from self._lead(sql, outbox_id)
                else:
                    time.sleep(POLL_S)
                    yield False
        finally:
            # The connection may be lost. That error must not replace the reason for the end; the lease expires anyway.
            with contextlib.suppress(Exception):
                sql.run("UPDATE logeion_outbox_relay SET relay = '' WHERE relay = ?", self._name)

    def _lease(self, sql: Sql) -> str | None:
        """Takes or renews the lease. Returns the outbox's id, or None while another relay has the lease."""
        self.progress.alive()
        select = "SELECT outbox_id, relay, heartbeat FROM logeion_outbox_relay"
        while not (rows := sql.run(select)):
            sql.insert("logeion_outbox_relay", "id", id=1, outbox_id=uuid.uuid4().hex, relay="", heartbeat=0)
        outbox_id, holder, heartbeat = rows[0]
        if self._seen[0] != rows[0]:
            self._seen = rows[0], clock.now()
        if holder not in ("", self._name) and clock.now() - self._seen[1] < LEASE_S:
            return None
        renew = "UPDATE logeion_outbox_relay SET relay = ?, heartbeat = heartbeat + 1 WHERE heartbeat = ?"
        sql.run(renew, self._name, heartbeat)
        return outbox_id if sql.run(select)[0][1] == self._name else None

    def _lead(self, sql: Sql, outbox_id: str) -> Iterator[bool]:
        """Publishes until the lease is lost."""
        shared = instance.SharedId(f"logeion-outbox.{outbox_id}")
        producer = self._client.producer(transactional_id=shared, max_block_ms=5_000, linger_ms=5)
        with contextlib.ExitStack() as stack:
            stack.callback(producer.close, 0)
            producer.init_transactions()
            renewed = clock.now()
            while True:
                if count := self._count_ready(sql):
                    self._publish_next(sql, producer, count)
                elif self._to_end:
                    return
                else:
                    time.sleep(POLL_S)
                yield count > 0
                if clock.now() - renewed > LEASE_S / 10:
                    renewed = clock.now()
                    if self._lease(sql) != outbox_id:
                        return

    def _count_ready(self, sql: Sql) -> int:
        """How many events the next batch may have."""
        now = _now_ms()
        sizes = [size for (size,) in sql.run(f"SELECT size {READY}", now, now, self._limit)]
        return sum(before < BATCH_BYTES for before in itertools.accumulate(sizes[:-1], initial=0)) if sizes else 0

    def _partitions(self, topic: str) -> int:
        try:
            return len(self._client.admin.topic(topic).partitions)
        except errors.UnknownTopicOrPartitionError:
            return 1  # the first record may create the topic

    def _publish_next(self, sql: Sql, producer: Producer, count: int) -> None:
        now = _now_ms()
        ready = [Event(*row) for row in sql.run(f"SELECT {', '.join(Event._fields)} {READY}", now, now, count)]
        # An event that has failed before, or is too old, goes alone.
        batch = (
            list(itertools.takewhile(lambda event: not event.error and now <= event.deadline_ms, ready)) or ready[:1]
        )
        if not batch:
            return
        first = batch[0]
        if now > first.deadline_ms:
            release = f"UPDATE logeion_outbox SET deadline_ms = {now + WEEK_S * 1000}, retry_ms = NULL"
            reason = "it is older than publish_within, so consumers would not recognise a repeat. Delete it if the "
            reason += f"database comes from a backup. Else publish all such events: {release} WHERE deadline_ms < {now}"
            _hold(sql, first, first.key_hash, reason)
            return
        # After a failure the batches grow from one event again, which finds the refused one.
        limit, self._limit = self._limit, 1
        try:
            keyless = {name: self._partitions(name) for name in {its.topic for its in batch if its.event_key is None}}
            with producer.transaction():
                for event in batch:
                    headers = msgspec.msgpack.decode(event.headers)
                    headers.append((HEADER, f"{event.event_id}:{event.deadline_ms}:{event.topic}".encode()))
                    value, key = (
                        None if part is None else bytes(part) for part in (event.event_value, event.event_key)
                    )
                    # A repeat must follow the first copy in its partition: consumers forget events by partition.
                    partition = int(event.event_id, 16) % keyless[event.topic] if key is None else None
                    producer.send(event.topic, value, key, headers=headers, partition=partition, timestamp_ms=now)
        except (errors.KafkaError, TransactionFailedError) as error:
            cause = error if isinstance(error, errors.KafkaError) else error.__cause__
            if not isinstance(cause, TOPIC_REFUSALS + EVENT_REFUSALS):
                raise
            if len(batch) == 1:
                _hold(sql, first, first.topic if isinstance(cause, TOPIC_REFUSALS) else first.key_hash, str(cause))
            return
        self._limit = min(2 * limit, BATCH_EVENTS)
        sql.delete("logeion_outbox", [event.event_id for event in batch])


def _hold(sql: Sql, event: Event, blocks: str, reason: str) -> None:
    """Leaves the event in the outbox, and keeps the later ones of its key or topic behind it."""
    now = _now_ms()
    wait_ms = min(max(now - event.saved_ms, 1000), RETRY_MAX_MS)
    hold = "UPDATE logeion_outbox SET error = ?, blocks = ?, retry_ms = ? WHERE event_id = ?"
    sql.run(hold, reason[:2000], blocks, now + wait_ms, event.event_id)
    log.error(
        "row %d of logeion_outbox cannot be published to %r. Later events of its %s wait. Next try in %d s: %s",
        event.id, event.topic, "topic" if blocks == event.topic else "key", wait_ms // 1000, reason,
    )  # fmt: skip
