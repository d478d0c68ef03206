"""The consumer that stores its offsets in the database."""

from __future__ import annotations

import sqlite3
import threading
import time

import pytest

import logeion
from docs.examples.likes_database import run
from logeion.client.database import consumer, sql
from logeion.database import StoredOffsetError, run_consumer, run_relay, save_event
from tests.database.conftest import note, on_all, on_all_at_release, on_servers
from tests.database.test_outbox import published, save
from tests.harness import in_process
from tests.harness.polling import until


def applies(db, running, *values):
    """Waits for the last of the values. Then the database must have exactly these."""
    until(lambda: values[-1] in db.done() or (running.done() and running.result()), 60, db.done)
    assert db.done() == sorted(values)


@on_all
def test_a_failed_handler_applies_nothing_and_the_next_start_goes_on(db, consume, send):
    def fail(record, connection):
        note(record, connection)
        if record.value == b"2":
            raise ZeroDivisionError

    send("1")
    applies(db, running := consume(fail), "1")
    send("2", "3")
    assert isinstance(running.exception(60), ZeroDivisionError) and db.done() == ["1"]
    applies(db, consume(), "1", "2", "3")


@on_all
@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_a_handler_that_ends_the_transaction_is_refused_and_skips_no_record(db, consume, send, end):
    send("1", "2")
    error = consume(lambda _, connection: getattr(connection, end)()).exception(60)
    assert "the handler has committed or rolled back" in str(error)
    assert db.ask("SELECT next_offset FROM logeion_offsets") == [(0,)]


def test_until_the_end_counts_from_the_stored_offset_and_not_from_the_groups(db, consume, send, topic, logeion_broker):
    send("1", "2")
    consume(until="end").result(60)
    assert (db.done(), logeion_broker.offset(topic, topic)) == (["1", "2"], 2)
    db.ask("UPDATE logeion_offsets SET next_offset = 1")
    consume(until="end").result(60)
    assert db.done() == ["1", "2", "2"]


def publish_and_die(db, client, monkeypatch):
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(sql.Sql, "delete_by_event_ids", lambda *_: 1 / 0)
        run_relay(client, db, until="end")


@on_all
def test_an_event_that_the_relay_published_twice_is_applied_once(
    db, consume, topic, logeion_broker, logeion_client, monkeypatch
):
    save(db, topic, "a:1", "a:2")
    for _ in range(2):
        publish_and_die(db, logeion_client, monkeypatch)
    applies(db, running := consume(), "a:1", "a:2")
    save(db, topic, "a:3")
    run_relay(logeion_client, db, until="end")
    assert published(logeion_broker, topic) == ["a:1", "a:2"] * 3 + ["a:3"]
    applies(db, running, "a:1", "a:2", "a:3")


def test_the_repeat_of_an_event_without_a_key_goes_to_the_same_partition(
    db, logeion_topic, logeion_broker, logeion_client, monkeypatch
):
    topic = logeion_topic(partitions=4)
    with db.transaction() as connection:
        for number in range(40):
            save_event(connection, topic, b"%d" % number)
    for _ in range(3):
        publish_and_die(db, logeion_client, monkeypatch)
    places = {(record.value, record.partition) for record in logeion_broker.records(topic)}
    assert len(places) == 40 and len({partition for _, partition in places}) > 1


@on_all_at_release
def test_events_are_forgotten_once_no_relay_can_repeat_them(db, consume, topic, logeion_client):
    now = time.time_ns() // 1_000_000
    with logeion_client.producer() as producer:
        for number in range(300):  # an event a second, each with a deadline after ten seconds
            at = now + 1000 * (number - 300)
            headers = {"logeion.outbox": f"{number:032x}:{at + 10_000}:{topic}".encode()}
            producer.send(topic, b"%d" % number, headers=headers, timestamp_ms=at)
    applies(db, consume(), *map(str, range(300)))
    assert db.count("logeion_applied") == 11


def test_records_with_headers_copied_from_another_topic_are_all_applied(db, consume, topic, logeion_broker):
    for value in "12":
        logeion_broker.produce(topic, value, headers=[("logeion.outbox", b"%032x:1:other" % 7)])
    applies(db, consume(), "1", "2")


@pytest.mark.second_tier
@on_all_at_release
def test_a_member_that_has_lost_its_partition_applies_nothing_twice(db, consume, send, monkeypatch):
    original, frozen, awake = consumer.Member._apply_in_transaction, threading.Event(), threading.Event()

    def freeze(member, sql, records, ends):
        if records and not frozen.is_set():
            frozen.set()
            awake.wait(60)
        return original(member, sql, records, ends)

    monkeypatch.setattr(consumer.Member, "_apply_in_transaction", freeze)
    send("1", "2")
    first = consume(max_poll_interval_ms=500, heartbeat_interval_ms=100)
    assert frozen.wait(60)
    send("3")
    applies(db, second := consume(), "1", "2", "3")
    second.stop()
    awake.set()
    send("4")
    applies(db, first, "1", "2", "3", "4")


