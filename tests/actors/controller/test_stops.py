"""Nodes that ask to stop at about the same time."""

from __future__ import annotations

import pytest

from logeion.actors.controller.machine import Settings
from logeion.actors.metadata.features import OFFERED
from tests.actors.controller.controller_world import World


def cluster(nodes: int) -> World:
    world = World(0, settings=Settings())
    for node in range(1, nodes + 1):
        world.register(node, features=OFFERED)
        world.beat(node)
    world.topic("t", [1, 2, 3], [2, 3, 4], min_insync_replicas=2)
    return world


def test_a_node_that_stops_alone_stays_in_sync_for_half_a_second_more() -> None:
    world = cluster(4)
    assert not world.beat(4, stopping=True).may_stop
    assert world.shown(1) == (2, [2, 3, 4], [])
    world.now += 0.5
    assert world.beat(4, stopping=True).may_stop
    assert world.shown(1) == (2, [2, 3], [])


def test_nodes_that_stop_together_all_stay_eligible_and_hand_over_where_they_can() -> None:
    world = cluster(4)
    for node in (1, 2, 3):
        assert not world.beat(node, stopping=True).may_stop
        world.now += 0.4
    world.now += 0.2
    assert all(world.beat(node, stopping=True).may_stop for node in (1, 2, 3))
    assert [world.shown(0), world.shown(1)] == [(-1, [], [1, 2, 3]), (4, [4], [2, 3])]
    world.register(1, features=OFFERED, clean=True)
    world.beat(1)
    assert world.state().leader == -1, "one restarted replica does not vouch for its log"


def test_the_wait_ends_when_all_have_asked_and_after_two_seconds_at_most() -> None:
    for nodes, waiting in ((4, 3), (9, 5)):
        world = cluster(nodes)
        for node in range(1, waiting + 2):
            assert world.beat(node, stopping=True).may_stop == (node > waiting)
            world.now += 0.45


@pytest.mark.parametrize("event", [World.beat, World.up, World.kill])
def test_a_node_that_goes_on_or_is_fenced_is_not_stopped_with_the_next_one(event) -> None:
    world = cluster(4)
    world.beat(1, stopping=True)
    event(world, 1)
    world.beat(2, stopping=True)
    world.now += 0.5
    world.beat(2, stopping=True)
    assert world.image.shutting_down == {2}
