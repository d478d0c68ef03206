"""Groups that nobody has used for a week: their memory, their place in lists, and their limit."""

from __future__ import annotations

import random
import tracemalloc
from dataclasses import replace
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.records import (
    ClassicValue,
    ConsumerValue,
    GroupKey,
    GroupRecord,
    OffsetKey,
    OffsetValue,
    ShareValue,
    Tenure,
    encode,
)
from logeion.actors.coordinator.step import Now
from logeion.actors.coordinator.stored import GroupStore, Stored
from logeion.actors.group_index import group_table, idle_groups
from logeion.actors.group_index import index as index_module
from logeion.actors.group_index.idle_groups import Survey, max_idle_groups
from logeion.actors.group_index.index import GroupIndex
from logeion.actors.group_index.watch import Facts
from logeion.actors.messages import GroupChanged, ListPositions, OffsetsExpired, OffsetToCommit
from logeion.actors.node.monitor.events.chronicle import Chronicle
from logeion.actors.settings.sections import GroupsSection
from logeion.client.letters.redrive import progress_group_id
from logeion.log.steps import finish
from logeion.wire import errors
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.receipts import receipt_group_name
from logeion.wire.records import build_batch
from tests.actors.coordinator.test_machine import TOPIC_ID, Driver
from tests.actors.gateway.gateway_world import ORDERS, World
from tests.actors.group_index.test_index import NOW, indexed, list_all
from tests.harness.stored_groups import DAY_MS, batch_of, group_records


def add(index: GroupIndex, group: str, days: float, *, runs: int = 1, offsets: int = 8) -> None:
    for record in group_records(group, "t", TOPIC_ID, NOW.wall_ms - int(days * DAY_MS), runs=runs, offsets=offsets):
        index.apply_record(record)


def survey_and_find_due(index: GroupIndex, now: Now = NOW) -> list[str]:
    index.survey = Survey(index.settings, now.wall_ms)
    finish(index.add_to_survey(index.survey, list(index.groups)))
    finish(index.survey.choose_surplus_groups())
    return finish(index.find_groups_due_upkeep(index.groups, {TOPIC_ID}, now))


def test_a_group_keeps_its_offsets_for_400_days() -> None:
    index = indexed()
    add(index, "kept", 399.9)
    add(index, "gone", 400.1)
    assert survey_and_find_due(index) == ["gone"]
    expired = index.read_only_machine("gone").expire_offsets(NOW).expired
    assert expired and expired.offsets == 8 and "groups.offsets_retention_ms" in expired.cause


def test_a_group_is_idle_after_seven_days_without_members_commits_and_transactions() -> None:
    members = Driver()
    members.stable("a")
    left = ClassicValue(generation=2, protocol_type="consumer", time_ms=NOW.wall_ms - DAY_MS)
    index = indexed(
        members.log, [GroupRecord(GroupKey("queue"), ShareValue(1, {})), GroupRecord(GroupKey("left"), left)]
    )
    for group, days in (("young", 6.9), ("old", 7.1), ("left", 30), ("open", 30)):
        add(index, group, days, runs=0)
    index.apply_record(group_records("open", "t", TOPIC_ID, 0)[0], producer_id=7)
    assert [entry.group for entry in list_all(index) if entry.idle] == ["old"]
    add(index, "old", 0, runs=0, offsets=1)
    assert not any(entry.idle for entry in list_all(index))


@pytest.mark.parametrize("limit", range(1, 7))
def test_the_limit_drops_first_the_groups_that_ran_once_and_never_receipts_redrives_or_young_groups(limit: int) -> None:
    index = indexed(idle_max=limit)
    order = [("once-old", 20, 1), ("once-new", 8, 1), ("assigned", 90, 0), ("yearly", 300, 2), ("monthly", 30, 9)]
    kept = [("young", 6, 1), (receipt_group_name(b"", "t", TOPIC_ID), 390, 0), (progress_group_id("jobs"), 390, 1)]
    for group, days, runs in order + kept:
        add(index, group, days, runs=runs)
    assert survey_and_find_due(index) == sorted(group for group, _, _ in order[: max(0, 5 - limit)])
    assert f"5 of the {limit} places" in index.survey.warning


def test_a_monthly_job_that_assigns_its_partitions_outlasts_throwaway_groups() -> None:
    index = indexed(idle_max=2)
    add(index, "assigns", 31, runs=0)
    add(index, "subscribed-at-first", 200)
    add(index, "subscribed-at-first", 31, runs=0)
    add(index, "one-member", 8)
    add(index, "three-members", 45, runs=3)
    assert survey_and_find_due(index) == ["one-member", "three-members"]


