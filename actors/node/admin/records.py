"""Publishes a record, or a copy of one that exists."""

from __future__ import annotations

from collections.abc import AsyncIterator

from logeion.client.admin.places import Place, find_place
from logeion.client.consumer.scan import Scan
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.producer.producer import Producer
from logeion.console.routes import Call, HttpError
from logeion.console.search import BATCH_BYTES_MAX, unpack
from logeion.wire.records import Record

from ...gateway.core.rights import READ, TOPIC, WRITE
from ..monitor.queries import Number
from .kafka import WITHIN_S, Body, Kafka, Name, Partition
from .offsets import partitions_of


class NewRecord(Body, frozen=True, kw_only=True):
    """A record as text. Exact bytes in base64 count before the text. A null value is a tombstone."""

    topic: Name
    partition: Partition | None = None
    key: str | None = None
    value: str | None = None
    key_base64: bytes | None = None
    value_base64: bytes | None = None
    headers: list[tuple[str, str | None]] = []


class OldRecord(Body, frozen=True, kw_only=True):
    """The place of a record, and the topic of its copy; by default its own."""

    topic: Name
    partition: Partition
    offset: Number
    to_topic: Name | None = None


async def read(
    cluster: Cluster, where: TopicPartition, start: int, end: int, *, committed: bool = False
) -> AsyncIterator[list[Record]]:
    """The records between these offsets, as a consumer gets them, batch by batch."""
    scan = Scan(cluster, where, (await cluster.topic(where.topic)).topic_id, committed=committed)
    async for header, batch, shown in scan.batches(start, end):
        yield [record for record in unpack(batch, header) if start <= record.offset < end] if shown else []


async def _send(cluster: Cluster, topic: str, partition: int | None, record: Record) -> object:
    # This also keeps the producer from creating the topic.
    await partitions_of(cluster, topic, partition)
    within_ms, most = int(WITHIN_S * 1000), 2 * BATCH_BYTES_MAX
    async with Producer(
        cluster,
        linger_ms=0,
        max_request_size=most,
        buffer_memory=most,
        delivery_timeout_ms=within_ms,
        request_timeout_ms=within_ms,
    ) as producer:
        sent = await producer.send(topic, record.value, record.key, headers=record.headers, partition=partition)
    return {"topic": topic, "partition": sent.partition, "offset": sent.offset}


def _bytes(text: str | None, exact: bytes | None = None) -> bytes | None:
    return exact if exact is not None or text is None else text.encode()


async def publish(kafka: Kafka, call: Call) -> object:
    """``/api/record/publish``."""
    asked = call.body(NewRecord)
    topic, partition = asked.topic, asked.partition
    kafka.users.need(call, WRITE, TOPIC, topic)
    headers = [(name, _bytes(value)) for name, value in asked.headers]
    record = Record(0, 0, _bytes(asked.key, asked.key_base64), _bytes(asked.value, asked.value_base64), headers)
    text = f"published a record in topic {topic!r}"
    return await kafka.change(
        call, lambda cluster: _send(cluster, topic, partition, record), "record_published", text, topic=topic
    )


async def resend(kafka: Kafka, call: Call) -> object:
    """``/api/record/resend``. The copy gets a new timestamp, because retention might delete it at once otherwise."""
    asked = call.body(OldRecord)
    topic, offset = asked.to_topic or asked.topic, asked.offset
    kafka.users.need(call, READ, TOPIC, asked.topic)
    kafka.users.need(call, WRITE, TOPIC, topic)
    source = f"{asked.topic}-{asked.partition}"

    async def find(cluster: Cluster) -> Record:
        partitions = await partitions_of(cluster, asked.topic, asked.partition)
        for where, log in (await find_place(cluster, partitions, Place())).items():
            batches = read(cluster, where, max(offset, log.start), min(offset + 1, log.end))
            for record in [record async for records in batches for record in records]:
                return record
        raise HttpError(404, f"{source} has no record at offset {offset}")

    record, partition = await kafka.read(call, find), asked.partition if topic == asked.topic else None
    text = f"sent offset {offset} of {source} again, to topic {topic!r}"
    return await kafka.change(
        call,
        lambda cluster: _send(cluster, topic, partition, record),
        "record_resent",
        text,
        topic=topic,
        source=asked.topic,
    )
