"""How soon a killed node is fenced, and what becomes of a living node that only looks killed. Time is virtual."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.controller.actor import STARTING_S
from logeion.actors.controller.probe import GONE_S
from tests.sim.stage import Stage
from tests.sim.test_scenarios_hosts import quorum_leader

ROLES = ["leader", "follower", "observer"]


def stage_with(role: str) -> tuple[Stage, int]:
    """A cluster, and a node that has this role in the quorum."""
    stage = Stage(nodes=4 if role == "observer" else 3)
    stage.pause(STARTING_S)
    leader = quorum_leader(stage).host
    return stage, {"leader": leader, "follower": leader % 3 + 1, "observer": 4}[role]


def seconds_until_fenced(stage: Stage, node: int) -> float:
    began = stage.engine.time
    stage.wait(lambda: stage.judge.image.fenced)
    assert set(stage.judge.image.fenced) == {node}
    return stage.engine.time - began


@pytest.mark.second_tier
@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("first", ["controller", "node"])
def test_a_killed_node_is_fenced_at_once_whichever_process_exits_first(role: str, first: str) -> None:
    stage, node = stage_with(role)
    # The Supervisor is dead already, and restarts nothing.
    stage.hosts[node].processes.pop(first).die(-9)
    stage.pause(0.03)
    stage.down(node)
    assert seconds_until_fenced(stage, node) < 0.15
    stage.calm()


@pytest.mark.second_tier
@pytest.mark.parametrize("role", ROLES)
def test_a_restart_of_the_node_actor_fences_nobody_even_if_a_lane_closes_meanwhile(role: str) -> None:
    stage, node = stage_with(role)
    host, committed = stage.hosts[node], stage.judge.committed
    host.processes.pop("node").die(-9)
    controller = host.processes["controller"]
    if role != "observer":
        controller.run(controller.shell.peers.close_when_drained, controller.shell.peers.active_keys[0], "for the test")
    stage.pause(GONE_S / 2)
    host._after_fork("node", host.tree)
    stage.pause(2.0)
    assert not any(getattr(record, "fenced", False) for at, record in stage.judge.history.items() if at >= committed)


@pytest.mark.parametrize(("role", "least_s"), [("leader", 0.4), ("follower", GONE_S), ("observer", GONE_S)])
def test_a_firewall_that_resets_connections_causes_no_early_verdict(role: str, least_s: float) -> None:
    stage, node = stage_with(role)
    stage.network.reject(node, list(stage.hosts), reset=True)
    assert seconds_until_fenced(stage, node) >= least_s
    stage.calm()


def test_a_living_leader_that_is_taken_for_killed_confirms_no_read_within_its_lease() -> None:
    stage, node = stage_with("leader")
    old = quorum_leader(stage)
    stage.network.reject(node, list(stage.hosts), reset=False)
    seconds_until_fenced(stage, node)
    assert old.member.raft.lease_until(old.now) > old.now + 0.1
    assert not isinstance(stage.ask(old, m.DescribeQuorum()), m.QuorumDescribed)
    stage.calm()


def test_the_false_verdict_of_one_voter_deposes_no_leader() -> None:
    stage, node = stage_with("follower")
    leader = quorum_leader(stage)
    term = leader.member.raft.term
    stage.network.reject(leader.host, [node], reset=False)
    stage.wait(lambda: stage.hosts[node].processes["controller"].member.leader < 0, limit=0.1)
    stage.pause(2.0)
    assert leader.member.is_active_controller and leader.member.raft.term == term
    stage.calm()


def test_a_read_does_not_wait_for_the_next_regular_heartbeat() -> None:
    stage = Stage()
    leader, began = quorum_leader(stage), stage.engine.time
    for _ in range(20):
        assert isinstance(stage.ask(leader, m.DescribeQuorum()), m.QuorumDescribed)
    assert stage.engine.time - began < 10 * leader.member.raft.settings.heartbeat_s
