"""Simple calls that prepare and check a broker in a test. They work with Logeion and any other Kafka."""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from collections.abc import Callable, Coroutine, Iterable, Mapping
from functools import partial
from typing import Any, Literal, NamedTuple

from logeion.client import clock
from logeion.client.admin.admin import Admin, Configs
from logeion.client.admin.groups import GroupInfo, Groups
from logeion.client.arguments import with_argument_checks
from logeion.client.blocking.background import get_background_loop
from logeion.client.codecs.difference import find_difference
from logeion.client.consumer.consumer import Consumer
from logeion.client.consumer.open_transactions import describe_transaction, name_owners
from logeion.client.consumer.resets import LATEST
from logeion.client.consumer.scan import Scan
from logeion.client.forks import register_for_fork
from logeion.client.net.cluster import Cluster
from logeion.client.positions import Start, TopicPartition
from logeion.client.producer.producer import Producer, RecordMetadata
from logeion.client.producer.record_bytes import validate_headers
from logeion.client.registry.readers import Readers, SchemaNeededError
from logeion.client.security import PLAINTEXT
from logeion.client.topics import Topic, TopicName, topic_name_of
from logeion.wire.errors import ConfigError, KafkaError, LogeionError, UnknownTopicOrPartitionError
from logeion.wording import format_count

# Faults do not apply to the requests of this client.
CLIENT_ID = "logeion-testing"
CALL_S = 30.0
# A read may first wait ``CALL_S`` for a transaction.
READ_S = 2 * CALL_S
POLL_S = 0.01
# How long an exact count must hold: a double often follows its original closely.
QUIET_S = 0.5

Isolation = Literal["read_committed", "read_uncommitted"]


class Read(NamedTuple):
    """A record as it is stored in the topic."""

    partition: int
    """The partition's number, from 0."""
    offset: int
    """The record's position in its partition."""
    key: bytes | None
    """The record's key; None if it has none."""
    value: bytes | None
    """The record's value; None for a tombstone."""
    headers: list[tuple[str, bytes | None]]
    """The headers as (name, value), in order. Names may repeat."""
    timestamp_ms: int
    """The record's timestamp, in milliseconds since 1970."""


