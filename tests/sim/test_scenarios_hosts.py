"""How soon writing goes on after a host, or one of its links, is lost for good. Time is virtual."""

from __future__ import annotations

import pytest

from tests.sim.stage import Stage
from tests.sim.world.process import Process

pytestmark = pytest.mark.second_tier


def quorum_leader(stage: Stage) -> Process:
    stage.controller()
    return next(controller for controller in stage.controllers() if controller.member.is_active_controller)


@pytest.mark.parametrize("seed", range(1, 4))
def test_writing_goes_on_while_a_leader_has_no_link_to_the_quorums_leader(seed: int) -> None:
    """That leader cannot shrink its ISR, although its heartbeats could go by the third host."""
    stage = Stage(seed)
    leader = stage.leader().host
    while quorum_leader(stage).host == leader:
        quorum_leader(stage).kill()
        stage.settle()
    producer = stage.producer()
    stage.send(producer)
    other = quorum_leader(stage).host
    stage.network.block([(leader, other), (other, leader)])
    stage.send(producer)
    assert leader not in stage.isr
    stage.calm()


@pytest.mark.parametrize("seed", range(1, 4))
def test_the_lost_host_of_the_quorums_leader_is_fenced_half_a_session_after_the_election(seed: int) -> None:
    stage = Stage(seed)
    lost = quorum_leader(stage).host
    stage.isolate(lost)
    stage.down(lost, power=True)
    controller = stage.controller()
    elected = stage.engine.time
    stage.wait(lambda: controller.image.fenced)
    assert set(controller.image.fenced) == {lost}
    assert stage.engine.time - elected == pytest.approx(controller.settings.session_s / 2, abs=0.05)


@pytest.mark.parametrize("seed", range(1, 7))
def test_no_host_is_fenced_because_the_leading_controller_hangs(seed: int) -> None:
    stage = Stage(seed)
    quorum_leader(stage).freeze()
    end = stage.engine.time + 3.0
    stage.wait(lambda: len(stage.isr) < 3 or stage.engine.time > end)
    assert stage.isr == [1, 2, 3]


def test_no_gateway_answers_from_an_old_snapshot_after_a_power_cut_of_all_hosts() -> None:
    stage = Stage(gateways=1, snapshot_bytes=600)
    known = stage.controller().next_offset
    hosts = [stage.down(node, power=True) for node in stage.hosts]
    for host in hosts:
        host.start()
    stage.wait(lambda: any(gateway.serves for gateway in stage.gateways()))
    assert all(gateway.gateway.cluster.applied > known for gateway in stage.gateways() if gateway.serves)
    stage.calm()


def test_a_gateway_that_restarts_without_a_quorum_serves_the_leaders_of_its_host() -> None:
    stage = Stage(gateways=1)
    node = stage.leader().host
    for other in stage.followers():
        stage.down(other)
    stage.pause(2.0)
    old = stage.a_gateway(node)
    old.kill()
    stage.wait(lambda: any(gateway is not old and gateway.serves for gateway in stage.gateways()))
    assert stage.key in stage.a_gateway(node).gateway.cluster.leaders
