"""Which worker gets an actor, and what becomes of the actors when workers come and go."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.messages.exit_codes import EXIT_MOVED
from logeion.actors.node.machine.balance import FRESH_S
from logeion.actors.node.machine.events import (
    Parted,
    Reported,
    Said,
    Start,
    StartWorker,
    Stop,
    Tell,
    ToWorker,
)
from logeion.actors.node.machine.outbox import Outbox
from logeion.actors.node.machine.workers import EMPTY_S, Workers
from tests.actors.node.host_world import Host


def start(partition: int, incarnation: int = 1) -> Start:
    actor = f"partition/orders-{partition}"
    return Start(
        actor=actor, incarnation=incarnation, topic="orders", topic_id="t", partition=partition, epoch=0, configs={}
    )


def hello(worker: StartWorker) -> m.Hello:
    return m.Hello(actor=worker.actor, kind="worker", node=1, pid=7, incarnation=worker.incarnation)


class Bench:
    """Workers that start as soon as they are asked for, unless ``holds`` says otherwise."""

    def __init__(self, most: int = 2) -> None:
        self.now = 0.0
        self.outbox = Outbox(100)
        self.in_touch = True
        self.workers = Workers(1, most, self.outbox, lambda now: self.in_touch)
        self.workers.processes.listed = True
        self.forked: list[StartWorker] = []
        self.told: list[ToWorker] = []
        self.heard: list[Any] = []
        self.moves: list[Tell] = []
        self.to_supervisor: list[Stop] = []

    def take(self) -> None:
        """Sort what the workers' part has decided."""
        self.heard += self.workers.news
        self.workers.news.clear()
        for order in self.outbox.pop_effects():
            match order:
                case StartWorker():
                    self.forked.append(order)
                case ToWorker():
                    self.told.append(order)
                case Tell():
                    self.moves.append(order)
                case Stop():
                    self.to_supervisor.append(order)

    def start(self, *partitions: int) -> None:
        for partition in partitions:
            self.workers.start_actor(start(partition), self.now)
        self.take()

    def up(self, worker: StartWorker, *running: m.ActorEntry) -> None:
        """The worker's process connects, and says who runs in it."""
        started = m.ActorStarted(actor=worker.actor, incarnation=worker.incarnation, pid=7)
        self.workers.processes.on_actor_started(started, self.now)
        self.workers.on_worker_connected(hello(worker), self.now)
        self.workers.on_worker_message(worker.actor, worker.incarnation, m.ActorsListed(actors=list(running)), self.now)
        change = m.StateChanged(state="running")
        reported = Reported(actor=worker.actor, incarnation=worker.incarnation, change=change)
        self.workers.processes.on_state_reported(reported, self.now)
        self.take()

    def exits(self) -> list[tuple[str, int]]:
        found = [(message.actor, message.status) for message in self.heard if isinstance(message, m.ActorExited)]
        self.heard.clear()
        return found


def entry(partition: int, incarnation: int = 1) -> m.ActorEntry:
    return m.ActorEntry(actor=f"partition/orders-{partition}", kind="partition", incarnation=incarnation, pid=7)


def test_actors_are_spread_over_as_many_workers_as_the_node_may_have() -> None:
    bench = Bench(most=2)
    bench.start(0, 1, 2, 3)
    assert [worker.actor for worker in bench.forked] == ["worker/1.1", "worker/1.2"] and not bench.told
    for worker in bench.forked:
        bench.up(worker)
    assert sorted((order.worker, order.what.actor) for order in bench.told) == [
        ("worker/1.1", "partition/orders-0"),
        ("worker/1.1", "partition/orders-2"),
        ("worker/1.2", "partition/orders-1"),
        ("worker/1.2", "partition/orders-3"),
    ]
    assert [message.actor for message in bench.heard] == [f"partition/orders-{number}" for number in (0, 2, 1, 3)]


