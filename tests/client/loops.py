"""Each way to read from an asyncio consumer, as a program that takes a moment for each record."""

from __future__ import annotations

import asyncio
import contextlib

from tests.harness.async_polling import until


async def in_loop(records, handle):
    async for record in records:
        await handle(record)


async def in_batches(records, handle):
    async for batch in records.batches(max_records=1):
        await handle(*batch)


async def in_polls(records, handle):
    while not records.closing.begun:
        await (records.fill(0.05) if (record := records.take()) is None else handle(record))


async def in_handlers(records, handle):
    await records.run(handle, concurrency=1)


@contextlib.asynccontextmanager
async def reading(way, records, work_s=0.005):
    seen = []

    async def handle(record):
        seen.append(record.offset)
        await asyncio.sleep(work_s)

    task = asyncio.create_task(way(records, handle))
    try:
        await until(lambda: seen)
        yield seen
        assert not task.done()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
