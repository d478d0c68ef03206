"""What a commit includes beside bad records, pauses, seeks and later batches: no sockets."""

from __future__ import annotations

import asyncio
import contextlib
import functools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.client.aio import subscriber
from logeion.client.consumer.commits import Commits
from logeion.client.errors import DeadlineError
from logeion.client.progress import ReadProgress
from logeion.client.topics import Topic
from logeion.errors import CoordinatorLoadInProgressError
from tests.client.fakes import OFFSET_COMMIT, FakeCluster, FakeLetters
from tests.client.test_reading import A0, A1, NUMBERS, reader, run
from tests.harness.async_polling import until

LETTERED = Topic("a", value=int, on_decode_error="dead-letter:dead")
MANUAL = {"group_id": "g", "enable_auto_commit": False}


def in_loop(test):
    return functools.wraps(test)(lambda **arguments: run(test(**arguments)))


def cluster_of(*partitions):
    cluster = FakeCluster(a=len(partitions))
    for index, values in enumerate(partitions):
        if values:
            cluster.write("a", index, values.encode().split())
    return cluster


def values(batch):
    return [record.value for record in batch]


class Letters(FakeLetters):
    """Stands for the producer of dead letters. A send ends while ``acknowledges`` is set."""

    def __init__(self):
        self.sent, self.acknowledges = [], asyncio.Event()

    async def write(self, topic, where, fetched, error):
        self.sent.append(fetched.value)
        await self.acknowledges.wait()


@pytest.fixture
def letters(monkeypatch):
    made = Letters()
    monkeypatch.setattr(subscriber, "LetterWriter", lambda *_, **__: made)
    return made


@given(st.lists(st.sampled_from(["good", "bad", "marker", "hand out", "finish"]), max_size=40))
def test_a_commit_never_goes_back_or_passes_an_unfinished_record(steps):
    progress, unfinished, end, last = ReadProgress(0), [], 0, -1
    for step in steps:
        if step == "hand out":
            progress.handed = progress.gathered
        elif step == "finish":
            progress.mark_finished(progress.handed)
            unfinished = [offset for offset in unfinished if offset >= progress.handed]
        else:
            end += 1
            progress.on_batches_fetched(None if step == "marker" else end, end)
            if step == "good":
                progress.gathered = end
                unfinished.append(end - 1)
            elif step == "bad":
                progress.mark_skipped(end - 1)
        assert last <= (last := progress.committable_offset)
        assert last <= unfinished[0] if unfinished else last == (end or -1)


@in_loop
async def test_a_dead_letter_does_not_set_the_commit_back(letters):
    cluster = cluster_of("0 bad 2 3", "")
    letters.acknowledges.set()
    async with reader(cluster, LETTERED, **MANUAL) as numbers:
        async for record in numbers:
            await numbers.commit()
            if record.value == 3:
                cluster.write("a", 1, [b"9"])
            elif record.value == 9:
                break
    assert cluster.commits == [{A0: 1}, {A0: 3}, {A0: 4}, {A1: 1}]


@pytest.mark.parametrize("steps", ["cancel", "pause", "pause cancel", "cancel pause", "pause resume cancel"])
@in_loop
async def test_a_batch_that_waits_for_a_dead_letter_loses_and_repeats_nothing(letters, steps):
    cluster, got = cluster_of("0 1 bad 3"), []
    async with reader(cluster, LETTERED, **MANUAL) as numbers:
        call = asyncio.create_task(numbers.batch(3, 3600))
        await until(lambda: letters.sent)
        for step in steps.split():
            if step == "cancel":
                call.cancel()
                await asyncio.wait([call])
            else:
                await getattr(numbers, step)()
        await numbers.commit()
        assert cluster.committed == {}
        letters.acknowledges.set()
        await numbers.resume()
        with contextlib.suppress(asyncio.CancelledError):
            got += values(await call)
        while 3 not in got:
            got += values(await numbers.batch(1))
        await numbers.commit()
    assert (got, letters.sent, cluster.committed) == ([0, 1, 3], [b"bad"], {A0: 4})


@in_loop
async def test_a_seek_drops_the_records_that_a_waiting_batch_has_gathered():
    async with reader(cluster := cluster_of("0 1"), NUMBERS) as numbers:
        call = asyncio.create_task(numbers.batch(3, 3600))
        await until(lambda: numbers.position(A0) == 2)
        await numbers.seek(A0, 1)
        cluster.write("a", 0, [b"2", b"3"])
        assert values(await call) == [1, 2, 3]


