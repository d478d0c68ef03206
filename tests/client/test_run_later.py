"""RetryLaterError in the ``run`` of a consumer. The broker is a fake, and so is the clock."""

from __future__ import annotations

import pickle
import random
from datetime import timedelta

import pytest

from logeion.client import clock, telemetry
from logeion.client.errors import ArgumentError, RetryLaterError
from logeion.client.handlers import mailboxes
from logeion.client.topics import Topic
from tests.client.test_run_retries import Service, keys, letters
from tests.client.test_run_rules import A, B, Broker, on_a_fake_clock, pass_time, running, until

__all__ = ["letters"]


def test_the_delay_is_a_number_of_seconds_or_a_timedelta():
    assert [RetryLaterError(after=given).after for given in (2, timedelta(minutes=1), -3)] == [2.0, 60.0, 0.0]
    assert pickle.loads(pickle.dumps(RetryLaterError("busy", after=7))).after == 7
    for wrong in ("soon", None, float("nan"), float("inf")):
        with pytest.raises(ArgumentError, match="seconds"):
            RetryLaterError(after=wrong)


@pytest.mark.parametrize("settings", [{}, {"safe": False}, {"group_id": None}])
@on_a_fake_clock
async def test_the_record_comes_again_after_its_delay_as_it_was_written_and_only_its_key_waits(settings, letters):
    def postpone(record):
        assert record.value.pop() == 2
        return record.offset == 0 and len(service.calls[0]) < 9 and RetryLaterError("429", after=30)

    broker, service, failed = Broker(), Service(postpone), telemetry.FAILED.read_samples()
    broker.add("aab", value=b"[1, 2]")
    async with running(broker.consume(Topic("a", value=list), **settings), service, 1):
        for number in range(25):
            await pass_time(10)
            broker.add([str(number)], value=b"[2]")
    waits = [after - before for before, after in zip(service.calls[0], service.calls[0][1:], strict=False)]
    assert waits == pytest.approx([30.01] * 8, abs=0.02) and service.done[-3:] == [26, 0, 1]
    assert not letters.stored and telemetry.FAILED.read_samples() == failed


@on_a_fake_clock
async def test_records_that_are_postponed_neither_hide_a_bad_record_nor_condemn_a_good_one(letters, caplog):
    def fail(record):
        return RetryLaterError("provider down", after=1) if record.offset % 2 else record.offset == 200

    broker, service = Broker(), Service(fail)
    broker.add(keys(400))
    async with running(broker.consume(), service):
        await until(lambda: letters.stored, 5)
        service.fails = lambda record: RetryLaterError("provider down", after=1) if record.offset % 2 else True
        broker.add(["good, in an outage"])
        await pass_time(30)
    assert list(letters.stored) == [200]
    assert (
        caplog.text.count("Records that are postponed: 200. The last reason:") == 1 and "provider down" in caplog.text
    )


@pytest.mark.parametrize("among", [60, 10**9])
@on_a_fake_clock
async def test_an_outage_in_which_only_some_calls_say_later_is_still_an_outage(among, letters):
    def fail(record):
        return record.offset % 3 == 0 and (draw.random() < 0.3 or RetryLaterError(after=1))

    broker, draw, written = Broker(), random.Random(0), keys(900, among)
    async with running(broker.consume(), Service(fail)):
        for first in range(0, 900, 15):
            broker.add(written[first : first + 15])
            await pass_time(1)
    assert len(letters.stored) <= 12


@on_a_fake_clock
async def test_a_bad_record_keeps_its_attempts_while_it_is_postpone(letters):
    broker = Broker()
    service = Service(lambda record: record.offset == 0 and (len(service.calls[0]) % 2 or RetryLaterError(after=0)))
    broker.add(keys(500))
    async with running(broker.consume(), service, 2):
        await until(lambda: letters.stored)
    assert len(service.calls[0]) == 5 and letters.stored[0][2] == 3


@on_a_fake_clock
async def test_a_stop_does_not_wait_for_the_delay_and_the_next_owner_gets_only_that_key():
    broker, service = Broker(), Service(lambda record: record.key == b"a" and RetryLaterError(after=3600))
    broker.add("abac")
    async with running(records := broker.consume(), service) as task:
        await until(lambda: sorted(service.done) == [1, 3])
        records.stop()
        await until(task.done, 0.1)
    service.fails = lambda _: False
    async with broker.consume(until="end") as records:
        await records.run(service, concurrency=4)
    assert service.done[2:] == [0, 2]


@pytest.mark.parametrize("group", ["g", None])
@on_a_fake_clock
async def test_a_run_to_the_end_handles_the_other_keys_and_then_raises(group, letters):
    error = RetryLaterError("429", after=3600)
    broker, service, began = Broker(), Service(lambda record: record.key == b"0" and error), clock.now()
    broker.add(keys(3000, 30))
    async with broker.consume(until="end", group_id=group) as records:
        with pytest.raises(RetryLaterError, match=r"a\[0\] offset 0; .* leaves 100 unfinished") as raised:
            await records.run(service, concurrency=32)
        assert raised.value is error and len(service.done) == 2900 and clock.now() - began < 5
        service.fails = lambda _: False
        await records.run(service, concurrency=32)
    assert sorted(service.done) == list(range(3000)) and not letters.stored


@on_a_fake_clock
async def test_a_run_to_the_end_first_retries_the_records_that_have_failed():
    broker = Broker()
    service = Service(lambda record: RetryLaterError() if record.offset == 0 else len(service.calls[1]) < 3)
    broker.add("ab")
    async with broker.consume(until="end") as records:
        with pytest.raises(RetryLaterError):
            await records.run(service, concurrency=1)
    assert service.done == [1]


@pytest.mark.parametrize("obstacle", ["a full window", "a record that cannot be decoded"])
@on_a_fake_clock
async def test_a_run_to_the_end_also_ends_if_a_partition_is_held_up(obstacle, monkeypatch):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 200)
    broker, service = Broker(), Service(lambda record: record.partition == 0 and RetryLaterError())
    broker.add("a")
    broker.add("a" * 500, value=b"1" if obstacle == "a full window" else b"no number")
    broker.add("b" * 50, B)
    async with broker.consume(Topic("a", value=int), until="end") as records:
        with pytest.raises(RetryLaterError):
            await records.run(service, concurrency=4)
    assert not broker.committed.get(A) and broker.committed[B] == 50
