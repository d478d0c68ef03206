"""The outbox and its relay."""

from __future__ import annotations

import re
import sqlite3
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import logeion
from logeion.client.database import publisher, relay, sql
from logeion.database import run_relay, save_event
from tests.database.conftest import on_all, on_all_at_release, on_servers
from tests.harness.databases import LOCKING
from tests.harness.polling import until


def save(db, topic, *events, **named):
    """Each event is "key:value"."""
    with db.transaction() as connection:
        for event in events:
            save_event(connection, topic, event.encode(), event.partition(":")[0].encode(), **named)


def published(broker, topic):
    """With the records of aborted transactions."""
    return [record.value.decode() for record in broker.records(topic)]


def committed(client, topic):
    with client.producer() as producer:
        producer.send(topic, b"end").result()
    with client.consume(topic, isolation_level="read_committed", auto_offset_reset="earliest") as consumer:
        return list(iter(lambda: consumer.poll(30).value.decode(), "end"))


@on_all
def test_what_is_committed_is_published_as_it_was_saved(db, logeion_broker, logeion_client, logeion_topic):
    topic = logeion.Topic(logeion_topic(), key=str, value=dict[str, str])
    connection = db.open()
    save_event(connection, topic, {"rolled": "back"}, "ada")
    connection.rollback()
    save_event(connection, topic, {"text": "'; ? %s \\ ü"}, "ada", headers={"trace": b"\x00\xff", "none": None})
    save_event(connection, topic, None, "ada")
    save_event(connection, topic.name, bytes(range(256)) * 400)
    save_event(connection, topic.name, b"", b"")
    connection.commit()
    run_relay(logeion_client, db, until="end")
    first, *others = logeion_broker.records(topic)
    assert topic.decode_value(first.value) == {"text": "'; ? %s \\ ü"}
    assert first.headers[:2] == [("trace", b"\x00\xff"), ("none", None)]
    assert [(its.key, its.value) for its in others] == [(b"ada", None), (None, bytes(range(256)) * 400), (b"", b"")]
    assert db.count("logeion_outbox") == 0


def test_a_backlog_goes_out_in_order_and_leaves_only_the_lease(
    db, logeion_broker, logeion_client, logeion_topic, monkeypatch
):
    monkeypatch.setattr(publisher, "BATCH_BYTES", 3000)
    topic, events = logeion_topic(), [f"{number}:x" for number in range(1200)]
    save(db, topic, *events)
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == events
    assert [db.count(f"logeion_{name}") for name in ("outbox", "outbox_locks", "outbox_relay")] == [0, 0, 1]


@on_servers
def test_an_id_that_commits_late_is_neither_missed_nor_waited_for(db, background, logeion_broker, logeion_topic):
    topic, slow = logeion_topic(), db.open()
    save_event(slow, topic, b"a:slow", b"a")
    save(db, topic, "b:1", "c:1", "d:1", "e:1")
    background(run_relay, db)
    until(lambda: db.count("logeion_outbox") == 0, 30)
    slow.commit()
    until(lambda: db.count("logeion_outbox") == 0, 30)
    assert published(logeion_broker, topic) == ["b:1", "c:1", "d:1", "e:1", "a:slow"]


@on_servers
@pytest.mark.parametrize("is_known", [False, True])
def test_of_two_open_transactions_with_one_key_the_second_waits(
    db, logeion_broker, logeion_client, logeion_topic, is_known
):
    topic, first, earlier = logeion_topic(), db.open(), ["a:0"] * is_known
    save(db, topic, *earlier)
    save_event(first, topic, b"a:1", b"a")
    with ThreadPoolExecutor() as pool:
        second = pool.submit(save, db, topic, "a:3")
        try:
            until(lambda: db.server.sessions(LOCKING), 30)
            save_event(first, topic, b"a:2", b"a")
            assert not second.done()
        finally:
            first.commit()
        second.result()
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == [*earlier, "a:1", "a:2", "a:3"]


