"""A leader without records to replicate: standing fetches, and followers that start late (L11, F8)."""

from __future__ import annotations

from logeion.actors.messages import FetchStands, LogFetched
from logeion.actors.partition.effects import ProposeIsr, SendLog, Tell
from logeion.actors.partition.progress import ABSENT_S
from tests.actors.partition.leader_world import LAG_S, append, follow, leader, mail, only, persist, proposal, wait


def test_standing_fetches_need_no_timer_and_get_the_next_record() -> None:
    machine = leader()
    for node in (2, 3):
        persist(machine, node, 0, may_stand=True)
    assert wait(machine, 3600.0) == [Tell(lane, FetchStands(epoch=7)) for lane in ("lane2", "lane3")]
    assert machine.deadline is None
    assert len(only(append(machine, 3600.0, mail("a")), SendLog)) == 2


def test_a_follower_of_the_first_release_gets_an_empty_answer() -> None:
    machine = leader()
    follow(machine, 2, 3)
    assert [type(effect.message) for effect in only(wait(machine, 31.0), Tell)] == [LogFetched] * 2


def test_a_follower_has_time_for_its_first_fetch_while_no_record_waits() -> None:
    machine = leader()
    machine.start(0.0)
    follow(machine, 2)
    assert machine.deadline == ABSENT_S and machine.tick(ABSENT_S - 1) == []
    assert proposal(wait(machine, ABSENT_S)).isr == [1, 2]


def test_a_record_waits_no_longer_for_a_first_fetch_than_for_any_other() -> None:
    machine = leader()
    machine.start(0.0)
    append(machine, 10.0, mail("a"))
    follow(machine, 2, now=10.0)
    assert not only(wait(machine, 10.0 + LAG_S - 0.1), ProposeIsr) and machine.high_watermark == 0
    assert proposal(wait(machine, 10.0 + LAG_S + 0.2)).isr == [1, 2]


def test_a_follower_whose_lane_has_closed_stays_until_a_record_waits_for_it() -> None:
    machine = leader()
    follow(machine, 2, 3)
    machine.on_lane_closed("lane3", 1.0)
    assert machine.tick(10.0) == []
    append(machine, 10.0, mail("a"))
    follow(machine, 2, now=10.0)
    assert proposal(wait(machine, 10.2)).isr == [1, 2]
