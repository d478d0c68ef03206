"""A group that is too large for one step is read by a new index and loaded by a new Coordinator."""

from __future__ import annotations

from pathlib import Path

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from logeion.actors.coordinator.stored import LARGE_GROUP
from logeion.wire.record_walk import PAGE_ITEMS
from tests.harness.cluster import running_cluster

pytestmark = pytest.mark.second_tier

PARTITIONS = max(LARGE_GROUP, PAGE_ITEMS) + 1


def commit(admin: AdminClient, offsets: dict[int, int]) -> None:
    asked = ConsumerGroupTopicPartitions("g", [TopicPartition("t", *offset) for offset in offsets.items()])
    assert not any(
        partition.error for partition in admin.alter_consumer_group_offsets([asked])["g"].result(30).topic_partitions
    )


def committed(admin: AdminClient) -> dict[int, int]:
    found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("g")])["g"].result(30)
    return {partition.partition: partition.offset for partition in found.topic_partitions}


def test_a_large_group_has_all_its_offsets_after_a_restart(tmp_path: Path) -> None:
    offsets = {partition: partition + 1 for partition in range(PARTITIONS)}
    with running_cluster(tmp_path, 1) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        admin.create_topics([NewTopic("t", PARTITIONS, 1)])["t"].result(30)
        commit(admin, offsets)
        cluster.stop()
        cluster.start()
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        assert committed(admin) == offsets
        commit(admin, {0: 99})
        assert committed(admin) == offsets | {0: 99}
