"""Scenarios of queues, under the judge of ``queue_world``. Each ends with a worker that finishes all records."""

from __future__ import annotations

from collections.abc import Coroutine
from contextlib import suppress
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.gateway.queues import links
from logeion.actors.gateway.queues.fetch import FetchCall
from logeion.actors.queues import store
from logeion.actors.rules.queue_settings import QueueSettings
from logeion.actors.rules.queues_topic import QUEUES_TOPIC
from logeion.wire.apis import ACK_ACCEPT, ACK_REJECT, ACK_RELEASE, ACK_RENEW, RECORD_LIMIT
from tests.sim.faults.queues import QueueFaults
from tests.sim.queue_clients import NO_LOCK, Feeder, SessionLost, Worker
from tests.sim.queue_judge import LATER, LETTERS, Lock
from tests.sim.queue_world import Plan, QueueWorld
from tests.sim.stage import FAR
from tests.sim.test_scenarios_transactions import Client, TransactionStage
from tests.sim.world.world import TOPIC

pytestmark = pytest.mark.second_tier

SETTINGS = QueueSettings(
    isolation_level="read_uncommitted",
    delivery_limit=5,
    retry_delay_ms=0,
    lock_ms=1000,
    dead_letter_topic=LETTERS,
    copies_records=True,
)


class QueueStage(TransactionStage, QueueWorld):
    """One partition with a number of jobs, each in a batch of its own. ``changes`` are to the group's settings.

    Of three nodes, the first is the only voter, the second leads the jobs, and the third leads the state log.
    """

    def __init__(
        self, jobs: int, nodes: int = 1, segment_bytes: int = 1 << 20, groups: tuple[str, ...] = ("a",), **changes: Any
    ) -> None:
        settings = replace(SETTINGS, **changes)
        self.plan = Plan(settings, groups, transactions=settings.is_read_committed)
        super().__init__(
            partitions=1, nodes=nodes, replicas=nodes, min_isr=max(nodes - 1, 1), segment_bytes=segment_bytes
        )
        self.faults = QueueFaults(self, 0.0, self.hire)
        self.feed(jobs)

    def _create(self, topic: m.TopicToCreate, *, internal: bool = False) -> None:
        if len(self.hosts) > 1:
            replicas = [2, 3, 1] if topic.name == TOPIC else [3, 1, 2]
            topic = replace(topic, partitions=-1, replication_factor=-1, assignments={0: replicas})
        super()._create(topic, internal=internal)

    def feed(self, jobs: int) -> None:
        feeder = Feeder(self, "feeder")
        for _ in range(jobs):
            self.do(feeder, feeder.produce(self.truth, 1))
        feeder.done = True

    def actor(self, kind: str) -> Any:
        return next(process for process in self.made if process.alive and process.hello.kind == kind)

    def worker(self, group: str = "a") -> Worker:
        worker = Worker(self, group, self.truth)
        worker.version, worker.mode = 2, RECORD_LIMIT
        return worker

    def request(self, worker: Worker, work: Coroutine[Any, Any, Any]) -> Any:
        """The result of the worker's request; None if the worker loses its session."""
        results = [None]

        async def attempt() -> None:
            with suppress(SessionLost):
                results.append(await work)

        self.do(worker, attempt())
        return results[-1]

    def take(self, worker: Worker) -> Lock:
        """Have the worker fetch until it gets one record."""
        for _ in range(100):
            if locks := self.request(worker, worker.fetch({})):
                return locks[0]
            self.pause(0.02)
        raise AssertionError("no record comes")

    def end(self, worker: Worker, lock: Lock, kind: int = ACK_ACCEPT) -> list[int] | None:
        return self.request(worker, worker.acknowledge({lock: kind}))

    def finish(self) -> None:
        for worker in self.callers:
            worker.run(worker.hang_up, self.truth)
        for group in self.plan.groups:
            last = self.worker(group)
            last.begin(last.work(0.0))
        super().finish()


def test_an_acceptance_that_is_lost_with_its_queue_is_not_confirmed() -> None:
    stage = QueueStage(jobs=1)
    lock = stage.take(worker := stage.worker())
    held = stage.delay(queue := stage.actor("queue"), m.StoreProgress, FAR)
    stage.engine.after(0.2, queue.kill)
    assert stage.end(worker, lock) != [0] and held
    stage.finish()


def test_a_new_queue_delivers_the_open_record_that_a_later_one_has_overtaken() -> None:
    stage = QueueStage(jobs=2)
    slow, quick = stage.worker(), stage.worker()
    stage.take(slow)
    assert stage.end(quick, stage.take(quick)) == [0]
    stage.actor("queue").kill()
    assert stage.take(quick).job.offset == 0
    stage.finish()


