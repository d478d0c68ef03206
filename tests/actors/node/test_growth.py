"""A node with many partitions: few requests for all of them, and each event looks only at those that it concerns."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from logeion.actors import messages as m
from logeion.actors.node.machine import down_reports, grants
from logeion.actors.node.machine.adoption import FORK_S
from logeion.actors.node.machine.events import AnyEvent, Elapsed
from tests.harness.operations import operations

from .host_world import Host


def committed(host: Host) -> m.Committed:
    """What the Node has not heard of yet."""
    at = host.node.state.applied
    return m.Committed(offset=at, next_offset=len(host.log), records=host.log[at:])


def creation(host: Host) -> m.Committed:
    host.create("new")
    return committed(host)


def deletion(host: Host) -> m.Committed:
    host.delete("t")
    return committed(host)


def end(host: Host) -> m.ActorExited:
    process = host.processes["partition/t-0"]
    return m.ActorExited(actor=process.actor, incarnation=process.incarnation, status=-9)


def hang(host: Host) -> m.Suspect:
    process = host.processes["partition/t-0"]
    return m.Suspect(actor=process.actor, incarnation=process.incarnation)


@pytest.mark.parametrize("event_of", [creation, deletion, end, hang, lambda host: Elapsed()])
def test_an_event_takes_the_same_work_with_many_partitions(event_of: Callable[[Host], AnyEvent]) -> None:
    taken = []
    for others in (5, 200):
        host = Host(starts_max=50)
        host.connect()
        host.create("t")
        host.create("others", others)
        host.settle()
        assert host.node.readiness.ready and len(host.processes) == 1 + others
        event = event_of(host)

        def work(host: Host = host, event: AnyEvent = event) -> None:
            host.node.step(event, host.now)
            assert host.node.deadline is not None

        taken.append(operations(work))
    assert taken[1] <= 1.05 * taken[0]


def test_the_epochs_of_many_leaders_are_one_request(monkeypatch: pytest.MonkeyPatch) -> None:
    host = Host()
    host.connect()
    host.create("t", 25)
    host.catch_up()
    host.settle()
    for limit, expected in ((grants.TOGETHER_MAX, [25]), (10, [10, 10, 5])):
        monkeypatch.setattr(grants, "TOGETHER_MAX", limit)
        host.asked.clear()
        for actor in list(host.processes):
            host.processes.pop(actor)
        host.list_actors(host.node.outbox.listing + 1)
        host.settle()
        assert len(host.processes) == 25
        asked = [len(request.partitions) for request in host.asked if isinstance(request, m.GrantEpochs)]
        assert asked == expected


def test_replicas_that_are_down_are_told_in_requests_of_limited_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grants, "TOGETHER_MAX", 2)
    told = down_reports.DownReports()
    for partition in range(5):
        told.queue_report(("t", partition), lost=False)
    sizes = []
    while (request := told.next_request(1, 1, lambda key: 3)) is not None:
        sizes.append([replica.partition for replica in request.replicas])
        told.on_response(7)
        assert len(told.finish_if_applied(7)) == len(sizes[-1])
    assert sizes == [[0, 1], [2, 3], [4]]


def test_one_list_is_asked_for_however_many_processes_are_overdue() -> None:
    host = Host(starts_max=20)
    host.connect()
    host.create("t", 20)
    host.catch_up()
    while host.to_controller:
        host.answer_grant()
    assert len(host.to_supervisor) == 20
    host.to_supervisor.clear()
    host.elapse(FORK_S)
    assert [type(effect) for effect in host.to_supervisor] == [m.ListActors]


def test_a_list_that_tells_nothing_new_costs_little(monkeypatch: pytest.MonkeyPatch) -> None:
    host = Host()
    host.connect()
    host.create("t", 20)
    host.settle()
    looked_at: list[object] = []
    monkeypatch.setattr(host.node.replicas.starts, "queue_start", looked_at.append)
    monkeypatch.setattr(host.node.companions, "on_leader_changed", lambda key, now: looked_at.append(key))
    host.list_actors(host.node.outbox.listing)
    assert not looked_at
