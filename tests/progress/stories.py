"""Stories of consumers in simulated time. They run through the node's own watch, verdicts, findings and metrics."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.records import (
    ClassicValue,
    GroupKey,
    GroupRecord,
    OffsetKey,
    OffsetValue,
    ShareValue,
    Tenure,
)
from logeion.actors.coordinator.tenure import describe_past, update_tenure
from logeion.actors.gateway.records.cursors import Cursors
from logeion.actors.gateway.records.fetch_gaps import FetchGaps, list_fetches
from logeion.actors.group_index.watch import Facts, GroupWatch
from logeion.actors.node.monitor.lag.offset_samples import progress_metrics, queue_progress_metrics
from logeion.actors.node.monitor.lag.verdicts import Offsets, assess_group_progress, assess_queue_progress
from logeion.console.metrics import render_in_chunks
from logeion.log.steps import finish
from logeion.progress.facts import Member, Past
from logeion.progress.findings import find_group_problems, find_queue_problems
from tests.actors.gateway.gateway_world import ORDERS, World

STEP_S, MINUTE, HOUR, DAY = 10, 60, 3600, 86_400
ALL = (10**9, 10**9)
# The time of day at which a story begins.
BEGAN_MS = 10**12
IMAGE = World().image


class Story:
    """The group ``g`` and two partitions. A sample is taken at each step, and somebody looks each minute."""

    def __init__(self, *, scraped: bool = False) -> None:
        self.image, self.scraped = IMAGE, scraped
        self.now = self.joins = self.start = self.markers = 0
        self.ends, self.committed = [0, 0], {0: 0, 1: 0}
        self.retention_ms = self.capacity = -1
        self.poll_ms = 300_000
        self.open_at: int | None = None
        self.assignees: list[m.Assignee] = []
        self.awaited: list[Member] = []
        self.series: dict[str, dict[int, str]] = defaultdict(dict)
        self.kinds: set[str] = set()
        self.reports: list[m.OffsetsMissed] = []
        self.gaps, self.cursors = FetchGaps(), [Cursors(), Cursors()]
        # The consumer has the records below this offset in its memory.
        self.fetched = 0
        # For each partition: the first offsets of its batches, and their times. Other records are years old.
        self._batches: list[tuple[list[int], list[int]]] = [([0], [-(10**8)]), ([0], [-(10**8)])]
        self._tenure, self._committed_at = None, 0
        self.move_coordinator(is_stored=False)

    @property
    def missed(self) -> list[int]:
        return [report.count for report in self.reports if report.kind == "deleted_unread"]

    @property
    def now_ms(self) -> int:
        return BEGAN_MS + 1000 * self.now

    def move_coordinator(self, *, is_stored: bool = True) -> None:
        def read(name):
            yield None
            return self.positions()

        def read_past(name, now_ms):
            yield None
            return describe_past(self._list_records(), now_ms) if name == "g" else Past()

        self.watch = GroupWatch(read, read_past)
        self.watch.watch_group("g", is_stored=is_stored)

    def _list_records(self) -> list[GroupRecord]:
        commit = OffsetValue(offset=0, commit_time_ms=BEGAN_MS + 1000 * self._committed_at)
        head = ClassicValue(generation=2 * self.joins, protocol_type="consumer", time_ms=0, tenure=self._tenure)
        return [
            GroupRecord(OffsetKey("g", "orders", 0), commit),
            *[GroupRecord(GroupKey("g"), head)] * (self.joins > 0),
        ]

    def positions(self) -> m.GroupPositions:
        topics = {ORDERS: list(self.committed.items())} if self.committed else {}
        return m.GroupPositions("g", len(self.assignees), topics, assignees=self.assignees)

    def join(self, client: str = "app", partitions: tuple[int, ...] = (0, 1), *, beside: bool = False) -> None:
        self.joins += 1
        new = m.Assignee(Member(str(self.joins), client, "10.0.0.7"), {ORDERS: list(partitions)}, poll_ms=self.poll_ms)
        self._set_members([*self.assignees, new] if beside else [new])
        self.watch.record_recent_assignees(self.positions())

    def leave(self) -> None:
        self._set_members([])

    def _set_members(self, assignees: list[m.Assignee]) -> None:
        self.assignees = assignees
        self._tenure = update_tenure(self._tenure, [assignee.member.client_id for assignee in assignees], self.now_ms)
        self.watch.mark_changed("g")

    def fetch(self, number: int, offset: int, client: str = "app") -> None:
        """The newest member's connection asks for this offset."""
        cursors, peer = self.cursors[number], f"10.0.0.7 {client}{self.joins}"
        cursors.record_fetch(peer, client, offset, self.now)
        if not self.start <= offset <= self.ends[number]:
            self.gaps.record_out_of_range_fetch(
                (ORDERS, number), client, offset, self.start, self.now, cursors.by_peer[peer]
            )

    def write(self, counts: tuple[int, int], at: int) -> None:
        for number, count in enumerate(counts):
            if count:
                self._batches[number][0].append(self.ends[number])
                self._batches[number][1].append(at)
                self.ends[number] += count

    def write_backlog(self, seconds: int, write: tuple[int, int] = (10, 10)) -> None:
        """Records that have arrived in the time before."""
        for at in range(self.now - seconds, self.now, STEP_S):
            self.write(write, at)

    def run(self, seconds: int, write: tuple[int, int] = (10, 10), read: tuple[int, int] = (0, 0)) -> None:
        """In each step, each partition gets ``write`` records, and the group commits up to ``read``."""
        for _ in range(seconds // STEP_S):
            self.now += STEP_S
            self.write(write, self.now)
            for number in (0, 1):
                if read[number]:
                    self._read(number, read[number])
            logs = {(ORDERS, number): self._describe_log(number) for number in (0, 1)}
            self._sample(logs)
            if self.now % MINUTE == 0:
                self._look(logs)

    def _read(self, number: int, count: int) -> None:
        position = self.committed.get(number, 0)
        if position >= self.fetched:
            self.gaps.record_out_of_range_fetch((ORDERS, number), "app", position, self.start, self.now)
            position = max(position, self.start)
        self.committed[number], self._committed_at = min(position + count, self.ends[number]), self.now
        self.watch.mark_changed("g")

    def serve(self, seconds: int) -> None:
        self.join()
        self.run(seconds, read=ALL)

    def _describe_log(self, number: int) -> m.LogEnds:
        end = self.ends[number] + self.markers
        held_back = 0 if number or self.open_at is None else end - self.open_at
        limits = self.retention_ms, self.capacity
        return m.LogEnds(ORDERS, number, self.start, end, 0, held_back, 0, self.markers, 7, 1, *limits)

    def _list_entries(self) -> dict[str, list[m.QueueEntry]]:
        return {}

    def _sample(self, logs) -> None:
        watch, facts = self.watch, Facts(self.now_ms, logs, self._list_entries())
        finish(watch.topic_ids_to_sample(list(watch.groups), self.image))
        watch.begin_sample(facts, self.now)
        if topics := set(watch.list_topics_needing_fetches(self.now)):
            fetches = list_fetches((((ORDERS, n), cursors) for n, cursors in enumerate(self.cursors)), self.now)
            facts.add_fetches(m.LogsDescribed(logs=[], gaps=self.gaps.list_recent(topics, self.now), fetches=fetches))
        facts.awaited = dict.fromkeys(watch.list_standing_groups(), self.awaited)
        self.reports += finish(watch.sample_progress(list(watch.groups), self.image, self.now))
        watch.drop_empty_groups(self.now)

    def _look(self, logs) -> None:
        group = self.watch.with_progress_history(self.positions(), self.now)
        offsets = Offsets(logs=logs, entries=self._list_entries(), at_ms=self.now_ms, transactions={7: "bank"})
        assess = assess_queue_progress if group.share else assess_group_progress
        self.verdicts = assess(self.image, offsets, group)
        while offsets.undated:
            for place in offsets.undated:
                firsts, times = self._batches[place[1]]
                offsets.timestamps[place] = BEGAN_MS + 1000 * times[bisect_right(firsts, place[2]) - 1]
            offsets.undated = set()
            self.verdicts = assess(self.image, offsets, group)
        if group.share:
            self.findings = find_queue_problems("g", self.verdicts, described=False)
        else:
            self.findings = find_group_problems("g", self.verdicts, described=False)
        self.kinds |= {finding.kind for finding in self.findings}
        if self.scraped:
            metrics = (queue_progress_metrics if group.share else progress_metrics)([("g", self.verdicts)])
            for line in "".join(render_in_chunks(metrics)).splitlines():
                if not line.startswith("#"):
                    name, _, value = line.rpartition(" ")
                    self.series[name][self.now // MINUTE] = value


class QueueStory(Story):
    """``g`` is a queue. ``committed`` counts the finished jobs, of which the share ``dying`` are dead letters."""

    def __init__(self, *, scraped: bool = False) -> None:
        self.dead, self.dying, self.delayed = [0.0, 0.0], 0.0, 0
        super().__init__(scraped=scraped)

    def _list_records(self) -> list[GroupRecord]:
        return [GroupRecord(GroupKey("g"), ShareValue(1, {}, self._tenure))]

    def positions(self) -> m.GroupPositions:
        return m.GroupPositions("g", len(self.assignees), {}, True, self.assignees)

    def _read(self, number: int, count: int) -> None:
        count = max(0, min(count, self.ends[number] - self.delayed - self.committed[number]))
        self.committed[number] += count
        self.dead[number] += self.dying * count

    def _list_entries(self) -> dict[str, list[m.QueueEntry]]:
        def describe(number: int, done: int) -> m.QueueEntry:
            lag, deleted = self.ends[number] - max(done, self.start), max(0, self.start - done)
            delayed = min(lag, self.delayed)
            counts = {"lag": lag, "waiting": lag - delayed, "locked": 0, "delayed": delayed, "archiving": 0}
            ends = {"start": 0 if delayed else done, "oldest": done + delayed, "end": self.ends[number]}
            totals = {"dead": int(self.dead[number]), "deleted": deleted}
            return m.QueueEntry(
                group="g", topic_id=ORDERS, partition=number, leader_epoch=0, **counts, **ends, **totals
            )

        return {"g": [describe(*entry) for entry in self.committed.items()]}


# By name: the story, the kinds of findings that screens show during it, and the alerts that fire at its end.
STORIES: dict[str, tuple[Callable[[Story], None], set[str], set[str]]] = {}


def expects(findings: str = "", alerts: str = ""):
    def register(tell):
        STORIES[tell.__name__] = (tell, set(findings.split()), set(alerts.split()))
        return tell

    return register


def play(name: str, *, scraped: bool = False) -> Story:
    story = (QueueStory if "queue" in name else Story)(scraped=scraped)
    STORIES[name][0](story)
    return story


@expects()
def a_quiet_topic(story):
    story.serve(MINUTE)
    story.run(HOUR, write=(0, 0))
    story.run(STEP_S)
    story.run(MINUTE, read=(99, 99))


@expects()
def a_new_group_at_the_end_of_a_quiet_topic(story):
    story.ends, story.committed = [500, 500], {}
    story.join()
    story.fetch(0, 500)
    story.fetch(1, 500)
    story.run(HOUR, write=(0, 0))
    assert {(row.activity, row.lag) for row in story.verdicts} == {("caught_up", 0)}


@expects("stuck")
def a_new_group_at_the_end_whose_client_cannot_be_told_apart(story):
    story.ends, story.committed = [500, 500], {}
    story.join()
    story.run(HOUR, write=(0, 0))
    assert not story.findings


@expects()
def a_quiet_partition_without_a_commit(story):
    story.ends, story.committed = [500, 500], {0: 500}
    story.join()
    story.fetch(1, 500)
    story.run(HOUR, write=(10, 0), read=(10, 0))


@expects()
def a_replay_of_one_partition_after_the_other(story):
    story.ends = [18_000, 18_000]
    story.join()
    story.run(HOUR // 2, write=(0, 0), read=(100, 0))
    story.run(HOUR // 2, write=(0, 0), read=(0, 100))


@expects()
def a_slow_but_steady_consumer(story):
    story.write_backlog(HOUR)
    story.join()
    story.run(HOUR, read=(10, 10))
    assert {(row.trend, row.lag_ms // 60_000) for row in story.verdicts} == {("steady", 59)}


@expects("stuck")
def a_consumer_that_commits_every_five_minutes(story):
    story.join()
    for _ in range(8):
        story.run(5 * MINUTE)
        story.run(STEP_S, read=ALL)
    story.run(5 * MINUTE)
    assert not story.findings


@expects()
def a_nightly_job(story):
    story.serve(STEP_S)
    story.leave()
    story.run(5 * HOUR)
    story.join()
    story.run(2 * STEP_S)
    story.run(HOUR, read=(1000, 1000))
    story.leave()
    story.run(HOUR)


@expects("no_consumer")
def the_first_run_of_a_job_that_exits_without_leaving(story):
    story.run(HOUR)
    story.serve(20 * MINUTE)
    story.run(50)
    story.leave()
    story.run(2 * HOUR)
    assert not story.findings


@expects()
def a_finished_consume(story):
    story.join("logeion-cli")
    story.run(HOUR, read=(10, 10))
    story.leave()
    story.run(10 * MINUTE)
    story.start = story.ends[0]
    story.run(20 * MINUTE)


@expects("no_consumer")
def a_deploy(story):
    story.serve(HOUR)
    story.run(50)
    story.leave()
    story.run(3 * MINUTE)
    story.serve(20 * MINUTE)
    assert not story.findings


@expects()
def a_deploy_that_stops_reading_a_partition(story):
    story.serve(HOUR)
    story.join(partitions=(0,))
    story.run(HOUR, read=(10, 0))


@expects()
def a_coordinators_move(story):
    story.serve(20 * MINUTE)
    story.now += 2 * MINUTE
    story.move_coordinator()
    story.run(2 * STEP_S)
    story.run(20 * MINUTE, read=(99, 99))


@expects()
def a_lag_of_only_markers_that_retention_then_deletes(story):
    story.serve(MINUTE)
    story.markers = 5
    story.run(20 * MINUTE, write=(0, 0))
    story.leave()
    story.start = story.ends[0] + 5
    story.run(20 * MINUTE, write=(0, 0))
    assert {(row.progress, row.deleted_unread) for row in story.verdicts} == {("caught_up", 0)}


@expects()
def a_consumer_without_membership(story):
    story.write_backlog(MINUTE)
    story.run(20 * MINUTE, read=(10, 10))
    assert {row.progress for row in story.verdicts} == {"working"}


@expects()
def a_processor_commits_an_unassigned_input_and_trims_it_at_once(story):
    story.join(partitions=(0,))
    story.run(100, write=(0, 0))
    story.start = story.fetched = 10
    story.run(STEP_S, read=(10, 10))
    story.run(STEP_S)
    assert {row.progress for row in story.verdicts} == {"working"}


@expects("stuck", "GroupStuck")
def one_partition_hangs(story):
    story.serve(MINUTE)
    story.run(11 * MINUTE, read=(0, 10))
    assert [row.progress for row in story.verdicts] == ["stuck", "caught_up"]
    assert story.findings[0].title == "Group g has been stuck for 11 min"
    assert "client 'app' at 10.0.0.7, stands at offset 60 of orders-0" in story.findings[0].detail


@expects("stuck", "GroupStuck")
def a_hang_before_the_first_commit(story):
    story.committed = {}
    story.join()
    story.run(5 * MINUTE)
    story.leave()  # as a client does after its poll interval
    story.run(10 * MINUTE)


@expects("stuck", "GroupStuck")
def a_job_hangs_and_leaves_and_then_the_coordinator_moves(story):
    story.run(HOUR)
    story.serve(MINUTE)
    story.run(5 * MINUTE)
    story.leave()
    story.run(10 * MINUTE, write=(0, 0))
    story.move_coordinator()
    story.run(HOUR, write=(0, 0))


@expects("stuck", "GroupStuck")
def a_crash_loop_that_no_sample_sees(story):
    story.run(MINUTE)
    for pause_s in (10, 20, 40, 80, 160, 300, 300):
        story.join()
        story.leave()
        story.run(pause_s)
    assert story.findings[0].detail.startswith("7 consumers in a row have stopped at offset 0 of orders-0")
    assert "perhaps at a bad record" in story.findings[0].detail


@expects("stuck", "GroupStuck")
def each_batch_takes_longer_than_the_poll_interval(story):
    story.serve(MINUTE)
    for _ in range(4):
        story.run(5 * MINUTE)
        story.leave()
        story.run(MINUTE)
        story.join()
    assert "after about 5 min, their max.poll.interval.ms" in story.findings[0].detail
    assert "bad record" not in story.findings[0].detail


@expects("stuck", "GroupStuck")
def killed_members_stay_for_a_session_that_is_as_long_as_their_poll_interval(story):
    """aiokafka sends its session timeout in place of its poll interval."""
    story.poll_ms = 60_000
    story.serve(MINUTE)
    for _ in range(9):
        story.run(MINUTE)
        story.leave()
        story.run(STEP_S)
        story.join()
    assert "perhaps at a bad record, or because a batch outlasts" in story.findings[0].detail


@expects("no_consumer", "GroupAbsent")
def a_service_stays_away_for_longer_than_it_ran(story):
    story.serve(HOUR)
    story.leave()
    story.run(3 * HOUR)


@expects("no_consumer")
def a_new_consumer_hangs_and_is_soon_expelled(story):
    story.serve(STEP_S)
    story.run(2 * STEP_S)
    story.leave()
    story.run(2 * MINUTE)


@expects("blocked", "GroupBlocked")
def a_transaction_stays_open_behind_a_marker(story):
    story.serve(MINUTE)
    for _ in range(4):
        story.open_at = None  # the leader is in a disk job
        story.run(STEP_S, read=(0, 10))
        story.open_at = story.committed[0] + 1
        story.run(3 * MINUTE, read=(0, 10))
    assert story.findings[0].command == ["transaction", "describe", "bank"]


@expects("deleted_unread", "GroupMissedRecords")
def a_trim_just_before_the_consumer_returns(story):
    story.run(10 * MINUTE)
    story.start = 450
    story.serve(10 * MINUTE)
    assert story.missed == [900] and story.findings[0].title == "Group g has missed 900 offsets"


@expects()
def a_reset_to_the_end_and_a_trim_between_two_samples(story):
    story.run(10 * MINUTE)
    story.committed, story.start = {0: 600, 1: 600}, 600
    story.watch.mark_changed("g")
    story.gaps.record_out_of_range_fetch((ORDERS, 0), "another", 300, 600, story.now)
    story.run(10 * MINUTE)


@expects()
def a_short_job_and_a_trim_between_two_samples(story):
    story.run(10 * MINUTE)
    story.join()
    story.committed, story.start = {0: 600, 1: 600}, 600
    story.leave()
    story.run(10 * MINUTE)


@expects("falling_behind deleted_unread", "GroupMissedRecords")
def retention_overtakes_a_slow_consumer_between_two_samples(story):
    story.join()
    story.run(10 * MINUTE, read=(1, 1))
    story.start = 400
    story.run(10 * MINUTE, read=(1, 1))
    assert story.missed == [2 * (400 - 60)]


@expects("falling_behind")
def retention_deletes_what_a_slow_consumer_has_fetched(story):
    story.join()
    story.run(10 * MINUTE, read=(1, 1))
    story.start = story.fetched = 100
    story.run(6 * MINUTE, read=(1, 1))
    story.gaps.record_out_of_range_fetch((ORDERS, 0), "another", 99, 100, story.now)
    story.run(4 * MINUTE, read=(1, 1))
    assert not story.missed


@expects("stuck deleted_unread", "GroupMissedRecords")
def retention_overtakes_a_consumer_that_hangs(story):
    story.serve(MINUTE)
    story.run(MINUTE)
    story.start = 100
    story.run(MINUTE)
    assert story.missed == [80]
    story.run(10 * MINUTE, read=(99, 99))
    assert story.missed == [80]


@expects("hot_partition")
def a_hot_partition(story):
    story.join()
    story.run(20 * MINUTE, write=(90, 10), read=(50, 50))
    assert story.findings[0].detail.startswith("orders-0 gets 90 %")


# Harm


@expects("falling_behind", "GroupFallingBehind")
def a_consumer_falls_behind(story):
    story.join()
    story.run(HOUR, read=(4, 4))
    assert story.findings[0].title == "Group g is 36 min behind, and falls further behind"
    assert "more or faster consumers. If it uses Logeion's client, records.run(" in story.findings[0].detail


@expects("falling_behind", "GroupFallingBehind")
def consumers_of_one_partition_each_fall_behind(story):
    story.join("a", (0,))
    story.join("b", (1,), beside=True)
    story.run(HOUR, read=(4, 4))
    assert "It needs faster consumers, or more partitions" in story.findings[0].detail


@expects("at_risk falling_behind", "GroupAtRisk")
def a_group_is_six_days_behind_with_seven_days_of_retention(story):
    story.write((1, 1), -6 * DAY)
    story.write((50_000, 50_000), -6 * DAY + 1)
    story.retention_ms = 7 * DAY * 1000
    story.join()
    story.run(10 * MINUTE, read=(3, 3))
    assert story.findings[0].title == "Group g may lose unread records in 24 h"


@expects()
def a_replay_from_the_edge_of_the_retention_gains_one_partition_after_the_other(story):
    story.write_backlog(2 * HOUR)
    story.retention_ms = 2 * HOUR * 1000
    story.join()
    for _ in range(4):
        story.run(3 * MINUTE, read=(60, 0))
        story.run(3 * MINUTE, read=(0, 60))
    assert {row.trend for row in story.verdicts} == {"gaining"}
    assert story.verdicts[0].catch_up_ms == pytest.approx(36 * MINUTE * 1000, rel=0.05)


@expects()
def a_burst_is_worked_off(story):
    story.retention_ms = 3 * HOUR * 1000
    story.serve(10 * MINUTE)
    story.write((5000, 5000), story.now)
    story.run(90 * MINUTE, read=(20, 20))


@expects("at_risk", "GroupAtRisk")
def a_burst_is_worked_off_too_slowly_for_the_retention(story):
    story.retention_ms = HOUR * 1000
    story.serve(10 * MINUTE)
    story.write((10_000, 10_000), story.now)
    story.run(50 * MINUTE, read=(20, 20))
    assert {row.trend for row in story.verdicts} == {"gaining"}


@expects("at_risk", "GroupAtRisk")
def the_retention_size_nears_a_job_that_stays_away_across_a_restart(story):
    story.capacity = 2_000
    story.run(MINUTE)
    for _ in range(2):
        story.serve(STEP_S)
        story.leave()
        story.run(10 * MINUTE)
    story.move_coordinator()
    story.run(19 * MINUTE)
    assert story.verdicts[0].limit == "size" and story.verdicts[0].time_left_ms == pytest.approx(220_000, rel=0.15)


@expects()
def an_hourly_job_uses_most_of_the_retention_and_the_node_restarts(story):
    story.retention_ms = 70 * MINUTE * 1000
    story.run(MINUTE)
    for number in range(3):
        story.serve(2 * STEP_S)
        story.leave()
        story.move_coordinator()
        story.run(59 * MINUTE, write=(1, 1) if number else (0, 0))


@expects()
def a_monthly_job_whose_topic_keeps_everything(story):
    story.run(MINUTE)
    for _ in range(3):
        story.serve(2 * STEP_S)
        story.leave()
        story.write((9, 9), story.now - 30 * DAY)
        story.run(20 * MINUTE)
    assert story.verdicts[0].lag_ms > 30 * DAY * 1000 and story.verdicts[0].time_left_ms is None


@expects("no_consumer", "GroupAbsent")
def a_service_ends_and_then_the_node_restarts(story):
    story.serve(MINUTE)
    story.leave()
    story.serve(HOUR)
    story.leave()
    story.run(MINUTE)
    story.move_coordinator()
    story.run(10 * MINUTE)
    assert story.findings[0].title == "Group g has had no consumer for 11 min"


@expects()
def a_finished_consume_and_a_restart(story):
    for _ in range(2):
        story.join("logeion-cli")
        story.run(10 * MINUTE, read=ALL)
        story.leave()
    story.move_coordinator()
    story.run(10 * MINUTE)
    story.start = story.ends[0]
    story.run(10 * MINUTE)


@expects("at_risk", "GroupAtRisk")
def an_old_burst_takes_an_hour_and_has_ten_minutes(story):
    story.retention_ms = 7 * DAY * 1000
    story.write((3600, 3600), 10 * MINUTE - 7 * DAY)
    story.join()
    for _ in range(10):
        story.run(MINUTE, write=(0, 0), read=(10, 10))
        assert story.findings[0].kind == "at_risk"


@expects("no_consumer at_risk", "GroupAtRisk")
def a_start_does_not_end_the_warning_before_the_pace_is_known(story):
    story.retention_ms = 7 * DAY * 1000
    story.serve(MINUTE)
    story.leave()
    story.run(STEP_S, write=(0, 0))
    story.serve(50)
    story.leave()
    story.write((3600, 3600), HOUR - 7 * DAY)
    story.run(5 * MINUTE + 50, write=(0, 0))
    story.join()
    story.run(STEP_S, write=(0, 0), read=(1, 1))
    assert story.findings[0].kind == "at_risk" and story.verdicts[0].activity == "reading"


@expects("falling_behind", "GroupFallingBehind")
def a_consumer_stays_six_hours_behind(story):
    story.write_backlog(6 * HOUR, (50, 50))
    story.join()
    story.run(35 * MINUTE, write=(50, 50), read=(49, 49))
    assert story.findings[0].title == "Group g is 6 h behind, and does not catch up"


@expects("falling_behind", "GroupFallingBehind")
def a_consumer_loses_ground_between_hourly_imports(story):
    for hours in range(9, 0, -1):
        story.write((10_000, 10_000), -hours * HOUR)
    story.join()
    story.run(35 * MINUTE, write=(0, 0), read=(20, 20))
    assert {(row.trend, row.catch_up_ms) for row in story.verdicts} == {("steady", None)}


@expects()
def one_import_takes_a_day(story):
    story.write((86_400, 86_400), -3 * HOUR)
    story.join()
    story.run(10 * MINUTE, write=(1, 1), read=(10, 10))


@expects()
def a_replay_of_hourly_imports_gains(story):
    for hours in range(9, 0, -1):
        story.write((10_000, 10_000), -hours * HOUR)
    story.join()
    story.run(10 * MINUTE, write=(0, 0), read=(50, 50))


# Causes


@expects("stuck")
def a_sink_commits_its_quiet_partition_every_five_minutes(story):
    story.write((5, 0), 0)
    story.join()
    for number in range(6):
        story.run(5 * MINUTE, write=(10, 1), read=(10, 0))
        assert bool(story.findings) == (number < 2)
        story.run(2 * MINUTE, write=(10, 1), read=(10, 99))


@expects("stuck")
def a_viewer_that_never_commits_is_left_open(story):
    story.committed, story.poll_ms = {}, DAY * 1000
    story.join()
    story.fetch(0, 0)
    story.run(20 * MINUTE)
    assert story.findings[0].level == "warning"


@expects("stuck")
def a_program_commits_the_offset_of_its_last_record_and_retention_deletes_that(story):
    story.retention_ms = 20 * MINUTE * 1000
    story.join()
    story.run(STEP_S, read=(9, 9))
    story.run(20 * MINUTE, write=(0, 0))
    assert story.findings[0].level == "warning" and "last record's offset" in story.findings[0].detail
    story.start = 10
    story.run(2 * MINUTE, write=(0, 0))


@expects("stuck")
def such_a_program_hangs_after_quiet_times(story):
    story.join()
    story.run(STEP_S, read=(9, 9))
    for _ in range(2):
        story.run(10 * MINUTE, write=(0, 0))
        story.run(2 * MINUTE, read=(10, 10))
    story.run(MINUTE)
    assert story.findings[0].level == "error"


@expects()
def three_consumers_in_a_row_commit_only_when_they_leave(story):
    story.run(5 * MINUTE)
    for _ in range(6):
        story.join()
        story.run(STEP_S, write=(0, 0))
        story.leave()
        story.run(STEP_S, write=(0, 0), read=(20, 20))


@expects("stuck")
def a_commit_each_minute_is_learned_at_once(story):
    story.run(STEP_S)
    story.join()
    for number in range(20):
        story.run(50)
        assert not (number and story.findings)
        story.run(STEP_S, read=ALL)


@expects("stuck")
def a_member_reads_all_and_never_commits(story):
    story.committed = {}
    story.join()
    for _ in range(20):
        story.fetch(0, story.ends[0])
        story.fetch(1, story.ends[1])
        story.run(MINUTE)
    assert {row.activity for row in story.verdicts} == {"not_committing"} and not story.findings
    story.leave()
    story.run(10 * MINUTE)
    assert not story.findings


@expects("stuck", "GroupStuck")
def a_member_polls_but_repeats_its_first_record(story):
    story.committed = {}
    story.join()
    for _ in range(15):
        story.fetch(0, 0)
        story.fetch(1, 0)
        story.run(MINUTE)


@expects("stuck", "GroupStuck")
def a_crash_loop_in_a_partition_without_a_commit(story):
    story.ends, story.committed = [100, 100], {0: 100}
    for _ in range(30):
        story.join()
        story.fetch(1, 0)
        story.leave()
        story.run(2 * STEP_S, write=(0, 0))
    assert [(row.activity, row.lag) for row in story.verdicts] == [("caught_up", 0), ("failing", 100)]


@expects("stuck", "GroupStuck")
def a_crash_loop_that_gets_on_with_the_backlog_of_another_partition(story):
    story.ends = [10_000, 100]
    for _ in range(60):
        story.join()
        story.run(STEP_S, write=(0, 0), read=(10, 0))
    assert [row.activity for row in story.verdicts] == ["reading", "failing"]


@expects("stuck")
def a_rebalance_waits_for_the_member_that_has_nothing_to_read(story):
    story.join("healthy", (0,))
    story.join("hung", (1,), beside=True)
    story.run(MINUTE, write=(10, 0), read=(10, 0))
    story.awaited = [story.assignees[1].member]
    story.run(MINUTE, write=(10, 0))
    assert "waits for client 'hung'" in story.findings[0].detail and "healthy" not in story.findings[0].detail


@expects("stuck", "GroupStuck")
def a_member_pauses_a_partition_while_it_is_behind_in_another(story):
    story.write_backlog(HOUR)
    story.join()
    story.fetch(1, 100)
    for _ in range(72):
        story.fetch(0, story.committed[0] + 100)
        story.run(STEP_S, read=(12, 0))
    assert [row.activity for row in story.verdicts] == ["reading", "paused"]


@expects("stuck", "GroupStuck")
def a_member_pauses_a_partition_and_keeps_up_in_another(story):
    story.serve(MINUTE)
    story.fetch(1, story.committed[1])
    for _ in range(72):
        story.fetch(0, story.committed[0])
        story.run(STEP_S, read=(ALL[0], 0))
    assert [row.activity for row in story.verdicts] == ["caught_up", "paused"]


@expects("no_consumer", "GroupAbsent")
def a_consumer_without_membership_ends(story):
    story.run(HOUR, read=ALL)
    story.run(10 * MINUTE)


@expects("no_consumer")
def a_job_without_membership_runs_while_its_coordinator_moves(story):
    story.run(MINUTE, read=ALL)
    story.move_coordinator()
    story.run(15 * MINUTE, read=ALL)
    story.run(10 * MINUTE)


@expects()
def a_consumer_without_membership_has_a_quiet_time(story):
    story.run(20 * MINUTE, read=ALL)
    story.run(10 * MINUTE, write=(0, 0))
    story.run(20)
    story.run(MINUTE, read=ALL)


@expects()
def a_consumer_without_membership_commits_each_minute_after_a_move(story):
    story.run(MINUTE, read=ALL)
    story.move_coordinator()
    for _ in range(4):
        story.run(STEP_S, read=ALL)
        story.run(MINUTE - STEP_S)
        assert {row.progress for row in story.verdicts} == {"working"}


@expects("beyond_end", "GroupBeyondEnd")
def a_commit_beyond_the_end(story):
    story.committed[0] = 10**6
    story.run(10 * MINUTE, write=(10, 0))


@expects()
def a_rewind_is_an_event_and_no_finding(story):
    story.serve(10 * MINUTE)
    story.committed = {0: 100, 1: 600}
    story.watch.mark_changed("g")
    story.run(STEP_S)
    story.run(10 * MINUTE, read=(30, 30))
    assert [(report.kind, report.count) for report in story.reports] == [("rewound", 500)]


# Skipped records


@expects("deleted_unread skipped", "GroupMissedRecords GroupSkippedRecords")
def a_trim_makes_a_client_jump_to_the_end_of_a_quiet_topic(story):
    story.ends, story.committed, story.start = [507, 17], {0: 7, 1: 17}, 17
    story.run(MINUTE, write=(0, 0))
    story.join()
    story.fetch(0, 7)
    story.fetch(0, 507)
    story.run(12 * MINUTE, write=(0, 0))
    assert [finding.title for finding in story.findings] == [
        "Group g has skipped 490 records",
        "Group g has missed 10 offsets",
    ]
    assert story.findings[0].command == ["group", "reset", "g", "--topic=orders:0", "--to-earliest"]


@expects("deleted_unread", "GroupMissedRecords")
def another_group_with_the_same_client_id_jumps_to_the_end(story):
    story.ends, story.committed, story.start = [507, 17], {0: 7, 1: 17}, 17
    story.fetch(0, 7)
    story.fetch(0, 507)
    story.run(MINUTE, write=(0, 0))
    story.join()
    story.run(STEP_S, write=(0, 0))
    story.fetch(0, 7)
    story.fetch(0, 17)
    story.run(2 * MINUTE, write=(0, 0), read=ALL)


@expects("deleted_unread skipped", "GroupMissedRecords GroupSkippedRecords")
def a_client_jumps_to_the_end_twice_without_a_commit(story):
    story.ends, story.committed, story.start = [507, 17], {0: 7, 1: 17}, 17
    for _ in range(2):
        story.run(2 * STEP_S, write=(50, 0))
        story.join()
        story.fetch(0, 7)
        story.fetch(0, story.ends[0])
        story.run(STEP_S, write=(0, 0))
        story.leave()
    story.run(MINUTE, write=(0, 0))
    assert story.findings[0].title == "Group g has skipped 690 records"


@expects("deleted_unread skipped", "GroupMissedRecords GroupSkippedRecords")
def a_slow_client_jumps_and_then_commits_what_it_had_fetched(story):
    story.ends, story.fetched = [5000, 0], 1000
    story.join()
    story.fetch(0, 1000)
    story.run(MINUTE, write=(0, 0), read=(10, 0))
    story.start = 1500
    story.ends[1] = story.committed[1] = 1500
    story.fetch(0, 1000)
    story.fetch(0, 5000)
    for _ in range(15):
        story.run(STEP_S, write=(0, 0))
        story.run(STEP_S, write=(0, 0), read=(10, 0))
    assert (story.verdicts[0].skipped, story.verdicts[0].rewound) == (3500, 0)
    assert [report.count for report in story.reports if report.kind == "skipped"] == [3500]


def stop_with_a_partition_that_has_no_commit(story):
    story.ends, story.committed = [0, 40], {0: 0}
    story.join()
    story.fetch(1, 40)
    story.run(2 * STEP_S, write=(10, 0), read=(10, 0))
    story.leave()
    story.run(100, write=(0, 5))


@expects("skipped", "GroupSkippedRecords")
def a_client_jumps_in_a_partition_where_it_has_never_committed(story):
    stop_with_a_partition_that_has_no_commit(story)
    assert story.verdicts[1].lag == 50
    story.join()
    story.fetch(1, 90)
    story.run(2 * MINUTE, write=(0, 0))
    assert story.findings[0].command == ["group", "reset", "g", "--topic=orders:1", "--to-offset", "40"]


@expects("skipped")
def a_reset_brings_the_skipped_records_back(story):
    stop_with_a_partition_that_has_no_commit(story)
    story.join()
    story.fetch(1, 90)
    story.scraped = False
    story.run(MINUTE, write=(0, 0))
    story.committed[1] = 40
    story.watch.mark_changed("g")
    story.run(STEP_S, write=(0, 0))
    story.run(50, write=(0, 0), read=ALL)
    assert not story.findings


@expects("skipped", "GroupSkippedRecords")
def a_client_jumps_in_a_partition_that_was_empty_at_its_last_run(story):
    story.committed = {0: 0}
    story.join()
    story.leave()
    story.run(STEP_S, write=(0, 0))
    story.run(2 * MINUTE, write=(0, 1))
    story.join()
    story.fetch(1, story.ends[1])
    story.run(2 * MINUTE, write=(0, 0))


@expects()
def a_seek_to_the_end(story):
    story.run(10 * MINUTE)
    story.join()
    story.fetch(0, story.ends[0])
    story.run(10 * MINUTE, read=ALL)


# Queues


@expects("no_worker", "QueueNoWorker")
def a_queue_loses_its_only_worker(story):
    story.serve(HOUR)
    story.leave()
    story.run(10 * MINUTE)


@expects("no_worker", "QueueNoWorker")
def a_queue_loses_its_worker_and_then_its_coordinator(story):
    story.serve(MINUTE)
    story.leave()
    story.run(STEP_S)
    story.serve(HOUR)
    story.leave()
    story.move_coordinator()
    story.run(10 * MINUTE)


@expects("no_worker")
def a_queue_has_no_worker_after_a_restart(story):
    story.move_coordinator()
    story.run(10 * MINUTE)


@expects("no_progress", "QueueNoProgress")
def the_worker_of_a_queue_hangs(story):
    story.serve(MINUTE)
    story.run(15 * MINUTE)


@expects("no_progress", "QueueNoProgress")
def the_workers_of_a_queue_crash_at_their_first_job(story):
    story.run(MINUTE)
    for pause_s in (10, 20, 40, 80, 160, 300, 300):
        story.join()
        story.leave()
        story.run(pause_s)


@expects("jobs_die", "QueueJobsDie")
def all_jobs_of_a_queue_die(story):
    story.serve(HOUR)
    story.dying = 1
    story.run(10 * MINUTE, read=ALL)
    assert story.findings[0].command == ["queue", "describe", "g"] and "letters" not in story.findings[0].detail
    (finding,) = find_queue_problems("g", story.verdicts, described=False, has_letters=True)
    assert finding.command == ["queue", "letters", "g"]


@expects()
def a_queue_has_delayed_retries_and_rare_dead_letters(story):
    story.dying, story.delayed, story.retention_ms = 0.02, 40, 30 * MINUTE * 1000
    story.serve(HOUR)
    story.run(HOUR, write=(0, 0))
    assert {row.activity for row in story.verdicts} == {"caught_up"}


@expects("falling_behind at_risk", "QueueFallingBehind QueueAtRisk")
def a_queue_piles_up(story):
    story.retention_ms = HOUR * 1000
    story.join()
    story.run(HOUR, read=(1, 1))


@expects()
def a_queue_was_forgotten_three_weeks_ago(story):
    story.retention_ms, story._tenure = 7 * DAY * 1000, Tenure(BEGAN_MS - 22 * DAY * 1000, BEGAN_MS - 21 * DAY * 1000)
    story.write((50, 50), -7 * DAY)
    story.move_coordinator()
    story.run(MINUTE)
    story.start = 20
    story.run(5 * MINUTE)
    assert story.verdicts[0].history.retired


@expects("deleted_jobs")
def retention_overtakes_a_queue_that_nobody_runs(story):
    story.run(10 * MINUTE)
    story.start = 100
    story.run(MINUTE)
    assert story.findings[0].records == 200
