"""Proof that the simulator's judges can see: each planted bug breaks a rule in its scenario."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from inspect import getmembers, isfunction
from unittest import mock

import pytest

from tests.sim import planted
from tests.sim.cluster_world import Crashed
from tests.sim.planted import PLANTS, complaint
from tests.sim.plants import cluster, groups, hangs, mirrors, queues, tiering, transactions, voters
from tests.sim.stage import Stage
from tests.sim.world.engine import Stuck, Violated
from tests.sim.world.gateway_history import Heard
from tests.sim.world.gateway_judge import GatewayJudge
from tests.sim.world.world import World

pytestmark = pytest.mark.second_tier


@cache
def run_clean(scenario: Callable[[], None]) -> None:
    """Run the scenario without a bug. No process may crash, though only ``Stage.calm`` looks for crashes itself."""
    with mock.patch.object(World, "crashed", autospec=True, side_effect=World.crashed) as crashed:
        scenario()
    crashed.assert_not_called()


@pytest.mark.parametrize("name", PLANTS)
def test_a_planted_bug_breaks_its_rule_in_a_scenario_that_is_clean_without_it(name: str) -> None:
    plant, scenario = PLANTS[name]
    run_clean(scenario)
    assert re.search(plant.rule, complaint(plant, scenario))


def test_every_patch_has_a_scenario() -> None:
    for module in (cluster, groups, hangs, mirrors, queues, tiering, transactions, voters):
        own = {name for name, patch in getmembers(module, isfunction) if patch.__module__ == module.__name__}
        assert {name for name in own if not name.startswith("_")} <= PLANTS.keys()


def test_the_checker_of_real_histories_judges_what_gateways_tell(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gateways that do not look are found though the world's own judge of that is silent."""
    monkeypatch.setattr(GatewayJudge, "visible", lambda *_: None)
    assert "the checker finds early-end" in complaint(*PLANTS["not_looked"])


def test_random_worlds_call_their_final_judges() -> None:
    with mock.patch.object(Heard, "judge", side_effect=Violated("judged")), pytest.raises(Violated, match="judged"):
        planted.GATEWAYS(0)
    last_judgement = mock.patch.object(planted.TransactionWorld, "last_judgement", side_effect=Violated("judged"))
    with last_judgement, pytest.raises(Violated, match="judged"):
        planted.TRANSACTIONS(0)


def test_a_world_that_does_not_come_to_rest_is_no_complaint() -> None:
    assert complaint(PLANTS["ack_early"][0], mock.Mock(side_effect=Stuck("not settled"))) == ""


def test_an_exception_in_the_product_is_a_failure_of_its_own_though_a_judge_objects_later() -> None:
    def story() -> None:
        Stage().leader().run(lambda: 1 / 0)
        raise Violated("too late")

    with pytest.raises(Crashed, match="ZeroDivisionError"):
        complaint(PLANTS["ack_early"][0], story)


def test_a_search_of_random_worlds_tells_a_catch_from_a_miss_and_from_a_crash() -> None:
    assert planted.search("ack_early", range(20))[0]
    with mock.patch.object(planted.ClusterWorld, "live", side_effect=ZeroDivisionError):
        caught, line = planted.search("ack_early", range(3))
    assert not caught and "3 crashed" in line
