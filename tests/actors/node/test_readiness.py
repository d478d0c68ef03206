"""When the command may announce that a cluster is ready, and when a node is in sync."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from logeion.actors.messages import QuorumDescribed, VoterState
from logeion.actors.metadata.image import BrokerChanged, BrokerRegistered, MetadataImage, PartitionChanged, TopicCreated
from logeion.actors.node.machine.readiness import COMPARISONS_S, Readiness, voter_lag_reasons
from tests.actors.node.host_world import Host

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
    assert readiness.ready and not readiness.may_announce_ready(3, 0.0)
    image.apply(replace(COMPARED, leader=2, isr=[2]))
    assert readiness.may_announce_ready(3, 0.1)


def test_a_comparison_that_never_ends_does_not_prevent_the_start():
    _, readiness = cluster(1, 2, 3)
    assert not readiness.may_announce_ready(3, 5.0)
    assert readiness.may_announce_ready(3, 5.0 + COMPARISONS_S)


@pytest.mark.parametrize(("nodes", "announced"), [(1, True), (3, False)])
def test_only_a_command_that_starts_a_node_waits_for_that_node(nodes, announced):
    _, readiness = cluster(1, 2)
    assert readiness.may_announce_ready(nodes, 0.0) == announced


@pytest.fixture
def host():
    """Node 1 follows node 2, and is in sync."""
    host = Host()
    assert "not registered with the controller" in host.node.readiness.out_of_sync_reasons()
    host.connect()
    host.join(2)
    host.join(3)
    host.create("orders", replicas=[2, 1, 3])
    host.settle()
    return host


@pytest.mark.parametrize(
    ("change", "in_sync"),
    [
        pytest.param({"isr": [2, 3]}, False, id="catches up"),
        pytest.param({"isr": [2], "elr": [1]}, False, id="only eligible"),
        pytest.param({"isr": [2], "adding": [3], "removing": [1]}, False, id="still needed by a reassignment"),
        pytest.param({"isr": [2, 1]}, True, id="another replica lags"),
        pytest.param({"isr": [2, 3], "adding": [1]}, True, id="a new replica is being filled"),
        pytest.param({"isr": [2, 3], "replicas": [2, 3]}, True, id="moved away"),
        pytest.param({"isr": [], "leader": -1, "elr": [2]}, True, id="waits for another node"),
        pytest.param({"isr": [], "leader": -1, "elr": [1, 2], "restarted": (1, 2)}, True, id="waits for a comparison"),
    ],
)
def test_a_node_is_in_sync_unless_its_own_replica_lags(host, change, in_sync):
    host.change("orders", **change)
    host.catch_up()
    assert host.node.readiness.out_of_sync_reasons() == ([] if in_sync else ["replica/orders-0 is not in sync"])


def test_a_node_stays_in_sync_while_it_takes_over_from_a_failed_leader(host):
    host.fence(2)
    host.catch_up()
    assert host.node.readiness.not_ready_reasons() and not host.node.readiness.out_of_sync_reasons()


def test_the_only_replica_is_not_in_sync_before_it_runs(host):
    host.create("alone", replicas=[1])
    host.catch_up()
    assert host.node.readiness.out_of_sync_reasons() == ["partition/alone-0 is not running"]
    host.settle()
    assert not host.node.readiness.out_of_sync_reasons()


def test_a_fenced_node_is_not_in_sync(host):
    host.fence(1)
    host.catch_up()
    assert host.node.readiness.out_of_sync_reasons() == ["the controller has not let this node in yet"]


def test_a_voter_has_caught_up_when_it_stores_what_its_node_has_applied_and_is_not_blank():
    voters = [VoterState(voter=1, end=50), VoterState(voter=2, end=49), VoterState(voter=3, end=60, blank=True)]
    quorum = QuorumDescribed(leader=5, term=1, committed=60, voters=voters, observers=[VoterState(voter=4, end=0)])
    assert [node for node in (1, 2, 3, 4) if voter_lag_reasons(node, 50, quorum)] == [2, 3]
