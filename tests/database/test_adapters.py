"""The connections of Django, SQLAlchemy and the DB-API drivers."""

from __future__ import annotations

import json
import subprocess
import sys
import urllib.parse

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

import logeion
from docs.examples.likes_database import run
from logeion.database import create_tables, run_consumer, run_relay, save_event
from tests.database.conftest import on, on_all
from tests.database.test_outbox import published
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier

TEXT = "a :b ? %s"


@on_all
@pytest.mark.parametrize("options", [{}, {"isolation_level": "AUTOCOMMIT"}], ids=["default", "autocommit"])
def test_sqlalchemy_saves_publishes_and_applies_in_transactions(
    db, engine_with, logeion_broker, logeion_client, logeion_topic, options
):
    topic, engine = logeion_topic(), engine_with()
    with engine.begin() as connection:
        create_tables(connection)
        save_event(connection, topic, TEXT.encode(), b"a")
    with Session(engine) as session:
        save_event(session, topic, b"rolled back", b"a")
        session.rollback()
        save_event(session, topic, b"last", b"a")
        session.commit()
    engine = engine_with(**options)
    run_relay(logeion_client, engine, until="end")
    assert published(logeion_broker, topic) == [TEXT, "last"]
    failures = [ZeroDivisionError()]

    def note(record, connection):
        connection.execute(sqlalchemy.text("INSERT INTO done VALUES (:what)"), {"what": record.value.decode()})
        if failures:
            raise failures.pop()

    with pytest.raises(ZeroDivisionError):
        run_consumer(logeion_client, engine, topic, group=topic, handler=note, until="end")
    assert db.done() == []
    run_consumer(logeion_client, engine, topic, group=topic, handler=note, until="end")
    assert db.done() == [TEXT, "last"]


@on_all
def test_an_event_outside_a_transaction_is_refused(db, kind, engine_with):
    connection = db.open()
    if kind == "sqlite":
        connection.isolation_level = None
    elif kind == "postgresql":
        connection.autocommit = True
    else:
        connection.autocommit(True)
    with engine_with(isolation_level="AUTOCOMMIT").connect() as alchemy:
        for refused in (connection, alchemy, Session(alchemy)):
            with pytest.raises(logeion.TransactionStateError, match="needs an open database transaction"):
                save_event(refused, "a", b"refused")
    run(connection, "BEGIN")
    save_event(connection, "a", b"taken")
    assert db.count("logeion_outbox") == 0
    run(connection, "COMMIT")
    assert db.count("logeion_outbox") == 1


@on_all
def test_django_saves_publishes_and_applies_in_transactions(db, kind, logeion_broker, logeion_topic):
    run_django(db, kind, logeion_broker, logeion_topic())


@on("postgresql")
def test_a_lost_connection_costs_a_django_worker_one_attempt(db, kind, logeion_broker):
    command = [sys.executable, "-m", "tests.database.django_worker", json.dumps(django_settings(db, kind))]
    subprocess.run([*command, logeion_broker.bootstrap], cwd=ROOT, check=True, timeout=200)
    assert db.done() == ["healthy 1"] * 4 + ["raised 2"] * 4


@on("postgresql", pytest.param("mariadb", marks=pytest.mark.release))
def test_a_django_worker_keeps_its_session_unless_the_server_is_read_only(db, kind, logeion_broker):
    command = [sys.executable, "-m", "tests.database.django_sessions", json.dumps(django_settings(db, kind))]
    done = subprocess.run([*command, logeion_broker.bootstrap], cwd=ROOT, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stderr
    pooled = {"read-only server with a pool": "closed"} if kind == "postgresql" else {}
    assert json.loads(done.stdout) == {
        "timeout": "kept",
        "typo": "kept",
        "read-only transaction": "kept",
        "typo without cause": "kept",
        "typo on a read-only server": "kept",
        "read-only server": "closed",
        "read-only server without cause": "closed",
        "read-only server in atomic": "closed",
        **pooled,
    }
    assert done.stderr.count("because its server is read-only") == 3 + len(pooled)
    assert "deadlock" not in done.stderr


@pytest.mark.release
@on("postgresql")
def test_djangos_pool_health_checks_and_caches_work_for_each_kind_of_handler(db, kind, logeion_broker):
    command = [sys.executable, "-m", "tests.database.django_settings", json.dumps(django_settings(db, kind))]
    done = subprocess.run([*command, logeion_broker.bootstrap], cwd=ROOT, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0 and "has failed" not in done.stderr and "tries again" not in done.stderr, done.stderr
    ways = ["threads", "tasks", "queue of asyncio", "queue", "run_consumer"]
    assert json.loads(done.stdout) == {way: [True] * 3 for way in ways}


def django_settings(db, kind, **more):
    url = urllib.parse.urlsplit(db.url)
    settings = {"ENGINE": "django.db.backends.sqlite3", "NAME": url.path[1:]}
    if kind != "sqlite":
        [(_, host)] = urllib.parse.parse_qsl(url.query)
        settings |= {"ENGINE": f"django.db.backends.{url.scheme}", "USER": url.username, "HOST": host} | more
    return settings


def run_django(db, kind, logeion_broker, topic, driver="pymysql", **more):
    """In a process of its own, because Django takes its settings once."""
    settings = django_settings(db, kind, **more)
    command = [sys.executable, "-m", "tests.database.django_program", json.dumps(settings), logeion_broker.bootstrap]
    subprocess.run([*command, topic, driver], cwd=ROOT, check=True, timeout=200)
    assert published(logeion_broker, topic) == db.done() == [TEXT, "last"]
