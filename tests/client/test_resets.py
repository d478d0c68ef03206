"""What a consumer does when what it has read is not in the log any more, and when positions are not settled yet."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from logeion.client.aio.subscriber import Subscriber, to_topic_objects
from logeion.client.consumer import starts
from logeion.client.consumer.consumer import Consumer
from logeion.client.positions import Position, Start, TopicPartition
from logeion.errors import NotLeaderOrFollowerError, OffsetOutOfRangeError
from tests.client.fakes import (
    FETCH,
    HEARTBEAT,
    LIST_OFFSETS,
    OFFSET_COMMIT,
    OFFSET_FETCH,
    OFFSET_FOR_LEADER_EPOCH,
    FakeCluster,
)
from tests.client.test_reading import A0, reader, run
from tests.harness import waiting_clock
from tests.harness.async_polling import until

UNKNOWN_TOPIC, UNSTABLE = 3, 88


async def take(records: Subscriber[Any, Any], count: int) -> list[bytes]:
    found: list[bytes] = []
    async for record in records:
        found.append(record.value)
        if len(found) == count:
            break
    return found


def cluster_of(*batches: list[bytes]) -> FakeCluster:
    cluster = FakeCluster(a=1)
    for batch in batches:
        cluster.write("a", 0, batch)
    return cluster


def test_a_change_of_leader_that_loses_nothing_is_asked_about_once_and_not_noticed() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1"])
        async with reader(cluster) as records:
            assert await take(records, 2) == [b"0", b"1"]
            cluster.elect(A0, 2)
            cluster.write("a", 0, [b"2"])
            assert await take(records, 1) == [b"2"]
            assert cluster.count(OFFSET_FOR_LEADER_EPOCH) == 1

    run(work())


@pytest.mark.parametrize("group", [None, "g"])
def test_what_stands_where_lost_records_stood_is_read(group: str | None) -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1"], [b"lost 2", b"lost 3"])
        async with reader(cluster, group_id=group) as records:
            assert await take(records, 4) == [b"0", b"1", b"lost 2", b"lost 3"]
            cluster.elect(A0, 2)
            # The new log is longer by the time that the consumer asks: no offset is out of range.
            cluster.write("a", 0, [b"new 2", b"new 3", b"new 4"])
            assert await take(records, 3) == [b"new 2", b"new 3", b"new 4"]
            await records.commit()
        if group is not None:
            assert cluster.committed == {A0: 5} and cluster.committed_epochs == {A0: 2}

    run(work())


def test_a_batch_that_is_being_gathered_when_records_are_lost_is_not_finished_by_that() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1"], [b"lost 2", b"lost 3"])
        async with reader(cluster, group_id="g", auto_commit_interval_ms=20) as records:
            gathering = asyncio.create_task(records.batch(500, 0.5))
            await until(lambda: [position.next_record for position in records.reader.positions] == [4])
            cluster.elect(A0, 2)
            await until(lambda: any(position.moving for position in records.reader.positions) or gathering.done())
            assert [record.value for record in await gathering] == [b"0", b"1", b"lost 2", b"lost 3"]
            assert cluster.committed == {}, "nobody has seen the first two by now"
            cluster.write("a", 0, [b"new 2"])
            assert [record.value for record in await records.batch(500, 0.05)] == [b"new 2"]
        assert cluster.committed == {A0: 2}

    run(work())


def test_what_was_committed_of_records_that_are_lost_is_taken_back() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0"], [b"lost 1"])
        async with reader(cluster, group_id="g", auto_commit_interval_ms=60_000) as records:
            assert await take(records, 1) == [b"0"]
            await records.commit()
            assert await take(records, 1) == [b"lost 1"]
            cluster.elect(A0, 1)
            await until(lambda: any(position.moving for position in records.reader.positions))
            await records.commit()
            assert cluster.committed == {A0: 2}
            cluster.write("a", 0, [b"new 1"])
            assert await take(records, 1) == [b"new 1"]
        assert cluster.committed == {A0: 1}

    run(work())


def test_without_a_reset_an_error_names_the_partition_and_the_offsets() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1"], [b"lost 2"])
        async with reader(cluster, group_id="g") as records:
            await take(records, 3)
            await records.commit()
        cluster.elect(A0, 2)
        cluster.write("a", 0, [b"new 2", b"new 3"])
        # Another consumer of the group goes on from what was committed, and sees it by the epoch committed there.
        async with reader(cluster, group_id="g", auto_offset_reset="none") as records:
            for _ in range(2):
                with pytest.raises(
                    OffsetOutOfRangeError, match=r"a\[0\].*epoch 2.*before offset 3.*differs from offset 2"
                ):
                    await take(records, 1)
            await records.seek(A0, 2)
            assert await take(records, 2) == [b"new 2", b"new 3"]

    run(work())


def test_what_was_fetched_and_not_handed_out_is_fetched_again_in_silence() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1"], [b"lost 2"])
        async with Consumer(cluster, auto_offset_reset="none") as consumer:
            await consumer.assign("a", Start("start"))
            position = consumer.at(A0)
            assert position is not None
            await until(lambda: position.next_fetch == 3)
            cluster.elect(A0, 2)
            cluster.write("a", 0, [b"new 2"])
            await until(lambda: cluster.count(OFFSET_FOR_LEADER_EPOCH) == 1 and position.buffered > 0)
            assert [record.value for record in (await consumer.getmany())[A0]] == [b"0", b"1", b"new 2"]

    run(work())


def test_a_log_that_has_nothing_in_common_is_read_by_policy() -> None:
    async def work() -> None:
        cluster = cluster_of([b"lost 0", b"lost 1"])
        async with reader(cluster, auto_offset_reset="earliest") as records:
            await take(records, 2)
            cluster.elect(A0, 0)
            cluster.write("a", 0, [b"new 0", b"new 1", b"new 2"])
            assert await take(records, 3) == [b"new 0", b"new 1", b"new 2"]

    run(work())


@pytest.mark.parametrize("reset", ["earliest", "latest", "none"])
def test_a_topic_that_is_made_again_is_read_from_its_start(reset: str) -> None:
    async def work() -> None:
        cluster = cluster_of([b"old 0", b"old 1"])
        async with Subscriber(cluster, [], auto_offset_reset=reset) as records:
            records.handout.add_topics(to_topic_objects(["a"]))
            records.assign({A0: 0}, {})
            assert await take(records, 2) == [b"old 0", b"old 1"]
            cluster.make_again("a", 1)
            cluster.epoch += 1
            cluster.write("a", 0, [b"new 0", b"new 1", b"new 2"])
            if reset == "none":
                with pytest.raises(
                    OffsetOutOfRangeError, match=r"a\[0\]: the topic was deleted and created again; offset 2"
                ):
                    await take(records, 1)
                await records.seek(A0, 0)
            assert await take(records, 3) == [b"new 0", b"new 1", b"new 2"]

    run(work())


def test_what_was_to_be_read_up_to_an_end_that_is_gone_is_finished() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1"], [b"lost 2"], [b"lost 3"])
        async with Consumer(cluster) as consumer:
            await consumer.assign("a", Start("start"), to_end=True)
            position = consumer.at(A0)
            assert position is not None
            position.stop_at = 5  # as if there had been one more, not fetched yet
            assert len((await consumer.getmany())[A0]) == 4
            cluster.elect(A0, 2)
            assert await consumer.getmany() == {}

    run(work())


def test_an_offset_that_the_leader_refuses_is_asked_for_again() -> None:
    cluster = cluster_of([b"0", b"1"])
    cluster.codes[LIST_OFFSETS] = [NotLeaderOrFollowerError.code]
    assert waiting_clock.run(Consumer(cluster).offsets("a", [0], -1)) == {0: 2} and cluster.count(LIST_OFFSETS) == 2


def test_one_partition_without_a_leader_does_not_slow_down_the_others() -> None:
    async def work() -> None:
        cluster = FakeCluster(a=1, b=1)
        cluster.write("a", 0, [b"0"])
        async with Consumer(cluster) as consumer:
            for topic in "ab":
                await consumer.assign(topic, Start("start"))
            await consumer.getmany()
            del cluster.counts["b"]
            await cluster.refresh()
            seen = cluster.refreshes
            await until(lambda: cluster.refreshes >= seen + 4)  # the pauses between two looks have grown by then
            began, before = waiting_clock.now(), cluster.count(FETCH)
            for number in range(20):
                cluster.write("a", 0, [b"%d" % number])
                await consumer.getmany()
            assert waiting_clock.now() - began < 1.0 and cluster.count(FETCH) - before >= 20

    run(work())


def test_positions_that_a_transaction_commits_are_waited_for_and_the_group_hears_of_it() -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1", b"2"])
        cluster.committed = {A0: 2}
        cluster.codes[OFFSET_FETCH] = [UNSTABLE] * 6
        async with reader(cluster, group_id="g", heartbeat_interval_ms=50) as records:
            assert await take(records, 1) == [b"2"]
            assert not cluster.codes[OFFSET_FETCH] and cluster.count(HEARTBEAT) >= 1
            cluster.codes[OFFSET_FETCH] = [UNSTABLE]
            assert await records.committed() == {A0: 2}

    run(work())


def test_a_position_knows_who_wrote_the_record_before_it() -> None:
    position = Position(TopicPartition("a", 0), 10, None, 3)
    assert [position.epoch_before(at) for at in (0, 10, 99)] == [3, 3, 3]
    position.epochs += [(12, 5), (20, 6)]
    assert [position.epoch_before(at) for at in (12, 13, 20, 21)] == [3, 5, 5, 6]
    position.next_record, position.next_fetch = 13, 25
    position.update_leader_epoch("id", 7)
    assert position.doubtful
    assert position.validate_against_leader(25) and position.next_fetch == 25
    assert position.validate_against_leader(14) and position.next_fetch == 13 and position.epoch_before(99) == 5
    assert not position.validate_against_leader(11) and position.doubtful


def test_what_was_finished_of_a_deleted_topic_is_not_committed_for_the_next_one_of_that_name() -> None:
    async def work() -> None:
        cluster = cluster_of([b"old 0", b"old 1"])
        async with reader(cluster, group_id="g", auto_commit_interval_ms=60_000) as records:
            await take(records, 2)
            cluster.make_again("a", 1)
            cluster.write("a", 0, [b"new 0", b"new 1"])
            await cluster.refresh(["a"])
        assert cluster.committed == {}
        async with reader(cluster, group_id="g") as records:
            assert await take(records, 2) == [b"new 0", b"new 1"]

    run(work())


@pytest.mark.parametrize("takes_ids", [True, False])
def test_a_commit_is_not_repeated_for_the_next_topic_of_that_name(takes_ids: bool) -> None:
    async def work() -> None:
        cluster = cluster_of([b"old 0", b"old 1"])
        cluster.takes_ids = takes_ids

        async def before(api_key: int, _: int | None) -> None:
            if api_key == OFFSET_COMMIT and not cluster.ids:
                cluster.codes[OFFSET_COMMIT] = [UNKNOWN_TOPIC]
                cluster.make_again("a", 1)

        async with reader(cluster, group_id="g", auto_commit_interval_ms=60_000) as records:
            await take(records, 2)
            cluster.before = before
            await records.commit()
            assert cluster.committed == {}

    run(work())


@pytest.mark.second_tier
def test_a_commit_that_reached_the_next_topic_of_that_name_on_an_old_broker_is_taken_back() -> None:
    async def work() -> None:
        cluster = cluster_of()
        cluster.takes_ids = False
        async with reader(cluster, group_id="g", auto_offset_reset="latest", auto_commit_interval_ms=60_000) as records:
            await until(lambda: bool(records.assignment))
            await records.commit()
            cluster.write("a", 0, [b"old 0", b"old 1"])
            await take(records, 2)
            cluster.make_again("a", 1)
            cluster.committed[A0] = 2  # by a commit whose answer has not come
            await cluster.refresh(["a"])
            await records.fill(1)
        assert cluster.committed == {A0: 0}

    run(work())


def test_what_comes_before_a_group_has_read_anything_and_while_nobody_reads_is_not_lost() -> None:
    async def work() -> None:
        cluster = cluster_of([b"before the group"])
        settings: dict[str, Any] = {"group_id": "g", "auto_offset_reset": "latest"}
        async with reader(cluster, **settings) as records:
            await records.fill(0.05)
            await until(lambda: records.assignment == [A0])
        assert cluster.committed == {A0: 1}
        cluster.write("a", 0, [b"meanwhile"])
        async with reader(cluster, **settings) as records:
            assert await take(records, 1) == [b"meanwhile"]

    run(work())


def test_a_partition_that_is_added_under_a_group_is_read_from_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(starts, "METADATA_AGE_S", 0.05)

    async def work() -> None:
        cluster = cluster_of([b"before the group"])
        settings: dict[str, Any] = {"group_id": "g", "auto_offset_reset": "latest", "heartbeat_interval_ms": 20}
        async with reader(cluster, **settings) as records:
            await records.fill(0.05)
            await until(lambda: records.assignment == [A0])
            cluster.write("a", 1, [b"before anybody has seen it"])
            cluster.counts["a"] = 2
            assert await take(records, 1) == [b"before anybody has seen it"]

    run(work())


def test_an_added_partition_at_offset_0_is_read_from_its_start_after_a_trim(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(starts, "METADATA_AGE_S", 0.05)

    async def work() -> None:
        cluster, added = cluster_of([b"before the group"]), TopicPartition("a", 1)
        settings: dict[str, Any] = {"group_id": "g", "auto_offset_reset": "latest", "heartbeat_interval_ms": 20}
        async with reader(cluster, **settings) as records:
            await records.fill(0.05)
            await until(lambda: records.assignment == [A0])
            for value in (b"deleted", b"kept"):
                cluster.write("a", 1, [value])
            cluster.committed[added], cluster.starts[added], cluster.counts["a"] = 0, 1, 2
            assert await take(records, 1) == [b"kept"]

    run(work())


def test_a_topic_that_comes_after_its_group_is_read_from_its_start(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(starts, "MISSING_AGE_S", 0.05)

    async def work() -> None:
        cluster = FakeCluster()
        settings: dict[str, Any] = {"group_id": "g", "auto_offset_reset": "latest", "heartbeat_interval_ms": 20}
        async with reader(cluster, **settings) as records:
            await until(lambda: "group 'g' waits for topic 'a', which does not exist yet" in caplog.text)
            await until(lambda: cluster.count(HEARTBEAT) > 0)
            cluster.write("a", 0, [b"before anybody has seen it"])
            cluster.counts["a"] = 1
            assert await take(records, 1) == [b"before anybody has seen it"]

    run(work())


@pytest.mark.parametrize("knows_epoch", [True, False])
@pytest.mark.parametrize(
    ("settings", "goes_on_at"),
    [({}, 3), ({"until": "end"}, 3), ({"auto_offset_reset": "earliest"}, 3), ({"auto_offset_reset": "latest"}, 5)],
)
def test_a_group_that_retention_has_overtaken_goes_on_at_the_oldest_record_unless_told_otherwise(
    settings: dict[str, Any], goes_on_at: int, knows_epoch: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def work() -> None:
        cluster = cluster_of([b"0", b"1", b"2"], [b"3", b"4"])
        cluster.committed, cluster.starts = {A0: 1}, {A0: 3}
        cluster.committed_epochs = {A0: cluster.epoch if knows_epoch else cluster.epoch - 1}
        async with Subscriber(cluster, to_topic_objects(["a"]), group_id="g", **settings) as records:
            taking = asyncio.create_task(take(records, 1))
            await until(lambda: f"misses {goes_on_at - 1} offsets from 1 on" in caplog.text)
            cluster.write("a", 0, [b"5"])
            assert await taking == [b"%d" % goes_on_at]

    run(work())


@pytest.mark.parametrize("committed", [{}, {A0: 9}])
def test_a_new_group_and_one_beyond_the_end_begin_at_the_oldest_record(committed: dict[TopicPartition, int]) -> None:
    async def work() -> None:
        cluster = cluster_of([b"0"], [b"1"])
        cluster.committed, cluster.starts = dict(committed), {A0: 1}
        async with Subscriber(cluster, to_topic_objects(["a"]), group_id="g") as records:
            assert await take(records, 1) == [b"1"]

    run(work())
