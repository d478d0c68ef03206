from __future__ import annotations

import msgspec
import pytest
from prometheus_client.parser import text_string_to_metric_families

from logeion.actors.messages import GroupPositions, LogEnds
from logeion.actors.metadata.image import BrokerChanged, ConfigChanged, MetadataImage, PartitionChanged
from logeion.actors.node.machine.figures import Figures, build_cluster_summary, cluster_metrics, node_metrics
from logeion.actors.node.monitor.lag import offset_samples
from logeion.actors.node.monitor.lag.offset_samples import offset_metrics
from logeion.actors.node.monitor.lag.verdicts import Offsets
from logeion.console.metrics import render_in_chunks
from logeion.progress.verdict import NO_HISTORY
from tests.actors.gateway.gateway_world import ORDERS, RECORDS, partition


def world() -> MetadataImage:
    """Orders 0 is led by node 1, orders 1 by node 2, orders 2 by nobody; only the leader is in sync anywhere."""
    image = MetadataImage()
    image.apply_all(RECORDS)
    return image


def in_sync(state: PartitionChanged, *isr: int) -> PartitionChanged:
    return msgspec.structs.replace(state, isr=list(isr))


def whole() -> MetadataImage:
    image = world()
    image.apply_all([in_sync(state, 1, 2) for state in list(image.partitions())])
    image.apply(in_sync(partition(ORDERS, 2, leader=2), 1, 2))
    return image


def test_what_is_wrong_is_named() -> None:
    image = world()
    image.apply(ConfigChanged(resource="topic", name="orders", key="min.insync.replicas", value="2"))
    image.apply(msgspec.structs.replace(in_sync(partition(ORDERS, 1, leader=2), 1, 2), replicas=[1, 2, 3], adding=[3]))
    row = build_cluster_summary(image, -1)
    assert (row.healthy, row.controller, row.topics, row.partitions) == (False, None, 2, 4)
    assert [(partition.topic, partition.partition, partition.leader) for partition in row.offline] == [
        ("orders", 2, None)
    ]
    assert [(partition.topic, partition.partition) for partition in row.under_min_isr] == [("orders", 0), ("orders", 2)]
    names = [(partition.topic, partition.partition) for partition in row.under_replicated]
    assert names == [("__consumer_offsets", 0), ("orders", 0), ("orders", 2)]
    assert [(partition.topic, partition.partition) for partition in row.reassigning] == [("orders", 1)]
    assert [(node.node, node.state, node.leads, node.replicas) for node in row.nodes] == [
        (1, "running", 2, 4),
        (2, "running", 1, 4),
    ]


def test_a_whole_cluster_with_a_controller_is_healthy_and_a_fenced_node_is_not() -> None:
    image = whole()
    assert build_cluster_summary(image, 2).healthy
    assert not build_cluster_summary(image, -1).healthy
    image.apply(BrokerChanged(node=2, broker_epoch=2, fenced=False, shutting_down=True))
    assert [node.state for node in build_cluster_summary(image, 2).nodes] == ["running", "stopping"]
    image.apply(BrokerChanged(node=2, broker_epoch=2, fenced=True))
    row = build_cluster_summary(image, 1)
    assert not row.healthy and [node.state for node in row.nodes] == ["running", "fenced"]


def values(page: str) -> dict[str, float]:
    """Name (with the labels' values) to value."""
    return {
        ".".join([sample.name, *sample.labels.values()]): sample.value
        for family in text_string_to_metric_families(page)
        for sample in family.samples
    }


def test_a_nodes_metrics_count_what_it_leads_and_the_controllers_what_there_is() -> None:
    image = world()
    mine = values("".join(render_in_chunks(node_metrics(image, Figures(1), 1))))
    manager, controller = "kafka_server_replicamanager", "kafka_controller_kafkacontroller"
    assert mine[f"{manager}_leadercount"] == 2 and mine[f"{manager}_partitioncount"] == 4
    assert mine[f"{manager}_underreplicatedpartitions"] == 2
    assert mine[f"{controller}_activecontrollercount"] == 1
    assert mine[f"{controller}_offlinepartitionscount"] == 1
    assert mine[f"{controller}_activebrokercount"] == 2
    assert mine["kafka_cluster_partition_underminisr.orders.0"] == 0
    other = values("".join(render_in_chunks(node_metrics(image, Figures(2), 1))))
    assert other[f"{controller}_activecontrollercount"] == other[f"{controller}_offlinepartitionscount"] == 0
    assert other[f"{manager}_leadercount"] == 1


