"""The list of finished records in the commits of ``run``. The broker is a fake, and so is the clock."""

from __future__ import annotations

import asyncio
import contextvars

import pytest

from logeion.client import work as works
from logeion.client.errors import RetryLaterError
from logeion.client.finished_list import PREFIX
from logeion.wire.errors import InvalidCommitOffsetSizeError, OffsetMetadataTooLargeError
from logeion.wire.fields import ZERO_UUID
from tests.client.fakes import OFFSET_COMMIT
from tests.client.test_run_rules import LONG_S, A, Broker, Work, on_a_fake_clock, pass_time, running, until

EVERYTHING = list(range(1, 7))


class PoolSend:
    """A send from a thread without the handler's context, and its producer. It fails when a hold is called."""

    is_watched = False

    def __init__(self):
        self.maker = works.caller_id()

    def send(self):
        self.holds = contextvars.Context().run(works.hold_send, self, self)

    def hurry(self): ...

    def locate_failure(self):
        return works.Failure("out", OSError("refused"), 1, 0.0), 0


async def leave_a_list(broker, **settings):
    """Key "a" is stuck at the offsets 1 and 4."""
    for keys in ("xab", "ca", "de"):
        broker.add(keys)
    async with running(broker.consume(**settings), work := Work({(0, 1): LONG_S})):
        await until(lambda: len(work.ended[0]) == 5)


async def read_rest(broker, **settings):
    async with broker.consume(until="end", **settings) as records:
        return [record.offset async for record in records]


@on_a_fake_clock
async def test_a_loop_skips_the_finished_records_and_passes_the_rest_of_the_list_on():
    await leave_a_list(broker := Broker())
    assert broker.committed == {A: 1} and broker.committed_metadata[A].startswith(PREFIX)
    async with broker.consume() as records:
        async for record in records:
            if record.offset == 4:
                break
    assert broker.committed == {A: 2}
    assert await read_rest(broker) == [4] and (broker.committed, broker.committed_metadata) == ({A: 7}, {A: ""})


@on_a_fake_clock
async def test_what_a_cancelled_run_has_finished_stays_so_through_a_loop_that_is_left():
    broker, work = Broker(), Work({(0, 0): LONG_S})
    broker.add("aaab")
    async with running(records := broker.consume(until="end"), work) as task:
        await until(lambda: work.ended[0] == [3])
        task.cancel()
        await asyncio.wait([task])
        async for _ in records:
            break
        assert [record.offset async for record in records] == [0, 1, 2]


@on_a_fake_clock
async def test_a_member_that_finishes_nothing_leaves_the_commit_alone():
    await leave_a_list(broker := Broker())
    commits = len(broker.commits)
    async with running(broker.consume(), Work({(0, 1): LONG_S})):
        await pass_time(30)
    assert len(broker.commits) == commits and await read_rest(broker) == [1, 4]


@on_a_fake_clock
async def test_a_member_keeps_the_part_of_the_list_that_it_has_not_reached():
    await leave_a_list(broker := Broker())
    last = broker.logs[A].pop()
    async with running(broker.consume(), work := Work({(0, 4): LONG_S})):
        await until(lambda: work.ended[0] == [1])
    broker.logs[A].append(last)
    assert await read_rest(broker) == [4]


@pytest.mark.parametrize("offset", [0, 1, 2])
@on_a_fake_clock
async def test_a_seek_ends_the_list_also_for_the_next_owner(offset):
    await leave_a_list(broker := Broker())
    async with broker.consume() as records:
        await until(lambda: records.assignment)
        await records.seek(A, offset)
    assert await read_rest(broker) == list(range(offset, 7))


@on_a_fake_clock
async def test_a_seek_to_the_offset_that_run_has_committed_ends_its_list():
    broker, work = Broker(), Work({(0, 0): 1.0})
    broker.add("aab")
    async with running(records := broker.consume(), work) as task:
        await until(lambda: work.ended[0])
        records.stop()
        await task
        await records.seek(A, 1)
    assert await read_rest(broker) == [1, 2]


@on_a_fake_clock
async def test_a_reset_that_keeps_the_metadata_repeats_everything():
    await leave_a_list(broker := Broker())
    broker.committed[A] = 0
    assert await read_rest(broker) == list(range(7))


@on_a_fake_clock
async def test_a_topic_that_was_created_again_inherits_no_list():
    await leave_a_list(broker := Broker())
    broker.make_again("a", 2)
    broker.add("-" * 7)
    broker.committed[A] = 1
    assert await read_rest(broker) == EVERYTHING


