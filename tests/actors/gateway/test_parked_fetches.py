"""The deadlines of parked fetches. ``test_sources`` shows how records wake a fetch."""

from __future__ import annotations

from logeion.actors.gateway.records.parked_fetches import SLACK, ParkedFetches


def test_deadlines_come_in_order_and_only_when_they_are_due() -> None:
    parked_fetches: ParkedFetches[str] = ParkedFetches()
    parked_fetches.park("late", 900)
    parked_fetches.park("soon", 300)
    parked_fetches.park("middle", 600)
    assert parked_fetches.next_deadline == 300
    assert parked_fetches.due(299) == []
    assert parked_fetches.due(600) == ["soon", "middle"]
    assert parked_fetches.next_deadline == 900 and len(parked_fetches) == 1


def test_a_call_whose_client_is_gone_leaves_nothing_behind() -> None:
    parked_fetches: ParkedFetches[str] = ParkedFetches()
    parked_fetches.park("a", 500)
    assert parked_fetches.leave("a")
    assert not parked_fetches.leave("a")
    assert not parked_fetches and parked_fetches.next_deadline is None and parked_fetches.due(1_000) == []


def test_a_call_that_parks_again_is_due_once_and_no_deadline_stays_behind() -> None:
    parked_fetches: ParkedFetches[str] = ParkedFetches()
    parked_fetches.park("a", 500)
    parked_fetches.leave("a")
    parked_fetches.park("a", 700)
    assert parked_fetches.next_deadline == 700 and len(parked_fetches) == 1
    assert parked_fetches.due(800) == ["a"]
    assert parked_fetches.next_deadline is None


def test_calls_that_leave_behind_an_earlier_deadline_take_bounded_memory() -> None:
    parked_fetches: ParkedFetches[str] = ParkedFetches()
    parked_fetches.park("stays", 100)
    for _ in range(5 * SLACK):
        parked_fetches.park("busy", 300_000)
        parked_fetches.leave("busy")
    assert len(parked_fetches._heap) < 2 * SLACK
    assert parked_fetches.due(300_000) == ["stays"]
