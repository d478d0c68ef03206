"""The letters of undecodable records share their writes. Each is stored before the commit that passes its record."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import os
import random
import signal
import subprocess
import sys
from collections import Counter

import pytest

import logeion
from logeion.client.aio import subscriber
from logeion.client.errors import DeadlineError
from logeion.client.letters.headers import parse_origin
from logeion.client.topics import DecodeError, Topic
from logeion.wire.records import Record, build_batch
from tests.client.fakes import FakeLetters
from tests.client.test_run_rules import A, Broker, on_a_fake_clock, pass_time

LETTERED = Topic("a", value=int, on_decode_error="dead-letter:dead")
# Kills itself while its fourth write of letters waits. Automatic commits go on meanwhile.
KILLED = """
import asyncio, itertools, os, sys, logeion, logeion.aio
from logeion.client.letters.writer import LetterWriter

bootstrap, name, way = sys.argv[1:]
write, writes = LetterWriter.write_together, itertools.count(1)

async def write_or_die(*arguments, **options):
    if next(writes) == 4:
        await asyncio.sleep(0.1)
        os.kill(os.getpid(), 9)
    await write(*arguments, **options)

async def read_async():
    async with logeion.aio.connect(bootstrap) as client, client.consume(topic, **settings) as records:
        if way.endswith("run"):
            await records.run(lambda _: None, concurrency=2)
        async for _ in records.batches(max_records=7) if way.endswith("batches") else records:
            pass

LetterWriter.write_together = write_or_die
topic = logeion.Topic(name, value=int, on_decode_error=f"dead-letter:dlq.{name}")
settings = {"group": name, "group_instance_id": "a", "auto_commit_interval_ms": 10}
if way.startswith("async"):
    asyncio.run(read_async())
with logeion.connect(bootstrap) as client, client.consume(topic, **settings) as records:
    if way == "run":
        records.run(lambda _: None, concurrency=2)
    for _ in records.batches(max_records=7) if way == "batches" else records:
        pass