def test_the_partitions_of_the_offsets_topic_share_the_limit() -> None:
    index = indexed(idle_max=16)
    for days in (8, 9, 10):
        add(index, f"run-{days}", days)
    survey = Survey(index.settings, NOW.wall_ms, partitions=8)
    finish(index.add_to_survey(survey, list(index.groups)))
    finish(survey.choose_surplus_groups())
    assert list(survey.surplus) == ["run-10"]


def test_a_retention_that_the_operator_has_set_wins_over_the_default_limit() -> None:
    assert max_idle_groups(GroupsSection()) == 50_000
    assert max_idle_groups(GroupsSection(offsets_retention_ms=30 * DAY_MS)) > 2**31
    assert max_idle_groups(GroupsSection(offsets_retention_ms=30 * DAY_MS, idle_max=5)) == 5


def test_a_surplus_group_that_returns_in_the_last_moment_keeps_all_its_offsets() -> None:
    index = indexed(idle_max=1)
    add(index, "wide", 8, offsets=11)
    assert survey_and_find_due(index) == ["wide"]
    unused, used = index.read_only_machine("wide"), index.read_only_machine("wide")
    unused.surplus_since_ms = used.surplus_since_ms = index.surplus_since_ms("wide", NOW.wall_ms)
    used.offsets.commit([OffsetToCommit(topic="t", partition=0, offset=9)], NOW)
    assert len(unused.expire_offsets(NOW).records) == 12 and not used.expire_offsets(NOW).records
    add(index, "wide", 0, runs=0, offsets=1)
    assert index.surplus_since_ms("wide", NOW.wall_ms) is None


def test_a_clock_that_is_ahead_for_a_moment_expires_no_offset() -> None:
    index = indexed(idle_max=1)
    add(index, "a", 1)
    add(index, "b", 1)
    machine = index.read_only_machine("a")
    machine.on_loaded(NOW)
    assert not survey_and_find_due(index)
    for mono, days, expires in ((600, 500, False), (1200, 0, False), (1800, 500, False), (2400, 500, True)):
        now = Now(mono, NOW.wall_ms + days * DAY_MS)
        assert bool(survey_and_find_due(index, now)) == bool(machine.on_timer(now).expired) == expires


def test_metrics_get_few_unused_groups_and_each_group_that_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idle_groups, "LISTED_IDLE", 2)
    monkeypatch.setattr(idle_groups, "LISTED_RECENT", 2)
    index = indexed()
    add(index, "service", 40, runs=3)
    for days in (1, 2, 3, 8, 9, 10):
        add(index, f"run-{days}", days)
    assert not survey_and_find_due(index) and not index.survey.warning
    add(index, "run-10", 0)
    page = finish(index.list_group_offsets(ListPositions(), 0))
    assert [group.group for group in page.groups] == ["run-1", "run-10", "run-2", "run-8", "service"]
    assert page.left_out == 2


def test_a_new_index_watches_the_regular_groups_that_are_away_for_over_a_week() -> None:
    index, left_ms = indexed(), NOW.wall_ms - 10 * DAY_MS
    add(index, "job", 10, runs=3)
    add(index, "recent", 1)
    for group, run_ms in (("trial", 60_000), ("service", DAY_MS)):
        add(index, group, 10, runs=0)
        tenure = Tenure(left_ms - run_ms, left_ms)
        head = ClassicValue(generation=2, protocol_type="consumer", time_ms=left_ms, tenure=tenure)
        index.apply_record(Stored(*encode(GroupRecord(GroupKey(group), head))))
    finish(index.watch_stored_groups(list(index.groups), NOW.wall_ms))
    finish(index.watch_groups_that_may_return())
    assert sorted(index.watch.groups) == ["job", "recent", "service"]


@pytest.mark.parametrize(("days", "retention_ms", "is_listed"), [(9, 7 * DAY_MS, True), (9, -1, False), (15, 1, False)])
def test_metrics_keep_an_idle_group_while_it_has_records_at_stake(monkeypatch, days, retention_ms, is_listed) -> None:
    monkeypatch.setattr(idle_groups, "LISTED_IDLE", 0)
    index = indexed()
    for record in group_records("job", "orders", ORDERS, NOW.wall_ms - days * DAY_MS, runs=3, offsets=1):
        index.apply_record(record)
    survey_and_find_due(index)
    index.watch.watch_group("job", is_stored=True)
    log = m.LogEnds(ORDERS, 0, 0, 50, retention_ms=retention_ms)
    index.watch.begin_sample(Facts(NOW.wall_ms, {(ORDERS, 0): log}), 0)
    finish(index.watch.sample_progress(["job"], World().image, 0))
    assert bool(finish(index.list_group_offsets(ListPositions(), 0)).groups) == is_listed


