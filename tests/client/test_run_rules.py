"""The rules of ``run``, and the traps that other libraries met. The broker is a fake, and so is the clock."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import logging
import os
import random
import re
from collections import defaultdict
from typing import Any
from unittest import mock

import anyio
import pytest

from logeion.client import clock, instance, telemetry
from logeion.client.aio import handler_tasks, subscriber
from logeion.client.aio.subscriber import Subscriber, transaction_source_for
from logeion.client.errors import ArgumentError, DeadlineError
from logeion.client.handlers import mailboxes
from logeion.client.positions import TopicPartition
from logeion.client.topics import DecodeError, Topic, raw_topic
from logeion.wire import apis
from logeion.wire.errors import (
    ConfigError,
    GroupAuthorizationFailedError,
    LogeionError,
    RebalanceInProgressError,
    TopicAuthorizationFailedError,
    UnknownMemberIdError,
)
from logeion.wire.records import Record, build_batch
from tests.client.fakes import HEARTBEAT, JOIN_GROUP, LEAVE_GROUP, FakeCluster, FakeLetters
from tests.harness.skipping_clock import SkippingLoop

A, B = TopicPartition("a", 0), TopicPartition("a", 1)
LONG_S = 200.0


def on_a_fake_clock(test):
    @functools.wraps(test)
    def wrapper(**fixtures):
        async def in_time():
            async with asyncio.timeout(1000):
                await test(**fixtures)

        with (
            asyncio.Runner(loop_factory=SkippingLoop) as runner,
            mock.patch.object(clock, "now", runner.get_loop().time),
        ):
            runner.run(in_time())

    return wrapper


async def until(condition, within_s=10.0):
    async with asyncio.timeout(within_s):
        while not condition():
            await asyncio.sleep(0.01)


async def pass_time(seconds):
    await clock.sleep(seconds)


class Broker(FakeCluster):
    """Limits each partition's part of a response, and holds an empty fetch until records come."""

    def __init__(self, partitions=2):
        super().__init__(a=partitions)
        self.metadata_of_commits = set()
        self._written = asyncio.Event()

    def add(self, keys, tp=A, *, value=b"1", step=1):
        """One batch with a record for each key; "-" is none."""
        first = self.end(tp)
        records = [
            Record(first + n * step, 1, None if key == "-" else key.encode(), value) for n, key in enumerate(keys)
        ]
        self.epochs.setdefault(tp, [(0, self.epoch)])
        self.put(tp, build_batch(records, leader_epoch=self.epoch), records[-1].offset + 1 - first)
        self._written.set()

    async def _fetch(self, request, by_id):
        self._written.clear()
        if not (answer := await super()._fetch(request, by_id)).responses:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(request.max_wait_ms / 1000):
                    await self._written.wait()
        for (data,) in (topic.partitions for topic in answer.responses):
            data.records = data.records and data.records[: request.topics[0].partitions[0].partition_max_bytes]
        return answer

    async def call(self, api_key, body, **options):
        if isinstance(body, apis.SyncGroupRequest):
            self._member = apis.DescribedGroupMember(member_id="m", member_assignment=body.assignments[0].assignment)
        if isinstance(body, apis.DescribeGroupsRequest):
            return apis.DescribeGroupsResponse(
                groups=[apis.DescribedGroup(group_state="Stable", members=[self._member])]
            )
        return await super().call(api_key, body, **options)

    def _commit(self, request: apis.OffsetCommitRequest, by_id):
        self.metadata_of_commits |= {row.committed_metadata for topic in request.topics for row in topic.partitions}
        return super()._commit(request, by_id)

    def consume(self, topic=None, **settings):
        settings = {"group_id": "g", "auto_offset_reset": "earliest", "heartbeat_interval_ms": 500} | settings
        if settings["group_id"] is None:
            del settings["group_id"], settings["heartbeat_interval_ms"]
        return Subscriber(self, [topic or raw_topic("a")], **settings)


