"""The judge of groups lets generations begin anew only after an empty group has expired."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from logeion.actors.coordinator.records import ClassicValue, GroupKey, GroupRecord
from tests.sim.world.engine import Violated
from tests.sim.world.group_judge import GroupJudge


def generation(number, members):
    return GroupRecord(GroupKey("g"), Mock(ClassicValue, generation=number, members=members))


@pytest.mark.parametrize("flaw", [None, "members", "commits", "no tombstone"])
def test_generations_begin_anew_only_after_the_tombstone_of_a_group_without_members_and_commits(flaw):
    judge = GroupJudge(Mock())
    judge._apply(generation(2, ["a"] if flaw == "members" else []))
    if flaw == "commits":
        judge.group("g").commits["t", 0] = {"label": 1}
    if flaw != "no tombstone":
        judge._apply(GroupRecord(GroupKey("g"), None))
    with pytest.raises(Violated, match="from generation 2 to 1") if flaw else nullcontext():
        judge._apply(generation(1, ["b"]))