def test_the_isr_and_elections_are_counted_where_the_leader_is() -> None:
    image, mine, others = world(), Figures(1), Figures(2)
    state = partition(ORDERS, 0)
    for change in (
        in_sync(state, 1, 2),
        in_sync(state, 1),
        in_sync(state, 2, 1),
        msgspec.structs.replace(in_sync(state, 1), leader_epoch=9, recovering=True),
    ):
        for figures in (mine, others):
            figures.count_partition_change(image, change)
        image.apply(change)
    assert (mine.isr_expands, mine.isr_shrinks, mine.elections, mine.unclean_elections) == (2, 2, 1, 1)
    assert (others.isr_expands, others.isr_shrinks, others.elections) == (0, 0, 0)
    page = values("".join(render_in_chunks(node_metrics(image, mine, 1))))
    assert page["kafka_server_replicamanager_isrshrinks_total"] == 2
    assert page["kafka_controller_controllerstats_uncleanleaderelections_total"] == 1


def test_a_group_lags_by_the_records_that_exist() -> None:
    logs = [LogEnds(ORDERS, 0, 90, 100), LogEnds(ORDERS, 1, 0, 50), LogEnds("f" * 32, 0, 0, 1)]
    positions = {ORDERS: [(0, 10), (1, 20), (2, 5)], "f" * 32: [(0, 0)]}
    groups = [
        GroupPositions("behind", 0, positions),
        GroupPositions("ahead", 2, {ORDERS: [(0, 100), (1, 70)]}),
        GroupPositions("between", 0, {ORDERS: [(0, 95)]}),
    ]
    offsets = Offsets(logs={(log.topic_id, log.partition): log for log in logs}, groups=groups)
    page = values("".join(render_in_chunks(offset_metrics(world(), offsets))))
    topic, group = "kafka_topic_partition", "kafka_consumergroup"
    assert (page[f"{topic}_oldest_offset.orders.0"], page[f"{topic}_current_offset.orders.0"]) == (90, 100)
    assert page[f"{group}_current_offset.behind.orders.0"] == 10 and page[f"{group}_lag.behind.orders.0"] == 10
    assert page[f"{group}_lag.behind.orders.1"] == 30 and page[f"{group}_lag.between.orders.0"] == 5
    assert page[f"{group}_lag.ahead.orders.0"] == page[f"{group}_lag.ahead.orders.1"] == 0
    # nobody has said where orders-2 ends, so neither its lag nor the sum is known
    assert f"{group}_lag.behind.orders.2" not in page and f"{group}_lag_sum.behind.orders" not in page
    assert page[f"{group}_current_offset_sum.behind.orders"] == 35 and page[f"{group}_lag_sum.between.orders"] == 5
    assert page[f"{group}_members.ahead"] == 2
    assert not any("f" * 32 in name for name in page)


def test_a_scrape_limits_the_offsets_of_groups_without_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(offset_samples, "EMPTY_OFFSETS_MAX", 5)
    two = {ORDERS: [(0, 1), (1, 1)]}
    groups = [GroupPositions(f"run-{number}", 0, two, committed_ms=number) for number in (1, 3, 2)]
    groups += [GroupPositions("live", 1, two), GroupPositions("stopped", 0, two, histories=[(ORDERS, 0, NO_HISTORY)])]
    page = values("".join(render_in_chunks(offset_metrics(world(), Offsets(groups=groups, left_out=10)))))
    shown = {name.split(".")[1] for name in page if name.startswith("kafka_consumergroup")}
    assert shown == {"live", "stopped", "run-3"} and page["logeion_consumergroups_left_out"] == 12
    assert {group.group for group in offset_samples.groups_to_assess(Offsets(groups=groups))} == shown


def test_the_clusters_metrics_have_kafka_exporters_names() -> None:
    page = values("".join(render_in_chunks(cluster_metrics(world()))))
    assert page["kafka_brokers"] == 2 and page["kafka_broker_info.2.other:9093"] == 1
    assert page["kafka_topic_partitions.orders"] == 3
    assert page["kafka_topic_partition_leader.orders.2"] == -1
    assert page["kafka_topic_partition_in_sync_replica.orders.0"] == 1
    assert page["kafka_topic_partition_replicas.orders.0"] == 2
    assert page["kafka_topic_partition_leader_is_preferred.orders.1"] == 0
    assert page["kafka_topic_partition_under_replicated_partition.orders.0"] == 1