class Work:
    """A handler that takes 10 ms. ``plan`` has other times, events to wait for, and errors, by (partition, offset)."""

    def __init__(self, plan=None, default_s=0.01):
        self.plan, self.default_s = plan or {}, default_s
        self.begun, self.ended, self.running = defaultdict(list), defaultdict(list), set()
        self.most = 0

    async def __call__(self, record):
        mailbox = record.partition, str(record.key) if record.key is not None else record.offset
        assert mailbox not in self.running, "two handlers of one key overlap"
        self.running.add(mailbox)
        self.most = max(self.most, len(self.running))
        self.begun[record.partition].append(record.offset)
        try:
            step = self.plan.pop((record.partition, record.offset), self.default_s)
            if isinstance(step, BaseException):
                raise step
            await (step.wait() if isinstance(step, asyncio.Event) else pass_time(step))
            self.ended[record.partition].append(record.offset)
        finally:
            self.running.remove(mailbox)


@contextlib.asynccontextmanager
async def running(records, work, concurrency=10):
    async with records:
        task = asyncio.create_task(records.run(work, concurrency=concurrency))
        yield task
    await asyncio.wait([task])
    assert task.cancelled() or task.result() is None


each_kind = pytest.mark.parametrize("group", ["g", None])


@each_kind
@on_a_fake_clock
async def test_run_ends_with_the_last_handler_and_keeps_the_order_of_keys_that_are_not_hashable(group):
    broker, work = Broker(), Work({(0, 0): 3.0})
    broker.add([f"[{n % 20}]" for n in range(200)])
    broker.add("-" * 30, B)
    async with broker.consume(Topic("a", key=list, value=int), group_id=group, until="end") as records:
        await records.run(work, concurrency=8)
        assert (sorted(work.ended[0]), sorted(work.ended[1])) == (list(range(200)), list(range(30)))
        assert [offset for offset in work.begun[0] if offset % 20 == 0] == list(range(0, 200, 20))
        assert work.most == 8 and records.at_end
        assert (broker.committed, broker.metadata_of_commits) == (({A: 200, B: 30}, {""}) if group else ({}, set()))


@on_a_fake_clock
async def test_no_commit_passes_a_running_record_or_one_that_has_not_begun():
    broker, work = Broker(), Work({(0, 1): (first := asyncio.Event()), (0, 3): (second := asyncio.Event())})
    broker.add("abcbd", step=1)
    async with running(records := broker.consume(), work):
        await pass_time(20)
        await records.commit()
        assert (sorted(work.ended[0]), broker.committed) == ([0, 2, 4], {A: 1})
        first.set()
        await until(lambda: broker.committed == {A: 3})
        second.set()
        await until(lambda: broker.committed == {A: 5})


@pytest.mark.parametrize("policy", ["skip", "dead-letter:dead"])
@on_a_fake_clock
async def test_gaps_and_bad_records_are_committed_with_the_records_before_them(policy):
    broker, work, letters = Broker(), Work({(0, 0): (held := asyncio.Event())}), FakeLetters()
    letters.write = mock.AsyncMock()
    for value in (b"1", b"bad", b"2", b"bad"):
        broker.add("-" * 3, value=value, step=10)
    with mock.patch.object(subscriber, "LetterWriter", lambda *_, **__: letters):
        async with running(broker.consume(Topic("a", value=int, on_decode_error=policy)), work):
            await pass_time(20)
            assert len(work.ended[0]) == 5 and broker.committed == {A: 0}
            held.set()
            await until(lambda: broker.committed == {A: broker.end(A)})
    assert letters.write.await_count == (0 if policy == "skip" else 6)


@on_a_fake_clock
async def test_a_stuck_key_stops_its_partition_alone_once_the_list_is_full_and_a_warning_names_it(caplog, monkeypatch):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 2000)
    broker, work = Broker(), Work({(0, 5): (held := asyncio.Event())}, 0.001)
    broker.add("-a" * 1500)
    async with running(broker.consume(), work, 200):
        await pass_time(LONG_S)
        assert max(work.begun[0]) in range(2000, 2105)
        broker.add("a", B)
        await until(lambda: work.ended[1], 0.1)
        (warning,) = caplog.messages
        assert re.match(r"the handler of a\[0\] offset 5 has run for [56] s, and holds up its partition", warning)
        held.set()
        await until(lambda: len(work.ended[0]) == 3000, 3.0)


