"""The earliest of many deadlines, and a round of pings."""

from __future__ import annotations

from logeion.actors.deadlines import SLACK, Deadlines
from logeion.actors.node.machine.events import AnyEffect, SendPing
from logeion.actors.node.machine.pings import ROUND_S, Pings
from tests.harness.operations import operations


def test_only_the_present_deadline_counts() -> None:
    known: dict[str, float | None] = {}
    deadlines: Deadlines[str] = Deadlines(known.get)

    def put(who: str, deadline: float | None) -> None:
        known[who] = deadline
        deadlines.schedule(who)

    assert deadlines.earliest is None and deadlines.pop_due(9.0) == []
    put("a", 3.0)
    put("b", 2.0)
    put("c", 1.0)
    assert deadlines.earliest == 1.0
    put("c", None)
    put("b", 4.0)
    assert deadlines.earliest == 3.0
    put("a", 3.0)
    assert deadlines.pop_due(2.9) == []
    assert deadlines.pop_due(4.0) == ["a", "b"]
    assert deadlines.earliest is None


def test_a_deadline_that_is_put_off_is_due_once() -> None:
    known = {"a": 1.0}
    deadlines: Deadlines[str] = Deadlines(known.get)
    deadlines.schedule("a")
    known["a"] = 2.0
    deadlines.schedule("a")
    known["a"] = 1.0
    deadlines.schedule("a")
    assert deadlines.pop_due(5.0) == ["a"]


def test_an_item_that_is_forgotten_leaves_nothing_behind() -> None:
    deadlines: Deadlines[str] = Deadlines({"a": 500}.get)
    deadlines.schedule("a")
    assert len(deadlines) == 1 and deadlines.forget("a") and not deadlines.forget("a")
    assert not deadlines and deadlines.earliest is None and deadlines.pop_due(1_000) == []


def test_notes_that_are_dropped_behind_an_earlier_deadline_take_bounded_memory() -> None:
    deadlines: Deadlines[str] = Deadlines({"stays": 100, "busy": 300_000}.get)
    deadlines.schedule("stays")
    for _ in range(5 * SLACK):
        deadlines.schedule("busy")
        deadlines.forget("busy")
    assert len(deadlines._heap) < 2 * SLACK
    assert deadlines.pop_due(300_000) == ["stays"]


def test_a_round_of_pings_asks_its_owner_once_for_whom() -> None:
    sent: list[AnyEffect] = []
    asked: list[float] = []
    actors = {f"worker/{number}": number for number in range(20)}

    def routine() -> list[str]:
        asked.append(now)
        return list(actors)

    now = 0.0
    pings = Pings(routine, actors.get, sent.append)
    pings.start_periodic_pings(now)
    while len(sent) < 25:
        now = min(pings.deadlines)
        pings.on_timer(now)
        for effect in sent[-1:]:
            assert isinstance(effect, SendPing)
            pings.on_pong(effect.actor, effect.incarnation)
    assert [effect.actor for effect in sent if isinstance(effect, SendPing)][:20] == list(actors)
    assert len(asked) == 2 and asked[1] - asked[0] >= 0.9 * ROUND_S


def test_who_is_in_no_round_is_pinged_when_it_is_suspected() -> None:
    sent: list[AnyEffect] = []
    pings = Pings(list, {"partition/t-0": 7}.get, sent.append)
    pings.ping_suspect("partition/t-0", 6, 0.0)
    pings.ping_suspect("partition/t-1", 7, 0.0)
    assert not sent
    pings.ping_suspect("partition/t-0", 7, 0.0)
    assert sent == [SendPing(actor="partition/t-0", incarnation=7)]


def test_the_next_deadline_costs_the_same_with_many_suspects() -> None:
    taken = []
    for many in (2, 200):
        pings = Pings(list, dict.fromkeys(map(str, range(many)), 1).get, lambda effect: None)
        for actor in range(many):
            pings.ping_suspect(str(actor), 1, 0.0)
        taken.append(operations(lambda pings=pings: min(pings.deadlines)))  # type: ignore[misc]
    assert taken[0] == taken[1]
