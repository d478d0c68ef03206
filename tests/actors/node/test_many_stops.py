"""Hundreds of actors end at once when another node dies. That takes time, and is no sign of a fault."""

from __future__ import annotations

from unittest import mock

from logeion.actors import messages as m
from logeion.actors.node.machine.adoption import KILLED_S, QUEUED_MAX, ActorTable
from logeion.actors.node.machine.local import RunningActor


def killed(count: int) -> tuple[ActorTable, mock.Mock]:
    owner = mock.Mock(listing=0)
    processes = ActorTable(owner, owner, owner.end, {})
    for number in range(count):
        process = RunningActor(name=f"replica/t-{number}", incarnation=1, state="running", pid=7)
        processes.on_start_requested(process, 0.0)
        processes.stop(process, 0.0, force=True)
    return processes, owner


def test_actors_that_wait_for_their_turn_to_end_are_not_late() -> None:
    processes, owner = killed(500)
    for number in range(500):
        processes.on_actor_exited(m.ActorExited(actor=f"replica/t-{number}", incarnation=1), number / 120)
        processes.on_timer(number / 120)
    assert (owner.on_actor_timeout.call_count, owner.request_actor_list.call_count, processes.has_many_stopping) == (
        0,
        0,
        False,
    )


def test_actors_that_never_end_are_late_at_last_and_share_one_list() -> None:
    processes, owner = killed(500)
    for turn in range(QUEUED_MAX + 2):
        processes.on_timer(turn * KILLED_S)
    assert (owner.on_actor_timeout.call_count, owner.request_actor_list.call_count) == (500, 1)