@on_a_fake_clock
async def test_finished_records_behind_a_stuck_one_take_no_room(monkeypatch):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 200)
    broker, work = Broker(), Work({(0, 5): LONG_S})
    broker.add("-" * 3000)
    async with running(broker.consume(buffer_bytes=100_000), work, 10):
        await until(lambda: len(work.ended[0]) == 2999)


@on_a_fake_clock
async def test_a_warning_also_names_a_stuck_record_of_a_quiet_partition(caplog):
    broker, work = Broker(), Work({(0, 0): LONG_S, (1, 0): LONG_S})
    broker.add("aa")
    broker.add("a", B)
    async with running(broker.consume(), work):
        await pass_time(LONG_S + 1)
    assert [text[:40] for text in caplog.messages] == ["the handler of a[0] offset 0 has run for"]


@on_a_fake_clock
async def test_stuck_keys_take_one_place_each_however_many_of_their_records_wait():
    broker, work = Broker(), Work({(0, 0): LONG_S, (0, 1): LONG_S})
    broker.add("ab" * 500 + "cdefg")
    async with running(broker.consume(), work, 3):
        await until(lambda: len(work.ended[0]) == 5, 1.0)


@on_a_fake_clock
async def test_stuck_partitions_that_fill_the_buffer_neither_stop_the_fetches_of_others_nor_take_more_memory():
    broker, work = Broker(9), Work({(n, 0): LONG_S for n in range(8)})
    for partition in range(8):
        for _ in range(50):
            broker.add("a", TopicPartition("a", partition), value=bytes(10_000))
    records = broker.consume(buffer_bytes=100_000, max_partition_fetch_bytes=25_000)
    async with running(records, work):
        await pass_time(20)
        assert sum(at.buffered for at in records.reader.positions) >= 100_000
        assert sum(at.next_fetch for at in records.reader.positions) < 80
        for number in range(1, 4):
            broker.add("a", TopicPartition("a", 8))
            await until(lambda number=number: len(work.ended[8]) == number, 0.1)


@on_a_fake_clock
async def test_stop_waits_only_for_the_running_handlers_and_the_next_run_repeats_nothing():
    broker, work = Broker(), Work({(0, 0): 1.0})
    broker.add("aaaba" + "a" * 5)
    async with broker.consume(until="end") as records:
        clock.call_later(0.5, records.stop)
        await records.run(work, concurrency=10)
        assert (work.ended[0], broker.committed) == ([3, 0], {A: 1})
        await records.run(work, concurrency=10)
        assert work.ended[0][2:] == [1, 2, *range(4, 10)]


@each_kind
@on_a_fake_clock
async def test_a_loop_after_run_gets_only_the_unfinished_records(group):
    broker, work = Broker(), Work(default_s=2.0)
    broker.add("a" * 10 + "b")
    async with broker.consume(group_id=group, until="end") as records:
        clock.call_later(0.5, records.stop)
        await records.run(work, concurrency=10)
        assert sorted(work.ended[0]) == [0, 10]
        assert [record.offset async for record in records] == list(range(1, 10))
    assert broker.committed == ({A: 11} if group else {})


@on_a_fake_clock
async def test_a_stop_before_run_is_not_lost():
    broker, work = Broker(), Work()
    broker.add("ab")
    async with broker.consume() as records:
        await pass_time(1)
        records.stop()
        await records.run(work, concurrency=10)
    assert not work.begun


@on_a_fake_clock
async def test_a_handlers_error_ends_run_after_the_running_handlers_and_the_next_run_repeats_its_record(caplog):
    broker, work = Broker(), Work({(0, 0): 1.0, (0, 2): (error := KeyError("x")), (1, 0): OSError("later")})
    broker.add("aabb")
    broker.add("a", B)
    async with broker.consume(until="end", safe=False) as records:
        with pytest.raises(KeyError, match=r"in the handler of a\[0\] offset 2") as raised:
            await records.run(work, concurrency=10)
        assert raised.value is error and "later" in caplog.text
        assert (work.ended, broker.committed) == ({0: [0]}, {A: 1})
        await records.run(work, concurrency=10)
        assert broker.committed == {A: 4, B: 1}


