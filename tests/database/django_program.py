"""Uses both helpers through Django's connection.

The arguments: a database's settings as JSON, a broker, a topic, and MySQL's driver.
"""

from __future__ import annotations

import contextlib
import json
import sys

import django
from django.conf import settings
from django.db import connection, connections, transaction

import logeion
from logeion.database import create_tables, run_consumer, run_relay, save_event


@contextlib.contextmanager
def raises(kind):
    try:
        yield
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


def main(database, bootstrap, topic, driver="pymysql"):
    if "backends.mysql" in database and driver == "pymysql":
        import pymysql

        pymysql.install_as_MySQLdb()
    settings.configure(DATABASES={"default": json.loads(database), "replica": json.loads(database)}, DEBUG=True)
    django.setup()
    create_tables(connection)
    with raises(logeion.TransactionStateError):
        save_event(connection, topic, b"outside", b"a")
    with transaction.atomic():
        save_event(connection, topic, b"a :b ? %s", b"a")
        with raises(ZeroDivisionError), transaction.atomic():
            save_event(connection, topic, b"rolled back", b"a")
            raise ZeroDivisionError
        save_event(connection, topic, b"last", b"a")
    failures = [django.db.OperationalError("a deadlock"), ZeroDivisionError()]

    def note(record, connection):
        with connections["replica"].cursor() as cursor:
            cursor.execute("SELECT 1")
            cursor.fetchall()
        if len(failures) == 1:
            connections["replica"].connection.close()  # Django does not notice, as after the server's idle timeout
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("INSERT INTO done VALUES (%s)", [record.value.decode()])
        if failures:
            raise failures.pop()

    with logeion.connect(bootstrap) as client:
        with raises(logeion.ConfigError), transaction.atomic():
            run_relay(client, connection, until="end")
        run_relay(client, connection, until="end")
        with raises(ZeroDivisionError):
            run_consumer(client, connection, topic, group=topic, handler=note, until="end")
        run_consumer(client, connection, topic, group=topic, handler=note, until="end")
        check_commit_hooks(client, topic)


def check_commit_hooks(client, topic):
    """A failing hook ends the consumer, but each other hook runs once."""

    def add_hooks(record, connection):
        transaction.on_commit(lambda: 1 / record.offset)
        transaction.on_commit(lambda: [].pop(), robust=True)
        transaction.on_commit(lambda: ran.append(record.offset))

    ran = []
    for outcome in (raises(ZeroDivisionError), contextlib.nullcontext()):
        with outcome:
            run_consumer(client, connection, topic, group=f"{topic}-hooks", handler=add_hooks, until="end")
    assert ran == [0, 1], ran


if __name__ == "__main__":
    main(*sys.argv[1:])
