"""The relay and the consumer work by the batch, and still apply each event once."""

from __future__ import annotations

import random
import sqlite3
import threading
from collections import Counter

import pytest

import logeion
from docs.examples.likes_database import run
from logeion.client.database import pace, repeats, sql
from logeion.database import run_consumer, run_relay
from tests.database.conftest import note, on, on_all, on_servers
from tests.database.test_outbox import committed, save
from tests.database.test_verdicts import next_offsets
from tests.harness.polling import until


@pytest.fixture
def publish(logeion_client):
    """Sends what a relay would. Equal numbers are copies of one event, and a text comes from no outbox."""

    def send(topic, events, partition=0):
        with logeion_client.producer() as producer:
            for event in events:
                headers = {"logeion.outbox": f"{event:032x}:{10**15}:{topic}"} if isinstance(event, int) else {}
                producer.send(topic, str(event).encode(), headers=headers, partition=partition)

    return send


@pytest.fixture
def cut_after(monkeypatch):
    """A handler calls this to be the last of its batch, as a slow one is."""
    is_late = []
    monkeypatch.setattr(pace.Pace, "on_batch_begun", lambda *_: is_late.clear())
    monkeypatch.setattr(pace.Pace, "is_overdue", lambda *_: bool(is_late))
    return lambda: is_late.append(True)


@on_all
def test_a_backlog_takes_few_statements_and_keeps_its_order(db, logeion_topic, logeion_client, monkeypatch):
    def count(self, statement, *values):
        statements.append(statement)
        return execute(self, statement, *values)

    # The producer must also split the relay's batch.
    topic, events = logeion_topic(configs={"max.message.bytes": "20000"}), [f"a:{number}" for number in range(600)]
    save(db, topic, *events, ordered=False)
    statements, execute, seen = [], sql.Sql.execute, []
    monkeypatch.setattr(sql.Sql, "execute", count)
    run_relay(logeion_client, db, until="end")
    run_consumer(logeion_client, db, topic, group=topic, handler=lambda its, _: seen.append(its.value), until="end")
    assert len(statements) < len(events) / 4
    assert [value.decode() for value in seen] == committed(logeion_client, topic) == events
    assert (db.count("logeion_outbox"), db.count("logeion_applied")) == (0, len(events))


@on_all
def test_each_event_is_applied_once_whatever_interrupts_its_batch(
    db, background, logeion_topic, publish, cut_after, monkeypatch
):
    def handler(record, connection):
        note(record, connection)
        if (value := record.value.decode()) in rejected:
            raise logeion.RejectError
        if trouble := troubles.pop(value, None):
            trouble()

    def postpone():
        raise logeion.RetryLaterError(after=0)

    def lose_connection():
        raise sqlite3.OperationalError("the connection is lost")

    monkeypatch.setattr(repeats, "NOTED_AHEAD", 10)
    chance, topic, letters = random.Random(1), logeion_topic(partitions=2), logeion_topic()
    sent = [[chance.choice([chance.randrange(45)] * 9 + [f"{side}{at}"]) for at in range(40)] for side in "ab"]
    events = sorted({event for some in sent for event in some if isinstance(event, int)})
    chosen = [*map(str, chance.sample(events, 12))]
    rejected, troubles = chosen[:3], dict(zip(chosen[3:], [postpone, lose_connection, *[cut_after] * 7], strict=True))
    for partition, some in enumerate(sent):
        publish(topic, some, partition)
    settings = {"dead_letter_topic": letters, "max_poll_records": 25, "fetch_max_wait_ms": 50}
    member = background(run_consumer, db, topic, group=topic, handler=handler, **settings)
    until(lambda: next_offsets(db) == [40, 40] or (member.done() and member.result()), 60)
    member.stop()
    assert db.done() == sorted({str(event) for some in sent for event in some}.difference(rejected))
    assert not troubles and db.count("logeion_applied") == len(events) - len(rejected)


@on_all
@pytest.mark.parametrize("is_replay", [False, True])
def test_a_batch_that_is_cut_short_remembers_only_what_it_has_applied(
    db, consume, topic, publish, cut_after, is_replay
):
    def handler(record, connection):
        if record.value == b"3":
            raise ZeroDivisionError
        note(record, connection)
        if record.value == b"2":
            cut_after()

    publish(topic, [1, 1, 2, 3, 1, 4, 3, 2])
    if is_replay:
        consume(until="end").result(60)
        db.ask("UPDATE logeion_offsets SET next_offset = 0")
        db.ask("DELETE FROM done")
    assert isinstance(consume(handler).exception(60), ZeroDivisionError)
    assert (db.done(), next_offsets(db)) == (["1", "2"], [3])
    remembered = [offset for (offset,) in db.ask("SELECT record_offset FROM logeion_applied ORDER BY 1")]
    assert remembered == ([0, 2, 3, 5] if is_replay else [0, 2])
    consume(until="end").result(60)
    assert db.done() == ["1", "2", "3", "4"]