@on_a_fake_clock
async def test_a_handler_that_was_cancelled_is_no_success():
    broker = Broker()
    broker.add("ab")
    async with broker.consume(safe=False) as records:
        with pytest.raises(LogeionError, match=r"a\[0\] offset 1 was cancelled"):
            await records.run(Work({(0, 1): asyncio.CancelledError()}), concurrency=10)
    assert broker.committed == {A: 1}


@pytest.mark.parametrize("way", ["asyncio", "twice", "anyio"])
@on_a_fake_clock
async def test_a_cancellation_cancels_the_handlers_and_waits_for_them_and_finishes_none(way):
    broker, ended = Broker(), []
    broker.add("abc")

    async def handle(record):
        with contextlib.suppress(asyncio.CancelledError):
            await pass_time(LONG_S if record.offset else 0)
        await pass_time(0.5)
        ended.append(record.offset)

    async with broker.consume() as records:
        if way == "anyio":
            with anyio.move_on_after(2):
                await records.run(handle, concurrency=10)
        else:
            task = asyncio.create_task(records.run(handle, concurrency=10))
            for delay_s in [2] if way == "asyncio" else [2, 2.1]:
                clock.call_later(delay_s, task.cancel)
            await asyncio.wait([task])
            assert task.cancelled()
        assert sorted(ended) == [0, 1, 2] and clock.now() < 3
    assert broker.committed == {A: 1}


@each_kind
@on_a_fake_clock
async def test_max_poll_interval_limits_each_handler_and_the_error_names_its_record(group):
    broker, work = Broker(), Work({(0, 30): LONG_S}, default_s=1.0)
    broker.add("a" * 40)
    async with broker.consume(group_id=group, max_poll_interval_ms=2000) as records:
        with pytest.raises(DeadlineError, match=r"a\[0\] offset 30 runs past max_poll_interval_ms \(2000\)"):
            await records.run(work, concurrency=10)
        assert not work.running and clock.now() < 34
    assert broker.committed == ({A: 30} if group else {}) and broker.count(JOIN_GROUP) == bool(group)


@on_a_fake_clock
async def test_the_runner_hears_of_a_handler_that_outlasts_its_cancellation_and_no_run_repeats_it_meanwhile():
    broker, free = Broker(), asyncio.Event()
    broker.add("a")

    async def handle(_):
        while not free.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await free.wait()

    async with broker.consume(max_poll_interval_ms=2000, until="end") as records:
        with mock.patch.object(instance, "Progress", autospec=True) as report:
            with pytest.raises(DeadlineError):
                await records.run(handle, concurrency=10)
            text = "the handler of a[0] offset 0 runs past max_poll_interval_ms (2000)"
            assert report.mock_calls[2:4] == [mock.call(text, 15.0), mock.call().alive()]
            assert report.return_value.close.call_count == 1  # that of the oldest handler
            with pytest.raises(ConfigError, match="offset 0 still runs"):
                await records.run(handle, concurrency=10)
            free.set()
            await until(lambda: report.return_value.close.call_count == 2)
        await records.run(handle, concurrency=10)
    assert broker.committed == {A: 1}


@on_a_fake_clock
async def test_the_runner_hears_of_the_oldest_handler_for_as_long_as_it_runs():
    broker, work, lines = Broker(), Work({(0, 1): 5.0, (0, 2): 10.0}), []
    broker.add("abcd")
    with (
        mock.patch.dict(os.environ, {instance.INSTANCE: "job.here.0", instance.PROGRESS: "pipe"}),
        mock.patch.object(instance, "write_progress_line", lambda _, line: lines.append(line)),
    ):
        async with broker.consume(group_id=None, until="end") as records:
            await records.run(work, concurrency=10)
    assert [line for line in lines if "handler" in line] == [
        f"{word} the handler of a[0] offset {offset}\n" for offset in (1, 2) for word in ("alive 315.000", "done")
    ]