@pytest.mark.second_tier
def test_unchanged_groups_take_little_memory_and_lose_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_table, "NEW_GROUPS", 5)
    index = indexed()
    add(index, "first", 8)
    before = index.stored_records("first")
    tracemalloc.start()
    try:
        for number in range(300):
            add(index, f"console-consumer-{number}", 8)
        assert tracemalloc.get_traced_memory()[0] < 300 * 1_000
    finally:
        tracemalloc.stop()
    assert index.stored_records("first") == before
    add(index, "first", 0, runs=0, offsets=1)
    assert index.stored_records("first")[1:] == before[1:] and index.stored_records("first") != before


def test_markers_are_skipped_only_while_no_transaction_is_open() -> None:
    index, marker = indexed(), build_txn_marker_batch(7, 0, commit=True, coordinator_epoch=0, timestamp=1)
    same_size = pack_batch(replace(read_header(marker), attributes=0x10), marker[HEADER_SIZE:])
    for rest in (b"", marker[:-1], same_size + marker):
        assert index.skip_irrelevant_markers(memoryview(marker * 5 + rest), len(marker)) == 4 * len(marker)
    index.apply_record(group_records("open", "t", TOPIC_ID, 0)[0], producer_id=7)
    assert index.skip_irrelevant_markers(memoryview(marker * 5), 0) == 0


def test_the_log_names_at_most_a_hundred_expired_groups_a_minute() -> None:
    lines, clock = [], [0]
    chronicle = Chronicle(1, lambda: clock[0], lambda event: lines.append(event.text))
    for number in range(301):
        clock[0] = number * 200
        chronicle.record_offset_expiry(OffsetsExpired(group=f"g{number}", offsets=1, cause="old"))
        chronicle.on_group_changed(GroupChanged(group=f"g{number}", state="Dead"))
    assert len(lines) == 101 and "'g0'" in lines[0] and "not logged" in lines[99] and "'g300'" in lines[100]


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(5))
def test_a_replay_that_defers_batches_gives_the_same_groups(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_table, "NEW_GROUPS", 2)
    monkeypatch.setattr(group_table, "DEFERRED_BATCHES", 3)
    chance, eager, lazy = random.Random(seed), indexed(), indexed()
    names, deferred, unreported = ["t", "größe", "x" * 200, *(f"g{n}" for n in range(60))], 0, 0
    for time_ms in range(200):
        records = group_records(chance.choice(names), "t", TOPIC_ID, time_ms, offsets=chance.randint(1, 3))
        choices = [
            batch_of(records),
            batch_of(records[-1:]),
            batch_of([Stored(record.key, None) for record in records]),
            batch_of([Stored(records[0].key, b"of a later release")]),
            batch_of(group_records("other", "t", TOPIC_ID, time_ms) + records),
            build_batch([records[0].to_record()], producer_id=7, producer_epoch=0, base_sequence=0, transactional=True),
            build_txn_marker_batch(7, 0, commit=chance.random() < 0.5, coordinator_epoch=0, timestamp=1),
        ]
        batch = memoryview(chance.choice(choices))
        unreported += len(eager.apply_batch(batch, read_header(batch)))
        if lazy.groups.defer_decoding(batch, read_header(batch)):
            deferred += 1
        else:
            unreported -= len(lazy.apply_batch(batch, read_header(batch)))
    assert deferred > 30 and list_all(lazy) == list_all(eager)
    assert survey_and_find_due(lazy) == survey_and_find_due(eager)
    assert lazy.groups == eager.groups and len(lazy.groups.skipped) == unreported


def test_live_groups_are_listed_before_the_other_groups_are_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_table, "NEW_GROUPS", 1)
    monkeypatch.setattr(group_table, "LATEST_GROUPS", 4)
    index = indexed()
    add(index, "first", 30)
    ages = [("running", 1), ("nightly", 2), ("unread", 30), ("idle", 30), ("deleted", 1), ("nightly", 1)]
    batches = [group_records(group, "t", TOPIC_ID, NOW.wall_ms - days * DAY_MS) for group, days in ages]
    batches[2][0] = Stored(batches[2][0].key, b"is reported once it is decoded")
    for records in [*batches, [Stored(record.key, None) for record in batches[4]]]:
        batch = memoryview(batch_of(records))
        assert index.groups.defer_decoding(batch, read_header(batch))
    add(index, "new", 0)
    for after, expected in ((None, ["new", "nightly", "running"]), ("new", ["nightly", "running"])):
        page = finish(index.list_active_group_offsets(ListPositions(after=after), ["running", "unknown"], NOW))
        assert [group.group for group in page.groups] == expected and not page.complete
    assert not index.groups.skipped
    assert index.stored_records("unread") and index.groups.skipped


