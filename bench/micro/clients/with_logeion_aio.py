"""The shapes with Logeion's asyncio client."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

from bench.micro.clients.run import Run
from bench.micro.clients.shapes import BATCH, OUTPUT
from logeion.aio import connect


@contextlib.asynccontextmanager
async def measured_consumer(run: Run) -> AsyncIterator[Any]:
    run.start()
    async with (
        connect(run.bootstrap) as client,
        client.consume(run.shape.topic, group=run.group, auto_offset_reset="earliest") as consumer,
    ):
        with run.watching_stalls():
            yield consumer
        run.stop()


async def read_each(run: Run) -> int:
    total, left = 0, run.shape.records
    async with measured_consumer(run) as consumer:
        async for record in consumer:
            total += len(record.key) * len(record.value)
            if not (left := left - 1):
                break
    return total


async def read_batches(run: Run) -> int:
    total, left = 0, run.shape.records
    async with measured_consumer(run) as consumer:
        async for batch in consumer.batches(max_records=BATCH):
            total += run.checksum(batch)
            await asyncio.sleep(run.shape.pause_s)
            if not (left := left - len(batch)):
                break
    return total


async def send(run: Run) -> None:
    rows = run.shape.rows()
    async with connect(run.bootstrap) as client, client.producer() as producer:
        await producer.send(OUTPUT, b"", b"")
        run.start()
        for value, key in rows:
            producer.send_nowait(OUTPUT, value, key)
        await producer.flush()
        run.stop()