@pytest.mark.parametrize("settings", [{}, {"until": "end"}], ids=str)
@on_a_fake_clock
async def test_a_fatal_error_of_the_group_ends_run_while_records_wait(settings):
    broker, work = Broker(), Work(default_s=2.0)
    broker.add("aaa")
    async with broker.consume(**settings) as records:
        clock.call_later(1.0, broker.codes.update, {HEARTBEAT: [GroupAuthorizationFailedError.code]})
        with pytest.raises(GroupAuthorizationFailedError):
            await records.run(work, concurrency=10)
    assert work.ended[0] == [0] and clock.now() < 3


@on_a_fake_clock
async def test_the_commit_of_a_batch_from_before_run_finishes_no_record_of_run():
    broker, work = Broker(), Work({(0, 1): LONG_S})
    broker.add("abc")
    async with broker.consume(enable_auto_commit=False) as records:
        batch = await records.batch()
        await records.seek(A, 0)
        async with running(records, work):
            await until(lambda: work.ended[0] == [0, 2])
            await batch.commit()
            assert broker.committed == {A: 1}


@on_a_fake_clock
async def test_a_revocation_waits_for_the_handlers_and_commits_before_on_revoked_so_nothing_is_repeated():
    broker, work, seen = Broker(), Work({(0, 0): 3.0}), []
    broker.add("aaab" + "a" * 5)
    records = broker.consume(safe=False, on_revoked=lambda _: seen.append((dict(broker.committed), len(work.running))))
    async with running(records, work):
        await until(lambda: work.ended[0])
        broker.codes[HEARTBEAT] = [RebalanceInProgressError.code]
        await until(lambda: len(work.ended[0]) == 9)
        assert seen == [({A: 1}, 0)] and work.begun[0] == [0, 3, 1, 2, 4, 5, 6, 7, 8]


@on_a_fake_clock
async def test_a_partition_that_is_lost_and_comes_straight_back_runs_no_key_twice_at_once():
    broker, work, lost = Broker(), Work({(0, 0): 8.0}), []
    broker.add("aab")
    async with running(broker.consume(on_lost=lost.append), work):
        await until(lambda: work.ended[0])
        broker.codes[HEARTBEAT] = [UnknownMemberIdError.code]
        await until(lambda: lost, 1.0)
        await until(lambda: broker.committed == {A: 3}, 20)
    assert work.begun[0] == [0, 2, 0, 2, 1]


@pytest.mark.parametrize("error", [RebalanceInProgressError, UnknownMemberIdError])
@on_a_fake_clock
async def test_the_block_of_a_full_window_does_not_outlive_a_rebalance(error, monkeypatch):
    monkeypatch.setattr(mailboxes, "WINDOW_BITS", 200)
    broker, work = Broker(), Work({(0, 0): 8.0})
    broker.add("a-" * 251)
    async with running(records := broker.consume(), work, 200):
        await until(lambda: len(work.ended[0]) == 100)
        assert records.reader.blocked == {A}
        broker.codes[HEARTBEAT] = [error.code]
        await until(lambda: broker.committed == {A: 502}, 20)


@on_a_fake_clock
async def test_an_offset_reset_waits_for_the_handlers_of_its_own_partition_only():
    broker, work = Broker(), Work({(0, 0): (held := asyncio.Event()), (1, 0): LONG_S})
    broker.add("a")
    broker.add("a", B)
    async with running(broker.consume(), work):
        await until(lambda: work.begun[0])
        broker.add("aaa")
        broker.logs[A], broker.starts[A] = [], 4
        broker.add("a")
        await pass_time(20)
        assert work.begun[0] == [0] and not broker.committed
        held.set()
        await until(lambda: work.ended[0] == [0, 4], 1.0)