def test_with_a_worker_all_its_actors_have_ended_and_only_then() -> None:
    bench = Bench(most=2)
    bench.start(0, 1, 2)
    for worker in bench.forked:
        bench.up(worker)
    bench.heard.clear()
    first = bench.forked[0]
    bench.workers.on_worker_disconnected(Parted(actor=first.actor, incarnation=first.incarnation), bench.now)
    bench.take()
    assert bench.exits() == []  # the process may still write
    bench.workers.on_worker_exit_report(
        m.ActorExited(actor=first.actor, incarnation=first.incarnation, status=-9), bench.now
    )
    bench.take()
    assert bench.exits() == [("partition/orders-0", -9), ("partition/orders-2", -9)]
    bench.start(0)
    assert bench.forked[2].actor == "worker/1.1" and bench.forked[2].incarnation > first.incarnation


def test_a_start_that_was_lost_with_the_lane_is_told_as_an_exit() -> None:
    bench = Bench(most=1)
    bench.start(0)
    (worker,) = bench.forked
    bench.up(worker)
    bench.workers.on_worker_disconnected(Parted(actor=worker.actor, incarnation=worker.incarnation), bench.now)
    bench.start(1)  # waits for the next lane
    bench.heard.clear()
    bench.told.clear()
    bench.up(worker)
    assert bench.exits() == [("partition/orders-0", 0)]
    assert [order.what.actor for order in bench.told] == ["partition/orders-1"]


def test_a_new_node_hears_of_all_actors_at_once_whatever_comes_first() -> None:
    for early in (True, False):
        bench = Bench()
        bench.workers.processes.listed = False
        worker = StartWorker(actor="worker/1.1", incarnation=50)
        listed = m.ActorsListed(
            number=5,
            highest=50,
            actors=[
                m.ActorEntry(actor="gateway/1", kind="gateway", incarnation=1, pid=3),
                m.ActorEntry(actor=worker.actor, kind="worker", incarnation=worker.incarnation, pid=7),
            ],
        )
        said = m.ActorsListed(actors=[entry(0), entry(1)], highest=99)
        if early:
            bench.workers.on_worker_connected(hello(worker), 0.0)
            bench.workers.on_worker_message(worker.actor, worker.incarnation, said, 0.0)
            bench.workers.on_processes_listed(listed, 0.0)
        else:
            bench.workers.on_processes_listed(listed, 0.0)
            bench.take()
            assert bench.heard == []  # who runs in the worker is not known yet
            bench.workers.on_worker_connected(hello(worker), 0.0)
            bench.workers.on_worker_message(worker.actor, worker.incarnation, said, 0.0)
        bench.take()
        (found,) = bench.heard
        assert [actor.actor for actor in found.actors] == [
            "gateway/1",
            "worker/1.1",
            "partition/orders-0",
            "partition/orders-1",
        ]
        assert (found.number, found.highest) == (5, 99)


def test_an_end_is_told_to_the_worker_or_answered_at_once() -> None:
    bench = Bench(most=1)
    bench.start(0, 1)
    actor = "partition/orders-1"
    bench.workers.stop_actor(Stop(actor=actor, incarnation=1, force=True), bench.now)
    bench.take()
    assert bench.exits() == [(actor, 0)]  # no worker had heard of it
    bench.up(bench.forked[0])
    stop = Stop(actor="partition/orders-0", incarnation=1, force=False)
    bench.workers.stop_actor(stop, bench.now)
    bench.workers.stop_actor(msgspec.structs.replace(stop, incarnation=8), bench.now)
    bench.workers.stop_actor(Stop(actor="gateway/1", incarnation=3, force=True), bench.now)
    bench.take()
    assert bench.told[-1].what == stop
    assert bench.exits() == [("partition/orders-0", 0)]  # the one of incarnation 8 was never there
    assert bench.to_supervisor == [Stop(actor="gateway/1", incarnation=3, force=True)]