@on_all
def test_a_replay_that_is_given_up_keeps_dropping_repeats(db, consume, topic, publish, cut_after):
    def reject_the_third(record, connection):
        if record.value == b"3":
            raise logeion.RejectError
        note(record, connection)

    def fail_after_the_first(record, _):
        if record.value != b"1":
            raise ZeroDivisionError
        cut_after()

    publish(topic, [1, 2, 3, 4])
    consume(reject_the_third, until="end").result(60)
    db.ask("UPDATE logeion_offsets SET next_offset = 0")
    assert isinstance(consume(fail_after_the_first).exception(60), ZeroDivisionError)
    db.ask("UPDATE logeion_offsets SET next_offset = 4")
    publish(topic, [2, 3, 4])
    consume(until="end").result(60)
    assert db.done() == ["1", "2", "3", "4"]


@on_servers
@pytest.mark.parametrize("first_commits", [True, False])
def test_of_two_members_with_the_same_event_the_second_waits(
    db, background, logeion_topic, logeion_client, publish, first_commits
):
    def handler(record, connection):
        note(record, connection)
        calls[record.partition] += 1
        if record.partition == 0:
            is_open.set()
            until(lambda: db.server.sessions(("INSERT INTO logeion_applied", "WITH noted AS (INSERT")), 60)
            if not first_commits:
                raise logeion.RetryLaterError(after=3600)

    def shares():
        return [len(member.partitions) for member in logeion_client.admin.group(topic).members]

    topic, is_open, calls = logeion_topic(partitions=2), threading.Event(), Counter()
    for _ in range(2):
        settings = {"heartbeat_interval_ms": 100, "fetch_max_wait_ms": 50}
        background(run_consumer, db, topic, group=topic, handler=handler, **settings)
    until(lambda: db.count("logeion_offsets") == 2 and shares() == [1, 1], 60)
    publish(topic, [1], 0)
    assert is_open.wait(60)
    publish(topic, [2, 1, 3], 1)
    until(lambda: next_offsets(db) == [first_commits, 3], 60)
    assert db.done() == ["1", "2", "3"] and calls[1] == 3 - first_commits


@pytest.mark.second_tier
@on("postgresql")
@pytest.mark.parametrize("threshold", [0, 5])
def test_the_handlers_statements_are_prepared_and_follow_a_migration(db, background, topic, publish, threshold):
    def handler(_, connection):
        run(connection, "INSERT INTO times VALUES (?)", "2027-01-02 03:00")
        prepared.append(
            run(connection, "SELECT 1 FROM pg_prepared_statements WHERE statement ~ '^INS.*times'").rowcount
        )

    def connect():
        connection = db()
        connection.prepare_threshold = threshold
        return connection

    prepared = []
    db.ask("CREATE TABLE times (at DATE)")
    publish(topic, range(30))
    member = background(run_consumer, connect, topic, group=topic, handler=handler, fetch_max_wait_ms=50)
    until(lambda: next_offsets(db) == [30] or (member.done() and member.result()), 60)
    assert any(prepared)
    db.ask("ALTER TABLE times ALTER at TYPE TIMESTAMP")
    publish(topic, [30])
    until(lambda: next_offsets(db) == [31] or (member.done() and member.result()), 60)
    member.stop()
    assert db.ask("SELECT CAST(MAX(at) AS TEXT), COUNT(*) FROM times") == [("2027-01-02 03:00:00", 31)]


@pytest.mark.second_tier
@on("postgresql")
@pytest.mark.parametrize("rejects", [False, True])
def test_a_statement_may_meet_other_columns_in_another_schema(db, consume, topic, publish, rejects):
    def handler(record, connection):
        run(connection, f"SET LOCAL search_path = {'other, ' * (record.value == b'9')}public")
        try:
            run(connection, "INSERT INTO done VALUES (?) RETURNING *", record.value.decode())
        except connection.DatabaseError as error:
            if rejects:
                raise logeion.RejectError from error
            raise

    db.ask("CREATE SCHEMA other CREATE TABLE done (what TEXT, more INTEGER)")
    publish(topic, range(10))
    consume(handler, until="end").result(60)
    assert (db.count("done"), db.count("other.done")) == (9, 1)


@pytest.mark.second_tier
@on("postgresql")
def test_the_applications_own_prepared_statement_lasts(db, logeion_client, topic, publish):
    def connect():
        connection = db()
        run(connection, "PREPARE own AS INSERT INTO done VALUES ('own')")
        return connection

    publish(topic, range(20))
    settings = {"handler": lambda _, connection: run(connection, "EXECUTE own"), "max_poll_records": 10}
    run_consumer(logeion_client, connect, topic, group=topic, until="end", **settings)
    assert db.count("done") == 20


@pytest.mark.second_tier
@on("postgresql")
def test_an_array_keeps_each_text(db):
    texts = ["", "NULL", 'a"b', "\\", '\\"', "{a,b}", " ü\n", "%s ?"]
    assert db.ask("SELECT CAST(? AS TEXT[])", sql.format_array(texts)) == [(texts,)]
