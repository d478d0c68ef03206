"""A group that had commits in a topic before it grew begins the new partitions at their first record."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import confluent_kafka
import pytest

import logeion
import logeion.testing
from logeion import TopicPartition
from logeion.testing.clusters import Cluster
from logeion.wire import apis
from tests.cluster.test_moved_coordinator import move_coordinator
from tests.harness.polling import until
from tests.interop.pending_offsets import answered

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with logeion.testing.cluster(1) as cluster:
        yield cluster


def grow(cluster: Cluster, topic: str, *groups: str) -> None:
    """The groups commit in the topic's one partition. Then the topic gets a second, and that gets a record."""
    cluster.produce(topic, b"old")
    with logeion.connect(cluster.bootstrap) as client:
        for group in groups:
            client.admin.commit_group_offsets(group, {TopicPartition(topic, 0): 1})
        client.admin.grow_topic(topic, 2)
        with client.producer(raise_on_failure=True) as producer:
            producer.send(topic, b"new", partition=1)


def read_one(cluster: Cluster, topic: str, group: str, protocol: str) -> bytes | None:
    """librdkafka begins at the end by default."""
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": group, "group.protocol": protocol}
    with closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.subscribe([topic])
        return until(lambda: consumer.consume(1, 0.1), 60, "a record")[0].value()


def fetch(cluster: Cluster, topic: str, group: str, *partitions: int) -> list[int]:
    request = apis.OffsetFetchRequest(group, [apis.OffsetFetchRequestTopic(topic, list(partitions))])
    return [row.committed_offset for row in answered(cluster.bootstrap, 9, 7, request).topics[0].partitions]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_librdkafka_reads_what_a_new_partition_got_before_it_came(node: Cluster, protocol: str) -> None:
    topic = node.topic()
    grow(node, topic, protocol)
    assert read_one(node, topic, protocol, protocol) == b"new"


def test_only_a_group_that_had_commits_before_the_growth_gets_an_offset(node: Cluster) -> None:
    topic = node.topic()
    grow(node, topic, "early", "cleared")
    first, second = TopicPartition(topic, 0), TopicPartition(topic, 1)
    with logeion.connect(node.bootstrap) as client:
        client.admin.delete_group_offsets("cleared", [first])
        for group in ("early", "cleared", "late"):
            client.admin.commit_group_offsets(group, {first: 1})
        listed = [client.admin.group_offsets(group) for group in ("early", "cleared", "late")]
    assert listed == [{first: 1, second: 0}, {first: 1}, {first: 1}]
    assert fetch(node, topic, "early", 0, 1, 2) == [1, 0, -1]
    assert fetch(node, topic, "late", 0, 1) == [1, -1]


def test_the_deletion_of_its_offset_ends_the_lag_in_a_new_partition(node: Cluster) -> None:
    topic = node.topic()
    grow(node, topic, "partial")
    with logeion.connect(node.bootstrap) as client:
        client.admin.delete_group_offsets("partial", [TopicPartition(topic, 1)])
        assert client.admin.group_offsets("partial") == {TopicPartition(topic, 0): 1}
    assert fetch(node, topic, "partial", 0, 1) == [1, -1]


@pytest.mark.release
def test_an_idle_group_keeps_its_start_through_a_move_of_its_coordinator_and_a_restart() -> None:
    with logeion.testing.cluster(3, {"groups.offsets_partitions": 1}) as cluster:
        topic = cluster.topic()
        grow(cluster, topic, "g", "h")
        move_coordinator(cluster)
        assert read_one(cluster, topic, "g", "classic") == b"new"
        cluster.restart(1, 2, 3)
        assert read_one(cluster, topic, "h", "consumer") == b"new"
