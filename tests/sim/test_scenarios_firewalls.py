"""Connections that can be opened in one direction only, with the default timeouts. Time is virtual."""

from __future__ import annotations

import logging
from typing import Any

import pytest

from logeion.actors.metadata.reach import failing_links
from tests.sim.faults.firewalls import require_writes
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS, PROOF_S
from tests.sim.stage import Stage

pytestmark = pytest.mark.second_tier

# Two probes that get no answer, and the pause before them.
FOUND_S = 7.0


def close_port(stage: Stage, node: int, **how: bool) -> None:
    stage.network.close_port(node, list(stage.hosts), **{"silent": False, **how})


def problems(stage: Stage, node: int) -> list[str]:
    """What this node tells health."""
    return stage.hosts[node].processes["node"].shell.reach.problems()


def quorum_leader(stage: Stage) -> int:
    stage.controller()
    return next(process.host for process in stage.controllers() if process.member.is_active_controller)


def check_writes(stage: Stage, node: int) -> None:
    require_writes(stage, node)
    stage.pause(PROOF_S + 0.1)


def test_a_leader_that_has_lost_its_followers_to_a_firewall_gives_way() -> None:
    stage = Stage(nodes=4, assigned=[4, 1, 2], **DEFAULT_TIMEOUTS)
    producer = stage.producer()
    stage.send(producer, 3)
    close_port(stage, 4, silent=True, cut=True)
    stage.give(producer, 3)
    stage.wait(lambda: stage.isr == [4])
    stage.pause(FOUND_S)
    check_writes(stage, 4)
    assert stage.isr == [1, 2, 4]
    stage.calm()


def test_a_leader_stays_until_its_port_opens_if_its_restarted_followers_have_shorter_logs() -> None:
    stage = Stage(nodes=4, assigned=[4, 1], replicas=2, **DEFAULT_TIMEOUTS)
    producer = stage.producer()
    stage.send(producer, 3)
    close_port(stage, 4, silent=True, cut=True)
    stage.give(producer, 3)
    stage.wait(lambda: stage.isr == [4])
    stage.down(1).start()
    stage.pause(2 * FOUND_S)
    require_writes(stage, 4, restarted_early=[stage.key])
    stage.pause(PROOF_S + 0.1)
    assert stage.leads(4) and any(name.startswith("closed port") for name in stage.engine.excuses)
    stage.network.heal()
    stage.wait(lambda: stage.isr == [1, 4])
    check_writes(stage, 4)
    stage.calm()


@pytest.mark.parametrize("silent", [False, True])
def test_a_node_that_restarts_behind_a_firewall_gets_its_leader_back_only_when_it_is_reached(
    silent: bool, caplog: pytest.LogCaptureFixture
) -> None:
    stage = Stage(assigned=[3, 1, 2], rebalance_s=0.2, **DEFAULT_TIMEOUTS)
    host = stage.down(3)
    stage.wait(lambda: stage.leads(1))
    leader = stage.leader()
    close_port(stage, 3, silent=silent)
    host.start()
    with caplog.at_level(logging.WARNING):
        stage.wait(lambda: stage.isr == [1, 2, 3] and problems(stage, 1) and problems(stage, 2))
    assert "node 2 cannot connect to node 3 at host-3:" in problems(stage, 2)[0]
    assert set(problems(stage, 1) + problems(stage, 2)) <= set(caplog.messages) and not problems(stage, 3)
    stage.pause(1.0)
    assert stage.leader() is leader
    stage.network.heal()
    stage.wait(lambda: stage.leads(3))
    assert not problems(stage, 1) or not problems(stage, 2)


def test_the_quorums_leader_gives_way_too_so_that_the_others_can_restart() -> None:
    stage = Stage(partitions=3, **DEFAULT_TIMEOUTS)
    node = quorum_leader(stage)
    close_port(stage, node)
    # At once, so the first node returns to a leader that it cannot register with.
    for other in sorted(stage.hosts.keys() - {node}):
        stage.down(other).start()
        stage.pause(1.0)
        stage.settle()
    # No new leader of the quorum can connect to this voter, so it gets metadata only once it subscribes itself.
    behind = stage.hosts[node].processes["controller"].member
    stage.wait(lambda: behind.applied == stage.judge.committed)
    check_writes(stage, node)
    stage.wait(lambda: quorum_leader(stage) != node)
    assert all(truth.newest.leader != node for truth in stage.judge.truths.values())


@pytest.mark.parametrize(("assigned", "min_isr"), [([4, 1, 2], 2), ([4, 1], 2)])
def test_after_a_power_cut_of_all_hosts_the_logs_are_compared_again(assigned: list[int], min_isr: int) -> None:
    stage = Stage(nodes=4, assigned=assigned, replicas=len(assigned), min_isr=min_isr, **DEFAULT_TIMEOUTS)
    stage.send(stage.producer(), 3)
    hosts = [stage.down(node, power=True) for node in stage.hosts]
    close_port(stage, 4)
    for host in hosts:
        host.start()
    stage.wait(lambda: stage.truth.newest.leader == 1 and len(stage.isr) == len(assigned))
    check_writes(stage, 4)
    stage.calm()


@pytest.mark.parametrize("settings", [{}, {"replicas": 2, "assigned": [1, 4]}], ids=["three replicas", "two"])
def test_a_follower_that_can_connect_to_nobody_moves_no_leader(settings: dict[str, Any]) -> None:
    stage = Stage(**{"nodes": 4, "assigned": [1, 2, 4], **DEFAULT_TIMEOUTS, **settings})
    leader, controller = stage.leader(), stage.controller()
    for other in (1, 2, 3):
        stage.network.close_port(other, [4], silent=False)
    follower = stage.follower(4)
    follower.kill()
    stage.give(stage.producer(), 1)
    stage.wait(lambda: len(problems(stage, 4)) == 3 and 4 not in stage.isr)
    stage.pause(1.0)
    assert stage.leader() is leader and stage.controller() is controller


def test_a_node_that_is_cut_off_does_not_blame_the_others() -> None:
    """Its metadata still shows them as running, but the quorum does not answer it either."""
    stage = Stage(nodes=4, **DEFAULT_TIMEOUTS)
    stage.isolate(4)
    for _ in range(20):
        stage.pause(FOUND_S / 10)
        assert not problems(stage, 4)
    stage.calm()


@pytest.mark.parametrize(("seed", "nodes"), [(1, 3), (2, 7)])
def test_no_leader_moves_while_no_node_takes_new_connections(seed: int, nodes: int) -> None:
    """As when DNS fails, or all certificates expire. The connections that are open still serve."""
    stage = Stage(seed, nodes=nodes, partitions=3, **DEFAULT_TIMEOUTS)
    producer, controller = stage.producer(), stage.controller()
    stage.pause(1.6)
    for node in stage.hosts:
        close_port(stage, node)
    stage.wait(lambda: all(len(problems(stage, node)) == nodes - 1 for node in stage.hosts))
    stage.send(producer)
    stage.network.heal()
    stage.wait(lambda: not failing_links(stage.controller().image))
    assert stage.controller() is controller
    assert not any(truth.newest.leader_epoch for truth in stage.judge.truths.values())