@pytest.mark.parametrize("is_reading", [False, True])
@on_a_fake_clock
async def test_records_that_have_replaced_truncated_ones_are_not_skipped(is_reading):
    await leave_a_list(broker := Broker())
    broker.logs[A].pop()
    async with running(broker.consume(), work := Work({(0, 4): LONG_S})):
        if is_reading:
            await until(lambda: work.begun[0] == [1, 4])
        broker.elect(A, 5)
        broker.add("yz")
        await until(lambda: sorted(work.ended[0]) == [1, 5, 6])
    assert await read_rest(broker) == [4]


@on_a_fake_clock
async def test_a_change_of_the_leader_within_the_list_repeats_nothing():
    broker, work = Broker(), Work({(0, 0): LONG_S})
    broker.add("ab")
    async with running(broker.consume(), work):
        await until(lambda: work.ended[0])
        broker.elect(A, 2)
        broker.add("ac")
        await until(lambda: len(work.ended[0]) == 2)
    assert await read_rest(broker) == [0, 2]


@on_a_fake_clock
async def test_the_list_outlasts_the_deletion_of_its_oldest_record():
    await leave_a_list(broker := Broker())
    del broker.logs[A][0]
    broker.starts[A] = 3
    assert await read_rest(broker) == [4]


@on_a_fake_clock
async def test_a_broker_without_topic_ids_gets_no_list():
    broker = Broker()
    broker.ids["a"], broker.takes_ids = ZERO_UUID, False
    await leave_a_list(broker)
    assert broker.metadata_of_commits == {""} and await read_rest(broker) == EVERYTHING


@on_a_fake_clock
async def test_a_list_never_replaces_the_metadata_of_a_program():
    broker = Broker()
    broker.committed[A], broker.committed_metadata[A] = 1, "checkpoint 17"
    for keys in ("xab", "ca", "de"):
        broker.add(keys)
    async with running(broker.consume(), work := Work({(0, 1): LONG_S})):
        await until(lambda: len(work.ended[0]) == 4)
        await pass_time(20)
    assert not broker.commits and await read_rest(broker) == EVERYTHING


@pytest.mark.parametrize("error", [OffsetMetadataTooLargeError, InvalidCommitOffsetSizeError])
@on_a_fake_clock
async def test_a_broker_that_refuses_the_list_gets_the_bare_offset_and_is_not_asked_again(error, caplog):
    broker, work = Broker(), Work({(0, 1): LONG_S})
    broker.codes[OFFSET_COMMIT] = [error.code]
    broker.add("xab")
    async with running(broker.consume(), work) as task:
        await until(lambda: broker.committed == {A: 1})
        broker.add("c")
        await pass_time(20)
        assert not task.done() and broker.committed_metadata == {A: ""}
    assert caplog.text.count("refuses the list of finished records") == 1 and len(broker.metadata_of_commits) == 2
    assert await read_rest(broker) == [1, 2, 3]


@on_a_fake_clock
async def test_without_automatic_commits_the_list_ends_at_the_last_record_whose_handler_has_committed():
    async def handle(record):
        await pass_time(LONG_S if record.offset == 0 else record.offset)
        if record.offset == 2:
            await records.commit()

    broker = Broker()
    broker.add("abcde")
    async with running(records := broker.consume(enable_auto_commit=False), handle):
        await pass_time(20)
    assert await read_rest(broker) == [0, 3, 4]


@on_a_fake_clock
async def test_a_record_is_not_listed_while_a_send_from_a_thread_pool_may_be_its_own():
    broker, work = Broker(), Work({(0, 0): LONG_S, (0, 1): (held := asyncio.Event())})
    broker.add("ab")
    async with running(broker.consume(), work):
        await until(lambda: len(work.running) == 2)
        PoolSend().send()
        held.set()
        await pass_time(20)
    assert work.ended[0] == [1] and await read_rest(broker) == [0, 1]


@pytest.mark.parametrize("is_first_finished", [True, False])
@on_a_fake_clock
async def test_such_a_send_that_fails_after_run_makes_its_records_unfinished_again(is_first_finished):
    async def handle(record):
        if record.offset == 1:
            pooled.send()
            records.stop()
        await pass_time(0.1)
        if record.offset == 0 and not is_first_finished:
            raise RetryLaterError

    broker, pooled = Broker(), PoolSend()
    broker.add("aba")
    async with broker.consume() as records:
        await records.run(handle, concurrency=2)
        pooled.holds[0]()
        with pytest.raises(OSError, match=r"gone back to a\[0\] offset 0"):
            await records.run(handle, concurrency=2)
    assert await read_rest(broker) == [0, 1, 2]
