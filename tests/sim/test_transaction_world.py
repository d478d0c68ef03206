"""Transactions on the simulated cluster; ``make sim`` runs many more seeds."""

from __future__ import annotations

import pytest

from tests.sim.cluster_world import SEEDS_TIMEOUT_S, run_until_reached, tell
from tests.sim.stage import Stage
from tests.sim.transaction_world import TransactionWorld

# Each shape, with and without the offsets of groups.
SEEDS = 40
FAULTS = {"actor_dies", "worker_dies", "host_dies", "host_is_replaced", "marker_is_late"}
REACHED = {"aborted", "refused", "fenced", "returned", "late request"}


@pytest.mark.second_tier
@pytest.mark.timeout(SEEDS_TIMEOUT_S)
@pytest.mark.parametrize(
    ("seeds", "events"),
    [(12, set()), pytest.param(SEEDS, REACHED | FAULTS, marks=pytest.mark.release)],
    ids=["few", "all events"],
)
def test_no_seed_breaks_a_rule_of_transactions(seeds: int, events: set[str]) -> None:
    report = run_until_reached(TransactionWorld, seeds, events)
    assert report.failed == []
    # Seeds in which nothing happens prove nothing.
    assert report.gateways["committed"] > seeds
    assert events - {*report.gateways, *report.faults} == set()


@pytest.mark.parametrize("seed", [0, 1, 2, 3, 20])
def test_one_seed_keeps_the_rules_and_is_one_history(seed: int) -> None:
    first, second = TransactionWorld(seed), TransactionWorld(seed)
    tell(first)
    tell(second)
    assert first.digest() == second.digest()


def test_leader_and_follower_keep_their_markers_while_a_replica_is_out_of_sync() -> None:
    stage = Stage()
    away, staying = stage.followers()
    logs = [stage.leader().log, stage.follower(staying).log]
    stage.down(away)
    stage.wait(lambda: all(log is not None and log.replica_is_behind for log in logs))
    stage.calm()
    stage.wait(lambda: not any(log is None or log.replica_is_behind for log in logs))
