"""What the metadata log says of the cluster's health, as the console and Prometheus show it. Pure.

The names are those that existing dashboards ask for: of Kafka's JMX exporter for a node, and of kafka_exporter for the
cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import msgspec

from logeion.admin_api.view import ClusterRow, Metric, NodeRow, PartitionRow
from logeion.console.metrics import format_partition_labels, make_labelled_metric, unlabelled_metric

from ...metadata.image import MetadataImage, MetadataRecord, PartitionChanged


class Figures(msgspec.Struct):
    """Counts of ISR changes and elections since this process started. The image alone does not show them."""

    node: int
    isr_shrinks: int = 0
    isr_expands: int = 0
    elections: int = 0
    unclean_elections: int = 0

    def count_partition_change(self, image: MetadataImage, record: MetadataRecord) -> None:
        """This record is about to be applied to the image. Each partition counts at the node that leads it."""
        if not isinstance(record, PartitionChanged):
            return
        before = image.partition(record.topic_id, record.partition)
        if before is None or record.leader != self.node:
            return
        self.isr_shrinks += bool(set(before.isr) - set(record.isr))
        self.isr_expands += bool(set(record.isr) - set(before.isr))
        if record.leader_epoch > before.leader_epoch:
            self.elections += 1
            self.unclean_elections += record.recovering and not before.recovering


def build_cluster_summary(image: MetadataImage, quorum_leader: int) -> ClusterRow:
    """The cluster as the image has it; ``quorum_leader`` -1 means that the quorum has no leader."""
    leads = Counter(state.leader for state in image.partitions())
    nodes = [
        NodeRow(
            node=broker.node,
            host=broker.host,
            port=broker.port,
            rack=broker.rack,
            state=_node_state(image, broker.node),
            leads=leads[broker.node],
            replicas=len(image.partitions_on_node(broker.node)),
        )
        for broker in sorted(image.brokers.values(), key=lambda broker: broker.node)
    ]
    offline, under_replicated = image.offline_partitions(), image.under_replicated_partitions()
    healthy = quorum_leader >= 0 and not image.fenced and not offline and not under_replicated
    return ClusterRow(
        cluster_id=image.cluster_id,
        healthy=not image.unacknowledged_losses and healthy,
        controller=quorum_leader if quorum_leader >= 0 else None,
        nodes=nodes,
        topics=len(image.topics),
        partitions=sum(leads.values()),
        offline=_partition_rows(image, offline),
        under_min_isr=_partition_rows(image, image.under_min_isr_partitions()),
        under_replicated=_partition_rows(image, under_replicated),
        reassigning=_partition_rows(image, image.reassigning_partitions()),
        losses=list(image.unacknowledged_losses.values())[:20],
    )


def _node_state(image: MetadataImage, node: int) -> str:
    return "fenced" if node in image.fenced else "stopping" if node in image.shutting_down else "running"


def _partition_rows(image: MetadataImage, partitions: Iterable[PartitionChanged]) -> list[PartitionRow]:
    rows = [
        PartitionRow(
            topic=image.topics[state.topic_id].name,
            partition=state.partition,
            leader=state.leader if state.leader >= 0 else None,
            replicas=state.replicas,
            in_sync=state.isr,
            eligible=state.elr,
        )
        for state in partitions
    ]
    return sorted(rows, key=lambda row: (row.topic, row.partition))


def node_metrics(image: MetadataImage, figures: Figures, quorum_leader: int) -> list[Metric]:
    """This node's figures. Counts of the whole cluster come from the active controller, as in Kafka, else 0."""
    node = figures.node
    active = node == quorum_leader
    here = image.partitions_on_node(node)
    led = [state for state in here if state.leader == node]
    named = [(_partition_labels(image, state), state) for state in led]
    least = {topic_id: image.min_isr(image.topics[topic_id].name) for topic_id in {state.topic_id for state in led}}
    under = [state for state in image.under_replicated_partitions() if state.leader == node]
    under_min = {(s.topic_id, s.partition) for s in led if s.is_under_min_isr(least[s.topic_id])}
    manager, controller = "kafka_server_replicamanager", "kafka_controller_kafkacontroller"
    brokers = image.brokers if active else {}
    return [
        unlabelled_metric(f"{manager}_leadercount", len(led)),
        unlabelled_metric(f"{manager}_partitioncount", len(here)),
        unlabelled_metric(f"{manager}_underreplicatedpartitions", len(under)),
        unlabelled_metric(f"{manager}_underminisrpartitioncount", len(under_min)),
        unlabelled_metric(f"{manager}_reassigningpartitions", sum(bool(s.adding or s.removing) for s in led)),
        unlabelled_metric(f"{manager}_isrshrinks_total", figures.isr_shrinks),
        unlabelled_metric(f"{manager}_isrexpands_total", figures.isr_expands),
        unlabelled_metric("logeion_leader_elections_total", figures.elections),
        unlabelled_metric("kafka_controller_controllerstats_uncleanleaderelections_total", figures.unclean_elections),
        make_labelled_metric(
            "kafka_cluster_partition_underminisr",
            ((name, (state.topic_id, state.partition) in under_min) for name, state in named),
        ),
        make_labelled_metric(
            "kafka_cluster_partition_atminisr",
            ((name, len(state.isr) == least[state.topic_id]) for name, state in named),
        ),
        make_labelled_metric(
            "kafka_cluster_partition_replicascount", ((name, len(state.replicas)) for name, state in named)
        ),
        unlabelled_metric(f"{controller}_activecontrollercount", active),
        unlabelled_metric(f"{controller}_offlinepartitionscount", active and len(image.offline_partitions())),
        unlabelled_metric("logeion_unacknowledged_losses", active and len(image.unacknowledged_losses)),
        unlabelled_metric(f"{controller}_globaltopiccount", len(image.topics) * active),
        unlabelled_metric(f"{controller}_globalpartitioncount", image.partition_count * active),
        unlabelled_metric(f"{controller}_activebrokercount", len(brokers.keys() - image.fenced)),
        unlabelled_metric(f"{controller}_fencedbrokercount", len(brokers.keys() & image.fenced)),
        unlabelled_metric("kafka_server_raftmetrics_current_leader", quorum_leader),
    ]