def test_a_renewed_lock_holds_and_the_worker_of_an_expired_lock_is_refused() -> None:
    stage = QueueStage(jobs=1)
    first, second = stage.worker(), stage.worker()
    lock = stage.take(first)
    stage.pause(0.6)
    assert stage.end(first, lock, ACK_RENEW) == [0]
    taken_over = stage.take(second)
    assert stage.end(first, lock) == [NO_LOCK]
    assert stage.end(second, taken_over) == [0]
    stage.finish()


def epoch_of(lock: Lock) -> int:
    return int(lock.hand_out.queue.spec.epoch)


def test_a_queue_crashes_alone() -> None:
    stage = QueueStage(jobs=2, groups=("a", "b"), lock_ms=60_000)
    leader, worker, bystander = stage.leader(), stage.worker(), stage.worker("b")
    kept, lock = stage.take(bystander), stage.take(worker)
    assert stage.end(worker, stage.take(worker)) == [0]
    for _ in range(3):
        lock.hand_out.queue.kill()
        lock = stage.take(worker := stage.worker())
        assert (lock.job.offset, lock.count, epoch_of(lock)) == (0, 1, epoch_of(kept))
        assert not stage.request(worker, worker.fetch({})), "the accepted job does not come again"
    assert leader.alive and stage.end(bystander, kept) == [0]
    stage.finish()


def test_a_lock_that_has_ended_with_its_queue_cannot_be_acknowledged() -> None:
    stage = QueueStage(jobs=1, lock_ms=60_000)
    ended = stage.take(holder := stage.worker())
    stage.actor("queue").kill()
    stage.pause(0.1)

    def is_refused() -> bool:
        kinds = (ACK_RENEW, ACK_ACCEPT, ACK_RELEASE, ACK_REJECT)
        return all(stage.end(holder, ended, kind) == [NO_LOCK] for kind in kinds)

    assert is_refused(), "while the job is available"
    lock = stage.take(other := stage.worker())
    assert is_refused(), "while another worker has the job"
    assert stage.end(other, lock) == [0]
    assert is_refused(), "once the job is finished"
    stage.finish()


def test_a_queue_that_dies_together_with_node_leaves_its_leader_alone() -> None:
    stage = QueueStage(jobs=1, lock_ms=60_000)
    first = stage.take(stage.worker())
    stage.actor("node").kill()
    stage.actor("queue").kill()
    assert epoch_of(stage.take(stage.worker())) == epoch_of(first)
    stage.finish()


def test_a_queue_that_ends_idle_or_dies_before_it_has_served_leaves_its_leader_alone() -> None:
    stage = QueueStage(jobs=2)
    worker, leader = stage.worker(), stage.leader()
    first = stage.take(worker)
    assert stage.request(worker, worker.acknowledge({first: ACK_ACCEPT}, close=True)) == [0]
    stage.wait(lambda: not first.hand_out.queue.alive, limit=3600)
    held = stage.delay(stage.actor("queuestore"), m.ProgressOpened, FAR)
    other = stage.worker()
    other.begin(other.work(0.0))
    stage.wait(lambda: held)
    stage.actor("queue").kill()
    stage.wait(lambda: stage.queues.is_finished)
    assert leader.alive
    stage.finish()


def test_the_successor_of_a_dead_queue_needs_no_quorum() -> None:
    stage = QueueStage(jobs=1, nodes=3, lock_ms=60_000)
    first, leader, other = stage.take(stage.worker()), stage.leader(), stage.worker()
    (voter := stage.hosts[1].processes["controller"]).freeze()
    stage.actor("queue").kill()
    assert epoch_of(stage.take(other)) == epoch_of(first) and leader.alive
    voter.thaw()
    stage.finish()


def test_a_late_answer_of_a_queue_ends_only_the_locks_of_the_member_that_has_asked() -> None:
    stage = QueueStage(jobs=2, lock_ms=60_000)
    lock, late = stage.take(holder := stage.worker()), stage.worker()
    # The simulated worker would hang up by itself before the usual time is over.
    with mock.patch.object(links, "ANSWER_S", 0.1):
        stage.delay(stage.actor("queue"), m.Acquired, 0.2)
        assert stage.request(late, late.fetch({})) is None
    assert not stage.said(f"{late.member} gets"), "the gateway has closed this member's connection, without an answer"
    taken_over = stage.take(stage.worker())
    assert (taken_over.job.offset, taken_over.count) == (1, 2)
    assert stage.end(holder, lock) == [0]
    stage.finish()