def test_empty_groups_are_read_without_a_machine_and_with_its_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    def position(group: str, partition: int, **fields: Any) -> GroupRecord:
        value = OffsetValue(offset=2**40 + partition, commit_time_ms=5, topic_id=TOPIC_ID, **fields)
        return GroupRecord(OffsetKey(group, "t", partition), value)

    index, store = indexed(), GroupStore()
    store.migrate_to_kafka_format()
    add(index, "classic", 30)
    add(index, "größe", 30, runs=0)
    head = ConsumerValue(group_epoch=4, assignment_epoch=4, time_ms=5, assignor="range")
    records = [GroupRecord(GroupKey("new"), head), position("new", 0, leader_epoch=3, first_partitions=2)]
    for record in [*records, position("new", 1, metadata="note"), position("new", 2)]:
        for stored in store.encode_changes(record):
            index.apply_record(stored)
    index.apply_record(Stored(*encode(position("classic", 1))))
    names = list(index.groups)
    machines = [index.read_only_machine(name) for name in names]
    survey_and_find_due(index)
    monkeypatch.setattr(index_module, "GroupMachine", None)

    described = [machine.describe() for machine in machines]
    assert [finish(index.describe_group(name)) for name in names] == described
    assert finish(index.query_groups(m.QueryGroups(groups=[*names, "unknown"]))).replies == [*described, None]
    fetched = [machine.fetch_offsets(m.FetchOffsets(group=machine.group)) for machine in machines]
    assert [index.fetch_offsets(m.FetchOffsets(group=name)) for name in names] == fetched
    assert finish(index.query_groups(m.QueryGroups(groups=names, offsets=True))).replies == fetched


def test_a_shared_reply_has_no_members_no_open_transaction_and_no_large_group() -> None:
    members = Driver()
    members.stable("a")
    index = indexed(members.log)
    add(index, "large", 30, offsets=201)
    add(index, "open", 30)
    index.apply_record(group_records("open", "t", TOPIC_ID, 0)[0], producer_id=7)
    assert finish(index.query_groups(m.QueryGroups(groups=["large", "open"], offsets=True))).replies == [None, None]
    assert finish(index.query_groups(m.QueryGroups(groups=["g"]))).replies == [None]
    assert finish(index.describe_group("g")) == members.machine.describe()


def test_a_list_can_omit_the_idle_groups_or_keep_to_some_names(monkeypatch: pytest.MonkeyPatch) -> None:
    def names(among: list[str] | None = None, omit_idle: bool = False) -> list[str]:
        pages = [finish(index.list_groups_page(None, NOW.wall_ms, among, omit_idle=omit_idle))]
        while pages[-1].more:
            pages.append(finish(index.list_groups_page(pages[-1].last, NOW.wall_ms, among, omit_idle=omit_idle)))
        return [entry.group for page in pages for entry in page.groups]

    monkeypatch.setattr(index_module, "PAGE_GROUPS", 2)
    monkeypatch.setattr(index_module, "PAGE_OMITTED", 3)
    index = indexed()
    for name in "abcdefgh":
        add(index, name, 1 if name in "ah" else 30, offsets=1)
    assert names(omit_idle=True) == names(omit_idle=True) == ["a", "h"]
    add(index, "e", 0, runs=0, offsets=1)
    assert names(omit_idle=True) == ["a", "e", "h"]
    assert names(among=list("hzcbb")) == ["b", "c", "h"] and names() == list("abcdefgh")


@pytest.mark.parametrize("use", ["none", "commit", "transaction", "member id", "member that left", "queue"])
def test_a_deletion_of_idle_groups_spares_a_group_that_has_come_into_use(use: str) -> None:
    index = indexed([GroupRecord(GroupKey("g"), ShareValue(1, {}))] if use == "queue" else [])
    if use != "queue":
        add(index, "g", 30)
    group = Driver()
    group.machine, group.time = index.read_only_machine("g"), NOW.wall_ms / 1000
    if use in ("commit", "transaction"):
        group.machine.offsets.commit([OffsetToCommit(topic="t", partition=0, offset=9)], NOW, pending=use != "commit")
    elif use == "member id":
        group.join(require_member_id=True)
    elif use == "member that left":
        group.ask(m.LeaveGroup(group="g", members=[m.LeavingMember(member_id=group.stable("a")[0])]))
    code = group.ask(m.DeleteGroup(group="g", only_idle=True)).code
    assert (code, group.machine.exists) == ((0, False) if use == "none" else (errors.NonEmptyGroupError.code, True))


def test_wide_groups_of_this_week_are_listed_up_to_a_number_of_offsets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idle_groups, "LISTED_OFFSETS", 20)
    index = indexed()
    for days in (3, 1, 4, 2):
        add(index, f"run-{days}", days)
    survey_and_find_due(index)
    page = finish(index.list_group_offsets(ListPositions(), 0))
    assert ([group.group for group in page.groups], page.left_out) == (["run-1", "run-2"], 2)
