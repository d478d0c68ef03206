"""How long a node may be silent: as long as its heartbeats have shown that it needs."""

from __future__ import annotations

from logeion.actors.controller.sessions import LONGEST_S, Sessions


def beats(sessions: Sessions, node: int, now: float, pause: float, count: int) -> float:
    for _ in range(count):
        now += pause
        sessions.on_heartbeat(node, now)
    return now


def test_a_node_whose_heartbeats_come_late_gets_more_time_and_less_again() -> None:
    sessions = Sessions(1.0)
    sessions.begin([1], 0.0)
    now = beats(sessions, 1, 0.0, 0.1, 20)
    assert not sessions.is_alive(1, now + 1.0)
    now = beats(sessions, 1, now, 0.8, 2)  # the machine is overloaded
    assert sessions.is_alive(1, now + 2.3) and not sessions.is_alive(1, now + 2.5)
    now = beats(sessions, 1, now, 0.1, 60)
    assert not sessions.is_alive(1, now + 1.0)


def test_a_node_that_registers_anew_gets_no_credit_for_having_been_away() -> None:
    sessions = Sessions(1.0)
    sessions.begin([1], 0.0)
    sessions.on_heartbeat(1, 0.1)
    sessions.on_node_registered(1, 60.0)
    assert not sessions.is_alive(1, 61.0)
    sessions.on_heartbeat(1, 120.0)  # it was suspended for a minute, and nobody has noticed
    assert not sessions.is_alive(1, 120.0 + LONGEST_S)


def test_one_outage_only_doubles_a_session_and_many_reach_the_limit() -> None:
    sessions = Sessions(1.0)
    sessions.begin([1], 0.0)
    now = beats(sessions, 1, 0.0, 30.0, 1)
    assert sessions.is_alive(1, now + 1.9) and not sessions.is_alive(1, now + 2.1)
    now = beats(sessions, 1, now, 30.0, 5)
    assert sessions.is_alive(1, now + LONGEST_S - 0.1) and not sessions.is_alive(1, now + LONGEST_S)