def test_a_group_index_is_an_actor_of_its_worker() -> None:
    bench = Bench(most=1)
    index = msgspec.structs.replace(start(0), actor="index/__consumer_offsets-0", kind="index")
    bench.workers.start_actor(index, bench.now)
    bench.take()
    bench.up(bench.forked[0])
    bench.workers.on_processes_listed(m.ActorsListed(actors=[]), bench.now)
    bench.workers.stop_actor(Stop(actor=index.actor, incarnation=1, force=True), bench.now)
    bench.take()
    assert bench.told[-1].worker == "worker/1.1" and not bench.to_supervisor
    (listed,) = [message for message in bench.heard if isinstance(message, m.ActorsListed)]
    assert [(actor.actor, actor.kind) for actor in listed.actors] == [(index.actor, "index")]


def test_an_empty_worker_ends_after_a_while() -> None:
    bench = Bench(most=1)
    bench.start(0)
    (worker,) = bench.forked
    bench.up(worker)
    gone = m.ActorExited(actor="partition/orders-0", incarnation=1, status=0)
    bench.workers.on_worker_message(worker.actor, worker.incarnation, gone, bench.now)
    assert bench.workers.deadlines == [EMPTY_S]
    bench.workers.on_timer(EMPTY_S)
    bench.take()
    assert bench.to_supervisor == [Stop(actor=worker.actor, incarnation=worker.incarnation, force=False)]
    bench.start(1)
    assert len(bench.forked) == 2  # the first is on its way out


def test_a_worker_that_ends_by_itself_gets_no_more_actors() -> None:
    bench = Bench(most=1)
    bench.start(0)
    (worker,) = bench.forked
    bench.up(worker)
    ends = Reported(actor=worker.actor, incarnation=worker.incarnation, change=m.StateChanged(state="stopping"))
    bench.workers.processes.on_state_reported(ends, bench.now)
    bench.start(1)
    assert len(bench.forked) == 2 and len(bench.told) == 1
    assert bench.workers.processes.deadline is not None  # that of the new worker: the old one may take its time
    bench.up(bench.forked[1])
    assert bench.workers.processes.deadline is None and not bench.workers.deadlines


def test_a_new_lane_whose_predecessor_has_not_closed_is_asked_first_who_runs() -> None:
    bench = Bench(most=1)
    bench.start(0)
    (worker,) = bench.forked
    bench.up(worker)
    bench.heard.clear()
    bench.workers.on_worker_connected(hello(worker), bench.now)
    bench.start(1)
    bench.workers.on_worker_message(
        worker.actor, worker.incarnation, m.ActorsListed(actors=[entry(0)]), bench.now
    )  # said before it could know of 1
    bench.take()
    assert bench.exits() == []
    assert [order.what.actor for order in bench.told] == ["partition/orders-0", "partition/orders-1"]


def test_the_last_words_of_a_dead_worker_do_not_hide_where_an_actor_is() -> None:
    bench = Bench(most=2)
    bench.start(0, 1)
    for worker in bench.forked:
        bench.up(worker)
    dead, other = bench.forked
    bench.workers.on_worker_message(
        other.actor, other.incarnation, m.ActorExited(actor="partition/orders-1", incarnation=1), bench.now
    )
    bench.workers.on_worker_exit_report(
        m.ActorExited(actor=dead.actor, incarnation=dead.incarnation, status=-9), bench.now
    )
    bench.workers.start_actor(start(0, incarnation=2), bench.now)
    bench.workers.on_worker_message(dead.actor, dead.incarnation, m.ActorsListed(actors=[entry(0)]), bench.now)
    bench.workers.on_worker_disconnected(Parted(actor=dead.actor, incarnation=dead.incarnation), bench.now)
    bench.take()
    place = bench.workers.worker_of("partition/orders-0")
    assert place is not None and place.actor == other.actor


def two_workers():
    """Partitions 0 and 2 in the first worker, 1 and 3 in the second."""
    bench = Bench()
    bench.start(0, 1, 2, 3)
    for worker in bench.forked:
        bench.up(worker)
    return bench


