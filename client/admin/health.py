"""The health of a cluster: the problems that an operator looks for first. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import msgspec

from .operations import ClusterState, NodeState, PartitionState
from .transaction_info import HangingTransaction

# A disk is slow if its fsyncs usually take longer than this.
SLOW_SYNC_MS = 100
# What the error of a probe says about a leader.
_CAUSES = {
    "REQUEST_TIMED_OUT": "does not answer",
    "KAFKA_STORAGE_ERROR": "cannot write: its disk is full (storage.reserve_bytes), fails or hangs",
    "OFFSET_NOT_AVAILABLE": "waits for its followers or the controller",
}


class Stalled(msgspec.Struct, frozen=True):
    """A partition whose leader could take no record. ``error`` is the name of Kafka's error."""

    state: PartitionState
    error: str

    def __str__(self) -> str:
        if self.state.leader < 0:
            return f"{_format_partition(self.state)} has no leader"
        cause = _CAUSES.get(self.error, f"does not serve ({self.error})")
        return f"{_format_partition(self.state)} takes no records: the leader on node {self.state.leader} {cause}"


class Health(msgspec.Struct, frozen=True):
    """The state of a cluster's health.

    A cluster is healthy if its metadata quorum has a leader, no node is fenced or silent, and every partition has all
    of its replicas in sync and a leader that could take records. Replicas that a reassignment still adds do not count.
    No transaction may hang. ``unregistered`` are the voters that should be nodes too, and are not.
    ``unreachable`` has a sentence for each node that cannot connect to the cluster port of another, with the address.
    ``full_disks`` are the nodes that lead a partition, if only an internal one, and have no room for producers.
    ``losses`` are the losses of data that no operator has acknowledged. ``tiering`` are the nodes' problems with
    tiered storage, and ``mirrors`` those of mirrors. ``set_aside`` names records that are kept apart from their logs.
    They are no problem: an operator may want to keep them, and a loss is reported by itself.
    ``sync_ms`` pairs each node that has lately synced records with the usual time of an fsync there.
    ``warnings`` name the limits that block clients, the missing replicas for which tombstones are kept, future
    timestamps that stall retention, certificates that expire within 30 days, too many idle groups, a plain build that
    is short of CPU, and a container that admits everybody despite Kafka's variables. They do not make the cluster
    unhealthy.
    """

    cluster_id: str | None
    controller: int | None
    nodes: tuple[NodeState, ...]
    topics: int
    partitions: int
    fenced: tuple[int, ...]
    silent: tuple[int, ...]
    offline: tuple[PartitionState, ...]
    under_min_isr: tuple[PartitionState, ...]
    under_replicated: tuple[PartitionState, ...]
    hanging: tuple[HangingTransaction, ...] = ()
    unregistered: tuple[int, ...] = ()
    stalled: tuple[Stalled, ...] = ()
    losses: tuple[str, ...] = ()
    tiering: tuple[str, ...] = ()
    mirrors: tuple[str, ...] = ()
    set_aside: tuple[str, ...] = ()
    sync_ms: tuple[tuple[int, float], ...] = ()
    warnings: tuple[str, ...] = ()
    full_disks: tuple[int, ...] = ()
    unreachable: tuple[str, ...] = ()

    @property
    def slow_disks(self) -> list[str]:
        """A warning for each node with a slow disk. Such a node still serves, so the cluster can be healthy."""
        return [
            f"node {node} has a slow disk: an fsync takes {ms:,.0f} ms"
            for node, ms in self.sync_ms
            if ms > SLOW_SYNC_MS
        ]

    @property
    def healthy(self) -> bool:
        return not self.problems

    @property
    def problems(self) -> list[str]:
        """The problems found, one line each, the worst first."""
        found = list(self.losses)
        if self.controller is None:
            found.append("the metadata quorum has no leader: nothing can be created, changed or elected")
        found += [f"voter {node} is not registered: start the node, or remove its vote" for node in self.unregistered]
        found += [f"node {node} is fenced: the node is down, or still starting" for node in self.fenced]
        found += [
            f"node {node.node} does not answer at {node.host}:{node.port}"
            for node in self.nodes
            if node.node in self.silent
        ]
        found += self.unreachable
        found += [
            f"{_format_partition(partition)} has no leader{self._format_leaderless_hint(partition)}"
            for partition in self.offline
        ]
        found += map(str, self.stalled)
        found += [
            f"node {node} has a full disk (storage.reserve_bytes): delete records or topics, or enlarge the disk"
            for node in self.full_disks
            if all(stalled.state.leader != node for stalled in self.stalled)
        ]
        found += [
            f"{_format_partition(partition)} refuses writes: {_format_isr(partition)}"
            for partition in self.under_min_isr
            if partition.leader >= 0
        ]
        refusing = {(partition.topic, partition.partition) for partition in self.under_min_isr}
        found += [
            f"{_format_partition(partition)} is under-replicated: {_format_isr(partition)}"
            for partition in self.under_replicated
            if partition.leader >= 0 and (partition.topic, partition.partition) not in refusing
        ]
        return [*found, *map(str, self.hanging), *self.tiering, *self.mirrors]

    def _format_leaderless_hint(self, state: PartitionState) -> str:
        """Which nodes a partition without a leader waits for, and how to go on without them."""
        running = {node.node for node in self.nodes if not node.fenced}
        away = [str(node) for node in state.eligible or () if node not in running]
        if not away or running.isdisjoint(state.replicas):
            return ""
        return (
            f": it waits for node {' or '.join(away)}, which may have the newest records. Start that node, or risk a "
            f"loss: logeion cluster elect --unclean {state.topic}:{state.partition}"
        )


