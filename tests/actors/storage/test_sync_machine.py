"""Every state that a log's sync machine can reach, with every event that its shell may bring there."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from itertools import product
from typing import NamedTuple

from logeion.actors.storage.sync_machine import Answer, Demand, Leaving, Life, Owner, Phase, Renewal, SyncMachine

SYNC_STARTS = ("begin_journal_entry", "begin_segment_sync", "begin_renewal")


class State(NamedTuple):
    phase: Phase = Phase.IDLE
    demand: Demand = Demand.NONE
    renewal: Renewal = Renewal.NONE
    leaving: Leaving = Leaving.NO
    owner: Owner = Owner.LOOP
    life: Life = Life.SERVING

    def make_machine(self) -> SyncMachine:
        machine = SyncMachine()
        for name, value in self._asdict().items():
            setattr(machine, name, value)
        return machine


def list_events(machine: SyncMachine) -> Iterator[str]:
    """Each event's name, with the names of its boolean arguments."""
    yield from ("request_renewal", "on_journal_ended")
    if machine.is_suspended():
        yield "resume"
        return
    yield from (
        "request_sync fits",
        "request_background_sync",
        "suspend",
        "begin_draining",
        "on_journal_left has_spent_links",
    )
    if machine.phase_to_queue() is not Phase.IDLE:
        yield "begin_journal_entry fits" if machine.phase is Phase.ENTRY_QUEUED else "begin_segment_sync"
    if machine.is_syncing():
        yield from ("on_synced fits has_spent_links has_closed_segments", "on_sync_failed")
    if machine.phase is Phase.ENTRY_RUNS and machine.life is Life.SERVING:
        yield "on_entry_write_failed"
    if machine.renewal is Renewal.QUEUED:
        yield "begin_renewal in_journal is_clean"
    if machine.is_renewing():
        yield from ("on_renewed", "on_renewal_failed")


@cache
def explore() -> list[tuple[State, str, object, State]]:
    """All transitions: the state before, the event, its result, and the state after."""
    found, seen, unexplored = [], {State()}, [State()]
    for before in unexplored:
        for event, *names in map(str.split, list_events(before.make_machine())):
            for values in product((False, True), repeat=len(names)):
                machine, now = before.make_machine(), [0.0] if event in SYNC_STARTS else []
                result = getattr(machine, event)(*now, **dict(zip(names, values, strict=True)))
                after = State(*(getattr(machine, name) for name in State._fields))
                found.append((before, event, result, after))
                if after not in seen:
                    seen.add(after)
                    unexplored.append(after)
    return found


def find_states() -> set[State]:
    return {after for *_, after in explore()}


def test_each_named_state_is_reached() -> None:
    assert {part for state in find_states() for part in state} == {*Phase, *Demand, *Renewal, *Leaving, *Owner, *Life}


def test_a_segment_never_has_two_syncs_at_a_time() -> None:
    phases = {state.phase for state in find_states() if state.make_machine().is_renewing()}
    assert phases == set(Phase) - {Phase.URGENT_RUNS, Phase.BACKGROUND_RUNS}
    # The machine may forget a sync that runs, so the syncs are counted from its events.
    following: dict[State, list[tuple[str, object, State]]] = {}
    for before, *transition in explore():
        following.setdefault(before, []).append(tuple(transition))
    unexplored = [(State(), 0)]
    seen = set(unexplored)
    for before, running in unexplored:
        for event, result, after in following[before]:
            begins = event == "begin_segment_sync" or (event == "begin_renewal" and bool(result))
            ends = event in ("on_renewed", "on_renewal_failed") or (
                event in ("on_synced", "on_sync_failed") and before.phase is not Phase.ENTRY_RUNS
            )
            reached = after, running + begins - ends
            assert reached[1] in (0, 1), f"{event} in {before}"
            if reached not in seen:
                seen.add(reached)
                unexplored.append(reached)


def test_only_a_successful_sync_that_the_actor_has_asked_for_is_reported() -> None:
    for before, event, result, _ in explore():
        if result is Answer.SYNCED:
            assert event == "on_synced" and before.demand is not Demand.NONE and before.life is Life.SERVING
        if event in ("on_sync_failed", "on_renewal_failed") and before.life is Life.SERVING:
            assert result is Answer.FAILED


def test_a_request_ends_only_by_a_failure_or_by_a_sync_that_began_after_it() -> None:
    for before, event, result, after in explore():
        if after.life is Life.DRAINING or result is Answer.FAILED:
            continue
        if event == "request_sync":
            assert after.demand is (Demand.NEXT if before.make_machine().is_syncing() else Demand.COVERED)
        if after.demand is not Demand.NONE:
            assert after.phase not in (Phase.IDLE, Phase.BACKGROUND_QUEUED)
        elif before.demand is not Demand.NONE:
            assert (before.demand, result) == (Demand.COVERED, Answer.SYNCED)


def test_a_postponed_renewal_has_a_sync_to_wait_for() -> None:
    assert Phase.IDLE not in {state.phase for state in find_states() if state.renewal is Renewal.POSTPONED}


def test_a_drain_begins_no_sync_and_is_answered_when_the_last_one_ends() -> None:
    for before, event, result, after in explore():
        if before.life is Life.DRAINING:
            ran, runs = (each.is_syncing() or each.is_renewing() for each in map(State.make_machine, (before, after)))
            assert event not in SYNC_STARTS and (result is Answer.DRAINED) == (ran and not runs)