def moved_after(bench, worker, load, leaders):
    """The partitions that are asked to move after this report."""
    bench.moves.clear()
    report = m.WorkerBusy(load=load, leaders={start(number).actor: share for number, share in leaders.items()})
    bench.workers.on_worker_message(bench.forked[worker].actor, bench.forked[worker].incarnation, report, bench.now)
    bench.take()
    assert all(move.actor == bench.forked[worker].actor for move in bench.moves)
    return [move.message.actor for move in bench.moves]


def test_a_leader_with_a_queue_stays_in_its_busy_worker():
    bench = two_workers()
    queue = msgspec.structs.replace(start(0), actor=f"queue/{start(0).actor.partition('/')[2]}/mail", kind="queue")
    bench.workers.start_actor(queue, bench.now)
    bench.take()
    assert moved_after(bench, 0, 0.9, {0: 0.45, 2: 0.2}) == [start(2).actor]


def test_a_new_actor_avoids_a_worker_as_long_as_that_worker_is_busy():
    bench = two_workers()
    bench.told.clear()
    moved_after(bench, 0, 0.3, {})
    bench.start(4, 5)
    bench.now += FRESH_S
    bench.start(6)
    assert [order.worker for order in bench.told] == ["worker/1.2", "worker/1.2", "worker/1.1"]


def test_a_busy_worker_gives_up_the_leader_that_evens_the_loads_best():
    bench = two_workers()
    moved_after(bench, 1, 0.2, {1: 0.2})
    bench.in_touch = False
    assert moved_after(bench, 0, 0.9, {0: 0.55, 2: 0.35}) == [], "the leader would get no epoch"
    bench.in_touch = True
    assert moved_after(bench, 0, 0.9, {0: 0.55, 2: 0.35}) == ["partition/orders-2"]
    assert moved_after(bench, 0, 0.9, {0: 0.55, 2: 0.35}) == [], "one move at a time"
    bench.now += FRESH_S
    exited = m.ActorExited(actor="partition/orders-2", incarnation=1, status=EXIT_MOVED)
    bench.workers.on_worker_message(bench.forked[0].actor, bench.forked[0].incarnation, exited, bench.now)
    bench.start(2)
    assert bench.told[-1].worker == "worker/1.2" and bench.told[-1].what.moved


@pytest.mark.parametrize(
    ("other", "leaders"), [(0.0, {0: 0.9}), (0.8, {0: 0.45, 2: 0.45}), (0.0, {0: 0.2, 2: 0.2})], ids=str
)
def test_no_leader_moves_if_the_move_gains_nothing(other, leaders):
    bench = two_workers()
    moved_after(bench, 1, other, {})
    assert moved_after(bench, 0, sum(leaders.values()), leaders) == []


def test_the_machine_asks_for_an_epoch_in_the_step_in_which_a_leaders_worker_has_ended(monkeypatch):
    monkeypatch.setattr(Host, "workers", Workers)
    host = Host()
    host.connect()
    host.create("orders")
    host.catch_up()
    worker = host.to_supervisor.popleft()
    host.step(m.ActorStarted(actor=worker.actor, incarnation=worker.incarnation, pid=7))
    host.step(hello(worker))
    host.step(Said(actor=worker.actor, incarnation=worker.incarnation, message=m.ActorsListed(actors=[])))
    first = host.to_supervisor.popleft().what
    host.step(Reported(actor=first.actor, incarnation=first.incarnation, change=m.StateChanged(state="running")))
    assert host.node.readiness.ready and not host.to_controller

    host.step(m.ActorExited(actor=worker.actor, incarnation=worker.incarnation, status=-9))
    assert isinstance(host.told[-1], m.PartitionStopped) and isinstance(host.to_controller[0], m.GrantEpochs)
    host.answer_grant()
    assert isinstance(host.to_supervisor[-1], StartWorker)
    assert host.node.workers.worker_of(first.actor).waiting[first.actor].epoch == first.epoch + 1
