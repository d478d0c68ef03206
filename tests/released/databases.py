"""The sample of the tables of ``logeion.database``, in SQLite.

Of 40 events, 20 are applied, 10 are only published, and 10 wait in the outbox. Ten of the applied ones are in the
outbox again, as after a relay's crash. A program that goes on without a migration must apply each event once.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import logeion
from logeion.database import create_tables, run_consumer, run_relay, save_event
from tests.released.nodes import Nodes, running_nodes
from tests.released.topics import create_topic

CENTURY_S = 3e9


def save_events(connection: sqlite3.Connection, numbers: range) -> None:
    with connection:
        for number in numbers:
            save_event(connection, "likes", b"%d" % number, key=b"%d" % (number % 3), publish_within=CENTURY_S)


def on_like(record: logeion.Record, connection: sqlite3.Connection) -> None:
    connection.execute("INSERT INTO seen VALUES (?)", [int(record.value)])


def publish_events(nodes: Nodes, *, apply: bool) -> None:
    connect = partial(sqlite3.connect, nodes.folder / "app.db")
    with logeion.connect(nodes.bootstrap) as client:
        run_relay(client, connect, until="end")
        if apply:
            run_consumer(client, connect, "likes", group="tally", handler=on_like, until="end")


def write(folder: Path) -> None:
    with running_nodes(folder, crash=True) as nodes, closing(sqlite3.connect(folder / "app.db")) as connection:
        create_topic(nodes, "likes", partitions=2)
        create_tables(connection)
        connection.execute("CREATE TABLE seen (number INTEGER)")
        save_events(connection, range(20))
        repeats = connection.execute("SELECT * FROM logeion_outbox").fetchall()[10:]
        publish_events(nodes, apply=True)
        save_events(connection, range(20, 30))
        publish_events(nodes, apply=False)
        connection.executemany(f"INSERT INTO logeion_outbox VALUES ({', '.join('?' * len(repeats[0]))})", repeats)
        save_events(connection, range(30, 40))


def check(folder: Path) -> None:
    with running_nodes(folder) as nodes, closing(sqlite3.connect(folder / "app.db")) as connection:
        save_events(connection, range(40, 45))
        publish_events(nodes, apply=True)
        assert sorted(number for (number,) in connection.execute("SELECT number FROM seen")) == list(range(45))