@with_argument_checks
class Kafka:
    """Simple calls to the Kafka at ``bootstrap``. Other clients can use it at the same time.

    Text is encoded as UTF-8 where bytes are expected. Each call raises the KafkaError that the broker answers, or a
    ClientError if it reaches no broker. ``close`` closes the connections.
    """

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        """The address for clients, as ``host:port,…``."""
        self._security = PLAINTEXT
        self._cluster: Cluster | None = None
        self._producer: Producer | None = None
        self._topics: list[str] = []
        register_for_fork(self)

    def forked(self) -> None:
        """Internal: a forked child opens its own connections."""
        self._cluster = self._producer = None
        register_for_fork(self)  # the child may fork too

    # Topics

    def topic(
        self,
        partitions: int = 1,
        *,
        configs: Configs | None = None,
        name: TopicName = "",
        replication_factor: int = -1,
    ) -> str:
        """Creates a topic, ready to use, and returns its name: ``name``, or a unique one."""
        name = topic_name_of(name) or f"test-{uuid.uuid4().hex[:12]}"

        async def create_new_topic(cluster: Cluster) -> str:
            await Admin(cluster).create_topic(
                name, partitions=partitions, replication_factor=replication_factor, configs=configs
            )
            return name

        made = self._run_with_cluster(create_new_topic)
        self._topics.append(made)
        return made

    def delete_topics(self, names: Iterable[TopicName]) -> None:
        """Deletes these topics. A topic that does not exist is no error."""

        async def delete_if_exists(admin: Admin, name: str) -> None:
            try:
                await admin.delete_topic(name)
            except UnknownTopicOrPartitionError:
                pass

        async def delete_wanted_topics(cluster: Cluster) -> None:
            await asyncio.gather(*(delete_if_exists(Admin(cluster), name) for name in wanted))

        wanted = list(map(topic_name_of, names))
        self._run_with_cluster(delete_wanted_topics)
        self._topics = [name for name in self._topics if name not in wanted]

    # Records

    def produce(
        self,
        topic: str | Topic[Any, Any],
        value: Any = None,
        key: Any = None,
        *,
        headers: Mapping[str, bytes | str | None] | Iterable[Any] = (),
        partition: int | None = None,
    ) -> RecordMetadata:
        """Publishes one record and waits until it is acknowledged: topic, partition, offset, timestamp_ms."""
        types = topic.types if isinstance(topic, Topic) else (bytes, bytes)
        key, value = _encode_if_bytes_expected(types[0], key), _encode_if_bytes_expected(types[1], value)

        async def produce_record(cluster: Cluster) -> RecordMetadata:
            if isinstance(topic, Topic) and not cluster.metadata.brokers:
                await cluster.start()  # the brokers name their registry
            if self._producer is None:
                self._producer = await Producer(cluster, linger_ms=0).__aenter__()
            either: Any = topic  # each overload of ``send`` takes one of the two types
            return await self._producer.send(either, value, key, headers=validate_headers(headers), partition=partition)

        return self._run_with_cluster(produce_record)

    def records(self, topic: str | Topic[Any, Any], *, isolation_level: Isolation = "read_committed") -> list[Read]:
        """The committed records that the topic has now, sorted by partition and offset.

        Waits for open transactions, and raises DeadlineError if one stays open for 30 seconds. "read_uncommitted" does
        not wait, and includes open and aborted transactions. Raises UnknownTopicOrPartitionError.
        """
        return self._run_with_cluster(
            lambda cluster: _read_records(cluster, topic, Start("start"), isolation_level), READ_S
        )

    def tail(
        self, topic: str | Topic[Any, Any], count: int, *, isolation_level: Isolation = "read_committed"
    ) -> list[Read]:
        """The last ``count`` of the ``records`` of each partition."""
        start = Start("last", count)
        return self._run_with_cluster(lambda cluster: _read_records(cluster, topic, start, isolation_level), READ_S)

    def assert_produced(
        self,
        topic: str | Topic[Any, Any],
        count: int = 1,
        *,
        value: object = None,
        key: object = None,
        exactly: int | None = None,
        timeout_s: float = 5.0,
    ) -> list[Read]:
        """Waits for at least ``count`` committed records with this value and key (None: any), and returns them.

        ``exactly`` also fails if there are more, and ``count=0`` means ``exactly=0``. Within ``timeout_s``, an exact
        count must hold for half a second, and waits for open transactions to end. It fails if one stays open in front
        of records that may be committed.

        With a ``Topic``, value and key are objects of its types; the returned records still hold bytes.
        Raises AssertionError, which shows what was wanted and the topic's records.
        """
        if exactly is not None and (exactly < 0 or count not in (1, exactly)):
            raise ConfigError(f"exactly={exactly}: give a number from 0 on, and leave out count")
        is_exact, number = exactly is not None or count == 0, count if exactly is None else exactly
        typed: Topic[Any, Any] = topic if isinstance(topic, Topic) else Topic(topic)
        wanted = {
            part: _encode_if_bytes_expected(kind, given)
            for part, given, kind in (("key", key, typed.types[0]), ("value", value, typed.types[1]))
            if given is not None
        }

        async def poll_matching_records(cluster: Cluster, readers: Readers) -> list[Read]:
            """The matching records, as soon as their number decides, or at the timeout."""
            deadline = quiet_at = clock.now() + timeout_s
            first_ends: dict[TopicPartition, int] | None = None
            while True:
                began = clock.now()
                try:
                    ends, stable = await _fetch_ends(cluster, typed.name)
                    seen = await _read_records(cluster, typed.name, Start("start"), "read_committed", stable)
                except UnknownTopicOrPartitionError:
                    ends, stable, seen = {}, {}, []  # the program under test may be about to create it
                first_ends = ends if first_ends is None else first_ends
                # A commit returns before its markers are written. Until then, its transaction counts as open.
                is_open = any(stable[tp] < end for tp, end in ends.items())
                found = [record for record in seen if await _record_matches(readers, typed, record, wanted)]
                if is_exact and len(found) == number and began >= deadline:
                    await _assert_nothing_is_hidden(cluster, stable, first_ends)
                if len(found) > number or began >= deadline:
                    return found
                if len(found) == number:
                    if not is_exact or (began >= quiet_at and not is_open):
                        return found
                    quiet_at = min(quiet_at, clock.now() + QUIET_S)
                await clock.sleep(QUIET_S / 5 if len(found) == number else POLL_S)

        async def assert_record_count(cluster: Cluster) -> list[Read]:
            with contextlib.closing(Readers(cluster)) as readers:
                found = await poll_matching_records(cluster, readers)
            if len(found) == number or (len(found) > number and not is_exact):
                return found
            such = " and".join(f" with {part} {given!r:.500}" for part, given in wanted.items())
            raise AssertionError(
                f"{f'waited {timeout_s:g} s for' if len(found) < number else 'wanted'} "
                f"{'exactly' if is_exact else 'at least'} {format_count(number, 'record')}{such} "
                f"in {typed.name!r}, but found {len(found)}.\n{await _format_topic_contents(cluster, typed.name)}"
            )

        return self._run_with_cluster(assert_record_count, timeout_s + CALL_S)

    # Groups

    def wait_for_group(self, group: str, members: int = 1, *, timeout_s: float = 10.0) -> GroupInfo:
        """Waits until the group is stable and has this many members, all with their assignment.

        After ``timeout_s`` raises AssertionError, which shows the group.
        """

        async def wait_for_stable_group(cluster: Cluster) -> GroupInfo:
            seen: GroupInfo | str = "no such group"

            async def group_if_stable() -> GroupInfo | None:
                nonlocal seen
                try:
                    seen = await Groups(cluster).group(group)
                except KafkaError as error:
                    seen = str(error)
                    return None
                return seen if seen.state == "Stable" and len(seen.members) == members else None

            return await _poll_until(
                group_if_stable, timeout_s, lambda: f"group {group!r} with {members} members; the group is: {seen}"
            )

        return self._run_with_cluster(wait_for_stable_group, timeout_s + CALL_S)

    def offset(self, group: str, topic: TopicName, partition: int = 0) -> int | None:
        """The group's committed offset, which is that of the next record to read. None if there is none."""

        async def fetch_committed_offset(cluster: Cluster) -> int | None:
            return (await Groups(cluster).group_offsets(group)).get(TopicPartition(topic_name_of(topic), partition))

        return self._run_with_cluster(fetch_committed_offset)

    def close(self) -> None:
        """Closes the connections. The broker keeps running."""
        if self._cluster is not None:
            get_background_loop().run_and_wait(self._close(), 10.0)

    # For the reports of failures

    def dump(self, count: int) -> str:
        """The last records of the topics that ``topic`` created, or of the broker's topics if it created none."""
        lines = []
        try:
            for name in (self._topics or self._run_with_cluster(list_non_internal_topics, 5.0))[:10]:
                lines.append(f"{name}:")
                read = partial(_read_records, topic=name, start=Start("last", count), isolation="read_uncommitted")
                stored = self._run_with_cluster(read, 5.0)
                lines += [f"  {_format_record(record)}" for record in stored] or ["  (no records)"]
        except (LogeionError, OSError, TimeoutError) as error:
            lines.append(f"(the records are not available: {error})")
        return "\n".join(lines)

    def _run_with_cluster[T](self, work: Callable[[Cluster], Coroutine[Any, Any, T]], timeout_s: float = CALL_S) -> T:
        async def connect_and_run() -> T:
            if self._cluster is None:
                self._cluster = Cluster(self.bootstrap, client_id=CLIENT_ID, deadline_s=CALL_S, security=self._security)
            return await work(self._cluster)

        return get_background_loop().run_and_wait(connect_and_run(), timeout_s)

    async def _close(self) -> None:
        producer, self._producer = self._producer, None
        cluster, self._cluster = self._cluster, None
        if producer is not None:
            await producer.close(flush=False)
        if cluster is not None:
            await cluster.close()


