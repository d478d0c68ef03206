"""Leaders avoid a restarted node while DNS caches may hold its old address."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors.controller.dns_caches import DnsCaches
from logeion.actors.controller.machine import Settings
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.settings.sections import ControllerSection
from tests.actors.controller.controller_world import World
from tests.harness.metadata_records import broker_record

ALL = [1, 2, 3]


def restart(world: World, node: int) -> None:
    assert world.beat(node, stopping=True).may_stop
    world.up(node)
    world.propose(ALL)


@pytest.fixture
def world() -> World:
    """The preferred leader, node 1, has just restarted. It is in sync, and node 2 leads."""
    world = World(settings=Settings(rebalance_s=5, together_s=0, dns_cache_s=ControllerSection().dns_cache_ms / 1000))
    world.topic("t", ALL)
    world.elapse(61, beating=ALL)
    restart(world, 1)
    return world


@pytest.mark.second_tier
@pytest.mark.parametrize("new_controller", [False, True])
def test_the_leader_moves_back_after_a_minute(world: World, new_controller: bool) -> None:
    if new_controller:
        world.elapse(20, beating=ALL)
        world.machine.begin_leading(world.now)
    world.elapse(59, beating=ALL)
    assert world.state().leader == 2
    # Only the Node process restarts, so the address stays.
    world.register(1, incarnation=world.image.brokers[1].incarnation)
    world.elapse(7, beating=ALL)
    assert world.state().leader == 1


@pytest.mark.second_tier
@pytest.mark.parametrize(("pause_s", "successor"), [(30, 3), (61, 1)])
def test_the_next_node_that_stops_avoids_the_restarted_one(world: World, pause_s: int, successor: int) -> None:
    world.elapse(pause_s, beating=ALL)
    restart(world, 2)
    assert world.state().leader == successor


def test_among_restarted_nodes_the_earliest_takes_over(world: World) -> None:
    restart(world, 3)
    restart(world, 1)
    world.machine.begin_leading(world.now)
    for node in ALL:
        world.beat(node)
    restart(world, 2)
    assert world.state().leader == 3


def test_the_restarted_node_leads_if_no_other_can(world: World) -> None:
    world.kill(3)
    assert world.beat(2, stopping=True).may_stop
    assert world.state().leader == 1


@pytest.mark.parametrize(
    ("fields", "stale"),
    [
        ({"host": "10.0.0.1", "cluster_host": "fd00::1"}, []),
        ({"host": "localhost"}, []),
        ({"host": ""}, []),
        ({"host": "pod"}, [1]),
        ({"host": "10.0.0.1", "cluster_host": "pod"}, [1]),
        ({"host": "10.0.0.1", "more_listeners": {"OUTSIDE": ("pod", 1)}}, [1]),
    ],
)
def test_only_a_node_with_a_name_waits(fields: dict[str, Any], stale: list[int]) -> None:
    image, caches = MetadataImage(), DnsCaches(60)
    image.apply(broker_record(1, **fields))
    caches.record_node_starts([1], 0)
    assert caches.nodes_with_stale_dns(image, 1) == stale
