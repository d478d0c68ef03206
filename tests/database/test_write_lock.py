"""A consumer with a backlog leaves SQLite's write lock to other writers."""

from __future__ import annotations

import pytest

from logeion.client.database import consumer
from logeion.client.database.write_lock import PAUSE_S, WriteLockSchedule
from logeion.database import run_consumer
from tests.database.conftest import note


def pause_after(schedule, began, locked, ended):
    schedule.on_begin(began)
    schedule.on_lock_acquired(locked)
    return schedule.on_commit(ended)


def test_short_transactions_add_up_to_a_pause_unless_the_lock_was_free_between_them():
    schedule = WriteLockSchedule()
    times = [(7.1, 7.5), (7.5, 7.99), (8.01, 8.1), (8.3, 8.9), (9.5, 9.6)]
    assert [pause_after(schedule, began, began, ended) for began, ended in times] == [0, 0, PAUSE_S, 0, 0]
    assert [schedule.must_commit(*given) for given in ((9.9, 1), (10, 0), (10, 1))] == [False, False, True]


def test_a_waiting_consumer_joins_the_pause_and_goes_on_first():
    assert pause_after(WriteLockSchedule(), 7.2, 7.2, 8.03) == PAUSE_S
    schedule = WriteLockSchedule()
    schedule.on_begin(6.6)
    schedule.on_lock_acquired(8.05)
    assert schedule.must_commit(8.05, 0) and schedule.on_commit(8.08) == pytest.approx(PAUSE_S - 0.08)


def test_each_part_of_a_slow_batch_is_committed_with_its_offsets(db, logeion_client, logeion_topic, monkeypatch):
    class Pauses:
        def sleep(_seconds):
            db.ask("UPDATE done SET what = what")  # needs the lock
            seen.add((db.count("done"), db.ask("SELECT SUM(next_offset) FROM logeion_offsets")[0][0]))

    topic, seen = logeion_topic(partitions=2), set()
    monkeypatch.setattr("logeion.client.database.write_lock.PERIOD_S", 1e-6)
    monkeypatch.setattr(consumer, "time", Pauses)
    with logeion_client.producer() as producer:
        for number in range(6):
            producer.send(topic, b"%d" % number, partition=number % 2)
    run_consumer(logeion_client, db, topic, group=topic, handler=note, until="end")
    assert seen - {(0, 0)} == {(count, count) for count in range(1, 7)} and db.done() == list("012345")
