"""A group's ``run``: retries, dead letters and outages. The broker is a fake, and so is the clock."""

from __future__ import annotations

import asyncio
import logging
import random
from collections import defaultdict

import pytest

from logeion.client import clock, telemetry
from logeion.client.aio import safety, subscriber
from logeion.client.errors import DeadlineError, RejectError
from logeion.client.handlers import mailboxes
from logeion.client.handlers.failure_log import ENTRIES_MAX, PERIOD_S, FailureLog
from logeion.client.topics import DecodeError, Topic
from logeion.wire.errors import ConfigError, RebalanceInProgressError
from tests.client.fakes import HEARTBEAT, FakeLetters
from tests.client.test_run_rules import A, Broker, on_a_fake_clock, pass_time, running, until


class Letters(FakeLetters):
    def __init__(self):
        self.stored, self.prepared, self.refusal = {}, [], None

    async def prepare(self, topic):
        self.prepared.append(topic)
        if self.refusal is not None:
            raise self.refusal

    async def write(self, topic, where, fetched, error, attempts=None, needs_copy=True):
        await pass_time(0.01)
        if self.refusal is not None:
            raise self.refusal
        self.stored[fetched.offset] = topic, error, attempts


@pytest.fixture(autouse=True)
def letters(monkeypatch):
    made = Letters()
    monkeypatch.setattr(subscriber, "LetterWriter", lambda *_: made)
    return made


class Service:
    """A handler of 10 ms, which fails while ``fails`` says so of a record."""

    def __init__(self, fails):
        self.fails, self.calls, self.done = fails, defaultdict(list), []

    async def __call__(self, record):
        self.calls[record.offset].append(clock.now())
        await pass_time(0.01)
        if failure := self.fails(record):
            raise failure if isinstance(failure, BaseException) else OSError("refused")
        self.done.append(record.offset)

    def count_calls(self):
        return sum(map(len, self.calls.values()))


def keys(count, among=10**9):
    return [str(number % among) for number in range(count)]


def outage_s():
    return telemetry.OUTAGE_TIME.read_samples()["g",]


@on_a_fake_clock
async def test_a_failed_record_stays_first_of_its_key_takes_no_place_and_begins_again_after_growing_delays():
    broker, service = Broker(), Service(lambda record: record.offset == 0 and len(service.calls[0]) < 6)
    broker.add("aacb")
    async with running(broker.consume(max_attempts=9), service, 1):
        await until(lambda: service.done == [2, 3], 1.0)
        await pass_time(10)
        assert not broker.committed.get(A)
        await until(lambda: broker.committed.get(A) == 4)
    waits = [after - before - 0.01 for before, after in zip(service.calls[0], service.calls[0][1:], strict=False)]
    assert service.done == [2, 3, 0, 1] and waits == pytest.approx([0.1, 0.5, 2.5, 5, 5], abs=0.01)


@on_a_fake_clock
async def test_a_bad_record_among_others_is_a_letter_after_three_calls_and_is_counted(letters):
    broker, service = Broker(), Service(lambda record: record.offset == 5)
    before = [dict(metric.read_samples()) for metric in (telemetry.RETRIES, telemetry.DEAD_LETTERS)]
    broker.add(keys(1000, 50))
    async with running(broker.consume(), service):
        await until(lambda: letters.stored)
        assert clock.now() - service.calls[5][0] < 1
        await until(lambda: broker.committed.get(A) == 1000)
    ((topic, error, attempts),) = letters.stored.values()
    assert (topic, str(error), attempts, letters.prepared) == ("dlq.g", "refused", 3, ["dlq.g"])
    after = [metric.read_samples()["g", "a"] for metric in (telemetry.RETRIES, telemetry.DEAD_LETTERS)]
    assert [now - then.get(("g", "a"), 0) for now, then in zip(after, before, strict=True)] == [2, 1]


@on_a_fake_clock
async def test_a_lone_bad_record_is_retried_and_reported_until_a_record_of_another_key_succeeds(letters, caplog):
    broker, service = Broker(), Service(lambda record: record.offset == 0)
    broker.add("aa")
    async with running(broker.consume(), service):
        await pass_time(150)
        assert not letters.stored and outage_s() == pytest.approx(150, abs=3)
        assert caplog.text.count("for the end of an outage") == 3 and "RejectError" in caplog.text
        assert caplog.text.count("Traceback") == 1
        broker.add("b")
        await until(lambda: broker.committed.get(A) == 3, 20)
        assert list(letters.stored) == [0] and outage_s() == 0


