"""Stories of consumers in simulated time. They run through the node's own watch, verdicts, findings and metrics."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable

from logeion.actors import messages as m
from logeion.actors.coordinator.watch import GroupWatch
from logeion.actors.gateway.records.fetch_gaps import FetchGaps
from logeion.actors.node.monitor.offset_samples import offset_metrics, progress_metrics
from logeion.actors.node.monitor.verdicts import Offsets, assess_group_progress
from logeion.console.attention import find_group_problems
from logeion.console.metrics import render_in_chunks
from logeion.console.progress import Member
from logeion.log.steps import finish
from tests.actors.gateway.gateway_world import ORDERS, World

STEP_S, MINUTE, HOUR = 10, 60, 3600


class Story:
    """The group ``g`` and two partitions. A sample is taken at each step, and the metrics are scraped each minute."""

    def __init__(self) -> None:
        self.image = World().image
        self.now = self.joins = self.start = self.markers = 0
        self.ends, self.committed = [0, 0], {0: 0, 1: 0}
        self.open_at: int | None = None
        self.assignees: list[m.Assignee] = []
        self.series: dict[str, dict[int, str]] = defaultdict(dict)
        self.kinds: set[str] = set()
        self.missed: list[int] = []
        self.gaps = FetchGaps()
        # The consumer has the records below this offset in its memory.
        self.fetched = 0
        self.move_coordinator()

    def move_coordinator(self) -> None:
        def read(name):
            yield None
            return self.positions()

        self.watch = GroupWatch(read)
        self.watch.watch_group("g")

    def positions(self) -> m.GroupPositions:
        topics = {ORDERS: list(self.committed.items())} if self.committed else {}
        return m.GroupPositions("g", len(self.assignees), topics, assignees=self.assignees)

    def join(self, client: str = "app", partitions: tuple[int, ...] = (0, 1)) -> None:
        self.joins += 1
        self.assignees = [m.Assignee(Member(str(self.joins), client, "10.0.0.7"), {ORDERS: list(partitions)})]
        self.watch.mark_changed("g")
        self.watch.record_recent_assignees(self.positions())

    def leave(self) -> None:
        self.assignees = []
        self.watch.mark_changed("g")

    def run(self, seconds: int, write: tuple[int, int] = (10, 10), read: tuple[int, int] = (0, 0)) -> None:
        """In each step, each partition gets ``write`` records, and the group commits up to ``read``."""
        for _ in range(seconds // STEP_S):
            self.now += STEP_S
            for number in (0, 1):
                self.ends[number] += write[number]
                if read[number]:
                    position = self.committed.get(number, 0)
                    if position >= self.fetched:
                        self.gaps.record_out_of_range_fetch((ORDERS, number), "app", position, self.start, self.now)
                        position = max(position, self.start)
                    self.committed[number] = min(position + read[number], self.ends[number])
                    self.watch.mark_changed("g")
            logs = {(ORDERS, number): self._describe_log(number) for number in (0, 1)}
            self.watch.begin_sample(logs)
            self.watch.add_out_of_range_fetches(
                self.gaps.list_recent(set(self.watch.list_topics_needing_gaps(self.now)), self.now)
            )
            reports = finish(self.watch.sample_progress(list(self.watch.groups), self.image, self.now))
            self.missed += [report.count for report in reports]
            self.watch.drop_empty_groups(self.now)
            if self.now % MINUTE == 0:
                self._look(logs)

    def serve(self, seconds: int) -> None:
        self.join()
        self.run(seconds, read=(10**9, 10**9))

    def _describe_log(self, number: int) -> m.LogEnds:
        end = self.ends[number] + self.markers
        held_back = 0 if number or self.open_at is None else end - self.open_at
        return m.LogEnds(ORDERS, number, self.start, end, 0, held_back, 0, self.markers, 7, 1)

    def _look(self, logs) -> None:
        group = self.watch.with_progress_history(self.positions(), self.now)
        # All records are years old, as in a replay.
        timestamps = {(ORDERS, number, offset): 0 for number, offset in self.committed.items()}
        offsets = Offsets(logs=logs, groups=[group], at_ms=10**12, timestamps=timestamps, transactions={7: "bank"})
        self.verdicts = assess_group_progress(self.image, offsets, group)
        self.findings = list(find_group_problems("g", self.verdicts, group.absent_ms, described=False))
        self.kinds |= {finding.kind for finding in self.findings}
        page = "".join(render_in_chunks(offset_metrics(self.image, offsets) + progress_metrics([("g", self.verdicts)])))
        for line in ["up 1", *page.splitlines()]:
            if not line.startswith("#"):
                name, _, value = line.rpartition(" ")
                self.series[name][self.now // MINUTE] = value


# By name: the story, the kinds of findings that screens show during it, and the alerts that fire at its end.
STORIES: dict[str, tuple[Callable[[Story], None], set[str], set[str]]] = {}


def expects(findings: str = "", alerts: str = ""):
    def register(tell):
        STORIES[tell.__name__] = (tell, set(findings.split()), set(alerts.split()))
        return tell

    return register


def play(name: str) -> Story:
    story = Story()
    STORIES[name][0](story)
    return story


@expects()
def a_quiet_topic(story):
    story.serve(MINUTE)
    story.run(HOUR, write=(0, 0))
    story.run(STEP_S)
    story.run(MINUTE, read=(99, 99))


@expects("stuck")
def a_new_group_at_the_end_of_a_quiet_topic(story):
    story.ends, story.committed = [500, 500], {}
    story.join()
    story.run(HOUR, write=(0, 0))


@expects()
def a_quiet_partition_without_a_commit(story):
    story.ends, story.committed = [500, 500], {0: 500}
    story.join()
    story.run(HOUR, write=(10, 0), read=(10, 0))


@expects()
def a_replay_of_one_partition_after_the_other(story):
    story.ends = [18_000, 18_000]
    story.join()
    story.run(HOUR // 2, write=(0, 0), read=(100, 0))
    story.run(HOUR // 2, write=(0, 0), read=(0, 100))


@expects()
def a_slow_but_steady_consumer(story):
    story.join()
    story.run(HOUR, read=(1, 1))


@expects("stuck")
def a_consumer_that_commits_every_five_minutes(story):
    story.join()
    for _ in range(8):
        story.run(5 * MINUTE)
        story.run(STEP_S, read=(5, 0))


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
    story.run(20 * MINUTE, read=(9, 9))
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
    story.run(12 * MINUTE)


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


@expects("deleted_unread", "GroupMissedRecords")
def retention_overtakes_a_slow_consumer_between_two_samples(story):
    story.join()
    story.run(10 * MINUTE, read=(1, 1))
    story.start = 400
    story.run(10 * MINUTE, read=(1, 1))
    assert story.missed == [2 * (400 - 60)]


@expects()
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
