"""The health of a cluster: the problems that an operator looks for first. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import msgspec

from .operations import ClusterState, NodeState, PartitionState
from .transaction_info import HangingTransaction

# What the error of a probe says about a leader.
_CAUSES = {
    "REQUEST_TIMED_OUT": "does not answer",
    "KAFKA_STORAGE_ERROR": "cannot write: its disk is full, fails or hangs",
    "OFFSET_NOT_AVAILABLE": "waits for its followers or the controller",
}


class Stalled(msgspec.Struct, frozen=True):
    """A partition whose leader could take no record. ``error`` is the name of Kafka's error."""

    state: PartitionState
    error: str

    def __str__(self) -> str:
        if self.state.leader < 0:
            return f"{_name(self.state)} has no leader"
        cause = _CAUSES.get(self.error, f"does not serve ({self.error})")
        return f"{_name(self.state)} takes no records: the leader on node {self.state.leader} {cause}"


class Health(msgspec.Struct, frozen=True):
    """The state of a cluster's health.

    A cluster is healthy if its metadata quorum has a leader, no node is fenced or silent, and every partition has all
    of its replicas in sync and a leader that could take records. Replicas that a reassignment still adds do not count.
    No transaction may hang. ``unregistered`` are the voters that should be nodes too, and are not.
    ``losses`` are the losses of data that no operator has acknowledged.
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
            f"node {one.node} does not answer at {one.host}:{one.port}" for one in self.nodes if one.node in self.silent
        ]
        found += [f"{_name(one)} has no leader{self._awaited(one)}" for one in self.offline]
        found += map(str, self.stalled)
        found += [
            f"{_name(one)} refuses acks=all: in sync {_nodes(one.in_sync)} of replicas {_nodes(one.replicas)}"
            for one in self.under_min_isr
            if one.leader >= 0
        ]
        refusing = {(one.topic, one.partition) for one in self.under_min_isr}
        found += [
            f"{_name(one)} is under-replicated: in sync {_nodes(one.in_sync)} of replicas {_nodes(one.replicas)}"
            for one in self.under_replicated
            if one.leader >= 0 and (one.topic, one.partition) not in refusing
        ]
        return found + [str(one) for one in self.hanging]

    def _awaited(self, state: PartitionState) -> str:
        """Which nodes a partition without a leader waits for, and how to go on without them."""
        running = {one.node for one in self.nodes if not one.fenced}
        away = [str(node) for node in state.eligible or () if node not in running]
        if not away or running.isdisjoint(state.replicas):
            return ""
        return (
            f": it waits for node {' or '.join(away)}, which may have the newest records. Start that node, or risk a "
            f"loss: logeion cluster elect --unclean {state.topic}:{state.partition}"
        )


def judge(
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

    def wanted(one: PartitionState) -> int:
        return len(one.replicas) - adding.get((one.topic, one.partition), 0)

    return Health(
        cluster_id=cluster.cluster_id,
        controller=controller,
        nodes=cluster.nodes,
        topics=len({one.topic for one in partitions}),
        partitions=len(partitions),
        fenced=tuple(node.node for node in cluster.nodes if node.fenced),
        silent=tuple(sorted(silent)),
        offline=tuple(one for one in partitions if one.leader < 0),
        under_min_isr=tuple(
            one for one in partitions if len(one.in_sync) < min(min_in_sync.get(one.topic, 1), len(one.replicas))
        ),
        under_replicated=tuple(one for one in partitions if len(one.in_sync) < wanted(one)),
    )


def _name(one: PartitionState) -> str:
    return f"{one.topic}-{one.partition}"


def _nodes(nodes: Sequence[int]) -> str:
    return ",".join(map(str, nodes)) or "none"
