"""The rows of `logeion.database`. PostgreSQL has its default settings, and counts as a server."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import psycopg

from bench.figures.width import OURS
from bench.width.orders import json_records, orders
from bench.width.programs import outbox
from bench.width.stage import Cost, Runs, Stage, calling, expect
from logeion.database import create_tables, save_event
from tests.harness import databases

PEER = "a loop with psycopg"
TABLES = """
CREATE TABLE handled (event int);
CREATE TABLE plain_outbox (id bigserial PRIMARY KEY, topic text, key bytea, value bytea)
"""


class Postgres:
    """To save the events takes longer than to relay them. So they are saved once, and each run gets a copy."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._server = stage.stack.enter_context(databases.server("postgresql", syncs=True))
        stage.servers.append(int((self._server.folder / "data/postmaster.pid").read_text().split()[0]))

    def create(self, template: str = "") -> str:
        """The name of a copy of the template, or of a database with empty tables."""
        name = self._stage.new_name()
        self._server.ask(f'CREATE DATABASE "{name}" TEMPLATE "{template or "template1"}"')
        if not template:
            with psycopg.connect(self.url(name)) as connection:
                create_tables(connection)
                connection.execute(TABLES)
        return name

    def url(self, name: str) -> str:
        return self._server.url(name)


def save_events(url: str, topic: str, count: int, *, plainly: bool = False) -> None:
    with psycopg.connect(url) as connection:
        for number, record in enumerate(json_records(orders(count)), 1):
            if plainly:
                insert = "INSERT INTO plain_outbox (topic, key, value) VALUES (%s, %s, %s)"
                connection.execute(insert, [topic, record["key"], record["value"]])
            else:
                save_event(connection, topic, record["value"], key=record["key"])
            if number % 100 == 0:
                connection.commit()


def relay_events(stage: Stage, count: int) -> Runs:
    postgres = Postgres(stage)

    def prepare(program: Callable[[str, str], None]) -> Callable[[], Cost]:
        topic, saved = stage.new_topic(), postgres.create()
        save_events(postgres.url(saved), topic, count, plainly=program is outbox.relay_by_hand)

        def relay() -> Cost:
            before = stage.count(topic)
            cost = stage.run_timed(calling(program, stage.bootstrap, postgres.url(postgres.create(saved))))
            expect("relayed events", stage.count(topic) - before, count)
            return cost

        return relay

    return {OURS: prepare(outbox.relay), PEER: prepare(outbox.relay_by_hand)}


def apply_events(stage: Stage, count: int) -> Runs:
    """The events come from the relay, so ``run_consumer`` must look for repeats."""
    postgres, topic = Postgres(stage), stage.new_topic()
    url = postgres.url(postgres.create())
    save_events(url, topic, count)
    stage.run(calling(outbox.relay, stage.bootstrap, url))

    def apply(program: Callable[..., None], argument: Callable[[], object]) -> Cost:
        cost = stage.run_timed(calling(program, stage.bootstrap, url, topic, argument()))
        with psycopg.connect(url) as connection:
            expect("applied events", connection.execute("SELECT sum(event) FROM handled").fetchone(), (count,))
            connection.execute("TRUNCATE handled")
        return cost

    return {
        OURS: partial(apply, outbox.apply, stage.new_name),
        PEER: partial(apply, outbox.apply_by_hand, lambda: count),
    }