@on_a_fake_clock
async def test_a_rejected_record_is_a_letter_at_once_and_many_of_them_are_no_outage(letters):
    broker, service = Broker(), Service(lambda record: RejectError("no") if record.offset < 50 else record.offset == 50)
    broker.add(keys(150))
    async with running(broker.consume(), service, 1):
        await until(lambda: len(letters.stored) == 51)
    assert {len(service.calls[offset]) for offset in range(50)} == {1}


@pytest.mark.parametrize("among", [3, 500, 10**9])
@on_a_fake_clock
async def test_an_outage_makes_no_letter_and_few_calls_and_takes_bounded_memory(among, letters, monkeypatch, caplog):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 200)
    broker, service = Broker(), Service(lambda _: is_down and len(service.done) >= 50)
    broker.add(keys(600, among))
    is_down = True
    async with running(records := broker.consume(), service):
        await pass_time(30)
        before = service.count_calls()
        await pass_time(60)
        assert 30 < service.count_calls() - before <= 11 * 60
        assert records._dispatcher.unfinished_counts()[A] <= 250 and len(caplog.records) < 20
        is_down = False
        await until(lambda: len(service.done) == 600, 8)
    assert not letters.stored


@on_a_fake_clock
async def test_a_full_window_that_opens_again_and_again_leaves_the_backlog_unread(monkeypatch):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 1000)
    broker, service = Broker(), Service(lambda record: record.offset % 3 == 0)
    for _ in range(100):
        broker.add("-" * 100)
    async with running(records := broker.consume(), service):
        await pass_time(30)
        assert len(service.done) > 790 and records.reader.at(A).next_record < 10_000


@pytest.mark.parametrize("by_key", [False, True])
@on_a_fake_clock
async def test_a_handler_that_skips_half_of_its_records_makes_ten_letters_at_most_in_an_outage(by_key, letters):
    broker, service = Broker(), Service(lambda record: (record.offset if by_key else hash((record.offset,)) >> 9) % 2)
    async with running(broker.consume(), service):
        for _ in range(60):
            broker.add(keys(30))
            await pass_time(1)
    assert len(service.done) > 20 and len(letters.stored) <= 10


@pytest.mark.second_tier
@on_a_fake_clock
async def test_all_records_of_one_bad_key_become_letters_while_other_keys_succeed(letters):
    broker, service = Broker(), Service(lambda record: record.key == b"0")
    async with running(broker.consume(), service):
        for number in range(1000):
            broker.add(["0" if number % 25 == 0 and number < 600 else str(number + 1)])
            await pass_time(0.02)
        await until(lambda: len(letters.stored) == 24, 20)


@on_a_fake_clock
async def test_records_pass_a_full_window_to_show_that_the_handler_works(letters, monkeypatch):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 2000)
    broker, service = Broker(), Service(lambda record: record.offset in (0, 1, 2))
    broker.add("a" * 2300 + "bcdefghijkl")
    async with running(broker.consume(), service):
        await until(lambda: len(letters.stored) == 3, 10)


