"""The sample of an outbox in which events with a schema wait (format 2), between events without one (format 1)."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import msgspec

import logeion
from logeion.database import create_tables, run_relay, save_event
from tests.harness.protos import message_class
from tests.released.databases import CENTURY_S
from tests.released.nodes import running_nodes

HEADER = ("trace", b"\0\xff")


class Line(msgspec.Struct):
    quantity: int


def events_by_topic() -> dict[logeion.Topic, list[tuple[object, object]]]:
    """Each event is (key, value)."""
    files = {
        "units.proto": "enum Unit { PIECE = 0; }",
        "lines.proto": 'import "units.proto"; message First {} message Line { int32 quantity = 1; Unit unit = 2; }',
    }
    classes = {"avro": Line, "json": Line, "json-schema": Line, "protobuf": message_class("Line", files)}
    return {
        logeion.Topic(codec, key=line, value=line | None, codec=codec): [
            (line(quantity=1), value) for value in (line(quantity=2), None, line(quantity=3))
        ]
        for codec, line in classes.items()
    }


def write(folder: Path) -> None:
    with closing(sqlite3.connect(folder / "app.db")) as connection, connection:
        create_tables(connection)
        for topic, events in events_by_topic().items():
            for key, value in events:
                save_event(connection, topic, value, key, headers=[HEADER], publish_within=CENTURY_S)


def check(folder: Path) -> None:
    with running_nodes(folder, "--registry-port", "0") as nodes, logeion.connect(nodes.bootstrap) as client:
        run_relay(client, partial(sqlite3.connect, folder / "app.db"), until="end")
        for topic, events in events_by_topic().items():
            with client.consume(topic, until="end") as records:
                assert [(its.key, its.value, its.headers[0]) for its in records] == [(*its, HEADER) for its in events]
