"""A handler of ``run_consumer`` rejects its record, asks for it again later, or is slow."""

from __future__ import annotations

import time

import pytest

import logeion
from docs.examples.likes_database import run
from logeion.client.database import pace, sql
from logeion.database import run_consumer, run_relay
from logeion.errors import MessageTooLargeError
from tests.database.conftest import note, on, on_all
from tests.database.test_outbox import save
from tests.harness import in_process
from tests.harness.polling import until


def rejecting(*values):
    def handler(record, connection):
        note(record, connection)
        if record.value.decode() in values:
            raise logeion.RejectError("no stock")

    return handler


def next_offsets(db):
    return [offset for (offset,) in db.ask("SELECT next_offset FROM logeion_offsets ORDER BY partition_id")]


@pytest.fixture
def letters(logeion_client, topic):
    """The group's default topic of letters."""
    yield (name := f"dlq.{topic}")
    logeion_client.admin.delete_topic(name)


@on_all
def test_a_rejected_event_leaves_only_a_letter_and_a_redrive_applies_it_once(
    db, consume, topic, letters, logeion_client, logeion_broker
):
    events, bad = [f"a:{number}" for number in range(7)], ["a:0", "a:3", "a:4", "a:6"]
    save(db, topic, *events)
    run_relay(logeion_client, db, until="end")
    consume(rejecting(*bad), until="end").result(60)
    assert (db.done(), next_offsets(db)) == (["a:1", "a:2", "a:5"], [8])
    found = sorted((its.offset, its.reason, its.exception) for its in logeion_client.admin.dead_letters(topic))
    assert found == [(offset, "no stock", "") for offset in (0, 3, 4, 6)]
    assert "no stock" in in_process.run("group", "letters", topic, "-b", logeion_broker.bootstrap)
    again = logeion_broker.records(letters)[0]
    logeion_broker.produce(letters, again.value, key=again.key, headers=again.headers)  # as after a crash
    assert logeion_client.admin.redrive(topic).sent == {topic: 5}
    consume(until="end").result(60)
    assert db.done() == events


@pytest.mark.second_tier
@on("postgresql")
def test_a_handler_may_reject_its_record_after_the_database_has_refused_it(db, consume, send, letters, logeion_broker):
    def handler(record, connection):
        try:
            note(record, connection)
        except connection.IntegrityError as error:
            raise logeion.RejectError("known") from error

    db.ask("ALTER TABLE done ADD UNIQUE (what)")
    send("0", "1", "0", "3")
    consume(handler, until="end").result(60)
    assert db.done() == ["0", "1", "3"] and [its.value for its in logeion_broker.records(letters)] == [b"0"]


def test_the_offset_stays_before_a_record_whose_letter_is_refused(
    db, consume, send, logeion_topic, logeion_client, logeion_broker
):
    letters = logeion_topic(configs={"max.message.bytes": "100"})
    send("0", "1", "2")
    error = consume(rejecting("1"), dead_letter_topic=letters).exception(60)
    assert isinstance(error, MessageTooLargeError) and "offset 1" in error.__notes__[0]
    assert (db.done(), next_offsets(db)) == (["0"], [1])
    logeion_client.admin.alter_topic(letters, set_values={"max.message.bytes": "10000"})
    consume(rejecting("1"), dead_letter_topic=letters, until="end").result(60)
    assert db.done() == ["0", "2"] and [its.value for its in logeion_broker.records(letters)] == [b"1"]


def test_a_reader_of_its_own_letters_makes_no_further_ones(db, topic, letters, logeion_client, logeion_broker):
    logeion_client.admin.create_topic(letters, partitions=1)
    logeion_broker.produce(letters, "0")
    options = {"group": topic, "handler": rejecting("0"), "until": "end"}
    with pytest.raises(logeion.RejectError):
        run_consumer(logeion_client, db, letters, **options)
    with pytest.raises(logeion.ConfigError, match="its own dead letters"):
        run_consumer(logeion_client, db, letters, dead_letter_topic=letters, **options)
    assert len(logeion_broker.records(letters)) == 1


