"""When the command may announce that a cluster is ready."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from logeion.actors.metadata.image import BrokerChanged, BrokerRegistered, MetadataImage, PartitionChanged, TopicCreated
from logeion.actors.node.machine.readiness import COMPARISONS_S, Readiness

COMPARED = PartitionChanged(
    topic_id="t", partition=0, replicas=[1, 2, 3], isr=[], leader=-1, leader_epoch=1, partition_epoch=1,
    elr=[2, 3], restarted=(2, 3),
)  # fmt: skip


def cluster(*running):
    image = MetadataImage()
    for node in (1, 2, 3):
        image.apply(BrokerRegistered(node=node, incarnation="i", directory_id="d", host="h", port=1, broker_epoch=node))
        image.apply(BrokerChanged(node=node, broker_epoch=node, fenced=node not in running))
    image.apply_all([TopicCreated(topic_id="t", name="orders"), COMPARED])
    state = SimpleNamespace(image=image, broker_epoch=1, caught_up=True, fenced=False, listed=True, locals={})
    return image, Readiness(state, SimpleNamespace(addresses=["h:1"]))


def test_the_announcement_waits_for_a_leader_that_is_about_to_be_elected():
    image, readiness = cluster(1, 2, 3)
    assert readiness.ready and not readiness.may_announce(3, 0.0)
    image.apply(replace(COMPARED, leader=2, isr=[2]))
    assert readiness.may_announce(3, 0.1)


def test_a_comparison_that_never_ends_does_not_prevent_the_start():
    _, readiness = cluster(1, 2, 3)
    assert not readiness.may_announce(3, 5.0)
    assert readiness.may_announce(3, 5.0 + COMPARISONS_S)


@pytest.mark.parametrize(("nodes", "announced"), [(1, True), (3, False)])
def test_only_a_command_that_starts_a_node_waits_for_that_node(nodes, announced):
    _, readiness = cluster(1, 2)
    assert readiness.may_announce(nodes, 0.0) == announced
