"""When a node sends its clients away, and when it must keep them. Time is virtual."""

from __future__ import annotations

import pytest

from logeion.actors.node.cut_off import is_cut_off
from tests.sim.stage import Stage

pytestmark = pytest.mark.second_tier


def refusing(stage: Stage) -> list[int]:
    return [process.host for process in stage.gateways() if process.serves and process.gateway.cluster.cut_off_from]


@pytest.mark.parametrize(
    ("nodes", "voters", "unreachable", "expected"),
    [
        (3, 3, {1, 2}, True),
        (3, 3, {1}, False),
        (2, 1, {1}, True),
        (4, 3, {1, 2}, True),
        (4, 4, {1, 2}, False),
        (5, 5, {1, 2, 3}, True),
        (5, 3, {3, 4, 5}, False),
        (5, 3, {1, 2}, False),
    ],
)
def test_a_node_is_cut_off_without_most_voters_and_half_of_the_nodes(nodes, voters, unreachable, expected) -> None:
    assert is_cut_off(set(range(1, nodes + 1)), set(range(1, voters + 1)), unreachable) == expected


def test_only_the_cut_off_node_sends_clients_away_also_after_a_restart_of_its_node_actor() -> None:
    stage = Stage(gateways=1)
    node = stage.leader().host
    stage.isolate(node)
    stage.wait(lambda: refusing(stage) == [node], limit=6.0)
    stage.hosts[node].processes["node"].kill()
    stage.pause(8.0)
    assert refusing(stage) == [node]
    stage.network.heal()
    stage.wait(lambda: not refusing(stage), limit=3.0)
    stage.calm()


def test_the_last_node_serves_again_when_a_host_is_back_without_its_node() -> None:
    stage = Stage(gateways=1)
    stage.isolate(1)
    stage.down(2)
    stage.down(3)
    stage.wait(lambda: refusing(stage) == [1], limit=6.0)
    stage.network.heal()
    stage.cut(1, 3)
    stage.wait(lambda: not refusing(stage), limit=3.0)


@pytest.mark.parametrize("fault", ["killed voters", "one link", "a short split"])
def test_a_node_keeps_its_clients(fault: str) -> None:
    stage = Stage(gateways=1)
    if fault == "killed voters":
        stage.down(2)
        stage.down(3)
    elif fault == "one link":
        stage.cut(1, 2)
    else:
        stage.isolate(1)
        stage.engine.after(2.0, stage.network.heal)
    end = stage.engine.time + 8.0
    stage.wait(lambda: refusing(stage) or stage.engine.time > end)
    assert not refusing(stage)
