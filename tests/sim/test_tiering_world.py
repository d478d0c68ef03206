"""Tiered storage on the simulated cluster; ``make sim`` runs many more seeds."""

from __future__ import annotations

import pytest

from logeion.actors.runtime.cluster.confirmation import Confirmation
from tests.sim import test_scenarios_tiering as scenarios
from tests.sim.cluster_world import SEEDS_TIMEOUT_S, run_until_reached, tell
from tests.sim.tiering_world import TieringWorld
from tests.sim.world.bucket import WRITE_FAULTS
from tests.sim.world.cluster_judge import Replica
from tests.sim.world.engine import Violated

SEEDS = 24
FAULTS = {
    *WRITE_FAULTS,
    "stop_store",
    "fill_store",
    "crash at a request",
    "kill_tiering",
    "replace_replica",
    "leave_behind",
}
REACHED = {
    *("page recorded", "object deleted", "retention by time", "retention by size", "start at the remote end"),
    *("remote read", "remote search", "aborted batch dropped", "KAFKA_STORAGE_ERROR"),
    *("read at a follower", "sent back", "throttled store", "read from a full store", "room made in a full store"),
}


@pytest.mark.second_tier
@pytest.mark.timeout(SEEDS_TIMEOUT_S)
@pytest.mark.parametrize(
    ("seeds", "events"),
    [(12, set()), pytest.param(SEEDS, REACHED | FAULTS, marks=pytest.mark.release)],
    ids=["few", "all events"],
)
def test_no_seed_breaks_a_rule_of_tiered_storage(seeds: int, events: set[str]) -> None:
    report = run_until_reached(TieringWorld, seeds, events)
    assert report.failed == []
    # Seeds in which nothing happens prove nothing.
    assert report.gateways["chunk recorded"] > 5 * seeds
    assert events - {*report.gateways, *report.faults} == set()


def test_one_seed_keeps_the_rules_and_is_one_history() -> None:
    first, second = TieringWorld(2), TieringWorld(2)
    tell(first)
    tell(second)
    assert first.digest() == second.digest()


@pytest.mark.parametrize(("saved", "lowest"), [(5, 5), (12, 9), (None, 9)])
def test_the_judge_lets_a_watermark_fall_at_a_start_only_to_what_a_busy_log_has_saved(saved, lowest) -> None:
    judge, replica = TieringWorld(2).judge, Replica(None, None)
    replica.saved_watermark, replica.high_watermark = saved, 9
    judge.replica = lambda host, truth: replica
    judge.reopened(1, None)
    assert replica.high_watermark == lowest


def test_the_judge_sees_a_cut_off_follower_that_keeps_its_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    """Random worlds are too short for this bug, so it is not in ``planted``."""
    monkeypatch.setattr(Confirmation, "unanswered_s", 0.0)
    # A broken connection to the leader would send the reader back, too.
    monkeypatch.setattr("tests.sim.world.network.USER_TIMEOUT_S", 60.0)
    with pytest.raises(Violated, match="S5: follower 2 has left the ISR"):
        scenarios.test_a_follower_sends_its_reader_back_for_remote_records_and_when_it_is_cut_off()
