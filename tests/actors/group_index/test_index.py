"""What a group index answers from the records alone."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.coordinator.records import GroupKey, GroupRecord, OffsetKey, OffsetValue, encode
from logeion.actors.coordinator.step import Now
from logeion.actors.coordinator.stored import (
    GroupStore,
    Stored,
    assemble_group_records,
    pack_stored_records,
    unpack_stored_records,
)
from logeion.actors.group_index.index import PAGE_RECORDS, GroupIndex
from logeion.actors.messages import (
    CommitOffsets,
    DeleteOffsets,
    FetchOffsets,
    GroupEntry,
    GroupPositions,
    ListPositions,
    OffsetToCommit,
)
from logeion.actors.settings.sections import GroupsSection
from logeion.log.steps import finish
from tests.actors.coordinator.test_machine import TOPIC_ID, Driver

NOW = Now(0.0, 1_800_000_000_000)


def indexed(*logs: list[GroupRecord], **settings: int) -> GroupIndex:
    index = GroupIndex(GroupsSection(**settings))
    for log in logs:
        for record in log:
            index.apply_record(Stored(*encode(record)))
    return index


def list_all(index: GroupIndex) -> list[GroupEntry]:
    pages = [finish(index.list_groups_page(None, NOW.wall_ms))]
    while pages[-1].more:
        pages.append(finish(index.list_groups_page(pages[-1].last, NOW.wall_ms)))
    return [entry for page in pages for entry in page.groups]


def position(group: str, offset: int, **value: Any) -> GroupRecord:
    settings = {"commit_time_ms": NOW.wall_ms, "topic_id": TOPIC_ID} | value
    return GroupRecord(OffsetKey(group, "t", 0), OffsetValue(offset=offset, **settings))


def test_an_index_answers_what_the_groups_own_coordinator_would() -> None:
    group = Driver()
    group.stable("a", "b")
    index = indexed(group.log, [position("other", 7)])
    assert index.read_only_machine("g").describe() == group.machine.describe()
    assert index.read_only_machine("other").offsets.fetch(None)[0].offset == 7
    assert {
        e.group: (e.group_type, e.state, e.protocol_type) for e in finish(index.list_groups_page(None, 0)).groups
    } == {
        "g": ("classic", "Stable", "consumer"),
        "other": ("classic", "Empty", ""),
    }


def test_a_coordinator_that_is_handed_its_group_stands_where_the_last_one_stood() -> None:
    group = Driver()
    members = group.stable("a", "b")
    index = indexed(group.log)
    heir = GroupMachine("g", GroupsSection())
    for record in assemble_group_records(
        stored for stored, _ in unpack_stored_records(pack_stored_records(index.stored_records("g")))
    ):
        heir.replay(record)
    assert heir.describe() == group.machine.describe()
    assert sorted(heir.membership.members) == sorted(members)  # type: ignore[union-attr]


def test_a_group_without_records_is_gone_from_the_index() -> None:
    index = indexed([position("g", 1), GroupRecord(OffsetKey("g", "t", 0), None)])
    assert (
        index.stored_records("g") == [] and finish(index.list_groups_page(None, 0)).groups == [] and index.groups == {}
    )
    index.apply_record(Stored(*encode(GroupRecord(GroupKey("never there"), None))))
    assert index.groups == {}


def test_upkeep_is_due_for_what_is_past_retention_or_of_a_deleted_topic_or_has_members() -> None:
    retention = GroupsSection().offsets_retention_ms
    members = Driver()
    members.stable("a")
    index = indexed(
        members.log,
        [position("fresh", 1), position("stale", 1, commit_time_ms=NOW.wall_ms - retention - 1)],
        [position("orphan", 1, topic_id="f" * 32)],
    )
    assert finish(index.find_groups_due_upkeep(index.groups, {TOPIC_ID}, NOW)) == ["g", "orphan", "stale"]
    assert index.deleted_topic_ids("orphan", {TOPIC_ID}) == ["f" * 32]
    assert index.deleted_topic_ids("fresh", {TOPIC_ID}) == []


@pytest.mark.parametrize(("settings", "delay_s"), [({}, 600), ({"offsets_retention_ms": 3_000}, 3)])
def test_a_new_index_delays_expiry_but_no_other_upkeep(settings, delay_s) -> None:
    index = indexed([position("stale", 1, commit_time_ms=0), position("orphan", 1, topic_id="f" * 32)], **settings)
    index.expiry_delay.begin(50.0)
    for mono, due in ((49.9 + delay_s, ["orphan"]), (50.0 + delay_s, ["orphan", "stale"])):
        assert finish(index.find_groups_due_upkeep(index.groups, {TOPIC_ID}, Now(mono, NOW.wall_ms))) == due


def test_positions_are_told_a_page_at_a_time_with_the_members_of_each_group() -> None:
    group = Driver()
    group.stable("a", "b")
    others = [position(f"other-{number:05}", number) for number in range(PAGE_RECORDS + 10)]
    index = indexed(group.log, others)
    first = finish(index.list_group_offsets(ListPositions(), 0))
    assert first.more and (first.groups[0].group, first.groups[0].members, first.groups[0].topics) == ("g", 2, {})
    assert replace(first.groups[8], committed_ms=0) == GroupPositions("other-00007", 0, {TOPIC_ID: [(0, 7)]})
    rest = finish(index.list_group_offsets(ListPositions(after=first.groups[-1].group), 0))
    assert not rest.more
    assert [group.group for group in first.groups + rest.groups] == sorted(index.groups)
    assert finish(index.list_group_offsets(ListPositions(after="zz"), 0)).groups == []


@pytest.mark.second_tier
def test_ten_thousand_groups_are_indexed_and_listed() -> None:
    records = [encode(position(f"group-{number}", number)) for number in range(10_000)]
    index = GroupIndex(GroupsSection())
    for key, value in records:
        index.apply_record(Stored(key, value))
    assert len(list_all(index)) == 10_000
    assert not finish(index.find_groups_due_upkeep(index.groups, {TOPIC_ID}, NOW))


@pytest.mark.parametrize("kafka_format", [False, True])
@pytest.mark.parametrize("pending", [False, True])
def test_later_commits_keep_the_topics_size_at_the_first_commit(kafka_format: bool, pending: bool) -> None:
    index, store = indexed(), GroupStore()
    store.kafka_format = kafka_format
    for size in (2, 5):
        # Each commit goes to a new Coordinator.
        offsets = [
            OffsetToCommit(topic="t", partition=n, offset=7, topic_id=TOPIC_ID, topic_partitions=size) for n in (0, 1)
        ]
        records, _ = index.read_only_machine("g").offsets.commit(offsets, NOW, pending=pending)
        for stored in (stored for record in records for stored in store.encode_changes(record)):
            index.apply_record(Stored.from_record(stored.to_record()), 9 if pending else None)
            # This is all that 0.4.0 reads of the headers.
            assert stored.extra.hex() == (TOPIC_ID if kafka_format else "")
        index.end_transaction(9, commit=True)
    for partitions in (None, [("t", 3)]):
        assert index.fetch_offsets(FetchOffsets(group="g", partitions=partitions)).first_partitions == {TOPIC_ID: 2}


def commit_in_grown_topic(group: Driver, *partitions: int, size: int = 6) -> None:
    offsets = [
        OffsetToCommit(topic="t", partition=n, offset=7, topic_id=TOPIC_ID, topic_partitions=size) for n in partitions
    ]
    assert not group.ask(CommitOffsets(group="g", generation=-1, member_id="", offsets=offsets)).code


def list_starts(group: Driver) -> list[int | None]:
    """Where the group begins in each of six partitions. The Coordinator and the index must agree."""
    request = FetchOffsets(group="g")
    answer = indexed(group.log).fetch_offsets(request)
    assert answer == group.ask(request) == group.reborn().ask(request)
    gained = dict.fromkeys(range(answer.first_partitions.get(TOPIC_ID, 6), 6), 0)
    return list(map((gained | {row.partition: row.offset for row in answer.offsets}).get, range(6)))


@pytest.mark.parametrize(
    ("deleted", "starts"),
    [
        ([1], [7, None, 0, 7, 0, 0]),
        ([3], [7, 7, 0, None, 0, 0]),
        ([2, 4], [7, 7, None, 7, None, 0]),
        ([0, 1, 3], [None] * 6),
    ],
)
def test_a_gained_partition_whose_offset_is_deleted_has_none(deleted: list[int], starts: list[int | None]) -> None:
    group = Driver()
    commit_in_grown_topic(group, 0, 1, size=2)
    commit_in_grown_topic(group, 3)
    group.ask(DeleteOffsets(group="g", partitions=[("t", n) for n in deleted]))
    assert list_starts(group) == starts


def test_a_gained_partition_whose_offset_expires_is_not_read_again() -> None:
    group = Driver(offsets_retention_ms=3_600_000)
    commit_in_grown_topic(group, 0, size=2)
    commit_in_grown_topic(group, 3)
    for _ in range(6):
        group.wait(1800)
        commit_in_grown_topic(group, 0)
        group.take(group.machine.expire_offsets(group.now()))
    assert list_starts(group)[3:] == [None, 0, 0]


def test_an_offset_in_an_open_transaction_is_not_written_again_when_another_is_deleted() -> None:
    group = Driver()
    commit_in_grown_topic(group, 0, 1, size=1)
    offsets, pending = group.machine.offsets, [OffsetToCommit(topic="t", partition=0, offset=9, topic_id=TOPIC_ID)]
    offsets.commit(pending, NOW, pending=True)
    assert [record.value for record in offsets.forget_positions([("t", 1)])] == [None]
    assert offsets.commit(pending, NOW)[0][0].value.first_partitions == 2


def test_the_watch_learns_of_a_commit_that_no_sample_saw_before_the_first_member() -> None:
    """It needs the time of that commit to count the records which the member skips."""
    group, index = Driver(), indexed()
    index.on_change = lambda: None
    group.stable("a")
    for record in [position("g", 7), *group.log]:
        index.apply_record(Stored(*encode(record)))
    assert index.watch.groups["g"].unseen == {TOPIC_ID: NOW.wall_ms}
