"""The simulators notice a machine whose offsets or epochs are out of order."""

from __future__ import annotations

import pytest

from logeion.actors.coordinator.classic import ClassicGroup
from logeion.actors.coordinator.consumer import ConsumerGroup
from tests.sim import group_world
from tests.sim.stage import Stage
from tests.sim.world.engine import Violated

TOO_HIGH = 10**9


def test_each_offset_and_epoch_of_a_replica_is_checked_after_a_step() -> None:
    stage = Stage()
    leader, follower = stage.leader(), stage.follower(stage.followers()[0])
    progress = leader.machine.progress
    for process, state, fields in (
        (leader, leader.machine, ("epoch", "synced_end")),
        (leader, leader.machine.offsets, ("epoch_start", "log_start", "local_start", "high_watermark")),
        (leader, progress.isr, ("_heard_epoch",)),
        (leader, progress.followers[follower.host], ("offset", "end", "acknowledged", "mark_end", "left_at")),
        (follower, follower.machine, ("log_start", "high_watermark", "synced_end")),
    ):
        for field in fields:
            process.stepped()
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(state, field, TOO_HIGH)
                with pytest.raises(Violated, match=f"invariant of .*'{field}': {TOO_HIGH}"):
                    process.stepped()


@pytest.mark.parametrize(
    ("protocol", "group", "method", "field"),
    [
        ("classic", ClassicGroup, "_renew_session", "behind"),
        ("consumer", ConsumerGroup, "advance_member_epoch", "epoch"),
    ],
)
def test_a_member_that_is_ahead_of_its_group_is_noticed(
    protocol: str, group: type, method: str, field: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group, method, lambda self, member, *_: setattr(member, field, TOO_HIGH))
    with pytest.raises(Violated, match=f"invariant of .*'{field}': {TOO_HIGH}"):
        group_world.run_seed(0, protocol=protocol)
