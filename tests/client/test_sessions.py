"""A member whose coordinator does not answer, and commits in handlers. The simulator has the other protocols."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from logeion.client import clock
from logeion.client.consumer import member
from logeion.client.consumer.assignors import ALL_INCREMENTAL, encode_assignment
from logeion.client.consumer.life import State
from logeion.client.errors import ConnectError
from logeion.wire import apis
from logeion.wire.errors import CoordinatorLoadInProgressError
from tests.client.fakes import HEARTBEAT, JOIN_GROUP, OFFSET_COMMIT, FakeCluster
from tests.client.loops import in_batches, in_handlers, in_loop, in_polls, reading
from tests.client.test_reading import A0, A1, reader, run
from tests.harness.async_polling import until

SHORT = {"group_id": "g", "session_timeout_ms": 300, "heartbeat_interval_ms": 20}
COUNT, REBALANCING = 200, 27


def filled(count=COUNT):
    cluster = FakeCluster(a=1)
    cluster.write("a", 0, [b"x"] * count)
    return cluster


def hold_back(cluster, *api_keys):
    """These requests wait until the returned event is set."""
    is_back = asyncio.Event()

    async def before(api_key, _):
        if api_key in api_keys:
            await is_back.wait()

    cluster.before = before
    return is_back


@pytest.mark.second_tier
@pytest.mark.parametrize("way", [in_loop, in_batches, in_polls, in_handlers])
def test_records_wait_once_the_session_has_run_out_and_go_on_without_a_rebalance(way, caplog):
    async def work():
        cluster = filled()
        async with reader(cluster, **SHORT) as records, reading(way, records) as seen:
            is_back = hold_back(cluster, HEARTBEAT)
            await until(lambda: "hands out no records" in caplog.text)
            await asyncio.sleep(0.01)  # nothing may happen
            before = len(seen)
            await asyncio.sleep(0.1)  # nothing may happen
            await records.commit()
            assert len(seen) == before == cluster.committed[A0] < COUNT
            is_back.set()
            await until(lambda: len(seen) > before + 10)
            assert seen == [*range(len(seen))] and cluster.count(JOIN_GROUP) == 1

    run(work())


def test_a_batch_that_is_gathered_when_the_session_runs_out_waits_for_the_coordinator():
    async def work():
        cluster = filled(3)
        async with reader(cluster, **SHORT) as records:
            await until(lambda: records.assignment)
            is_back = hold_back(cluster, HEARTBEAT)
            batch = asyncio.create_task(records.batch(10, 0.4))
            assert not (await asyncio.wait([batch], timeout=0.6))[0]
            is_back.set()
            assert [record.offset for record in await batch] == [0, 1, 2]

    run(work())


def test_a_program_that_wakes_from_a_pause_gets_no_record_before_the_clients_loop_has_run(monkeypatch):
    async def work():
        async with reader(filled(), **SHORT) as records:
            await records.batch(1)
            now, pause_s = clock.now, 0.0
            with monkeypatch.context() as patch:
                patch.setattr(clock, "now", lambda: now() + pause_s)
                loop = records.fetched()
                assert next(loop).offset == 1
                pause_s = 1.0
                assert list(loop) == [] and records.take() is None and records.ready_batch(5) == []

    run(work())


def test_a_join_that_outlasts_the_session_does_not_stop_the_partitions_that_are_kept(caplog):
    async def work():
        cluster = filled(100)
        settings = SHORT | {"safe": True, "auto_commit_interval_ms": 20}
        async with reader(cluster, **settings) as records, reading(in_loop, records) as seen:
            is_back = hold_back(cluster, JOIN_GROUP)
            cluster.codes[HEARTBEAT] = [REBALANCING] * 1000
            await until(lambda: len(seen) == 100)
            assert cluster.count(JOIN_GROUP) == 2 and not caplog.text
            cluster.codes.clear()
            is_back.set()

    run(work())


@pytest.mark.parametrize("interval_ms", [20, 3_600_000], ids=["at the interval", "at close"])
def test_a_handlers_commit_covers_its_own_record_once_that_is_finished_and_no_later_one(interval_ms):
    async def work():
        cluster, seen = filled(10), []
        async with reader(cluster, **SHORT, enable_auto_commit=False, auto_commit_interval_ms=interval_ms) as records:

            async def handle(record):
                if record.offset == 4:
                    await records.commit()
                    await asyncio.sleep(0.06)  # nothing may happen
                    assert cluster.committed == {A0: 4}
                seen.append(record.offset)
                if record.offset == 9:
                    records.stop()

            await records.run(handle, concurrency=1)
            await until(lambda: interval_ms > 20 or cluster.committed == {A0: 5})
        assert cluster.committed == {A0: 5} and cluster.count(OFFSET_COMMIT) == 2 and len(seen) == 10

    run(work())


def give_only(cluster, partition, monkeypatch):
    """The next rebalances have another leader, which gives the member this partition."""
    join = cluster._join
    monkeypatch.setattr(cluster, "_join", lambda request: msgspec.structs.replace(join(request), leader="other"))
    answer = apis.SyncGroupResponse(assignment=encode_assignment([partition]))
    monkeypatch.setattr(cluster, "_sync", lambda _: answer)
    cluster.codes[HEARTBEAT] = [REBALANCING]


def test_kept_partitions_are_lost_if_another_leader_gives_one_away_at_once(monkeypatch, caplog):
    async def work():
        cluster, lost = FakeCluster(a=2), []
        cluster.write("a", 0, [b"x"] * COUNT)
        async with reader(cluster, **SHORT, safe=True, on_lost=lost.extend) as records, reading(in_loop, records):
            give_only(cluster, A1, monkeypatch)
            await until(lambda: records.assignment == [A1])
            assert lost == [A0, A1] and "new leader has given them away" in caplog.text
        assert not cluster.committed.get(A0)  # that could set the new owner's offset back

    run(work())


def test_the_commit_of_a_handler_leaves_out_a_partition_that_is_revoked_while_it_waits(monkeypatch):
    async def work():
        cluster, may_commit, commits = FakeCluster(a=2), asyncio.Event(), []
        cluster.write("a", 0, [b"x"])
        cluster.write("a", 1, [b"x"] * 2)
        monkeypatch.setattr(member, "GIVE_UP_S", 0.01)
        settings = SHORT | {"partition_assignment_strategy": ["cooperative-sticky"], "enable_auto_commit": False}
        async with reader(cluster, **settings) as records:

            async def handle(record):
                if (record.partition, record.offset) == (1, 1):
                    await may_commit.wait()
                    commits.append(await records.commit())
                    records.stop()

            running = asyncio.create_task(records.run(handle, concurrency=4))
            await until(lambda: len(records.member.commits.uncommitted_offsets()) == 2)
            cluster.codes[OFFSET_COMMIT] = [CoordinatorLoadInProgressError.code] * 1000
            may_commit.set()
            await until(lambda: cluster.count(OFFSET_COMMIT))
            give_only(cluster, A1, monkeypatch)
            await until(lambda: records.assignment == [A1])
            cluster.codes[OFFSET_COMMIT].clear()
            await running
            assert len(commits) == 1 and cluster.commits[0] == {A1: 1}

    run(work())


@pytest.mark.parametrize("settings", [{"safe": True}, {"partition_assignment_strategy": ["cooperative-sticky"]}])
def test_a_member_that_has_released_a_partition_joins_again_also_after_a_failed_request(settings, monkeypatch):
    """Only that second join gives the partition to its next owner."""

    async def work():
        cluster, failures = FakeCluster(a=2), [ConnectError("fake:1", "offsets", "Connection refused", "start it")]
        given = [A0]
        cluster.write("a", 0, [b"x"] * COUNT)

        def sync(_):
            return apis.SyncGroupResponse(assignment=encode_assignment(given, ALL_INCREMENTAL))

        monkeypatch.setattr(cluster, "_sync", sync)
        async with reader(cluster, **SHORT, **settings) as records, reading(in_loop, records):
            await until(lambda: records.member.life.state is State.READING)
            fetch = records.member._fetch_committed_offsets

            async def fail_once(partitions):
                if failures:
                    raise failures.pop()
                return await fetch(partitions)

            monkeypatch.setattr(records.member, "_fetch_committed_offsets", fail_once)
            given[:], cluster.codes[HEARTBEAT] = [A1], [REBALANCING]
            await until(lambda: cluster.count(JOIN_GROUP) == 3)
            assert records.assignment == [A1] and not failures

    run(work())
