"""Other drivers, tracers, migrations, pools, standbys and isolation levels."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import re
import sqlite3
import urllib.parse
from functools import partial

import pytest
import sqlalchemy
import wrapt

import logeion
from docs.examples.likes_database import connect, run
from logeion.database import create_tables, run_consumer, run_relay, save_event
from tests.database.conftest import note, on, on_servers
from tests.database.test_adapters import run_django
from tests.database.test_consumer import applies
from tests.database.test_outbox import published, save
from tests.harness import databases
from tests.harness.polling import until
from tests.harness.tools import ROOT

BYTES = bytes(range(256))


def driver(name):
    return pytest.importorskip(name, reason="try: pip install -e '.[test-drivers]'")


def opener(db, name, **options):
    url = urllib.parse.urlsplit(db.url)
    login = dict(urllib.parse.parse_qsl(url.query), user=url.username, database=url.path[1:])
    return partial(driver(name).connect, **login, **options)


@pytest.fixture
def round_trip(db, topic, logeion_client):
    """Saves, publishes and applies events through the connections of a function."""

    def go(database, saving=None, times=1):
        def handler(record, connection):
            run(connection, "INSERT INTO done VALUES (?)", str(record.key == record.value == BYTES))

        with contextlib.closing((saving or database)()) as connection:
            for _ in range(times):
                save_event(connection, topic, BYTES, BYTES)
                connection.commit()
        run_relay(logeion_client, database, until="end")
        run_consumer(logeion_client, database, topic, group=topic, handler=handler, until="end", max_poll_records=1)
        assert db.done() == ["True"] * times

    return go


def test_a_proxy_of_a_connection_is_taken(db, round_trip):
    round_trip(lambda: wrapt.ObjectProxy(db()))


@pytest.mark.release
@pytest.mark.parametrize(("kind", "name"), [("sqlite", "SQLite3"), ("mariadb", "PyMySQL"), ("postgresql", "Psycopg")])
def test_connections_that_opentelemetry_traces_are_taken(db, round_trip, name):
    from opentelemetry.sdk.trace import TracerProvider, export
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    provider, spans = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(export.SimpleSpanProcessor(spans))
    tracing = getattr(driver(f"opentelemetry.instrumentation.{name.lower()}"), f"{name}Instrumentor")()
    tracing.instrument(tracer_provider=provider)
    try:
        round_trip(db)
    finally:
        tracing.uninstrument()
    assert any("INSERT INTO logeion_outbox" in span.to_json() for span in spans.get_finished_spans())


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        pytest.param("postgresql", "asyncpg", marks=pytest.mark.second_tier),
        pytest.param("postgresql", "psycopg", marks=pytest.mark.release),
        pytest.param("mariadb", "asyncmy", marks=pytest.mark.release),
        pytest.param("sqlite", "aiosqlite", marks=pytest.mark.release),
    ],
)
def test_an_async_session_saves_in_its_transaction(db, name):
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    async def main():
        engine = create_async_engine(db.url.replace(":", f"+{name}:", 1))
        async with engine.begin() as connection:
            await connection.run_sync(create_tables)
        async with AsyncSession(engine) as session:
            await session.run_sync(save_event, "likes", b"rolled back", key=b"a")
            await session.rollback()
            await session.run_sync(save_event, "likes", BYTES, key=b"a")
            with pytest.raises(TypeError, match="run_sync"):
                save_event(session, "likes", b"not awaited")
            await session.commit()
        async with AsyncSession(engine.execution_options(isolation_level="AUTOCOMMIT")) as session:
            with pytest.raises(logeion.TransactionStateError):
                await session.run_sync(save_event, "likes", b"outside")
        await engine.dispose()

    driver(name)
    asyncio.run(main())
    assert db.ask("SELECT event_value FROM logeion_outbox") == [(BYTES,)]


@pytest.mark.release
@on("sqlite", "postgresql", "mariadb")
def test_alembic_creates_the_tables_and_leaves_them_alone_with_the_manuals_filter(db, engine_with):
    alembic, page = driver("alembic"), (ROOT / "docs/use/databases.md").read_text()
    configure = importlib.import_module("alembic.migration").MigrationContext.configure
    compare = importlib.import_module("alembic.autogenerate").compare_metadata
    db.ask("DROP TABLE logeion_outbox")
    with engine_with().begin() as connection:
        with alembic.operations.Operations.context(configure(connection)):
            create_tables(alembic.op.get_bind())
        assert (
            len([its for its in compare(configure(connection), sqlalchemy.MetaData()) if its[0] == "remove_table"]) == 6
        )
        context = configure(connection, opts={"include_name": eval(re.findall("`include_name=(.*?)`", page)[0])})
        assert [table.name for _, table in compare(context, sqlalchemy.MetaData())] == ["done"]


@pytest.mark.release
@on("postgresql")
def test_all_parts_work_behind_pgbouncer_in_transaction_mode(db, round_trip, topic, logeion_client):
    with databases.server("postgresql", pool_of=db.server) as pool:
        pooled = partial(driver("psycopg").connect, db.url, host=str(pool.folder))
        round_trip(pooled, saving=partial(pooled, prepare_threshold=None), times=10)
        thresholds = set()
        settings = {"handler": lambda _, connection: thresholds.add(connection.prepare_threshold), "until": "end"}
        run_consumer(logeion_client, partial(pooled, prepare_threshold=0), topic, group=f"{topic}-2", **settings)
        assert thresholds == {None}


@pytest.mark.release
@on("postgresql")
def test_relay_and_consumer_wait_for_the_promotion_of_a_standby(db, background, consume, topic, caplog):
    save(db, topic, "a:1")
    relay = background(run_relay, db)
    applies(db, running := consume(), "a:1")
    with databases.server("postgresql", standby_of=db.server) as standby:
        db.url = db.url.replace(str(db.server.folder), str(standby.folder))
        db.server.end_sessions()
        for who in ("relay", repr(topic)):
            until(lambda who=who: f"{who} tries again after ReadOnlySqlTransaction" in caplog.text, 50)
        standby.ask("SELECT pg_promote()")
        save(db, topic, "a:2")
        applies(db, running, "a:1", "a:2")
        relay.stop()
        running.stop()


@pytest.mark.second_tier
@on("postgresql")
def test_a_pooled_connection_to_a_read_only_server_is_replaced(db, engine_with, topic, logeion_client):
    save(db, topic, "a:1")
    with (engine := engine_with()).begin() as connection:
        connection.exec_driver_sql("SET default_transaction_read_only = on")
    run_relay(logeion_client, engine, until="end")
    assert db.count("logeion_outbox") == 0


@pytest.mark.second_tier
@on("postgresql")
def test_the_timeout_for_idle_transactions_is_retried(db, consume, send):
    def slow_once(record, connection):
        if not sessions:
            sessions.append(connection.info.backend_pid)
            run(connection, "SET idle_in_transaction_session_timeout = 10")
            until(lambda: sessions[0] not in db.server.sessions(), 30)
        note(record, connection)

    sessions = []
    send("1")
    applies(db, consume(slow_once), "1")


@on_servers
def test_the_handler_has_the_engines_isolation_level(engine_with, send, topic, logeion_client):
    def handler(record, connection):
        levels.append(connection.get_isolation_level())

    send("1")
    engine, levels = engine_with().execution_options(isolation_level="SERIALIZABLE"), []
    run_relay(logeion_client, engine, until="end")
    run_consumer(logeion_client, engine, topic, group=topic, handler=handler, until="end")
    assert levels == ["SERIALIZABLE"]


@pytest.mark.second_tier
@on("mariadb", pytest.param("mysql", marks=pytest.mark.release))
def test_the_relay_reads_no_uncommitted_event_and_needs_no_unsafe_update(db, topic, logeion_broker, logeion_client):
    def careless():
        run(connection := connect(db.url), "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED")
        run(connection, "SET sql_safe_updates = 1, innodb_lock_wait_timeout = 1")
        return connection

    save_event(db.open(), topic, b"open")
    save(db, topic, "a:1")
    run_relay(logeion_client, careless, until="end")
    assert (published(logeion_broker, topic), db.count("logeion_outbox")) == (["a:1"], 0)


def test_the_relay_reads_no_uncommitted_event_from_a_shared_cache(db, background, topic, logeion_broker, caplog):
    def shared():
        connection = sqlite3.connect(f"file:{db.url.removeprefix('sqlite:///')}?cache=shared", uri=True)
        connection.execute("PRAGMA read_uncommitted = 1")
        return connection

    with contextlib.closing(shared()) as connection:
        save_event(connection, topic, b"open")
        relay = background(run_relay, shared, until="end")
        until(lambda: any(message.endswith("locked: logeion_outbox") for message in caplog.messages), 30)
    relay.result(60)
    assert published(logeion_broker, topic) == []


@pytest.mark.second_tier
@on("mariadb")
def test_a_group_that_mysql_takes_for_another_is_refused(db, consume, send, topic, logeion_client):
    send("1")
    consume(until="end").result(60)
    with pytest.raises(logeion.ConfigError, match="choose another name"):
        run_consumer(logeion_client, db, topic, group=f"{topic} ", handler=note, until="end")


@pytest.mark.release
@on("mysql", "mariadb")
@pytest.mark.parametrize("name", ["MySQLdb", "mysql.connector", "pymysql"])
def test_bytes_stay_bytes_when_mysql_converts_text(db, round_trip, name):
    def converting():
        connection = opener(db, name)()
        run(connection, "SET character_set_client = utf8mb3, collation_connection = utf8mb4_unicode_ci")
        return connection

    round_trip(converting)


@pytest.mark.release
@pytest.mark.parametrize(
    ("kind", "name"), [("mysql", "MySQLdb"), ("mysql", "mysql.connector"), ("postgresql", "psycopg2")]
)
def test_other_drivers_connect_again(db, topic, send, logeion_client, name):
    def cut_once(record, connection):
        if not cuts:
            cuts.append(db.server.end_sessions())
        note(record, connection)

    cuts, nowhere = [], [{"host" if name == "psycopg2" else "unix_socket": str(db.server.folder / "missing")}]
    send("1")
    database = opener(db, name)
    run_consumer(
        logeion_client,
        lambda: database(**nowhere.pop() if nowhere else {}),
        topic,
        group=topic,
        handler=cut_once,
        until="end",
    )
    assert db.done() == ["1"]


@pytest.mark.release
@pytest.mark.parametrize(("kind", "name"), [("mysql", "MySQLdb"), ("postgresql", "psycopg2")])
def test_a_transaction_under_autocommit_is_recognised(db, name):
    connection = opener(db, name)()
    if name == "MySQLdb":
        connection.autocommit(True)
    else:
        connection.autocommit = True
    with contextlib.closing(connection):
        with pytest.raises(logeion.TransactionStateError):
            save_event(connection, "a", b"refused")
        with connection if name == "psycopg2" else contextlib.nullcontext(connection.begin()):
            save_event(connection, "a", b"taken", b"key")
            assert db.count("logeion_outbox") == 0
        connection.commit()
    assert db.count("logeion_outbox") == 1


@pytest.mark.release
@on("mysql")
@pytest.mark.parametrize(
    ("name", "engine"), [("MySQLdb", "django.db.backends.mysql"), ("mysql.connector", "mysql.connector.django")]
)
def test_django_works_on_oracles_mysql(db, kind, logeion_broker, topic, name, engine):
    driver(name)
    run_django(db, kind, logeion_broker, topic, name, ENGINE=engine)