async def _read_records(
    cluster: Cluster,
    topic: str | Topic[Any, Any],
    start: Start,
    isolation: str,
    ends: dict[TopicPartition, int] | None = None,
) -> list[Read]:
    """The records up to ``ends``, or else to the topic's end."""
    topic = topic_name_of(topic)
    await cluster.topic(topic, fresh=True)
    found = []
    async with Consumer(cluster, fetch_max_wait_ms=50, isolation_level=isolation) as consumer:
        consumer.ends = ends
        await consumer.assign(topic, start, to_end=True)
        async for (_, partition), r in consumer:
            found.append(Read(partition, r.offset, r.key, r.value, r.headers, r.timestamp))
    return sorted(found, key=lambda record: record[:2])


async def _fetch_ends(cluster: Cluster, topic: str) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """The high watermarks, and the last stable offsets."""
    partitions = [TopicPartition(topic, row.index) for row in (await cluster.topic(topic, fresh=True)).partitions]
    async with Consumer(cluster, isolation_level="read_committed") as consumer:
        ends = await consumer.offsets_at(partitions, LATEST, uncommitted=True)
        return ends, await consumer.offsets_at(partitions, LATEST)


async def _assert_nothing_is_hidden(
    cluster: Cluster, stable: dict[TopicPartition, int], ends: dict[TopicPartition, int]
) -> None:
    """Raises AssertionError unless all batches between these offsets belong to transactions that are still open."""
    for tp, at in stable.items():
        scan = Scan(cluster, tp, (await cluster.topic(tp.topic)).topic_id, committed=False)
        async for header, _, _ in scan.iter_batches(at, ends.get(tp, 0)):
            if header.is_control or not header.is_transactional:
                raise AssertionError(f"the records cannot be counted: {await _describe_open(cluster, {tp: at})}")