@pytest.mark.second_tier
@pytest.mark.parametrize("protocol", ["classic", pytest.param("consumer", marks=pytest.mark.release)])
def test_members_that_come_and_go_apply_each_record_once(db, background, logeion_client, logeion_topic, protocol):
    topic, values, members = logeion_topic(partitions=4), [], []
    settings = {"heartbeat_interval_ms": 100} if protocol == "classic" else {"group_protocol": protocol}
    with logeion_client.producer() as producer:
        for _ in range(3):
            seen = []

            def handler(record, connection, seen=seen):
                note(record, connection)
                seen.append(record)

            def is_reading(seen=seen):
                values.append(value := str(len(values)))
                producer.send(topic, value.encode(), value.encode())
                return seen

            members.append(background(run_consumer, db, topic, group=topic, handler=handler, **settings))
            until(is_reading, 60, pause_s=0.01)
            if len(members) == 2:
                members.pop(0).stop()
    until(lambda: set(db.done()) == set(values), 60)
    assert db.done() == sorted(values)


@pytest.mark.second_tier
@pytest.mark.parametrize("is_running", [False, True])
def test_a_restored_database_gets_each_event_once_and_the_new_ones_too(
    db, consume, topic, logeion_client, monkeypatch, is_running
):
    monkeypatch.setattr(consumer, "CHECK_S", 0.1)
    save(db, topic, "a:1")
    run_relay(logeion_client, db, until="end")
    applies(db, running := consume(), "a:1")
    save(db, topic, "a:in the outbox of the backup")
    db.open().backup(backup := sqlite3.connect(":memory:"))
    save(db, topic, "a:after the backup")
    run_relay(logeion_client, db, until="end")
    values = ["a:1", "a:in the outbox of the backup", "a:after the backup"]
    applies(db, running, *values)
    if not is_running:
        running.stop()
    backup.backup(db.open())
    backup.close()
    applies(db, running := running if is_running else consume(), *values)
    save(db, topic, "a:after the restore")
    run_relay(logeion_client, db, until="end")
    applies(db, running, *values, "a:after the restore")


@pytest.mark.second_tier
def test_a_group_that_the_database_does_not_know_is_refused_until_it_is_deleted(
    db, consume, topic, logeion_client, logeion_broker, monkeypatch
):
    monkeypatch.setattr(consumer, "CHECK_S", 0.1)
    save(db, topic, "a:1")
    run_relay(logeion_client, db, until="end")
    applies(db, running := consume(), "a:1")
    until(lambda: logeion_broker.offset(topic, topic), 30)
    running.stop()
    db.ask("DELETE FROM logeion_offsets")
    db.ask("DELETE FROM done")
    with pytest.raises(StoredOffsetError, match="logeion group delete"):
        consume().result(60)
    logeion_client.admin.delete_group(topic)
    applies(db, consume(), "a:1")


@pytest.mark.second_tier
@pytest.mark.parametrize("is_running", [False, True])
def test_a_topic_that_was_created_again_is_refused_until_its_offsets_are_deleted(
    db, consume, send, topic, logeion_client, is_running
):
    send("old")
    applies(db, running := consume(), "old")
    if not is_running:
        running.stop()
    logeion_client.admin.delete_topic(topic)
    logeion_client.admin.create_topic(topic, partitions=1)
    send("1", "2")
    with pytest.raises(StoredOffsetError, match="created again"):
        (running if is_running else consume()).result(60)
    db.ask("DELETE FROM logeion_offsets")
    applies(db, consume(), "old", "1", "2")


@pytest.mark.second_tier
def test_a_topic_that_is_created_again_during_a_backlog_gives_no_record(db, consume, send, topic, logeion_client):
    def replace_topic(record, connection):
        note(record, connection)
        if record.value == b"old1":
            logeion_client.admin.delete_topic(topic)
            logeion_client.admin.create_topic(topic, partitions=1)
            send(*(f"new{number}" for number in range(9)))

    send("old1", "old2", "old3")
    with pytest.raises(StoredOffsetError, match="created again"):
        consume(replace_topic, max_poll_records=1).result(60)
    assert db.done() == ["old1", "old2", "old3"]


@pytest.mark.second_tier
def test_a_topic_that_was_created_again_before_its_first_record_is_read(db, consume, send, topic, logeion_client):
    running = consume()
    until(lambda: db.count("logeion_offsets"), 60)
    running.stop()
    logeion_client.admin.delete_topic(topic)
    logeion_client.admin.create_topic(topic, partitions=1)
    send("1")
    applies(db, consume(), "1")


