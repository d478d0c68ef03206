"""The Gateways of a node share its quotas and its limits, also while one of them dies or hangs."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.port.node_limits import ANSWER_S, NodeLimits
from logeion.actors.gateway.port.quotas import REQUEST_TIME
from logeion.actors.gateway.port.throttle import REQUEST_PAUSE_S
from logeion.actors.metadata.security import QuotaChanged
from tests.sim.stage import Stage
from tests.sim.test_scenarios_gateways import Client
from tests.sim.world.gateways import GatewayProcess

pytestmark = pytest.mark.second_tier

ADDRESS = "127.0.0.7"


def gateways_of(stage: Stage) -> list[GatewayProcess]:
    def serving() -> list[GatewayProcess]:
        return [gateway for gateway in stage.gateways() if gateway.host == host and gateway.serves]

    host = stage.leader().host
    stage.wait(lambda: len(serving()) == stage.settings.gateways)
    return serving()


def limits_of(process: GatewayProcess) -> NodeLimits:
    assert process.gateway is not None
    return process.gateway.clients.limits


def granted(stage: Stage, claimants: list[GatewayProcess], most: int) -> int:
    """Each claims one connection, all at the same moment."""
    results: list[bool] = []
    for gateway in claimants:
        gateway.run(limits_of(gateway).claim_slot, {ADDRESS: most}, results.append)
    stage.wait(lambda: len(results) == len(claimants))
    stage.pause(0.1)
    return sum(results)


def test_gateways_that_claim_at_once_never_exceed_the_limit() -> None:
    stage = Stage(gateways=3)
    gateways, held = gateways_of(stage), 0
    for most in (1, 2, 4, 10, 17, 30):
        held += granted(stage, gateways * 20, most)
        assert most - len(gateways) < held <= most
        held += granted(stage, gateways[:1] * 3, most)
        assert [held, *(limits_of(gateway).node_wide_count(ADDRESS) for gateway in gateways)] == [most] * 4


@pytest.mark.parametrize("victim", range(3))
def test_only_the_counts_of_a_killed_gateway_end(victim: int) -> None:
    stage = Stage(gateways=3)
    gateways = gateways_of(stage)
    assert granted(stage, gateways * 2, 6) == 6
    gateways[victim].kill()
    (successor,) = set(gateways_of(stage)) - set(gateways)
    assert granted(stage, [successor] * 6, 6) == 2
    assert [limits_of(gateway).node_wide_count(ADDRESS) for gateway in gateways_of(stage)] == [6] * 3


def test_a_gateway_that_hangs_keeps_its_counts_and_delays_the_others_once() -> None:
    stage = Stage(gateways=2)
    first, second = gateways_of(stage)
    assert granted(stage, [first] * 3, 9) == 3
    first.freeze()
    began = stage.engine.time
    assert granted(stage, [second] * 9, 9) == 6
    assert stage.engine.time - began < 2 * ANSWER_S


@pytest.mark.parametrize("kill", [False, True])
def test_a_debt_at_one_gateway_holds_at_the_other_and_at_its_successor(kill: bool) -> None:
    stage = Stage(gateways=2)
    first, second = gateways_of(stage)
    rate = len(stage.batch(-1, -1, 1)) / 6
    change = m.AlterSecurity(changes=[[QuotaChanged(entity=(("user", None),), key="producer_byte_rate", value=rate)]])
    assert isinstance(stage.ask(stage.hosts[first.host].processes["controller"], change), m.SecurityAltered)
    stage.pause(0.5)
    Client(stage, first).produce()
    stage.pause(0.1)
    if kill:
        first.kill()
        (second,) = set(gateways_of(stage)) - {second}
    client, began = Client(stage, second), stage.engine.time
    client.timeout_ms = 30_000
    client.produce()
    assert stage.engine.time - began > 4 and stage.truth.acked == 2


def test_request_time_at_several_gateways_pauses_a_new_connection_at_most_a_second() -> None:
    stage = Stage(gateways=3)
    gateways, everyone = gateways_of(stage), (("user", None),)
    change = m.AlterSecurity(changes=[[QuotaChanged(entity=everyone, key=REQUEST_TIME, value=100.0)]])
    assert isinstance(stage.ask(stage.hosts[gateways[0].host].processes["controller"], change), m.SecurityAltered)
    stage.pause(0.5)
    for gateway in gateways:
        buckets = limits_of(gateway).buckets
        bucket = buckets.bucket_for_client({everyone: {REQUEST_TIME: 100.0}}, REQUEST_TIME, "ANONYMOUS", "")
        gateway.run(buckets.consume, bucket, 1000.0, gateway.loop.time(), REQUEST_PAUSE_S)
    stage.pause(0.1)
    client, began = Client(stage, gateways[0]), stage.engine.time
    client.timeout_ms = 30_000
    client.produce()
    assert 0.5 < stage.engine.time - began < 1.5 and stage.truth.acked == 1
