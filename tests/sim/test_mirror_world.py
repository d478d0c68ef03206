"""Mirrors on the simulated cluster; ``make sim`` runs many more seeds."""

from __future__ import annotations

import pytest

from tests.sim.cluster_world import SEEDS_TIMEOUT_S, run_until_reached, tell
from tests.sim.mirror_world import MirrorWorld

FAULTS = {
    *("truncation", "recreation", "deletion", "expiry", "restart_source", "elect_at_source", "trim_source"),
    *("retention", "kill_mirror", "stall_mirror", "pause_mirror", "actor_dies", "host_is_replaced"),
}
REACHED = {
    *("marker copied", "padded", "trimmed", "trimmed inside a batch", "offset followed", "offset capped"),
    *("stopped: truncated", "stopped: records deleted", "write refused"),
    *("promotion refused", "promoted in order", "promoted by force", "aborted by the promotion"),
    *("producer outlives the failover", "first copy begun again", "aborted in a gap", "start followed"),
    *("abort listed", "read", "read after compaction here"),
}


@pytest.mark.second_tier
@pytest.mark.timeout(SEEDS_TIMEOUT_S)
@pytest.mark.parametrize("seeds", [25, pytest.param(70, marks=pytest.mark.release)])
def test_no_seed_breaks_a_rule_of_mirrors(seeds: int) -> None:
    report = run_until_reached(MirrorWorld, seeds, REACHED | FAULTS)
    assert report.failed == []
    # Seeds in which nothing happens prove nothing.
    assert report.gateways["copied"] > 5 * seeds
    assert REACHED - set(report.gateways) == set()
    assert FAULTS - set(report.faults) == set()


@pytest.mark.parametrize("seed", [1, pytest.param(0, marks=pytest.mark.second_tier)])
def test_one_seed_keeps_the_rules_and_is_one_history(seed: int) -> None:
    first, second = MirrorWorld(seed), MirrorWorld(seed)
    tell(first)
    tell(second)
    assert first.digest() == second.digest()
