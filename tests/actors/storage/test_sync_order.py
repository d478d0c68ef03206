"""Which logs are synced next, without a thread or a disk."""

from __future__ import annotations

from logeion.actors.storage.sync_order import SyncOrder, Turn


def rest(turn: Turn[str] | None) -> list[str]:
    assert turn is not None
    return list(turn.left)


def test_all_that_wait_are_taken_together_and_who_comes_meanwhile_waits_for_the_next_turn() -> None:
    turns: SyncOrder[str] = SyncOrder(4, 0.25, str)
    assert turns.idle and turns.start_next_turn(0.0) is None
    turns.waiting += ["a", "b"]
    first = turns.start_next_turn(0.0)
    assert rest(first) == ["a", "b"] and not turns.idle
    assert first is not None and [first.pop_next_log(), first.pop_next_log(), first.pop_next_log()] == ["a", "b", None]
    assert turns.deadline is None
    turns.waiting.append("c")
    assert turns.start_next_turn(0.2) is None and turns.deadline == 0.25
    turns.under_way.remove(first)
    assert rest(turns.start_next_turn(0.2)) == ["c"]


def test_another_thread_takes_over_what_a_late_turn_has_not_begun() -> None:
    turns: SyncOrder[str] = SyncOrder(4, 0.25, str)
    turns.waiting += ["hangs", "b", "c"]
    late = turns.start_next_turn(1.0)
    assert late is not None and late.pop_next_log() == "hangs"
    turns.waiting.append("d")
    assert turns.deadline == 1.25 and turns.start_next_turn(1.24) is None
    assert rest(turns.start_next_turn(1.25)) == ["b", "c", "d"]
    assert late.pop_next_log() is None


def test_no_more_turns_than_threads() -> None:
    turns: SyncOrder[str] = SyncOrder(2, 0.25, str)
    for number in range(2):
        turns.waiting.append("hangs")
        turn = turns.start_next_turn(float(number))
        assert turn is not None and turn.pop_next_log() == "hangs"
    turns.waiting.append("c")
    assert turns.deadline is None and turns.start_next_turn(9.0) is None
    turns.under_way.pop(0)
    assert rest(turns.start_next_turn(9.0)) == ["c"]


def test_a_log_does_not_queue_behind_all_partitions_of_another_topic() -> None:
    turns: SyncOrder[str] = SyncOrder(4, 0.25, lambda log: log[0], most=3)
    turns.waiting += ["a1", "a2", "a3", "a4", "b1"]
    first = turns.start_next_turn(0.0)
    assert list(first.left) == ["a1", "b1", "a2"]
    assert (first.pop_next_log(), first.pop_next_log()) == ("a1", "b1")
    turns.waiting.append("c1")
    assert list(turns.start_next_turn(0.25).left) == ["a2", "c1", "a3", "a4"]