def is_under_min_isr(partition: PartitionState, min_in_sync: int, adding: int) -> bool:
    """Whether the partition refuses records. The ``adding`` replicas count only while there are eligible ones."""
    return len(partition.in_sync) < min(min_in_sync, len(partition.replicas) - (0 if partition.eligible else adding))


def evaluate_health(
    cluster: ClusterState,
    controller: int | None,
    partitions: Sequence[PartitionState],
    min_in_sync: Mapping[str, int],
    adding: Mapping[tuple[str, int], int],
    silent: Collection[int] = (),
) -> Health:
    """The health of a cluster in this state.

    ``controller`` is None if there is none. ``adding`` counts the replicas that a running reassignment adds, by topic
    and partition. ``silent`` are the nodes that did not answer, though they should.
    """

    def expected_isr_size(partition: PartitionState) -> int:
        return len(partition.replicas) - adding.get((partition.topic, partition.partition), 0)

    return Health(
        cluster_id=cluster.cluster_id,
        controller=controller,
        nodes=cluster.nodes,
        topics=len({partition.topic for partition in partitions}),
        partitions=len(partitions),
        fenced=tuple(node.node for node in cluster.nodes if node.fenced),
        silent=tuple(sorted(silent)),
        offline=tuple(partition for partition in partitions if partition.leader < 0),
        under_min_isr=tuple(
            partition
            for partition in partitions
            if is_under_min_isr(
                partition, min_in_sync.get(partition.topic, 1), adding.get((partition.topic, partition.partition), 0)
            )
        ),
        under_replicated=tuple(
            partition for partition in partitions if len(partition.in_sync) < expected_isr_size(partition)
        ),
    )


def _format_isr(partition: PartitionState) -> str:
    return f"in sync {_format_node_ids(partition.in_sync)} of replicas {_format_node_ids(partition.replicas)}"


def _format_partition(partition: PartitionState) -> str:
    return f"{partition.topic}-{partition.partition}"


def _format_node_ids(nodes: Sequence[int]) -> str:
    return ",".join(map(str, nodes)) or "none"
