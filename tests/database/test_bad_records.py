"""A record that the consumer cannot apply costs no other, and none is skipped in silence."""

from __future__ import annotations

import shutil
import sqlite3
import threading

import pytest

import logeion
from docs.examples.likes_database import run
from logeion.client.database import sql
from logeion.client.database.pace import TURNS_MIN_S, Pace
from logeion.database import StoredOffsetError, run_consumer, run_relay, save_event
from tests.database.conftest import note, on, on_all, on_servers
from tests.database.test_outbox import save
from tests.harness.broker import running_broker
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


def skip(db, error, topic, offset):
    """Follows the error's advice."""
    [told] = error.__notes__
    assert f"{topic}[0] offset {offset}." in told
    db.ask(told.partition("To skip it: ")[2])


@on_all
def test_a_wrong_statement_is_not_retried_and_costs_only_its_record(db, consume, topic, logeion_client, caplog):
    def handler(record, connection):
        note(record, connection)
        if record.value == b"a:2":
            run(connection, "SELECT misspelled FROM done")

    save(db, topic, "a:0", "a:1", "a:2", "a:3")
    run_relay(logeion_client, db, until="end")
    error = consume(handler).exception(50)
    assert "misspelled" in str(error) and "tries again" not in caplog.text and db.done() == ["a:0", "a:1"]
    skip(db, error, topic, 2)
    consume(handler, until="end").result(60)
    assert db.done() == ["a:0", "a:1", "a:3"]


@on("postgresql")
def test_a_record_that_fails_only_at_the_commit_is_named(db, consume, send, topic):
    db.ask("ALTER TABLE done ADD UNIQUE (what) INITIALLY DEFERRED")
    send("0", "1", "0", "3")
    skip(db, consume().exception(60), topic, 2)
    consume(until="end").result(60)
    assert db.done() == ["0", "1", "3"]


@pytest.mark.parametrize("value_type", [bytes, list])
def test_each_attempt_gets_the_record_as_it_was_stored(db, topic, logeion_client, monkeypatch, value_type):
    def handler(record, connection):
        calls.append((record.offset, len(record.value), len(record.headers)))
        record.headers.clear()
        if value_type is list:
            record.value.clear()
        if record.offset == 2:
            raise ZeroDivisionError

    monkeypatch.setattr("logeion.client.database.write_lock.PERIOD_S", 1e12)  # one transaction for the batch
    typed, calls = logeion.Topic(topic, value=value_type), []
    with db.transaction() as connection:
        for _ in range(3):
            save_event(connection, typed, value_type([1, 2]))
    run_relay(logeion_client, db, until="end")
    with pytest.raises(ZeroDivisionError):
        run_consumer(logeion_client, db, typed, group=topic, handler=handler, until="end")
    assert calls == [(offset, 2, 1) for offset in (0, 1, 2, 0, 1)] and db.count("logeion_applied") == 2


def test_a_record_that_cannot_be_decoded_is_named(db, send, topic, logeion_client):
    def handler(record, connection):
        run(connection, "INSERT INTO done VALUES (?)", str(record.value))

    def consume():
        run_consumer(logeion_client, db, logeion.Topic(topic, value=int), group=topic, handler=handler, until="end")

    send("0", "bad", "2")
    with pytest.raises(logeion.DecodeError) as caught:
        consume()
    skip(db, caught.value, topic, 1)
    consume()
    assert db.done() == ["0", "2"]


def test_a_record_whose_temporary_error_always_returns_is_named(db, consume, send, topic, monkeypatch):
    def handler(record, connection):
        if record.value == b"2":
            if db.done() == ["0", "1"]:
                monkeypatch.setattr(sql, "OUTAGE_S", 0)
            raise sqlite3.OperationalError("a timeout")
        note(record, connection)

    send("0", "1", "2", "3")
    skip(db, consume(handler).exception(60), topic, 2)
    consume(handler, until="end").result(60)
    assert db.done() == ["0", "1", "3"]


def test_a_handler_whose_body_would_not_run_is_refused(db, consume, send):
    async def later(record, connection):
        note(record, connection)

    def generator(record, connection):
        yield note(record, connection)

    async def both(record, connection):
        yield note(record, connection)

    send("1")
    for handler in (later, lambda *arguments: later(*arguments), generator, both):
        with pytest.raises(TypeError, match="plain function"):
            consume(handler, until="end").result(60)
    assert db.ask("SELECT next_offset FROM logeion_offsets") == [(0,)]


def test_a_copy_of_an_event_is_dropped_with_a_warning(db, consume, topic, logeion_broker, logeion_client, caplog):
    save(db, topic, "a:1")
    run_relay(logeion_client, db, until="end")
    logeion_broker.produce(topic, "again", headers=logeion_broker.records(topic)[0].headers)
    consume(until="end").result(60)
    assert db.done() == ["a:1"] and f"dropped 1 repeats of applied events in {topic}[0]" in caplog.text


