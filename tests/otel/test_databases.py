"""A trace passes through the outbox, the relay and the database's consumer."""

from __future__ import annotations

import contextlib
import sqlite3
from functools import partial

import pytest
from opentelemetry import baggage, context, trace

from logeion.database import create_tables, run_consumer, run_relay, save_event

pytestmark = pytest.mark.second_tier


def read_context():
    return trace.get_current_span().get_span_context().trace_id, baggage.get_baggage("user")


def test_each_handler_runs_in_the_trace_that_saved_its_event(client, topic, watch, tmp_path):
    connect, saved, calls = partial(sqlite3.connect, tmp_path / "app.db"), [], []
    with contextlib.closing(connect()) as connection, connection:
        create_tables(connection)
        for user in ("ada", "bob", "eve"):
            token = context.attach(baggage.set_baggage("user", user))
            with watch.span("request"):
                save_event(connection, topic, user.encode())
                saved.append(read_context())
            context.detach(token)
    with watch.span("relay"):
        run_relay(client, connect, until="end")

    def handler(record, _):
        calls.append((record.offset, read_context()))
        if record.value == b"eve":
            raise KeyError

    with pytest.raises(KeyError):
        run_consumer(client, connect, topic, group=topic, handler=handler, until="end")
    assert set(calls) == set(enumerate(saved)) and read_context() == (0, None)
    errors = [span.attributes.get("error.type") for span in watch.ended(f"process {topic}", len(calls))]
    assert errors == ["KeyError" if offset == 2 else None for offset, _ in calls]
