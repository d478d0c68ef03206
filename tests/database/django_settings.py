"""Prints what each way to run a handler makes of Django's settings. The arguments: a database as JSON, and a broker."""

from __future__ import annotations

import asyncio
import json
import logging
import sys

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.cache import cache
from django.core.cache.backends.locmem import LocMemCache
from django.db import connection, connections, transaction

import logeion
import logeion.aio
from logeion.database import run_consumer, run_relay
from tests.client.queues import jobs

COUNT, CONCURRENCY = 12, 4


class CountedCache(LocMemCache):
    made = 0

    def __init__(self, *arguments):
        CountedCache.made += 1
        super().__init__(*arguments)


def ask(alias, statement, *values):
    with connections[alias].cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchone()[0]


class Handler:
    """Uses the cache and a pool of one connection. The server ends the session of "checked" after each call."""

    def __init__(self):
        self.calls = []

    def __call__(self, record, *_):
        cache.get("key")
        session = ask("checked", "SELECT pg_backend_pid()")
        assert ask("pooled", "SELECT pg_terminate_backend(%s, 60000)", session)
        self.calls.append(record.offset)


async def in_tasks(bootstrap, topic, handle, is_queue):
    call = sync_to_async(handle)
    async with logeion.aio.connect(bootstrap) as client:
        if is_queue:
            await client.queue(topic, group=f"{topic}-aio", until="end").run(call)
        else:
            async with client.consume(topic, until="end") as records:
                await records.run(call, concurrency=1)


def keeps_manual_commits(client, topic):
    """A connection that the pool hands out has autocommit again, and a handler's rollback would undo nothing."""
    transaction.set_autocommit(False, "pooled")
    seen = []
    client.queue(topic, group=f"{topic}-manual", until="end").run(
        lambda job: seen.append(transaction.get_autocommit("pooled"))
    )
    return seen == [False] * COUNT


def main(database, bootstrap):
    plain = json.loads(database)
    pooled = {"OPTIONS": {"pool": {"min_size": 1, "max_size": 1, "timeout": 60}}}
    checked = {"CONN_HEALTH_CHECKS": True, "CONN_MAX_AGE": None}
    settings.configure(
        DATABASES={"default": plain | pooled, "pooled": plain | pooled, "checked": plain | checked},
        CACHES={"default": {"BACKEND": "__main__.CountedCache"}, "unused": {"BACKEND": "no.such.Backend"}},
    )
    django.setup()
    logging.basicConfig()
    found = {}
    with logeion.connect(bootstrap) as client:
        topic = jobs(client, [b"job"] * COUNT)

        def in_threads(handle):
            with client.consume(topic, until="end") as records:
                records.run(handle, concurrency=CONCURRENCY)

        ways = {
            "threads": in_threads,
            "tasks": lambda handle: asyncio.run(in_tasks(bootstrap, topic, handle, False)),
            "queue of asyncio": lambda handle: asyncio.run(in_tasks(bootstrap, topic, handle, True)),
            "queue": lambda handle: client.queue(topic, group=topic, until="end").run(handle),
            "run_consumer": lambda handle: run_consumer(
                client, connection, topic, group=f"{topic}-sql", handler=handle, until="end", max_poll_records=1
            ),
        }
        for name, way in ways.items():
            CountedCache.made, handler = 0, Handler()
            way(handler)
            is_free = connections["pooled"].pool.get_stats()["pool_available"] == 1
            found[name] = [sorted(handler.calls) == [*range(COUNT)], CountedCache.made <= CONCURRENCY, is_free]
        run_relay(client, connection, until="end")
        assert keeps_manual_commits(client, topic)
    print(json.dumps(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
