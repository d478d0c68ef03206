"""When a mirror compares idle groups."""

from __future__ import annotations

import pytest

from logeion.actors.mirror.idle_groups import PORTION, IdleGroups

TOPICS = {"t": 1}


def after_a_pass(groups: int, *, differing: int = 0, portion_s: float = 1.0) -> IdleGroups:
    idle, names, now = IdleGroups(), [str(number) for number in range(groups)], 0.0
    assert idle.is_pass_due(TOPICS, now)
    idle.begin_pass(names, TOPICS, now)
    taken: list[str] = []
    while idle.is_passing:
        assert not idle.is_pass_due(TOPICS, 1e9)
        taken += idle.take_next(now)
        now += portion_s
    assert taken == names
    for name in names[differing:]:
        idle.mark_copied(name)
    return idle


def test_each_round_compares_a_few_idle_groups() -> None:
    assert after_a_pass(PORTION).is_pass_due(TOPICS, 0.0)


@pytest.mark.parametrize(
    ("differing", "topics", "portion_s", "due_s"),
    [(0, TOPICS, 1, 202), (0, TOPICS, 100, 3800), (PORTION + 1, TOPICS, 1, 10), (0, {"t": 2}, 1, 10)],
)
def test_the_next_pass_comes_sooner_if_groups_may_differ(
    differing: int, topics: dict[str, int], portion_s: float, due_s: float
) -> None:
    idle = after_a_pass(3 * PORTION, differing=differing, portion_s=portion_s)
    assert not idle.is_pass_due(topics, due_s - 0.1) and idle.is_pass_due(topics, due_s)


def test_a_group_that_differs_stays_in_the_rounds_until_it_is_copied_or_no_longer_idle() -> None:
    idle = after_a_pass(3 * PORTION, differing=3)
    idle.mark_copied("0")
    assert idle.list_some_behind() == ["1", "2"]
    idle.begin_pass(["2", "3"], TOPICS, 1000.0)
    assert idle.list_some_behind() == ["2"]