@on_a_fake_clock
async def test_a_decode_error_is_raised_after_all_records_before_it_so_that_a_seek_skips_no_other():
    broker, work = Broker(), Work(default_s=1.0)
    for keys, value in [("a" * 20, b"1"), ("b", b"bad"), ("c", b"1")]:
        broker.add(keys, value=value)
    async with broker.consume(Topic("a", value=int), until="end") as records:
        with pytest.raises(DecodeError) as raised:
            await records.run(work, concurrency=10)
        await records.seek(raised.value.where, raised.value.raw.offset + 1)
        await records.run(work, concurrency=10)
    assert work.ended[0] == [*range(20), 21]


@on_a_fake_clock
async def test_an_error_of_a_partition_is_raised_after_its_records():
    broker, work = Broker(), Work(default_s=1.0)
    broker.add("a" * 20)
    clock.call_later(0.5, broker.refusals.update, {A: TopicAuthorizationFailedError.code})
    async with broker.consume() as records:
        with pytest.raises(TopicAuthorizationFailedError):
            await records.run(work, concurrency=10)
    assert broker.committed == {A: 20}


@each_kind
@on_a_fake_clock
async def test_close_waits_for_handlers_before_it_leaves_and_cancels_them_after_five_seconds(group):
    broker, work = Broker(), Work({(0, 0): 2.0, (0, 2): LONG_S})
    broker.add("aab")
    async with running(records := broker.consume(group_id=group), work):
        await until(lambda: work.begun)
        closing = asyncio.create_task(records.close())
        await pass_time(4.5)
        assert work.running and not closing.done() and not broker.count(LEAVE_GROUP)
        await until(closing.done, 1.0)
        assert not work.running and work.ended[0] == [0]
    assert broker.committed == ({A: 1} if group else {})


@on_a_fake_clock
async def test_a_handler_may_close_the_consumer_and_its_record_comes_again():
    broker = Broker()
    broker.add("abcb")

    async def handle(record):
        await (records.close() if record.offset == 1 else pass_time(1))

    async with broker.consume() as records:
        await records.run(handle, concurrency=10)
    assert broker.committed == {A: 1} and clock.now() < 2


@on_a_fake_clock
async def test_a_seek_a_transaction_and_a_second_loop_are_refused_but_on_assigned_may_seek():
    broker, work = Broker(), Work({(0, 2): LONG_S})
    broker.add("abcd")

    async def next_record():
        return await anext(aiter(records))

    records = broker.consume(enable_auto_commit=False, on_assigned=lambda _: records.seek(A, 2))
    async with running(records, work):
        await until(lambda: work.ended[0] == [3])
        for refused in (
            lambda: records.seek(A, 0),
            records.seek_to_beginning,
            records.batch,
            next_record,
            lambda: records.run(work, concurrency=1),
            lambda: records.assign({A: 0}),
            lambda: transaction_source_for(records),
        ):
            with pytest.raises(ConfigError, match=r"not possible during run\(\)"):
                await refused()
        await records.commit()
        assert broker.committed == {A: 2}


@on_a_fake_clock
async def test_run_and_a_loop_that_has_begun_never_share_records():
    broker, work = Broker(), Work({(0, 1): LONG_S})
    async with broker.consume() as records:
        loop = aiter(records)
        waiting = asyncio.ensure_future(anext(loop))
        await pass_time(1)
        with pytest.raises(ConfigError, match="another loop reads"):
            await records.run(work, concurrency=1)
        broker.add("-" * 500)
        assert (await waiting).offset == 0
        async with running(records, work, 1):
            await until(lambda: work.begun)
            with pytest.raises(ConfigError, match="another loop"):
                await anext(loop)
    assert broker.committed == {A: 1}


@on_a_fake_clock
async def test_a_paused_partition_begins_no_handler_until_it_is_resumed():
    broker, work = Broker(), Work(default_s=1.0)
    broker.add("a" * 5)
    async with running(records := broker.consume(), work):
        await until(lambda: work.begun)
        await records.pause(A)
        broker.add("b")
        await pass_time(20)
        assert work.begun[0] == [0]
        await records.resume()
        await until(lambda: sorted(work.ended[0]) == list(range(6)))