def test_of_two_relays_one_publishes_and_the_other_follows_it(db, background, logeion_broker, logeion_topic):
    topic, first = logeion_topic(), background(run_relay, db)
    save(db, topic, "a:0")
    until(lambda: db.count("logeion_outbox") == 0, 30)
    holder = db.ask("SELECT relay FROM logeion_outbox_relay")
    background(run_relay, db)
    for number in range(1, 6):
        if number == 4:
            assert db.ask("SELECT relay FROM logeion_outbox_relay") == holder
            first.stop()
        save(db, topic, f"a:{number}")
        until(lambda: db.count("logeion_outbox") == 0, 30)
    assert published(logeion_broker, topic) == [f"a:{number}" for number in range(6)]


@pytest.mark.second_tier
@on_all_at_release
@pytest.mark.parametrize("where", ["send", "delete_by_event_ids"])
def test_a_frozen_relay_publishes_nothing_old_when_it_wakes_up(
    db, background, logeion_broker, logeion_client, logeion_topic, monkeypatch, where
):
    owner = logeion.Producer if where == "send" else sql.Sql
    original, frozen, awake = getattr(owner, where), threading.Event(), threading.Event()

    def freeze(*arguments, **named):
        if not frozen.is_set():
            frozen.set()
            awake.wait(60)
        return original(*arguments, **named)

    monkeypatch.setattr(owner, where, freeze)
    monkeypatch.setattr(relay, "LEASE_S", 0.2)
    topic = logeion_topic()
    save(db, topic, "a:old")
    monkeypatch.setenv("LOGEION_INSTANCE", "relay.host.0")
    background(run_relay, db)
    assert frozen.wait(30)
    save(db, topic, "a:new")
    monkeypatch.setenv("LOGEION_INSTANCE", "relay.host.1")
    run_relay(logeion_client, db, until="end")
    save(db, topic, "b:last")  # SQLite gives this row the id of the first one
    awake.set()
    until(lambda: db.count("logeion_outbox") == 0, 30)
    assert published(logeion_broker, topic) == ["a:old"] * (1 + (where == "delete_by_event_ids")) + ["a:new", "b:last"]


@pytest.mark.second_tier
@on_all_at_release
def test_a_refused_event_holds_back_only_its_key_until_it_is_taken(
    db, background, logeion_client, logeion_topic, caplog
):
    topic, large = logeion_topic(configs={"max.message.bytes": "1000"}), "a:" + "x" * 2000
    save(db, topic, "a:1", "b:1", large, "a:3", "b:2")
    run_relay(logeion_client, db, until="end")
    errors = [error for (error,) in db.ask("SELECT error FROM logeion_outbox ORDER BY id")]
    assert len(errors) == 2 and "max.message.bytes" in errors[0] and errors[1] is None
    assert "row 3 of logeion_outbox cannot be published" in caplog.text
    logeion_client.admin.alter_topic(topic, set_values={"max.message.bytes": "100000"})
    background(run_relay, db)
    until(lambda: db.count("logeion_outbox") == 0, 60)
    assert committed(logeion_client, topic) == ["a:1", "b:1", "b:2", large, "a:3"]


def test_events_that_no_broker_would_take_are_kept(db, logeion_client, logeion_topic):
    topic = logeion_topic(configs={"cleanup.policy": "compact"})
    with db.transaction() as connection:
        save_event(connection, topic, b"no key")
    save(db, topic, "a:" + "x" * 5_000_000, "b:1")
    run_relay(logeion_client, db, until="end")
    assert db.ask("SELECT id FROM logeion_outbox WHERE error IS NOT NULL ORDER BY id") == [(1,), (2,)]
    assert db.count("logeion_outbox") == 2


