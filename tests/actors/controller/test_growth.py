"""What the controller decides about one topic takes the same work, however many topics there are."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from logeion.actors import messages as m
from tests.actors.controller.controller_world import World
from tests.harness.operations import operations

PARTITIONS = 10


def grown(topics: int) -> World:
    """A cluster with this number of topics."""
    world = World(1)
    wanted = [m.TopicToCreate(name=f"old{number}", partitions=PARTITIONS) for number in range(topics)]
    reply = world.ask(m.CreateTopics(topics=wanted))
    assert isinstance(reply, m.TopicsChanged) and not any(result.code for result in reply.results)
    return world


def grant(world: World) -> m.Message:
    topic = world.image.topic("old0")
    assert topic is not None
    asked = [m.GrantRequest(topic_id=topic.topic_id, partition=0, seen_epoch=topic.partitions[0].leader_epoch)]
    return m.GrantEpochs(node=1, broker_epoch=world.epochs[1], partitions=asked)


@pytest.mark.parametrize(
    "request_for",
    [
        lambda world: m.CreateTopics(topics=[m.TopicToCreate(name="new", partitions=PARTITIONS)]),
        lambda world: m.DeleteTopics(names=["old0"]),
        lambda world: m.CreatePartitions(topics=[m.GrowTopic(name="old0", count=PARTITIONS + 1)]),
        lambda world: m.Heartbeat(node=1, broker_epoch=world.epochs[1], applied=len(world.log)),
        grant,
    ],
    ids=["create", "delete", "grow", "heartbeat", "grant"],
)
def test_one_request_takes_the_same_work_with_many_topics(request_for: Callable[[World], m.Message]) -> None:
    taken = []
    for topics in (2, 100):
        world = grown(topics)
        request = request_for(world)
        taken.append(operations(lambda world=world, request=request: world.machine.handle(request, world.now)))
        assert taken[-1] > 50
    assert taken[1] <= 1.05 * taken[0]


def test_many_topics_are_one_commit() -> None:
    world = grown(0)
    before = len(world.log)
    wanted = [m.TopicToCreate(name=f"t{number}", partitions=PARTITIONS) for number in range(50)]
    decision = world.machine.handle(m.CreateTopics(topics=wanted), world.now)
    assert len(decision.records) == 50 * (1 + PARTITIONS)
    world.record(decision.records)
    decision = world.machine.handle(m.DeleteTopics(names=[topic.name for topic in wanted]), world.now)
    assert len(decision.records) == 50
    world.record(decision.records)
    assert len(world.log) == before + 50 * (2 + PARTITIONS)