def cluster_metrics(image: MetadataImage) -> list[Metric]:
    """What kafka_exporter would tell of topics and brokers, as far as metadata goes."""
    states = [
        (_partition_labels(image, state), state)
        for topic in sorted(image.topics.values(), key=lambda topic: topic.name)
        for _, state in sorted(topic.partitions.items())
    ]
    missing = {(state.topic_id, state.partition) for state in image.under_replicated_partitions()}
    alive = [broker for broker in image.brokers.values() if broker.node not in image.fenced]
    prefix = "kafka_topic_partition"
    return [
        unlabelled_metric("kafka_brokers", len(alive)),
        make_labelled_metric(
            "kafka_broker_info",
            [({"id": str(broker.node), "address": f"{broker.host}:{broker.port}"}, 1) for broker in alive],
        ),
        make_labelled_metric(
            "kafka_topic_partitions",
            [(f'{{topic="{topic.name}"}}', len(topic.partitions)) for topic in image.topics.values()],
        ),
        make_labelled_metric(f"{prefix}_leader", ((name, state.leader) for name, state in states)),
        make_labelled_metric(f"{prefix}_replicas", ((name, len(state.replicas)) for name, state in states)),
        make_labelled_metric(f"{prefix}_in_sync_replica", ((name, len(state.isr)) for name, state in states)),
        make_labelled_metric(
            f"{prefix}_leader_is_preferred", ((name, state.leader == state.replicas[0]) for name, state in states)
        ),
        make_labelled_metric(
            f"{prefix}_under_replicated_partition",
            ((name, (state.topic_id, state.partition) in missing) for name, state in states),
        ),
    ]


def _partition_labels(image: MetadataImage, state: PartitionChanged) -> str:
    return format_partition_labels(image.topics[state.topic_id].name, state.partition)