async def _describe_open(cluster: Cluster, offsets: dict[TopicPartition, int]) -> str:
    owners = await name_owners(cluster, offsets)
    return "; ".join(describe_transaction(tp, at, owners.get(tp, "")) for tp, at in sorted(offsets.items()))


async def _format_topic_contents(cluster: Cluster, topic: str) -> str:
    """What a failed assertion says about the topic."""
    try:
        ends, stable = await _fetch_ends(cluster, topic)
        stored = await _read_records(cluster, topic, Start("start"), "read_uncommitted")
        committed = await _read_records(cluster, topic, Start("start"), "read_committed", stable)
    except UnknownTopicOrPartitionError:
        return "The topic does not exist."
    places = {record[:2] for record in committed}
    hidden = [record for record in stored if record[:2] not in places]
    more = f"\nAborted, or in or behind an open transaction: {_format_records(hidden)}" if hidden else ""
    if still := {tp: at for tp, at in stable.items() if at < ends[tp]}:
        more += f"\n{await _describe_open(cluster, still)}"
    return f"Committed records: {_format_records(committed)}{more}"


async def _record_matches(readers: Readers, topic: Topic[Any, Any], record: Read, wanted: dict[str, object]) -> bool:
    """Whether the record's "key" and "value" decode as those that are wanted."""
    for part, given in wanted.items():
        if (data := getattr(record, part)) is None:
            return False
        try:
            if part in topic.schemas:
                found = readers.key_or_value_decoder(part, topic.schemas[part])(data, record.headers)
            else:
                found = topic.decode_key(data) if part == "key" else topic.decode_value(data)
        except SchemaNeededError as needed:
            await readers.fetch_schema(needed)
            return await _record_matches(readers, topic, record, wanted)
        except ValueError:
            return False
        if find_difference(given, found, []) is not None:
            return False
    return True


async def list_non_internal_topics(cluster: Cluster) -> list[str]:
    return [info.name for info in await Admin(cluster).topics() if not info.name.startswith("__")]


async def _poll_until[T](
    attempt: Callable[[], Coroutine[Any, Any, T | None]], timeout_s: float, wanted: Callable[[], str]
) -> T:
    deadline = clock.now() + timeout_s
    while True:
        found = await attempt()
        if found is not None:
            return found
        if clock.now() > deadline:
            raise AssertionError(f"waited {timeout_s:g} s for {wanted()}")
        await clock.sleep(POLL_S)


def _encode_if_bytes_expected(kind: Any, given: object) -> object:
    return given.encode() if kind is bytes and isinstance(given, str) else given


def _format_records(records: list[Read]) -> str:
    lines = [f"\n  {_format_record(record)}" for record in records[-20:]]
    return f"{len(records)}" + ("" if len(records) <= 20 else ", the last of them") + "".join(lines)


def _format_record(record: Read) -> str:
    shown = repr(record.value)
    if len(shown) > 200:
        shown = f"{shown[:200]}… ({len(record.value or b'')} bytes)"
    headers = f" {record.headers}" if record.headers else ""
    return f"[{record.partition}] @ {record.offset} {record.key!r}: {shown}{headers}"
