"""The shapes with aiokafka. It has tasks where the other clients have threads."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from bench.micro.clients.run import Run
from bench.micro.clients.shapes import BATCH, OUTPUT, Row, decode_event

# As the defaults of Logeion and confluent-kafka.
BULK = {"linger_ms": 5, "max_batch_size": 10**6}


@contextlib.asynccontextmanager
async def measured_consumer(run: Run) -> AsyncIterator[AIOKafkaConsumer]:
    run.start()
    async with AIOKafkaConsumer(
        run.shape.topic, bootstrap_servers=run.bootstrap, group_id=run.group, auto_offset_reset="earliest"
    ) as consumer:
        with run.watching_stalls():
            yield consumer
        run.stop()


async def read_each(run: Run) -> int:
    total, left, typed = 0, run.shape.records, run.shape.typed
    async with measured_consumer(run) as consumer:
        async for record in consumer:
            if typed:
                total += len(record.key.decode()) * len(decode_event(record.value).page)
            else:
                total += len(record.key) * len(record.value)
            if not (left := left - 1):
                break
    return total


async def read_batches(run: Run) -> int:
    total, left = 0, run.shape.records
    async with measured_consumer(run) as consumer:
        while left:
            for batch in (await consumer.getmany(timeout_ms=1000, max_records=BATCH)).values():
                total += run.checksum(batch)
                left -= len(batch)
            await asyncio.sleep(run.shape.pause_s)
    return total


@contextlib.asynccontextmanager
async def measured_producer(run: Run, **settings: int) -> AsyncIterator[AIOKafkaProducer]:
    async with AIOKafkaProducer(bootstrap_servers=run.bootstrap, enable_idempotence=True, **settings) as producer:
        await producer.send_and_wait(OUTPUT, b"", b"")
        run.start()
        yield producer
        await producer.flush()
        run.stop()


async def send(run: Run) -> None:
    rows = run.shape.rows()
    async with measured_producer(run, **BULK) as producer:
        for value, key in rows:
            await producer.send(OUTPUT, value, key)


async def send_with_callbacks(run: Run) -> None:
    rows, offsets = run.shape.rows(), []
    async with measured_producer(run, **BULK) as producer:
        for value, key in rows:
            sent = await producer.send(OUTPUT, value, key)
            sent.add_done_callback(lambda done: offsets.append(done.result().offset))
    assert len(offsets) == len(rows)


async def send_and_wait(run: Run) -> None:
    async def send_share(rows: list[Row]) -> None:
        for value, key in rows:
            await producer.send_and_wait(OUTPUT, value, key)

    shares = run.shares()
    async with measured_producer(run) as producer:
        await asyncio.gather(*map(send_share, shares))