@pytest.mark.parametrize("committed", [1, 3])
def test_an_offset_beyond_the_end_stays_refused_when_the_partition_has_grown(
    db, consume, send, topic, logeion_client, committed
):
    send("0")
    consume(until="end").result(60)
    db.ask("UPDATE logeion_offsets SET next_offset = 3")
    logeion_client.admin.commit_group_offsets(topic, {logeion.TopicPartition(topic, 0): committed})
    with pytest.raises(StoredOffsetError, match="cannot go on"):
        consume().result(60)
    send("1", "2", "3")
    with pytest.raises(StoredOffsetError, match="did not fit"):
        consume(until="end").result(60)
    db.ask("UPDATE logeion_offsets SET next_offset = 1")
    consume(until="end").result(60)
    assert db.done() == ["0", "1", "2", "3"]


@pytest.mark.release
def test_a_restored_cluster_is_noticed_although_it_has_grown_past_the_stored_offset(db, tmp_path):
    def flow(folder, *events):
        with running_broker(folder) as node, logeion.connect(node.bootstrap) as client:
            client.admin.create_topic("orders", partitions=1, exist_ok=True)
            save(db, "orders", *events)
            run_relay(client, db, until="end")
            run_consumer(client, db, "orders", group="sales", handler=note, until="end")

    events, first, copy = [f"a:{number}" for number in range(9)], tmp_path / "first", tmp_path / "copy"
    first.mkdir()
    flow(first, *events[:1])
    shutil.copytree(first, copy, ignore=shutil.ignore_patterns("run", "ready*"))
    flow(first, *events[1:3])
    with pytest.raises(StoredOffsetError, match="offset 2 was never applied"):
        flow(copy, *events[3:])
    db.ask("UPDATE logeion_offsets SET next_offset = 2")
    flow(copy)
    assert db.done() == events


def test_conflicts_make_members_take_turns_and_then_shrink_their_batches():
    def size_after_conflict(now):
        pace.on_batch_failed(now, is_conflict=True)
        for _ in range(10):
            pace.on_batch_committed(now)
        return pace.size

    pace = Pace(100)
    assert not pace.must_run_exclusively(0)
    assert [size_after_conflict(0) for _ in range(4)] == [100, 10, 1, 1]
    assert pace.must_run_exclusively(TURNS_MIN_S - 1) and not pace.must_run_exclusively(TURNS_MIN_S)
    assert size_after_conflict(TURNS_MIN_S) == 100 and pace.must_run_exclusively(4 * TURNS_MIN_S)
    assert size_after_conflict(1000) == 100 and not pace.must_run_exclusively(1000 + TURNS_MIN_S)


@on_servers
@pytest.mark.parametrize("level", ["READ COMMITTED", pytest.param("SERIALIZABLE", marks=pytest.mark.release)])
def test_two_members_that_lock_rows_in_opposite_order_deadlock_once(
    db, background, engine_with, logeion_client, logeion_topic, caplog, level
):
    topic, both, met = logeion_topic(partitions=2), threading.Barrier(2), set()
    db.ask("CREATE TABLE sales (item INTEGER PRIMARY KEY, sold INTEGER)")
    db.ask("INSERT INTO sales VALUES (0, 0), (1, 0)")

    def count(record, connection):
        for item in (record.partition, 1 - record.partition):
            connection.exec_driver_sql(f"UPDATE sales SET sold = sold + 1 WHERE item = {item}")
            if record.partition not in met:
                met.add(record.partition)
                both.wait(60)

    def shares():
        return [len(member.partitions) for member in logeion_client.admin.group(topic).members]

    engine, settings = engine_with(isolation_level=level), {"heartbeat_interval_ms": 100, "max_poll_records": 5}
    for _ in range(2):
        background(run_consumer, engine, topic, group=topic, handler=count, **settings)
    until(lambda: db.count("logeion_offsets") == 2 and shares() == [1, 1], 60)
    with logeion_client.producer() as producer:
        for number in range(100):
            producer.send(topic, b"", partition=number % 2)
    until(lambda: db.ask("SELECT sold FROM sales") == [(100,), (100,)], 60)
    assert sum("deadlock" in message.lower() for message in caplog.messages) == 1


@on("sqlite")
def test_no_record_is_blamed_for_a_missing_table_of_ours(db, consume, topic, logeion_client):
    save(db, topic, "a:0")
    run_relay(logeion_client, db, until="end")
    db.ask("DROP TABLE logeion_applied")
    error = consume().exception(60)
    assert "logeion_applied" in str(error) and not hasattr(error, "__notes__")


@on("sqlite")
def test_no_record_is_blamed_if_its_offset_cannot_be_stored(db, consume, topic, logeion_client):
    save(db, topic, "a:0", "a:1")
    run_relay(logeion_client, db, until="end")
    db.ask(
        "CREATE TRIGGER deny BEFORE UPDATE ON logeion_offsets WHEN NEW.next_offset > 0 "
        "BEGIN SELECT RAISE(ABORT, 'denied'); END"
    )
    error = consume().exception(60)
    assert "denied" in str(error) and not hasattr(error, "__notes__") and db.done() == []