@pytest.mark.sparse("second_tier")
@pytest.mark.parametrize(("among", "one_in"), [(5, 5), (6, 2), (60, 3), (600, 5), (10**9, 5), (10**9, 2)])
@pytest.mark.parametrize("pause_s", [0.0, 0.2])
@on_a_fake_clock
async def test_an_outage_of_some_keys_makes_about_ten_letters_and_holds_up_no_other(among, one_in, pause_s, letters):
    broker, service = Broker(), Service(lambda record: is_down and record.offset % one_in == 0)
    is_down, written = True, keys(1800, among)
    async with running(broker.consume(), service, 16):
        for first in range(0, 1800, 6):
            broker.add(written[first : first + 6])
            await pass_time(pause_s)
        await until(lambda: len(service.done) == 1800 - 1800 // one_in, 5)
        await pass_time(20)
        assert len(letters.stored) <= 12
        is_down = False
        await until(lambda: broker.committed[A] == 1800, 20)


@on_a_fake_clock
async def test_records_without_keys_share_the_ten_letters_of_an_outage_with_the_busy_keys(letters):
    broker, service = Broker(), Service(lambda record: record.offset % 5 == 0)
    async with running(broker.consume(), service):
        for _ in range(60):
            broker.add([*keys(45), *"-----"])
            await pass_time(1)
    assert len(service.done) == 2400 and len(letters.stored) <= 12


@on_a_fake_clock
async def test_in_an_outage_of_other_keys_a_record_that_fails_once_is_retried_at_once():
    broker = Broker()
    service = Service(lambda record: record.offset % 2 or (record.offset == 1000 and len(service.calls[1000]) < 2))
    broker.add(keys(1000))
    async with running(broker.consume(), service):
        await pass_time(10)
        broker.add(["healthy"])
        await until(lambda: 1000 in service.done, 0.2)


@pytest.mark.second_tier
@on_a_fake_clock
async def test_one_bad_record_in_twenty_among_uneven_keys_is_no_outage(letters):
    draw = random.Random(1)
    written = [str(key) for key in draw.choices(range(5000), [1 / (n + 1) for n in range(5000)], k=4000)]
    bad = {offset for offset in range(3800) if draw.random() < 0.05}
    broker, service = Broker(), Service(lambda record: record.offset in bad)
    async with running(broker.consume(), service):
        for first in range(0, 4000, 10):
            broker.add(written[first : first + 10])
            await pass_time(0.2)
        await until(lambda: set(letters.stored) == bad, 20)


@on_a_fake_clock
async def test_one_key_in_ten_may_have_any_number_of_bad_records(letters):
    broker, service = Broker(), Service(lambda record: record.key == b"0" and record.offset < 150)
    async with running(broker.consume(), service):
        for key in keys(400, 10):
            broker.add([key])
            await pass_time(0.05)
    assert len(letters.stored) == 15


@pytest.mark.parametrize("among", [100, 10**9])
@on_a_fake_clock
async def test_a_burst_of_bad_records_becomes_letters_once_enough_others_have_succeeded(among, letters):
    broker, service, written = Broker(), Service(lambda record: record.offset < 25), keys(500, among)
    async with running(broker.consume(), service):
        for first in range(0, 500, 5):
            broker.add(written[first : first + 5])
            await pass_time(0.3)
        await until(lambda: broker.committed[A] == 500, 30)
    assert sorted(letters.stored) == list(range(25))


@on_a_fake_clock
async def test_slow_retries_leave_turns_to_other_records(letters):
    async def handle(record):
        await pass_time(8 if record.offset < 2 else 1)
        assert record.offset >= 2

    broker = Broker()
    broker.add(keys(30))
    async with running(broker.consume(), handle, 1):
        await until(lambda: len(letters.stored) == 2, 90)


@pytest.mark.parametrize("way", ["stop", "rebalance"])
@on_a_fake_clock
async def test_a_stop_or_a_rebalance_ends_the_wait_at_once_and_repeats_only_the_record(way):
    broker, service, revoked = Broker(), Service(lambda record: record.offset == 2), []
    broker.add("abcdec")
    settings = {"partition_assignment_strategy": ["range"], "on_revoked": revoked.append}
    async with running(records := broker.consume(retry_delays_ms=[60_000], **settings), service) as task:
        await until(lambda: len(service.done) == 4)
        if way == "stop":
            records.stop()
        else:
            broker.codes[HEARTBEAT] = [RebalanceInProgressError.code]
        await until(lambda: task.done() or revoked, 0.7)
        assert broker.committed[A] == 2 and 5 not in service.calls
    service.fails = lambda _: False
    async with broker.consume(until="end") as records:
        await records.run(service, concurrency=4)
    assert sorted(service.done) == list(range(6))


@on_a_fake_clock
async def test_a_stop_waits_for_a_letter_that_is_on_its_way(letters):
    broker = Broker()
    broker.add("a")

    def stop_and_reject(record):
        records.stop()
        return RejectError("no")

    async with broker.consume() as records:
        await records.run(Service(stop_and_reject), concurrency=1)
    assert list(letters.stored) == [0] and broker.committed[A] == 1


@on_a_fake_clock
async def test_no_commit_passes_a_record_until_its_letter_is_stored_and_a_stop_does_not_wait(letters, caplog):
    broker, service = Broker(), Service(lambda record: record.offset == 1 and RejectError("no"))
    async with running(records := broker.consume(), service) as task:
        letters.refusal = DeadlineError("no leader")
        broker.add("abc")
        await pass_time(30)
        assert broker.committed[A] == 1 and len(service.calls[1]) == 1 and "takes its dead letter" in caplog.text
        records.stop()
        await until(task.done, 0.5)
        letters.refusal = None
        again = asyncio.create_task(records.run(service, concurrency=1))
        await until(lambda: letters.stored and records.assignment)
        letters.refusal = DeadlineError("no leader")
        service.fails = lambda _: RejectError("no")
        broker.add("b")
        await pass_time(10)
        letters.refusal = None
        await until(lambda: broker.committed[A] == 4)
    await again


@pytest.mark.parametrize(("policy", "topic"), [("raise", "dlq.g"), ("dead-letter:own", "own")])
@on_a_fake_clock
async def test_undecodable_records_wait_for_their_letters_and_are_logged_briefly(policy, topic, letters, caplog):
    broker, service = Broker(), Service(lambda _: False)
    async with running(broker.consume(Topic("a", value=int, on_decode_error=policy)), service) as task:
        letters.refusal = DeadlineError("no leader")
        broker.add("a")
        broker.add("b" * 100, value=b"no number")
        broker.add("c")
        await pass_time(30)
        assert not task.done() and broker.committed[A] == 1
        letters.refusal = None
        await until(lambda: broker.committed[A] == 102, 15)
    assert service.done == [0, 101] and [row[0] for row in letters.stored.values()] == [topic] * 100
    assert len(caplog.records) <= 2 * (ENTRIES_MAX + 1) + 1
    source = "" if topic == "dlq.g" else f" --from {topic}"
    assert caplog.text.count(f"`logeion group letters g{source}`") == 1


@on_a_fake_clock
async def test_run_needs_no_place_for_letters_until_the_first_one_which_waits_for_it(letters, caplog):
    broker, service = Broker(), Service(lambda record: record.offset in (1, 2) and RejectError("no"))
    letters.refusal = ConfigError("may not write")
    broker.add("a")
    async with running(broker.consume(), service):
        await until(lambda: broker.committed.get(A) == 1)
        assert not letters.prepared
        broker.add("bcd")
        await pass_time(30)
        assert service.done == [0, 3] and broker.committed[A] == 1 and "may not write" in caplog.text
        letters.refusal = None
        letters.prepared.clear()
        await until(lambda: broker.committed[A] == 4)
    assert letters.prepared == ["dlq.g"] and sorted(letters.stored) == [1, 2]


@pytest.mark.parametrize("bad", [{0}, {150}, {299}, range(300)])
@on_a_fake_clock
async def test_a_run_to_the_end_raises_the_error_of_a_record_that_keeps_failing(bad, letters):
    error, broker, began = KeyError("no price"), Broker(), clock.now()
    service = Service(lambda record: record.offset in bad and (error if record.offset == min(bad) else OSError()))
    broker.add(keys(300))
    async with broker.consume(until="end", max_attempts=4) as records:
        with pytest.raises(KeyError) as raised:
            await records.run(service, concurrency=32)
    assert raised.value is error and error.__notes__ == [f"in the handler of a[0] offset {min(bad)}"]
    assert len(service.calls[min(bad)]) == 4 and clock.now() - began < 10
    assert not letters.stored and broker.committed.get(A, 0) == min(bad)


@on_a_fake_clock
async def test_a_run_to_the_end_retries_and_makes_letters_only_of_rejected_records(letters):
    broker = Broker()
    service = Service(lambda record: RejectError("no") if record.offset == 1 else len(service.calls[record.offset]) < 3)
    broker.add("abc")
    broker.add("d", value=b"no number")
    async with broker.consume(Topic("a", value=int), until="end") as records:
        with pytest.raises(DecodeError):
            await records.run(service, concurrency=4)
    assert list(letters.stored) == [1] and broker.committed[A] == 3


@on_a_fake_clock
async def test_a_run_to_the_end_does_not_wait_for_a_place_for_its_letter(letters):
    broker, letters.refusal = Broker(), ConfigError("may not write")
    broker.add("ab")
    async with broker.consume(until="end") as records:
        with pytest.raises(ConfigError, match=r"(?s)may not write.*a\[0\] offset 1"):
            await records.run(Service(lambda record: record.offset and RejectError("no")), concurrency=1)
    assert broker.committed[A] == 1


@on_a_fake_clock
async def test_a_loop_raises_for_an_undecodable_record_also_if_run_has_left_it(letters):
    broker, letters.refusal = Broker(), DeadlineError("no leader")
    broker.add("a", value=b"no number")
    async with running(records := broker.consume(Topic("a", value=int)), Service(lambda _: False)) as task:
        await until(lambda: letters.prepared)
        records.stop()
        await task
        letters.refusal = None
        with pytest.raises(DecodeError):
            await anext(aiter(records))
    assert not letters.stored


@pytest.mark.parametrize("settings", [{"group_id": None}, {"safe": False}, {}])
@on_a_fake_clock
async def test_run_ends_at_the_first_error_without_a_group_or_safety_or_a_place_for_letters(settings, monkeypatch):
    if not settings:
        monkeypatch.setattr(safety, "default_dead_letter_topic", lambda _: "a")
    broker, service = Broker(), Service(lambda _: True)
    broker.add("a")
    async with broker.consume(**settings) as records:
        with pytest.raises(OSError):
            await records.run(service, concurrency=1)
    assert service.count_calls() == 1


@on_a_fake_clock
async def test_a_retry_gets_the_value_as_it_was_written():
    broker, seen = Broker(), []

    async def handle(record):
        seen.append(record.value.pop())
        assert len(seen) > 1

    broker.add("a", value=b"[1, 2]")
    async with running(broker.consume(Topic("a", value=list)), handle):
        await until(lambda: len(seen) == 2)
    assert seen == [2, 2]


class Interrupt(BaseException):
    pass


@on_a_fake_clock
async def test_an_interrupt_a_hang_and_a_handler_that_does_no_work_still_end_run(letters):
    def yields(record):
        yield

    broker = Broker()
    broker.add("a")
    async with broker.consume(max_poll_interval_ms=5000) as records:
        for handler, error in [
            (Service(lambda _: Interrupt()), Interrupt),
            (lambda _: pass_time(60), DeadlineError),
            (yields, ConfigError),
        ]:
            with pytest.raises(error):
                await records.run(handler, concurrency=1)
    assert not letters.stored and not broker.committed.get(A)


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"max_attempts": 5, "safe": False}, "no effect with safe=False"),
        ({"max_attempts": 5, "group_id": None}, "group="),
        ({"safe": True, "group_id": None}, "group="),
        ({"max_attempts": 1}, "RejectError"),
        ({"retry_delays_ms": []}, "at least one delay"),
        ({"config": {"retry.delays.ms": "100,0"}}, "above 0"),
        ({"retry_delays_ms": "soon"}, "retry_delays_ms"),
        ({"dead_letter_topic": "a"}, "its own dead letters"),
        ({"safe": "no"}, "safe"),
    ],
)
@on_a_fake_clock
async def test_bad_settings_are_refused(settings, text):
    with pytest.raises(ConfigError, match=text):
        Broker().consume(**settings)


@on_a_fake_clock
async def test_the_log_has_one_traceback_for_each_kind_of_error_and_counts_what_it_leaves_out(caplog):
    failures = FailureLog(logging.ERROR, "calls have failed")
    for number in range(100):
        failures.add(f"call {number}", OSError("two\nlines"))
    failures.add("call 100", KeyError("new"))
    failures.add("call 101", OSError("last"))
    await pass_time(PERIOD_S + 1)
    failures.flush(clock.now())
    assert [bool(record.exc_info) for record in caplog.records] == [True, *[False] * (ENTRIES_MAX - 1), True, False]
    assert caplog.messages[1] == r"call 1: OSError: two\nlines"
    assert caplog.messages[-1] == "91 more calls have failed. The last: call 101: OSError: last"