def test_later_pauses_only_its_partition_and_has_no_limit(
    db, background, logeion_topic, logeion_broker, caplog, monkeypatch
):
    def handler(record, connection):
        run(connection, "INSERT INTO done VALUES (?)", record.value.decode())
        if record.value == b"a1" and is_down:
            calls.append(time.monotonic())
            raise logeion.RetryLaterError("429", after=0.3)

    monkeypatch.setattr(sql, "OUTAGE_S", 0)
    topic, is_down, calls = logeion_topic(partitions=2), True, []
    for value in ("a0", "a1", "a2", "b0"):
        logeion_broker.produce(topic, value, partition="ab".index(value[0]))
    member = background(run_consumer, db, topic, group=topic, handler=handler)
    until(lambda: len(calls) >= 3, 60)
    logeion_broker.produce(topic, "b1", partition=1)
    until(lambda: db.done() == ["a0", "b0", "b1"], 60)
    assert next_offsets(db) == [1, 2] and min(calls[1] - calls[0], calls[2] - calls[1]) >= 0.3
    assert caplog.text.count(f"waits for 0.3 s at {topic}[0] offset 1") == 1
    is_down = False
    until(lambda: db.done() == ["a0", "a1", "a2", "b0", "b1"], 60)
    member.stop()


def test_neither_a_stop_nor_a_run_to_the_end_waits_for_later(db, consume, send):
    def handler(record, connection):
        note(record, connection)
        if record.value == b"1":
            raise logeion.RetryLaterError(after=3600)

    send("0", "1", "2")
    member = consume(handler)
    until(db.done, 60)
    member.stop()
    assert isinstance(consume(handler, until="end").exception(60), logeion.RetryLaterError)
    assert (db.done(), next_offsets(db)) == (["0"], [1])


@pytest.mark.parametrize("ending", [logeion.RetryLaterError(after=3600), logeion.RejectError(), ValueError()], ids=repr)
def test_no_offset_passes_a_record_that_is_postponed_only_when_it_is_applied_again(db, consume, send, ending):
    def handler(record, connection):
        calls.append(record.value)
        note(record, connection)
        if record.value == b"3":
            raise ending
        if calls.count(b"1") == 2 and record.value == b"1":
            raise logeion.RetryLaterError(after=3600)

    calls = []
    send("0", "1", "2", "3", "4")
    member = consume(handler)
    if isinstance(ending, ValueError):
        assert not hasattr(member.exception(60), "__notes__")  # its statement would skip the postponed record too
    else:
        until(db.done, 60)
        member.stop()
    assert (db.done(), next_offsets(db)) == (["0"], [1])


def test_a_rate_limit_below_the_size_of_a_batch_lets_all_records_through(db, consume, send):
    def handler(record, connection):
        nonlocal quota, refill_at
        if not quota and time.monotonic() >= (refill_at := refill_at or time.monotonic() + 0.05):
            quota, refill_at = 3, None
        if not quota:
            raise logeion.RetryLaterError(after=0.05)
        quota -= 1
        note(record, connection)

    quota, refill_at = 3, None
    send(*"0123456789")
    member = consume(handler)
    until(lambda: next_offsets(db) == [10], 60)
    member.stop()
    assert db.done() == list("0123456789")


def test_a_slow_handler_ends_its_batch_early_so_its_group_moves_and_a_stop_is_prompt(
    db, consume, send, topic, logeion_client, monkeypatch
):
    def handler(record, connection):
        time.sleep(0.1)  # nothing may happen
        note(record, connection)

    monkeypatch.setattr(pace, "BATCH_S", 0.25)
    send(*(values := [f"{number:02}" for number in range(90)]))
    member = consume(handler)
    until(lambda: sum(logeion_client.admin.group_offsets(topic).values()), 60)
    member.stop()
    assert 0 < len(db.done()) < 90
    member = consume()
    until(lambda: next_offsets(db) == [90], 60)
    member.stop()
    assert db.done() == values
