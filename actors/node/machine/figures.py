"""What the metadata log says of the cluster's health, as the console and Prometheus show it. Pure.

The names are those that existing dashboards ask for: of Kafka's JMX exporter for a node, and of kafka_exporter for the
cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from logeion.console.metrics import counter, gauge, of_partition
from logeion.console.view import ClusterRow, Metric, NodeRow, PartitionRow

from ...metadata.image import MetadataImage, MetadataRecord, PartitionChanged


class Figures:
    """Counts of ISR changes and elections since this process started. The image alone does not show them."""

    isr_shrinks: int
    isr_expands: int
    elections: int
    unclean_elections: int

    def __init__(self, node: int) -> None:
        self.node = node
        self.isr_shrinks = self.isr_expands = self.elections = self.unclean_elections = 0

    def note(self, image: MetadataImage, record: MetadataRecord) -> None:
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


def cluster_row(image: MetadataImage, quorum_leader: int) -> ClusterRow:
    """The cluster as the image has it; ``quorum_leader`` -1 means that the quorum has no leader."""
    leads = Counter(state.leader for state in image.partitions())
    nodes = [
        NodeRow(
            node=broker.node,
            host=broker.host,
            port=broker.port,
            rack=broker.rack,
            state=_state(image, broker.node),
            leads=leads[broker.node],
            replicas=len(image.partitions_of(broker.node)),
        )
        for broker in sorted(image.brokers.values(), key=lambda broker: broker.node)
    ]
    offline, under_replicated = image.offline(), image.under_replicated()
    healthy = quorum_leader >= 0 and not image.fenced and not offline and not under_replicated
    return ClusterRow(
        cluster_id=image.cluster_id,
        healthy=not image.losses and healthy,
        controller=quorum_leader if quorum_leader >= 0 else None,
        nodes=nodes,
        topics=len(image.topics),
        partitions=sum(leads.values()),
        offline=_rows(image, offline),
        under_min_isr=_rows(image, image.under_min_isr()),
        under_replicated=_rows(image, under_replicated),
        reassigning=_rows(image, image.reassigning()),
        losses=list(image.losses.values())[:20],
    )


def _state(image: MetadataImage, node: int) -> str:
    return "fenced" if node in image.fenced else "stopping" if node in image.shutting_down else "running"


def _rows(image: MetadataImage, partitions: Iterable[PartitionChanged]) -> list[PartitionRow]:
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
    here = image.partitions_of(node)
    led = [state for state in here if state.leader == node]
    named = [(_named(image, state), state) for state in led]
    least = {topic_id: image.min_isr(image.topics[topic_id].name) for topic_id in {state.topic_id for state in led}}
    under = [state for state in image.under_replicated() if state.leader == node]
    under_min = {(s.topic_id, s.partition) for s in led if len(s.isr) < min(least[s.topic_id], len(s.replicas))}
    manager, controller = "kafka_server_replicamanager", "kafka_controller_kafkacontroller"
    brokers = image.brokers if active else {}
    return [
        gauge(f"{manager}_leadercount", "partitions led here", len(led)),
        gauge(f"{manager}_partitioncount", "replicas here", len(here)),
        gauge(f"{manager}_underreplicatedpartitions", "led here, with replicas out of sync", len(under)),
        gauge(f"{manager}_underminisrpartitioncount", "led here, refusing acks=all", len(under_min)),
        gauge(
            f"{manager}_reassigningpartitions", "led here, being moved", sum(bool(s.adding or s.removing) for s in led)
        ),
        counter(
            f"{manager}_isrshrinks_total", "times that a replica left the ISR of what is led here", figures.isr_shrinks
        ),
        counter(f"{manager}_isrexpands_total", "times that a replica joined an ISR led here", figures.isr_expands),
        counter("logeion_leader_elections_total", "elections that this node has won", figures.elections),
        counter(
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            "elections of this node though it may miss records",
            figures.unclean_elections,
        ),
        Metric(
            "kafka_cluster_partition_underminisr",
            "gauge",
            "whether a partition led here refuses acks=all",
            ((name, (state.topic_id, state.partition) in under_min) for name, state in named),
        ),
        Metric(
            "kafka_cluster_partition_atminisr",
            "gauge",
            "whether a partition led here has just min.insync.replicas in sync",
            ((name, len(state.isr) == least[state.topic_id]) for name, state in named),
        ),
        Metric(
            "kafka_cluster_partition_replicascount",
            "gauge",
            "replicas of a partition led here",
            ((name, len(state.replicas)) for name, state in named),
        ),
        gauge(f"{controller}_activecontrollercount", "1 on the node that leads the metadata quorum", active),
        gauge(f"{controller}_offlinepartitionscount", "partitions without a leader", active and len(image.offline())),
        gauge("logeion_unacknowledged_losses", "losses that wait for an operator", active and len(image.losses)),
        gauge(f"{controller}_globaltopiccount", "topics", len(image.topics) * active),
        gauge(f"{controller}_globalpartitioncount", "partitions", image.partition_count * active),
        gauge(f"{controller}_activebrokercount", "nodes that are not fenced", len(brokers.keys() - image.fenced)),
        gauge(f"{controller}_fencedbrokercount", "nodes that are fenced", len(brokers.keys() & image.fenced)),
        gauge("kafka_server_raftmetrics_current_leader", "leader of the metadata quorum, -1 for none", quorum_leader),
    ]


def cluster_metrics(image: MetadataImage) -> list[Metric]:
    """What kafka_exporter would tell of topics and brokers, as far as metadata goes."""
    states = [
        (_named(image, state), state)
        for topic in sorted(image.topics.values(), key=lambda topic: topic.name)
        for _, state in sorted(topic.partitions.items())
    ]
    missing = {(state.topic_id, state.partition) for state in image.under_replicated()}
    alive = [broker for broker in image.brokers.values() if broker.node not in image.fenced]
    prefix = "kafka_topic_partition"
    return [
        gauge("kafka_brokers", "nodes that are not fenced", len(alive)),
        Metric(
            "kafka_broker_info",
            "gauge",
            "1 for each node that is not fenced",
            [({"id": str(broker.node), "address": f"{broker.host}:{broker.port}"}, 1) for broker in alive],
        ),
        Metric(
            "kafka_topic_partitions",
            "gauge",
            "partitions of a topic",
            [(f'{{topic="{topic.name}"}}', len(topic.partitions)) for topic in image.topics.values()],
        ),
        Metric(f"{prefix}_leader", "gauge", "the leader's node", ((name, state.leader) for name, state in states)),
        Metric(f"{prefix}_replicas", "gauge", "replicas", ((name, len(state.replicas)) for name, state in states)),
        Metric(f"{prefix}_in_sync_replica", "gauge", "in sync", ((name, len(state.isr)) for name, state in states)),
        Metric(
            f"{prefix}_leader_is_preferred",
            "gauge",
            "whether the first replica leads",
            ((name, state.leader == state.replicas[0]) for name, state in states),
        ),
        Metric(
            f"{prefix}_under_replicated_partition",
            "gauge",
            "whether replicas are out of sync",
            ((name, (state.topic_id, state.partition) in missing) for name, state in states),
        ),
    ]


def _named(image: MetadataImage, state: PartitionChanged) -> str:
    return of_partition(image.topics[state.topic_id].name, state.partition)
