"""Chooses the outbox's next events, and publishes them. See docs/design/databases.md#topics-in-trouble.

Healthy topics share one batch. A topic in trouble gets batches of its own, one after each shared batch.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from logeion.wire import errors

from .. import clock
from ..blocking.client import Client
from ..blocking.producer import Producer
from ..errors import RegistryError, RegistryUnavailableError, TransactionFailedError
from ..net.metadata import TopicInfo
from ..partitioner import by_murmur2
from .envelope import Headers, unpack_envelope
from .failures import EVENT_REFUSALS
from .outbox import HEADER, WEEK_S, now_ms
from .schema_ids import SavedTopic, SchemaIds
from .sql import Sql, log, placeholders

BATCH_EVENTS, BATCH_BYTES = 2000, 8 * 1024 * 1024
POLL_S, CHECK_S, RETRY_MAX_MS = 0.1, 1.0, 600_000
GRACE_S = 5.0  # for a topic's creation, or the election of a leader
TOPIC_REFUSALS = (errors.UnknownTopicOrPartitionError, errors.TopicAuthorizationFailedError, errors.InvalidTopicError)
BLOCKED = "(SELECT blocks FROM logeion_outbox WHERE retry_ms > ?)"
KEY_IS_FREE = f"(retry_ms IS NULL OR retry_ms <= ?) AND key_hash NOT IN {BLOCKED}"


class Event(NamedTuple):
    """A row of the outbox, without its bytes."""

    id: int
    event_id: str
    topic: str
    key_hash: str
    size: int
    saved_ms: int
    deadline_ms: int
    retry_ms: int | None


# An event's key, value and headers, as they are sent.
Content = tuple[bytes | None, bytes | None, Headers]


@dataclass
class Trouble:
    """The state of a topic that is left out of the shared batch."""

    limit: int = BATCH_EVENTS
    due: float = 0.0
    has_retried: bool = False  # whether its last batch was a held event
    error: errors.LogeionError | None = None  # why it takes no events now
    since: float = 0.0
    logged: float = 0.0


def has_ready_events(sql: Sql) -> bool:
    """Whether any event is not held back."""
    select = f"SELECT 1 FROM logeion_outbox WHERE {KEY_IS_FREE} AND topic NOT IN {BLOCKED} LIMIT 1"
    return bool(sql.execute(select, *[now_ms()] * 3))


def _blocked_column(refusal: BaseException) -> str | None:
    """The column whose value the later events share that must wait behind a refused one. None: try again at once."""
    is_denied = isinstance(refusal, RegistryError) and refusal.status in (401, 403)
    if is_denied or isinstance(refusal, (*TOPIC_REFUSALS, errors.ConfigError)):
        return "topic"
    return "key_hash" if isinstance(refusal, (*EVENT_REFUSALS, RegistryError)) else None


class Publisher:
    """Publishes with a producer that has fenced the other relays. It changes ``troubles``, which outlives it."""

    def __init__(
        self, client: Client, sql: Sql, producer: Producer, schema_ids: SchemaIds, troubles: dict[str, Trouble]
    ) -> None:
        self._client, self._sql, self._producer, self._troubles = client, sql, producer, troubles
        self._schema_ids = schema_ids

    def publish_next_batches(self) -> bool:
        """Publishes the shared batch, and a batch of one topic in trouble. Returns whether there was any work."""
        has_worked, began = self._publish_healthy_topics(), clock.now()
        for topic, trouble in sorted(self._troubles.items(), key=lambda entry: entry[1].due):
            if trouble.due > began or clock.now() > began + POLL_S:
                break
            if self._publish_failing_topic(topic, trouble):
                return True
        return has_worked

    def _select_events(self, limit: int, where: str, *values: object) -> list[Event]:
        select = f"SELECT {', '.join(Event._fields)} FROM logeion_outbox WHERE {where} ORDER BY id LIMIT ?"
        events = [Event(*row) for row in self._sql.execute(select, *values, limit)]
        sizes = itertools.accumulate((event.size for event in events), initial=0)
        return [event for event, before in zip(events, sizes, strict=False) if before < BATCH_BYTES]

    def _publish_healthy_topics(self) -> bool:
        left_out, now = ["", *self._troubles], now_ms()
        events = self._select_events(BATCH_EVENTS, f"topic NOT IN ({placeholders(left_out)})", *left_out)
        if not events:
            return False
        # A held event has a lower id than those that wait for it, so none of them is selected without it.
        topics, unavailable = self._check_topic_availability({event.topic for event in events})
        for event in events:
            if event.retry_ms is not None or now > event.deadline_ms or event.topic in unavailable:
                self._troubles[event.topic] = Trouble()
        batch = [event for event in events if event.topic not in self._troubles]
        is_published = False
        try:
            is_published = not batch or self._publish_and_delete_events(batch, topics, now) is None
        finally:
            if not is_published:  # also after an exception, such as a timeout: the same batch could fail for ever
                self._troubles.update({event.topic: Trouble() for event in batch})
        return True

    def _publish_failing_topic(self, topic: str, trouble: Trouble) -> bool:
        now, began = now_ms(), clock.now()
        holds = "SELECT COUNT(*), MAX(CASE WHEN blocks = topic THEN retry_ms END) FROM logeion_outbox"
        [(held, topic_retry_ms)] = self._sql.execute(f"{holds} WHERE retry_ms > 0 AND topic = ?", topic)
        events, ready = [], f"topic = ? AND {KEY_IS_FREE}"
        if trouble.has_retried and topic_retry_ms is None:  # retries alternate with the other keys' events
            events = self._select_events(trouble.limit, ready, topic, 0, 0)
        if not events and (topic_retry_ms or 0) <= now:
            events = self._select_events(trouble.limit, ready, topic, now, now)
        # Many held rows make these statements slow. They get a fifth of the relay's time.
        trouble.due = clock.now() + 4 * (clock.now() - began)
        trouble.has_retried = bool(events) and events[0].retry_ms is not None
        if not events:
            trouble.error = None
            if not held:
                del self._troubles[topic]
            return False
        first = events[0]
        if now > first.deadline_ms:
            self._hold_back_expired(events, now)
            trouble.limit = BATCH_EVENTS
            return True
        topics, unavailable = self._check_topic_availability([topic])
        if unavailable:
            self._postpone_topic(first, trouble, unavailable[topic])
            return False
        earlier_error, trouble.error = trouble.error, None
        # An event that has failed before goes alone.
        batch = list(itertools.takewhile(lambda its: its.retry_ms is None and now <= its.deadline_ms, events)) or [
            first
        ]
        # After a failure the batches grow from one event again, which finds the refused one.
        limit, trouble.limit = trouble.limit, 1
        if (refusal := self._publish_and_delete_events(batch, topics, now)) is None:
            trouble.limit = min(2 * limit, BATCH_EVENTS)
            if not held and limit == BATCH_EVENTS:
                del self._troubles[topic]
        elif isinstance(refusal, RegistryUnavailableError):
            trouble.error = earlier_error
            self._postpone_topic(first, trouble, refusal)
            return False
        elif len(batch) == 1 and (column := _blocked_column(refusal)):
            self._hold_back_events(batch, column, str(refusal))
        return True

    def _postpone_topic(self, first: Event, trouble: Trouble, error: errors.LogeionError) -> None:
        now = clock.now()
        if trouble.error is None:
            trouble.since = trouble.logged = now
        trouble.error, lasts_s = error, now - trouble.since
        trouble.due = now + min(lasts_s, CHECK_S)
        may_appear = isinstance(error, errors.UnknownTopicOrPartitionError) and lasts_s < GRACE_S
        if isinstance(error, TOPIC_REFUSALS) and not may_appear:
            trouble.error = None
            self._hold_back_events([first], "topic", str(error))
        elif now - trouble.logged > max(GRACE_S, lasts_s / 2):
            trouble.logged = now
            log.warning("the outbox's events for %r have waited for %d s: %s", first.topic, lasts_s, error)

    def _check_topic_availability(
        self, names: Collection[str]
    ) -> tuple[dict[str, TopicInfo], dict[str, errors.KafkaError]]:
        """The topics that take events now, and the errors of the others. The producer's metadata can be minutes old."""
        cluster, topics, unavailable = self._client.cluster, {}, {}
        self._producer.background.run_and_wait(cluster.refresh(names, auto_create=True))
        for name in names:
            try:
                topic = cluster.metadata.topic(name)
                for partition in range(len(topic.partitions) or 1):
                    cluster.metadata.leader_id(name, partition)
                self._check_min_insync_replicas(topic)
                topics[name] = topic
            except errors.KafkaError as error:
                unavailable[name] = error
        return topics, unavailable

    def _check_min_insync_replicas(self, topic: TopicInfo) -> None:
        if counts := [len(its.in_sync) for its in topic.partitions if len(its.in_sync) < len(its.replicas)]:
            with contextlib.suppress(errors.TopicAuthorizationFailedError):
                for config in self._client.admin.topic_configs(topic.name):
                    if config.name == "min.insync.replicas" and min(counts) < int(config.value or 1):
                        raise errors.NotEnoughReplicasError(f"a partition of {topic.name!r} is below {config.name}")

    def _publish_and_delete_events(
        self, batch: Sequence[Event], topics: dict[str, TopicInfo], now: int
    ) -> BaseException | None:
        """Publishes and deletes all events, or returns the reason why one of them or its topic is refused."""
        ids = [event.event_id for event in batch]
        # The rows are neighbours in the index of ``id``, and lie all over that of ``event_id``.
        within = f"id BETWEEN {batch[0].id} AND {batch[-1].id}"
        select = f"SELECT event_id, event_key, event_value, headers FROM logeion_outbox WHERE {within} AND"
        rows = {row[0]: row for row in self._sql.execute_for_event_ids(select, ids)}
        present = [event for event in batch if event.event_id in rows]  # an operator or another relay may delete one
        try:
            # In the order of the events, so that an older schema is registered before a newer one.
            contents = [self._build_content(event.topic, rows[event.event_id]) for event in present]
        except (errors.InvalidRecordError, errors.ConfigError, RegistryError) as error:
            return error
        try:
            with self._producer.transaction():
                for event, content in zip(present, contents, strict=True):
                    self._send_event(event, content, len(topics[event.topic].partitions), now)
                self._flush({event.topic: topics[event.topic].topic_id for event in batch})
        except (errors.KafkaError, TransactionFailedError) as error:
            cause = error if isinstance(error, errors.KafkaError) else error.__cause__
            if not isinstance(cause, (*TOPIC_REFUSALS, *EVENT_REFUSALS, errors.UnknownTopicIdError)):
                raise
            return cause
        self._sql.delete_by_event_ids("logeion_outbox", ids, within)
        return None

    def _build_content(self, topic: str, row: tuple[Any, ...]) -> Content:
        _, key, value, packed = row
        key, value = None if key is None else bytes(key), None if value is None else bytes(value)
        headers, schemas = unpack_envelope(bytes(packed))
        if schemas:
            value, key = self._schema_ids.prefix(SavedTopic(topic, schemas), value, key)
        return key, value, headers

    def _send_event(self, event: Event, content: Content, partitions: int, now: int) -> None:
        key, value, headers = content
        headers.append((HEADER, f"{event.event_id}:{event.deadline_ms}:{event.topic}".encode()))
        # A repeat must follow the first copy in its partition: consumers forget events by partition.
        partition = int(event.event_id, 16) % partitions if key is None else by_murmur2(key, partitions)
        self._producer.send(event.topic, value, key, headers=headers, partition=partition, timestamp_ms=now)

    def _flush(self, topic_ids: dict[str, str]) -> None:
        """Waits for the acknowledgements, up to the delivery timeout. Raises if a topic is deleted meanwhile."""
        cluster = self._client.cluster
        while True:
            with contextlib.suppress(TimeoutError):
                return self._producer.flush(CHECK_S)
            # The producer refreshes the metadata when a broker refuses a batch.
            for name, topic_id in topic_ids.items():
                if not cluster.metadata.topic_still_has_id(name, topic_id):
                    raise errors.UnknownTopicIdError(f"topic {name!r} was deleted")

    def _hold_back_expired(self, events: Sequence[Event], now: int) -> None:
        release = f"UPDATE logeion_outbox SET deadline_ms = {now + WEEK_S * 1000}, retry_ms = NULL"
        reason = "it is older than publish_within, so consumers would not recognise a repeat. Delete it if the "
        reason += f"database comes from a backup. Else publish all such events: {release} WHERE deadline_ms < {now}"
        firsts = {event.key_hash: event for event in reversed(events)}
        self._hold_back_events(
            sorted(event for event in firsts.values() if now > event.deadline_ms), "key_hash", reason
        )

    def _hold_back_events(self, events: Sequence[Event], column: str, reason: str) -> None:
        """Leaves the events in the outbox, and keeps the later ones with the same value in ``column`` behind them."""
        now, first, ids = now_ms(), events[0], [event.event_id for event in events]
        wait_ms = min(max(now - first.saved_ms, 1000), RETRY_MAX_MS)
        hold = (
            f"UPDATE {self._sql.table_with_event_id_hint('logeion_outbox')} "
            f"SET error = ?, blocks = {column}, retry_ms = ?"
        )
        self._sql.execute_for_event_ids(f"{hold} WHERE", ids, reason[:2000], now + wait_ms)
        log.error(
            "row %d of logeion_outbox%s cannot be published to %r. Later events of its %s wait. Next try in %d s: %s",
            first.id, f", like {len(ids) - 1} more," if ids[1:] else "", first.topic, column.removesuffix("_hash"),
            wait_ms // 1000, reason,
        )  # fmt: skip