@in_loop
async def test_a_batch_commits_earlier_batches_but_no_later_ones():
    async with reader(cluster := cluster_of("0 1 2 3", "4 5 6 7"), NUMBERS, **MANUAL) as numbers:
        batches = [await numbers.batch(2) for _ in range(4)]
        for index in (0, 2, 1, 3):
            await batches[index].commit()
    assert cluster.commits == [{A0: 2}, {A0: 4, A1: 2}, {A1: 4}]


@in_loop
async def test_a_seek_is_committed_with_the_last_batch_before_it():
    async with reader(cluster := cluster_of("0 1 2 3 bad"), NUMBERS, **MANUAL) as numbers:
        first, second = await numbers.batch(2), await numbers.batch(2)
        await numbers.seek(A0, 5)
        await first.commit()
        assert cluster.committed == {}
        await second.commit()
        await numbers.seek(A0, 1)
        await numbers.commit()
    assert cluster.commits == [{A0: 5}, {A0: 1}]


@in_loop
async def test_a_batch_does_not_commit_what_a_later_one_reads_again_after_a_seek():
    async with reader(cluster := cluster_of("0 1 2", "3"), NUMBERS, **MANUAL) as numbers:
        assert values(await numbers.batch(3)) == [0, 1, 2]
        await numbers.seek(A0, 0)
        batches = [await numbers.batch(1) for _ in range(3)]
        assert list(map(values, batches)) == [[3], [0], [1]]
        await batches[0].commit()
    assert cluster.committed == {A0: 0, A1: 1}


@in_loop
async def test_an_earlier_batch_commits_where_latest_was():
    async with reader(cluster := cluster_of("0", "0"), auto_offset_reset="latest", **MANUAL) as records:
        await until(lambda: records.assignment)
        for partition in range(2):
            cluster.write("a", partition, [b"1"])
        first, _ = await records.batch(1), await records.batch(1)
        await first.commit()
    assert cluster.committed == {A0: 2, A1: 1}


@in_loop
async def test_the_retry_of_a_commit_does_not_overwrite_a_later_commit():
    async with reader(cluster := cluster_of("0 1"), **MANUAL) as records:
        first, second = await records.batch(1), await records.batch(1)
        cluster.codes[OFFSET_COMMIT] = [CoordinatorLoadInProgressError.code]
        await asyncio.gather(first.commit(), second.commit())
    assert cluster.commits == [{A0: 1}, {A0: 2}]


@in_loop
async def test_waiting_commits_are_merged_and_have_a_deadline():
    sent, answers = [], asyncio.Event()

    async def send(offsets, _):
        sent.append(dict(offsets))
        await answers.wait()

    commits = Commits("g", send)
    commits.queue_commit({A0: 1}, 3600, merge=True)
    await until(lambda: sent)
    with pytest.raises(DeadlineError, match="earlier one"):
        await commits.queue_commit({A0: 99}, 0.01, merge=True)
    for offsets, merge in (({A0: 2, A1: 2}, True), ({A0: 3}, True), ({A0: 0}, False), ({A0: 4}, True)):
        commits.queue_commit(offsets, 3600, merge=merge)
    answers.set()
    await commits.wait_for_pending()
    assert sent == [{A0: 1}, {A0: 3, A1: 2}, {A0: 0}, {A0: 4}]


@pytest.mark.parametrize("ending", [ZeroDivisionError, asyncio.CancelledError])
@in_loop
async def test_a_new_loop_begins_at_the_first_unfinished_record(ending):
    async with reader(cluster := cluster_of("0 1 2 3 4"), NUMBERS, group_id="g") as numbers:
        with contextlib.suppress(ending):
            async for record in numbers:
                if record.value == 1:
                    raise ending
        with contextlib.suppress(ending):
            async for batch in numbers.batches(max_records=2):
                assert values(batch) == [1, 2]
                raise ending
        assert (await anext(aiter(numbers))).value == 1
    assert cluster.committed == {A0: 1}


@in_loop
async def test_an_interrupt_during_decoding_loses_no_record():
    interrupts = [KeyboardInterrupt]

    class Interrupted(Topic):
        def read(self, where, raw):
            if raw.offset == 1 and interrupts:
                raise interrupts.pop()
            return super().read(where, raw)

    async with reader(cluster_of("0 1"), Interrupted("a", value=int)) as numbers:
        await numbers.fill()
        with pytest.raises(KeyboardInterrupt):
            numbers.ready_batch(9)
        assert values(numbers.ready_batch(9)) == [0, 1]