@on_a_fake_clock
async def test_resume_from_another_task_wakes_a_read_that_waits_while_records_are_fetched():
    broker = Broker()
    broker.add("a")
    async with broker.consume() as records:
        await until(lambda: records.reader.positions and records.reader.at(A).batches)
        await records.pause()
        read = asyncio.ensure_future(anext(aiter(records)))
        await pass_time(1)
        await records.resume()
        await until(read.done, 0.1)


@on_a_fake_clock
async def test_paused_partitions_that_fill_the_buffer_do_not_stop_a_loop():
    broker = Broker()
    broker.add("a", value=bytes(10_000))
    async with broker.consume(buffer_bytes=5000) as records:
        await until(lambda: records.reader.positions and records.reader.at(A).batches)
        await records.pause(A)
        broker.add("b", B)
        async with asyncio.timeout(1):
            assert (await anext(aiter(records))).partition == 1


@on_a_fake_clock
async def test_a_warning_names_a_stuck_key_while_the_member_commits_in_another_backlog(caplog):
    """The broker then takes the partition to be waiting for its turn."""
    broker, work = Broker(), Work({(0, 0): LONG_S}, default_s=1.0)
    broker.add("aa")
    broker.add("b" * 100, B)
    async with running(broker.consume(), work):
        await until(lambda: caplog.messages, 65)
        assert "a[0] offset 0" in caplog.text and 50 < broker.committed[B] < 100


@on_a_fake_clock
async def test_each_handler_has_its_own_span_and_a_copy_of_the_callers_context():
    broker, variable, seen, spans = Broker(), contextvars.ContextVar("variable"), [], {}
    broker.add("aab")

    def process(group, topic, partition, offset, headers):
        spans[offset] = mock.Mock(enter=lambda: variable.set(f"{variable.get()} {group} {offset}"))
        return spans[offset]

    async def handle(record):
        await pass_time(1)
        seen.append(variable.get())
        if record.offset == 1:
            raise error

    error = KeyError()
    variable.set("caller")
    with mock.patch.object(telemetry, "tracer", mock.Mock(process=process)), pytest.raises(KeyError):
        async with broker.consume(safe=False) as records:
            await records.run(handle, concurrency=10)
    assert sorted(seen) == ["caller g 0", "caller g 1", "caller g 2"] and variable.get() == "caller"
    assert [spans[n].end.call_args_list for n in range(3)] == [[mock.call()], [mock.call(error)], [mock.call()]]


@on_a_fake_clock
async def test_bad_arguments_are_refused_and_a_handler_that_yields_finishes_nothing(caplog):
    broker = Broker()
    broker.add("a")

    async def yields(record):
        yield record

    async with broker.consume() as records:
        wrong: list[tuple[Any, Any, type[Exception], str]] = [
            (lambda: None, 1, ArgumentError, "takes one record"),
            (print, "many", ArgumentError, "concurrency must be a whole number"),
            (print, 0, ConfigError, "at least 1"),
            (yields, 1, ConfigError, "must not yield"),
        ]
        for handler, concurrency, kind, text in wrong:
            with pytest.raises(kind, match=text):
                await records.run(handler, concurrency=concurrency)
    assert not broker.committed and not [line for line in caplog.records if line.levelno >= logging.WARNING]


@pytest.mark.parametrize("error", [UnknownMemberIdError, GroupAuthorizationFailedError])
@on_a_fake_clock
async def test_a_member_that_has_lost_its_partitions_fills_no_holes(error):
    broker, work = Broker(), Work({(0, 0): (held := asyncio.Event())})
    broker.add("aaab")
    async with broker.consume() as records:
        task = asyncio.create_task(records.run(work, concurrency=10))
        await until(lambda: work.ended[0] == [3])
        broker.codes[HEARTBEAT] = [error.code]
        await until(lambda: not broker.codes[HEARTBEAT])
        await pass_time(0.1)
        broker.before = lambda api_key, _: pass_time(3 if api_key == JOIN_GROUP else 0)
        held.set()
        await pass_time(1)
        assert work.begun[0] == [0, 3]
    await asyncio.gather(task, return_exceptions=True)