@pytest.mark.second_tier
def test_records_that_were_deleted_unread_are_an_error_but_deleted_markers_are_not(
    db, consume, send, topic, logeion_client
):
    send("before the group")
    logeion_client.admin.delete_records(topic, 0, 1)
    save(db, topic, "a:1")
    run_relay(logeion_client, db, until="end")
    applies(db, running := consume(), "a:1")
    until(lambda: db.ask("SELECT next_offset FROM logeion_offsets") == [(3,)], 30)
    running.stop()
    logeion_client.admin.delete_records(topic, 0, 3)
    send("2")
    applies(db, running := consume(), "a:1", "2")
    running.stop()
    send("deleted", "4")
    logeion_client.admin.delete_records(topic, 0, 5)
    with pytest.raises(StoredOffsetError, match="cannot go on"):
        consume().result(60)
    db.ask("UPDATE logeion_offsets SET next_offset = 5")
    applies(db, consume(), "a:1", "2", "4")


def test_the_records_before_an_undecodable_one_are_applied(db, background, send, topic):
    send("1", "no number", "3")

    def handler(record, connection):
        run(connection, "INSERT INTO done VALUES (?)", str(record.value))

    with pytest.raises(logeion.DecodeError):
        background(run_consumer, db, logeion.Topic(topic, value=int), group=topic, handler=handler).result(60)
    assert db.done() == ["1"]
    skipping = logeion.Topic(topic, value=int, on_decode_error="skip")
    applies(db, background(run_consumer, db, skipping, group=topic, handler=handler), "1", "3")


@on_servers
def test_relay_and_consumer_go_on_after_their_connections_are_cut(db, background, consume, topic):
    cuts = []

    def cut_once(record, connection):
        note(record, connection)
        if record.value == b"a:2" and not cuts:
            cuts.append(db.server.end_sessions())
            cut.set()

    cut, relay = threading.Event(), background(run_relay, db)
    save(db, topic, "a:1")
    applies(db, running := consume(cut_once), "a:1")
    save(db, topic, "a:2")
    assert cut.wait(60)
    save(db, topic, "a:3")
    applies(db, running, "a:1", "a:2", "a:3")
    relay.stop()


@pytest.mark.parametrize(
    "setting",
    [
        {"safe": True},
        {"max_attempts": 5},
        {"retry_delays_ms": [10]},
        {"enable_auto_commit": True},
        {"auto_commit_interval_ms": 100},
        {"auto_offset_reset": "latest"},
        {"isolation_level": "read_uncommitted"},
        {"group_id": "another"},
        {"config": {"auto.commit.interval.ms": "100"}},
    ],
    ids=str,
)
def test_a_setting_that_would_not_be_obeyed_is_refused(logeion_client, setting):
    (name,) = setting.get("config", setting)
    with pytest.raises(logeion.ConfigError, match=f"does not obey {name}="):
        run_consumer(logeion_client, sqlite3.connect, "a", group="g", handler=note, **setting)


def test_settings_that_say_what_it_does_anyway_are_taken_and_a_config_is_obeyed(db, consume, send):
    def note_and_look(record, connection):
        committed.append(db.done())
        note(record, connection)

    committed = []
    send("1", "2")
    settings = {"safe": False, "isolation_level": "read_committed", "config": {"max.poll.records": "1"}}
    consume(note_and_look, until="end", **settings).result(60)
    assert committed == [[], ["1"]]


def test_a_reset_has_no_effect_and_its_warning_has_the_statement_that_replays(
    db, consume, send, topic, logeion_broker, caplog
):
    def warnings_of_a_run():
        caplog.clear()
        consume(until="end").result(60)
        return [message for message in caplog.messages if "has no effect" in message]

    send("1", "2", "3")
    assert warnings_of_a_run() == []
    in_process.run("group", "reset", topic, "--to-offset", 1, "--yes", "-b", logeion_broker.bootstrap)
    (warning,) = warnings_of_a_run()
    assert (db.done(), warnings_of_a_run()) == (["1", "2", "3"], [])
    db.ask(warning.partition("run: ")[2])
    assert (warnings_of_a_run(), db.done()) == ([], ["1", "2", "2", "3", "3"])
    send("4", "5")
    db.ask("UPDATE logeion_offsets SET next_offset = 4")  # as after a crash, the group's offset lies behind
    assert warnings_of_a_run() == []


def test_a_consumer_needs_a_topic(db, logeion_client):
    with pytest.raises(logeion.ConfigError, match="at least one topic"):
        run_consumer(logeion_client, db, group="g", handler=note)
