"""Queues on the simulated cluster; ``make sim`` runs many more seeds."""

from __future__ import annotations

import pytest

from tests.sim.cluster_world import SEEDS_TIMEOUT_S, run_until_reached, tell
from tests.sim.queue_world import QueueWorld

SEEDS = 36
FAULTS = {"actor_dies", "worker_dies", "host_dies", "host_is_replaced", "lane_breaks", "queue_is_deposed"}
REACHED = {
    *("API 78 v1", "API 78 v2", "API 79 v1", "API 79 v2", "session closed", "answer lost", "worker dies"),
    *("renewed", "released", "released with a delay", "overtaken", "acknowledgement refused"),
    *("delivered again", "delivered in another epoch", "returned unsent", "state log trimmed"),
    *("delivered after a Queue has crashed alone", "postponed", "last attempt postponed"),
    *("letter: rejected", "letter: exceeded", "letter: early", "dead without a topic for letters"),
    "letter in a topic that the broker has created",
    *("skipped: aborted", "skipped: marker", "skipped: compacted", "skipped: deleted", "retention"),
}


@pytest.mark.second_tier
@pytest.mark.timeout(SEEDS_TIMEOUT_S)
@pytest.mark.parametrize(
    ("seeds", "events"),
    [(12, set()), pytest.param(SEEDS, REACHED | FAULTS, marks=pytest.mark.release)],
    ids=["few", "all events"],
)
def test_no_seed_breaks_a_rule_of_queues(seeds: int, events: set[str]) -> None:
    report = run_until_reached(QueueWorld, seeds, events)
    assert report.failed == []
    # Seeds in which nothing happens prove nothing.
    assert report.gateways["finished"] > 5 * seeds
    assert events - {*report.gateways, *report.faults} == set()


@pytest.mark.parametrize("seed", [1, pytest.param(3, marks=pytest.mark.second_tier)])
def test_one_seed_keeps_the_rules_and_is_one_history(seed: int) -> None:
    first, second = QueueWorld(seed), QueueWorld(seed)
    tell(first)
    tell(second)
    assert first.digest() == second.digest()
