"""Prints which failures of a job close Django's connection. The arguments: its settings as JSON, and a broker."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import logging
import sys

import django
import pymysql
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, transaction

import logeion
import logeion.aio
from tests.client.queues import jobs

WRITE = "INSERT INTO done VALUES ('x')"


def run(postgresql, mariadb=None):
    with connection.cursor() as cursor:
        cursor.execute(mariadb if mariadb and connection.vendor == "mysql" else postgresql)


def time_out():
    run("SET statement_timeout = 500", "SET max_statement_time = 0.5")
    run("SELECT pg_sleep(60)", "SELECT SLEEP(60)")


def write_in_read_only_transaction():
    with transaction.atomic():
        run("SET TRANSACTION READ ONLY")
        run(WRITE)


def write_to_read_only_server(block=contextlib.nullcontext):
    try:
        with block():
            run(WRITE)
    except django.db.Error as error:
        raise ValueError("the handler's own error") from error


def fail_without_cause(query):
    with contextlib.suppress(django.db.Error):
        run(query)
    raise ValueError("the handler's own error")


@contextlib.contextmanager
def read_only_server():
    """Django's next session finds the database read-only."""
    connection.close()
    admin, name = connection.copy(), connection.settings_dict["NAME"]
    with admin.cursor() as cursor:
        if connection.vendor == "postgresql":
            cursor.execute(f"ALTER DATABASE {name} SET default_transaction_read_only = on")
            undo = f"ALTER DATABASE {name} RESET default_transaction_read_only"
        else:
            cursor.execute("SET GLOBAL tx_read_only = 1")  # read_only does not apply without the grant tables
            undo = "SET GLOBAL tx_read_only = 0"
        try:
            yield
        finally:
            cursor.execute(undo)


def fate_of_session(client, fail):
    """Runs one job that fails."""
    connection.ensure_connection()
    session, topic = connection.connection, jobs(client, [b"job"])
    with client.queue(topic, group=topic) as queue:
        queue.run(lambda job: (queue.stop(), fail(), sys.exit(f"{fail} has not failed")))
    return "kept" if connection.connection is session else "closed"


def fate_of_pooled_session(client):
    """Django gives each session back. One that the pool must not hand out again is closed first."""
    connection.settings_dict["OPTIONS"] = {"pool": {"min_size": 1}}
    sessions = []
    fate_of_session(client, lambda: (run("SELECT 1"), sessions.append(connection.connection), run(WRITE)))
    fate = "closed" if sessions[0].closed else "kept"
    connection.close_pool()
    connection.settings_dict["OPTIONS"] = {}
    return fate


async def work_with_asyncio(bootstrap, topic):
    async with logeion.aio.connect(bootstrap) as client:
        await client.queue(topic, group=topic, until="end").run(lambda job: asyncio.sleep(0))


def main(database, bootstrap):
    pymysql.install_as_MySQLdb()
    settings.configure(DATABASES={"default": json.loads(database)})
    django.setup()
    logging.basicConfig()
    with logeion.connect(bootstrap) as client:
        fates = {
            "timeout": fate_of_session(client, time_out),
            "typo": fate_of_session(client, lambda: run("SELEKT 1")),
            "typo without cause": fate_of_session(client, lambda: fail_without_cause("SELEKT 1")),
            "read-only transaction": fate_of_session(client, write_in_read_only_transaction),
        }
        with read_only_server():
            fates["read-only server"] = fate_of_session(client, write_to_read_only_server)
            fates["read-only server without cause"] = fate_of_session(client, lambda: fail_without_cause(WRITE))
            fates["typo on a read-only server"] = fate_of_session(client, lambda: run("SELEKT 1"))
            in_atomic = fate_of_session(client, lambda: write_to_read_only_server(transaction.atomic))
            fates["read-only server in atomic"] = in_atomic
        if connection.vendor == "postgresql":
            with read_only_server():
                fates["read-only server with a pool"] = fate_of_pooled_session(client)
        # A queue of asyncio in the very thread in which Django runs the queries of coroutines.
        asyncio.run(sync_to_async(asyncio.run)(work_with_asyncio(bootstrap, jobs(client, [b"job"]))))
    gc.collect()  # a task logs an error that nobody has looked at when it is freed
    print(json.dumps(fates))


if __name__ == "__main__":
    main(*sys.argv[1:])