def replace_the_queue_unawares(*, cut_from: tuple[int, ...]) -> None:
    stage = QueueStage(jobs=2, nodes=3, lock_ms=10_000)
    old, new = stage.worker(), stage.worker()
    # This lock keeps the old Queue from ending as idle.
    stage.take(old)
    deposed = stage.actor("queue")
    for other in (*cut_from, new.host):
        stage.cut(2, other)
    stage.wait(lambda: stage.leads(3) or stage.leads(1))
    assert deposed.alive, "the old Queue has not heard of its successor"
    while not stage.queues.is_finished:
        stage.end(new, stage.take(new))
    assert not stage.request(old, old.fetch({}))
    stage.finish()


def test_a_queue_that_was_replaced_unawares_does_not_deliver_what_its_successor_has_finished() -> None:
    replace_the_queue_unawares(cut_from=(1, 3))


def test_a_queue_that_was_replaced_unawares_cannot_store_its_progress() -> None:
    replace_the_queue_unawares(cut_from=(1,))


def test_a_dead_letter_that_is_lost_with_its_queue_is_written_by_the_next() -> None:
    stage = QueueStage(jobs=1)
    lock = stage.take(worker := stage.worker())
    held = stage.delay(queue := stage.actor("queue"), m.Append, FAR)
    assert stage.end(worker, lock, ACK_REJECT) == [0]
    stage.wait(lambda: held)
    stage.pause(0.1)
    queue.kill()
    stage.finish()
    assert lock.job.has_letter


def test_dead_letters_come_in_batches_that_fit_into_a_segment() -> None:
    stage = QueueStage(jobs=8, segment_bytes=1024, lock_ms=10_000)
    worker = stage.worker()
    locks = [stage.take(worker) for _ in range(8)]
    assert stage.request(worker, worker.acknowledge(dict.fromkeys(locks, ACK_REJECT))) == [0]
    stage.finish()


def test_a_retry_delay_outlives_its_queue() -> None:
    stage = QueueStage(jobs=1, retry_delay_ms=1000)
    worker = stage.worker()
    assert stage.end(worker, stage.take(worker), ACK_RELEASE) == [0]
    stage.actor("queue").kill()
    assert stage.take(worker).count == 2
    stage.finish()


def test_a_postponed_job_keeps_its_delay_and_its_attempt_beyond_its_queue() -> None:
    stage = QueueStage(jobs=1)
    worker = stage.worker()
    assert stage.end(worker, stage.take(worker), LATER) == [0]
    stage.actor("queue").kill()
    assert stage.take(worker).count == 1
    stage.finish()


def test_a_new_store_finds_all_progress_in_a_state_log_that_was_cut() -> None:
    with mock.patch.object(store, "CHECKPOINT_BYTES", 300):
        stage = QueueStage(jobs=8)
        slow, quick = stage.worker(), stage.worker()
        stage.take(slow)
        while not stage.partitions(QUEUES_TOPIC)[0].start:
            stage.end(quick, stage.take(quick))
        stage.actor("queuestore").kill()
        stage.actor("queue").kill()
        stage.finish()


def test_read_committed_skips_an_aborted_transaction() -> None:
    stage = QueueStage(jobs=0, isolation_level="read_committed")
    client = Client(stage)
    client.open()
    client.abort()
    client.open()
    client.end(commit=True)
    worker = stage.worker()
    assert [stage.take(worker).job.offset for _ in range(3)] == [1, 2, 3], "two markers and the committed record"
    stage.finish()


def test_a_group_that_begins_at_the_end_gets_all_records_after_its_first_answer() -> None:
    stage = QueueStage(jobs=1, offset_reset="latest")
    worker = stage.worker()
    worker.begin(worker.work(0.0))
    stage.wait(lambda: any(process.hello.kind == "queue" for process in stage.made))
    held = stage.delay(queue := stage.actor("queue"), m.StoreProgress, FAR)
    stage.wait(lambda: held)
    stage.pause(0.1)
    stage.feed(1)
    queue.kill()
    stage.finish()


def test_a_fetch_without_room_for_records_fixes_the_start_of_a_new_group() -> None:
    stage = QueueStage(jobs=1, offset_reset="latest")
    worker = stage.worker()
    assert stage.request(worker, worker.fetch({}, records=0)) == []
    stage.feed(1)
    stage.finish()


def test_a_record_that_is_returned_unsent_loses_no_attempt() -> None:
    stage = QueueStage(jobs=1)
    # The gateway's first read finds nothing, as after a compaction has replaced the file.
    read, misses = FetchCall._read_acquired_records, [[]]
    with mock.patch.object(
        FetchCall, "_read_acquired_records", lambda *arguments: misses.pop() if misses else read(*arguments)
    ):
        assert stage.take(stage.worker()).count == 1 and not misses
    stage.finish()
