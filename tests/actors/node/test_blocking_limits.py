"""When a limit that blocks clients is named, from an actor's report to Node's warning."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.node.monitor.watches.blocking_limits import BlockingLimits
from logeion.actors.runtime.cluster.limit_reports import LimitReports
from logeion.actors.settings.memory import MIB, MemoryBudget


class World:
    """An actor's reports and their Node, on a clock that goes by whole seconds."""

    def __init__(self) -> None:
        self.now = self.told = 0
        self.loop = Mock(time=lambda: self.now)
        self.limits, self.reports = BlockingLimits(1), LimitReports(self.loop, self._tell)

    def _tell(self, message: m.Message) -> None:
        assert isinstance(message, m.LimitReached)
        self.told += 1
        self.limits.on_limit_reached(message, self.now)

    def warnings_after(self, seconds: int) -> list[str]:
        for _ in range(seconds):
            self.now += 1
            timers, self.loop.call_later = self.loop.call_later.call_args_list, Mock()
            for timer in timers:
                timer.args[1]()
        return self.limits.warnings(self.now)


def test_refusals_are_named_once_they_have_gone_on_for_ten_seconds() -> None:
    world = World()
    for _ in range(100):
        world.reports.report_refusal("a.max", "full")
    assert (world.warnings_after(10), world.told) == ([], 1)
    world.reports.report_refusal("a.max", "full")
    world.reports.report_refusal("b.max", "full")
    assert world.warnings_after(39) == ["a.max has blocked clients of node 1 for 10 s: full"]
    assert world.warnings_after(1) == []
    world.reports.report_refusal("a.max", "full")
    assert world.warnings_after(0) == []


def test_a_long_wait_is_named_but_many_short_ones_are_not() -> None:
    world = World()
    for _ in range(3):
        world.reports.end_wait("ada")
        world.reports.begin_wait("ada", "a.max", "full")
        assert world.warnings_after(9) == []
    world.reports.begin_wait("ada", "a.max", "full")
    assert world.warnings_after(1) == ["a.max has blocked clients of node 1 for 10 s: full"]
    world.reports.end_wait("ada")
    assert world.warnings_after(40) == []
    assert not world.loop.call_later.called, "an idle actor has no timer"


@pytest.mark.parametrize(("mib", "groups"), [(128, 1_000), (1_024, 4_096), (2_560, 10_000), (65_536, 10_000)])
def test_the_default_limit_on_groups_follows_the_memory(mib: int, groups: int) -> None:
    assert MemoryBudget(mib * MIB).max_groups == groups
