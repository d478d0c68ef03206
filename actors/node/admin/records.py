"""Publishes a record, or a copy of one that exists."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Literal

from logeion.client.admin.places import Place, resolve_target_offsets
from logeion.client.consumer.scan import Scan
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.producer.producer import Producer
from logeion.console.routes import Call, HttpError
from logeion.console.search import BATCH_BYTES_MAX, decode_batch
from logeion.wire.records import Record

from ... import messages as m
from ...runtime.cluster.permissions import READ, TOPIC, WRITE
from ..monitor.routes.queries import Number
from .kafka import WITHIN_S, Body, Kafka, Name, Partition
from .offsets import resolve_topic_partitions


class NewRecord(Body, frozen=True, kw_only=True):
    """A record as text. Exact bytes in base64 count before the text. A null value is a tombstone.

    Unless it is ``raw``, a text is JSON for the latest schema of ``TOPIC-key`` or ``TOPIC-value``, if that exists.
    ``subject`` names another subject for the value, and ``message`` its Protobuf message. Without a ``partition``, the
    ``partitioner`` chooses one by the key.
    """

    topic: Name
    partition: Partition | None = None
    partitioner: Literal["murmur2", "crc32"] = "murmur2"
    key: str | None = None
    value: str | None = None
    key_base64: bytes | None = None
    value_base64: bytes | None = None
    headers: list[tuple[str, str | None]] = []
    raw: bool = False
    subject: Name | None = None
    message: Name | None = None


class OldRecord(Body, frozen=True, kw_only=True):
    """The place of a record, and the topic of its copy; by default its own."""

    topic: Name
    partition: Partition
    offset: Number
    to_topic: Name | None = None


async def read_records(
    cluster: Cluster, where: TopicPartition, start: int, end: int, *, committed: bool = False
) -> AsyncIterator[list[Record]]:
    """The records between these offsets, as a consumer gets them, batch by batch."""
    scan = Scan(cluster, where, (await cluster.topic(where.topic)).topic_id, committed=committed)
    async for header, batch, shown in scan.iter_batches(start, end):
        yield [record for record in decode_batch(batch, header) if start <= record.offset < end] if shown else []


async def _produce_record(
    cluster: Cluster, topic: str, partition: int | None, record: Record, partitioner: str = "murmur2"
) -> object:
    # This also keeps the producer from creating the topic.
    await resolve_topic_partitions(cluster, topic, partition)
    within_ms, most = int(WITHIN_S * 1000), 2 * BATCH_BYTES_MAX
    async with Producer(
        cluster,
        partitioner=partitioner,
        linger_ms=0,
        max_request_size=most,
        buffer_memory=most,
        delivery_timeout_ms=within_ms,
        request_timeout_ms=within_ms,
    ) as producer:
        sent = await producer.send(topic, record.value, record.key, headers=record.headers, partition=partition)
    return {"topic": topic, "partition": sent.partition, "offset": sent.offset}


def _to_bytes(text: str | None, exact: bytes | None = None) -> bytes | None:
    return exact if exact is not None or text is None else text.encode()


async def _encode_key_or_value(kafka: Kafka, call: Call, asked: NewRecord, part: str) -> bytes | None:
    """The bytes of the "key" or of the "value". Raises ``HttpError``."""
    text, exact = (asked.key, asked.key_base64) if part == "key" else (asked.value, asked.value_base64)
    subject, message = (None, None) if part == "key" else (asked.subject, asked.message)
    # A header that names the schema says that the part is a bare payload.
    if asked.raw or exact is not None or f"__{part}_schema_id" in dict(asked.headers):
        if subject or message:
            raise HttpError(400, "a subject or a message does not go with raw, base64 or a header that names a schema")
        return _to_bytes(text, exact)
    if text is None:
        return None
    question = m.EncodePart(subject=subject or f"{asked.topic}-{part}", text=text, message=message or "")
    answer = await kafka.schemas.encode_key_or_value(call, question)
    if answer.status == 404 and not (subject or message):
        return text.encode()
    if answer.status != 200:
        problem = f"the {part} cannot be encoded by subject {question.subject!r}: {answer.problem}"
        raise HttpError(answer.status, problem, "" if answer.status == 400 else "to send the text as typed, choose raw")
    return answer.data


async def publish(kafka: Kafka, call: Call) -> object:
    """``/api/record/publish``."""
    asked = call.parse_body(NewRecord)
    topic, partition = asked.topic, asked.partition
    kafka.users.require_permission(call, WRITE, TOPIC, topic)
    headers = [(name, _to_bytes(value)) for name, value in asked.headers]
    record = Record(
        0,
        0,
        await _encode_key_or_value(kafka, call, asked, "key"),
        await _encode_key_or_value(kafka, call, asked, "value"),
        headers,
    )
    text = f"published a record in topic {topic!r}"
    return await kafka.run_audited_change(
        call,
        lambda cluster: _produce_record(cluster, topic, partition, record, asked.partitioner),
        "record_published",
        text,
        topic=topic,
    )


async def resend_record(kafka: Kafka, call: Call) -> object:
    """``/api/record/resend``. The copy gets a new timestamp, because retention might delete it at once otherwise."""
    asked = call.parse_body(OldRecord)
    topic, offset = asked.to_topic or asked.topic, asked.offset
    kafka.users.require_permission(call, READ, TOPIC, asked.topic)
    kafka.users.require_permission(call, WRITE, TOPIC, topic)
    source = f"{asked.topic}-{asked.partition}"

    async def find_record(cluster: Cluster) -> Record:
        partitions = await resolve_topic_partitions(cluster, asked.topic, asked.partition)
        for where, log in (await resolve_target_offsets(cluster, partitions, Place())).items():
            batches = read_records(cluster, where, max(offset, log.start), min(offset + 1, log.end))
            for record in [record async for records in batches for record in records]:
                return record
        raise HttpError(404, f"{source} has no record at offset {offset}")

    record, partition = await kafka.run_query(call, find_record), asked.partition if topic == asked.topic else None
    text = f"sent offset {offset} of {source} again, to topic {topic!r}"
    return await kafka.run_audited_change(
        call,
        lambda cluster: _produce_record(cluster, topic, partition, record),
        "record_resent",
        text,
        topic=topic,
        source=asked.topic,
    )
