"""Workers and consumers whose handlers lose Django's connection. The arguments: its settings as JSON, and a broker."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from collections import Counter
from types import SimpleNamespace

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection

import logeion
import logeion.aio
from tests.client.queues import jobs


def work(job):
    try:
        with connection.cursor() as cursor:
            if job.value != b"healthy" and job.delivery_count == 1:
                cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")
            cursor.execute("INSERT INTO done VALUES (%s)", [f"{job.value.decode()} {job.delivery_count}"])
    except django.db.Error:
        if job.value != b"caught":
            raise


def as_handler_of_records():
    attempts = Counter()

    def handle(record):
        attempts[record.offset] += 1
        work(SimpleNamespace(value=record.value, delivery_count=attempts[record.offset]))

    return handle


async def work_with_asyncio(bootstrap, topic):
    async with logeion.aio.connect(bootstrap) as client:
        await client.queue(topic, group=f"{topic}-aio", until="end", safe=False).run(sync_to_async(work))
        async with client.consume(topic, until="end") as records:
            handle = sync_to_async(as_handler_of_records())
            with contextlib.suppress(django.db.Error):
                await records.run(handle, concurrency=1)
            await records.run(handle, concurrency=1)


def main(database, bootstrap):
    settings.configure(DATABASES={"default": json.loads(database)})
    django.setup()
    with logeion.connect(bootstrap) as client:
        topic = jobs(client, [b"raised", b"caught", b"healthy"])
        client.queue(topic, group=topic, until="end", safe=False).run(work)
        with client.consume(topic, until="end") as records:
            handle = as_handler_of_records()
            with contextlib.suppress(django.db.Error):
                records.run(handle, concurrency=1)
            records.run(handle, concurrency=1)
    asyncio.run(work_with_asyncio(bootstrap, topic))


if __name__ == "__main__":
    main(*sys.argv[1:])