async def finish_with_a_new_member(broker, work, count):
    """Fails if a record has been repeated, or skipped."""
    assert broker.committed[A] < len(work.ended[0]) < count
    work.plan, work.default_s = {}, 0.001
    async with broker.consume(until="end") as records:
        await records.run(work, concurrency=32)
    assert sorted(work.ended[0]) == list(range(count))


def uneven_keys(count):
    return random.Random(1).choices([str(n) for n in range(300)], [1 / n**1.3 for n in range(1, 301)], k=count)


@pytest.mark.parametrize(("call_s", "calls"), [(0.01, 100), (2.0, 100), (0.2, 3)])
@on_a_fake_clock
async def test_a_stop_in_a_backlog_with_uneven_keys_repeats_nothing_and_the_busiest_key_never_waits(call_s, calls):
    broker, work, keys = Broker(), Work(default_s=call_s), uneven_keys(3000)
    broker.add(keys)
    async with running(records := broker.consume(), work, 32) as task:
        await until(lambda: work.begun[0])
        await pass_time(calls * call_s)
        assert sum(keys[offset] == "0" for offset in work.ended[0]) >= calls - 2
        records.stop()
        await until(task.done, call_s + 0.1)
    await finish_with_a_new_member(broker, work, 3000)


@on_a_fake_clock
async def test_long_series_of_one_key_after_another_still_run_at_once():
    broker, work = Broker(), Work(default_s=1.0)
    broker.add([str(number // 20) for number in range(1000)])
    async with running(broker.consume(), work, 10):
        await until(lambda: len(work.ended[0]) == 1000, 115)


@on_a_fake_clock
async def test_a_stop_in_series_of_ten_seconds_repeats_nothing():
    broker, work = Broker(), Work(default_s=0.2)
    broker.add([str(number // 50) for number in range(2500)])
    async with broker.consume() as records:
        run = asyncio.create_task(records.run(work, concurrency=32))
        await pass_time(1)
        records.stop()
        await run
    await finish_with_a_new_member(broker, work, 2500)


@on_a_fake_clock
async def test_close_repeats_nothing_behind_a_busy_key_whose_calls_vary():
    chance = random.Random(0)
    broker, work = Broker(), Work({(0, offset): chance.uniform(0.1, 0.3) for offset in range(1500)})
    broker.add(["busy" if chance.random() < 0.3 else str(chance.randrange(500)) for _ in range(1500)])
    async with broker.consume() as records:
        run = asyncio.create_task(records.run(work, concurrency=32))
        await pass_time(9)
        await records.close()
        await run
    await finish_with_a_new_member(broker, work, 1500)


@on_a_fake_clock
async def test_the_lag_includes_the_records_in_mailboxes():
    broker, work = Broker(), Work({(0, 10): LONG_S})
    broker.add("a" * 500 + "b")
    async with running(records := broker.consume(), work):
        await pass_time(10)
        assert records._lag_samples()["g", "a", "0"] == 490


@on_a_fake_clock
async def test_a_plain_function_that_blocks_the_loop_gets_a_warning_and_holds_up_no_commit(caplog):
    broker, calls, blocked_s, begun = Broker(), [], 0.0, asyncio.Event()

    def block(record):
        nonlocal blocked_s
        blocked_s += 0.3
        calls.append(record.offset)
        if len(calls) == 5:
            begun.set()

    broker.add("-" * 1000)
    loop_time = clock.now
    with mock.patch.object(handler_tasks, "clock", mock.Mock(now=lambda: loop_time() + blocked_s)):
        async with running(records := broker.consume(), block, 200):
            await begun.wait()
            await records.commit()
            assert 0 < broker.committed[A] <= len(calls) < 100
    assert caplog.text.count("has blocked the event loop for 300 ms") == 1


@on_a_fake_clock
async def test_the_errors_that_follow_the_first_are_logged_briefly(caplog):
    broker = Broker()
    broker.add("-" * 200)
    async with broker.consume(safe=False) as records:
        with pytest.raises(OSError):
            await records.run(Work({(0, offset): OSError() for offset in range(200)}), concurrency=100)
    assert caplog.text.count("Traceback") == 1 and "98 more errors" in caplog.text