"""


class Letters(FakeLetters):
    def __init__(self):
        self.stored, self.writes, self.refuses = [], 0, lambda _: False

    async def prepare(self, topic): ...

    async def write(self, topic, where, fetched, error, needs_copy=True):
        if self.refuses(fetched):
            raise DeadlineError("no leader")
        self.stored.append((where.partition, fetched.offset))

    async def write_together(self, *arguments, **options):
        self.writes += 1
        await pass_time(0.002)
        await super().write_together(*arguments, **options)


@pytest.fixture
def letters(monkeypatch):
    made = Letters()
    monkeypatch.setattr(subscriber, "LetterWriter", lambda *_: made)
    return made


def broker_with(*partitions):
    """Each partition is a list that tells which of its records are bad. A good one has its offset as its value."""
    broker = Broker(len(partitions))
    for partition, bad in enumerate(partitions):
        for some in itertools.batched(enumerate(bad), 70, strict=False):
            broker.write("a", partition, [b"bad" if is_bad else b"%d" % offset for offset, is_bad in some])
    return broker


def each_fifth(count):
    return [offset % 5 == 4 for offset in range(count)]


async def read_up_to(records, value):
    while (await records.batch(1))[0].value < value:
        pass


@pytest.mark.parametrize("way", ["loop", "batches", "run", "run without a policy"])
@pytest.mark.parametrize(("share", "refusals"), [(0.02, 0), (0.3, 0), (1, 0), (0.3, 0.02)])
@on_a_fake_clock
async def test_each_record_is_handed_out_or_a_letter_once_and_in_order(way, share, refusals, letters):
    chance, got = random.Random(f"{way} {share}"), []
    partitions = [[chance.random() < share for _ in range(1500)] + [False] for _ in range(2)]
    places = [(partition, offset) for partition in (0, 1) for offset in range(1501)]
    bad = [place for place in places if partitions[place[0]][place[1]]]
    broker, letters.refuses = broker_with(*partitions), lambda _: chance.random() < refusals
    commit, early = broker._commit, []

    def check_and_commit(request, by_id):
        answer, stored = commit(request, by_id), set(letters.stored)
        early.extend(at for at in bad if at[1] < broker.committed.get(("a", at[0]), 0) and at not in stored)
        return answer

    def handle(record):
        got.append((record.partition, record.value))
        if len(got) == len(places) - len(bad):
            records.stop()

    broker._commit = check_and_commit
    topic = Topic("a", value=int) if way == "run without a policy" else LETTERED
    async with broker.consume(topic, auto_commit_interval_ms=5 if not refusals else 500) as records:
        if way.startswith("run"):
            await records.run(handle, concurrency=1)
        while len(got) < len(places) - len(bad):
            with contextlib.suppress(DeadlineError):
                if way == "loop":
                    for record in records.fetched():
                        handle(record)
                    await records.fill(0.01)
                else:
                    for record in await records.batch(chance.choice([1, 10, 500]), 0):
                        handle(record)
            if chance.random() < 0.1:
                await records.pause()
                await records.resume()
        await records.commit()
    assert not early and broker.committed == {("a", 0): 1501, ("a", 1): 1501}
    assert sorted(letters.stored, key=lambda place: place[0]) == bad
    assert sorted(got, key=lambda place: place[0]) == sorted({*places} - {*bad})
    assert refusals or letters.writes <= 30


@on_a_fake_clock
async def test_a_good_record_is_decoded_once_and_a_validators_bug_is_raised_at_its_record(letters):
    decoded, got = Counter(), []

    class Checked(Topic):
        def read(self, where, raw):
            decoded[raw.value] += 1
            if raw.offset == 900:
                raise ZeroDivisionError
            return super().read(where, raw)

    async with broker_with(each_fifth(1000)).consume(
        Checked("a", value=int, on_decode_error="dead-letter:d")
    ) as records:
        with pytest.raises(ZeroDivisionError):
            async for record in records:
                got.append(record.value)
    assert got == [offset for offset in range(900) if offset % 5 != 4] and len(letters.stored) == 180
    assert {decoded[b"%d" % value] for value in got} == {1}


@on_a_fake_clock
async def test_a_refused_letter_is_raised_after_the_records_before_it_and_stops_the_commit(letters):
    broker, letters.refuses = broker_with(each_fifth(1000)), lambda fetched: fetched.offset == 904
    async with broker.consume(LETTERED) as records:
        with pytest.raises(DeadlineError):
            async for record in records:
                last = record.value
    assert (last, broker.committed[A], letters.stored[-1]) == (903, 904, (0, 899))


@pytest.mark.parametrize(("commits", "work_s"), [(False, 0), (True, 0.05)])
@on_a_fake_clock
async def test_a_slow_loop_or_one_without_commits_writes_no_early_letter(commits, work_s, letters):
    async with broker_with(each_fifth(1000)).consume(LETTERED, enable_auto_commit=commits) as records:
        async for record in records:
            await pass_time(work_s)
            if record.value == 500:
                break
    assert len(letters.stored) == 100


@on_a_fake_clock
async def test_an_early_letter_outlasts_a_seek_but_does_not_count_for_another_record_at_its_offset(letters):
    async with (broker := broker_with(each_fifth(2000))).consume(LETTERED) as records:
        await read_up_to(records, 700)
        assert (0, 754) in letters.stored
        await records.seek(A, 720)
        await read_up_to(records, 730)
        assert len(letters.stored) == len({*letters.stored})
        broker.logs[A] = broker.logs[A][:10]
        broker.write("a", 0, [b"worse" if offset == 754 else b"%d" % offset for offset in range(700, 770)])
        await records.seek(A, 750)
        await read_up_to(records, 760)
    assert letters.stored.count((0, 754)) == 2


@pytest.mark.second_tier
@pytest.mark.parametrize("way", ["loop", "batches", "run", "own commits"])
@on_a_fake_clock
async def test_the_next_member_repeats_no_early_letter_and_misses_no_record(way, letters):
    broker, got = broker_with([*each_fifth(6000), False]), set()

    def handle(record):
        got.add(record.value)
        if record.value == last:
            records.stop()

    for last in (700, 705, 3000, 6000):
        async with broker.consume(LETTERED, enable_auto_commit=way != "own commits") as records:
            if way == "run":
                await records.run(handle, concurrency=1)
            elif way == "loop":
                async for record in records:
                    got.add(record.value)
                    if record.value == last:
                        break
            while last not in got:
                got.update(record.value for record in (await records.batch(20)))
                await records.commit()
        assert last != 700 or letters.stored[-1][1] > 800
    assert letters.stored == [(0, offset) for offset in range(4, 6000, 5)]
    assert got == {offset for offset in range(6001) if offset % 5 != 4}


@on_a_fake_clock
async def test_a_stop_repeats_no_early_letter_if_the_offsets_have_gaps(letters):
    broker, step, got = Broker(1), 20, []
    values = [b"bad" if is_bad else b"%d" % number for number, is_bad in enumerate([*each_fifth(6000), False])]
    broker.epochs[A] = [(0, broker.epoch)]
    fetched = [Record(number * step, 1, None, value) for number, value in enumerate(values)]
    broker.put(A, build_batch(fetched, leader_epoch=broker.epoch), 6000 * step + 1)
    for last in (700, 3000, 6000):
        async with broker.consume(LETTERED) as records:
            async for record in records:
                got.append(record.value)
                if record.value == last:
                    break
    assert letters.stored == [(0, number * step) for number in range(4, 6000, 5)] and letters.writes < 30
    assert len(set(got)) == 4801


@pytest.mark.parametrize("way", ["loop", "batches", "run"])
@on_a_fake_clock
async def test_errors_are_freed_without_the_garbage_collector(way, letters):
    """Their tracebacks hold whole batches."""

    def handle(record):
        if record.value == 3000:
            records.stop()

    gc.collect()
    gc.disable()
    try:
        async with broker_with([*each_fifth(3000), False]).consume(LETTERED) as records:
            if way == "run":
                await records.run(handle, concurrency=1)
            elif way == "batches":
                await read_up_to(records, 3000)
            else:
                async for record in records:
                    if record.value == 3000:
                        break
        left = [error.raw.offset for error in gc.get_objects() if type(error) is DecodeError]
    finally:
        gc.enable()
    assert len(letters.stored) == 600 and left == []


@pytest.mark.parametrize("way", ["close", "stop"])
@on_a_fake_clock
async def test_a_stop_during_a_write_repeats_none_of_its_letters(way, letters):
    broker, write = broker_with(each_fifth(1000)), letters.write_together

    async def write_and_answer_late(topic, undecodable, stored, **options):
        await write(topic, undecodable, acknowledged := [], **options)
        if letters.writes == 2:
            is_written.set()
            await pass_time(0.1)
        stored += acknowledged

    letters.write_together, is_written = write_and_answer_late, asyncio.Event()
    async with broker.consume(LETTERED) as records:
        reading = asyncio.create_task(records.run(id, concurrency=1) if way == "stop" else records.batch(1000, 10))
        await is_written.wait()
        if way == "stop":
            records.stop()
            await reading
    await asyncio.gather(reading, return_exceptions=True)
    async with broker.consume(LETTERED, until="end") as records:
        await records.run(id, concurrency=1)
    assert letters.stored == [(0, offset) for offset in range(4, 1000, 5)]


def read_letters(client, topic):
    with client.consume(f"dlq.{topic}", until="end") as records:
        return [(parse_origin(letter.headers), letter.value) for letter in records]


@pytest.mark.release
def test_kills_in_each_way_of_reading_leave_no_committed_record_without_its_letter(bootstrap, topic):
    values, committed = [b"bad" if is_bad else b"1" for is_bad in each_fifth(3000)], 0
    with logeion.connect(bootstrap) as client:
        with client.producer() as producer:
            for value in values:
                producer.send(topic, value, partition=0)
        for way in ("loop", "batches", "run", "async loop", "async batches", "async run"):
            child = subprocess.run([sys.executable, "-c", KILLED, bootstrap, topic, way], timeout=120, check=False)
            assert child.returncode == -signal.SIGKILL, way
            before, committed = committed, client.admin.group_offsets(topic)[topic, 0]
            stored = {origin.offset for origin, _ in read_letters(client, topic)}
            assert committed >= before and stored >= {*range(4, committed, 5)}, way
    assert committed


@pytest.mark.second_tier
def test_no_letter_overtakes_one_that_is_too_large_for_its_topic(bootstrap, topic):
    values = [b"a", b"b", b"c", os.urandom(9000), b"e", b"f"]
    numbers = Topic(topic, value=int, on_decode_error=f"dead-letter:dlq.{topic}")
    with logeion.connect(bootstrap) as client:
        client.admin.create_topic(f"dlq.{topic}", partitions=1, configs={"max.message.bytes": 5000})
        with client.producer() as producer:
            for value in values:
                producer.send(topic, value, partition=0)
        with client.consume(numbers, group=topic, until="end") as records:
            with pytest.raises(logeion.errors.MessageTooLargeError):
                list(records)
            assert [value for _, value in read_letters(client, topic)] == values[:3]
            records.run(lambda _: None, concurrency=1)  # its letter of a large record has no copy
        assert [value for _, value in read_letters(client, topic)] == [*values[:3], None, *values[4:]]