@pytest.mark.second_tier
def test_the_permissions_of_the_manual_are_enough_and_a_forbidden_topic_holds_back_no_other(db, logeion_secured):
    allowed, forbidden, login = logeion_secured.topic(), logeion_secured.topic(), logeion_secured.user("relay")
    with logeion.connect(**logeion_secured.admin) as admin:
        ids = logeion.Acl("User:relay", "write", "transactional_id", "logeion-outbox.", prefixed=True)
        admin.admin.create_acls([logeion.Acl("User:relay", "write", "topic", allowed), ids])
    save(db, forbidden, "a:1", "b:1")
    save(db, allowed, "a:1")
    with logeion.connect(**login) as client:
        run_relay(client, db, until="end")
    assert published(logeion_secured, allowed) == ["a:1"]
    assert db.ask("SELECT blocks FROM logeion_outbox ORDER BY id") == [(forbidden,), (None,)]


@pytest.mark.release
def test_a_missing_topic_holds_back_no_other(db):
    with logeion.testing.broker({"topics.auto_create": "false"}) as broker, logeion.connect(broker.bootstrap) as client:
        save(db, "missing", "a:1", "b:1")
        save(db, topic := broker.topic(), "a:1")
        run_relay(client, db, until="end")
        assert committed(client, topic) == ["a:1"]
        assert db.ask("SELECT blocks FROM logeion_outbox ORDER BY id") == [("missing",), (None,)]


def test_an_event_that_consumers_may_have_forgotten_waits_for_an_operator(
    db, logeion_broker, logeion_client, logeion_topic
):
    topic = logeion_topic()
    save(db, topic, "a:old", publish_within=0.001)
    until(lambda: db.ask("SELECT deadline_ms FROM logeion_outbox")[0][0] < time.time() * 1000 - 1, 30)
    save(db, topic, "a:new", "b:1")
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == ["b:1"]
    db.ask(re.findall("UPDATE .*", db.ask("SELECT error FROM logeion_outbox WHERE id = 1")[0][0])[0])
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == ["b:1", "a:old", "a:new"]


def test_a_commit_without_an_answer_loses_nothing(db, logeion_client, logeion_topic, faults):
    topic, cut = logeion_topic(), faults.disconnect("EndTxn", at="response").once()
    failed = faults.error("Produce", "UNKNOWN_SERVER_ERROR").once()
    save(db, topic, "a:1", "a:2")
    run_relay(logeion_client, db, until="end")
    assert (cut.hits, failed.hits, committed(logeion_client, topic)) == (1, 1, ["a:1", "a:2"])


def test_an_outage_that_lasts_ends_the_relay(logeion_client, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(sql, "OUTAGE_S", 0.05)
    with pytest.raises(sqlite3.OperationalError, match="unable to open"):
        run_relay(logeion_client, lambda: sqlite3.connect(tmp_path / "missing/db"))
    assert "tries again after OperationalError" in caplog.text


@on_all
def test_missing_tables_are_named_at_once(db, logeion_client):
    db.ask("DROP TABLE logeion_outbox")
    with pytest.raises(logeion.ConfigError, match="create_tables"):
        run_relay(logeion_client, db)


def test_bad_arguments_save_nothing(db, logeion_client):
    connection = db.open()
    for arguments, named, message in [
        ((connection, "a b", b""), {}, "no topic's name"),
        ((connection, None, b""), {}, "name must be a str"),
        ((connection, "a", "text"), {}, "takes bytes"),
        ((connection, logeion.Topic("a", value=int, codec="avro"), "1"), {}, "int"),
        ((connection, "a", b""), {"publish_within": 0}, "positive"),
        ((connection, "a", b""), {"ordered": "no"}, "ordered"),
        ((connection.cursor(), "a", b""), {}, "Cursor is no connection"),
    ]:
        with pytest.raises((logeion.ConfigError, TypeError), match=message):
            save_event(*arguments, **named)
    assert not connection.in_transaction
    with pytest.raises(logeion.ConfigError, match="a function that opens a connection"):
        run_relay(logeion_client, connection)
    with pytest.raises(logeion.ConfigError, match="must be 'end'"):
        run_relay(logeion_client, db, until="ever")
