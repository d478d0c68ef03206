"""The read-only interface through which the console reads a node's state. The node implements it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, Protocol

import msgspec


class ActorRow(msgspec.Struct, frozen=True, kw_only=True):
    """One actor, as ``logeion actors -o json`` shows it; new releases only add fields.

    ``kind`` is ``supervisor node controller gateway partition replica coordinator``, ``id`` unique and stable over
    restarts, ``state`` one of ``starting running stopping failed``; ``pid`` is null while there is no process.
    """

    kind: str
    id: str
    node: int
    pid: int | None
    topic: str | None
    partition: int | None
    epoch: int | None
    state: str
    restarts: int
    cause: str = ""


class NodeRow(msgspec.Struct, frozen=True, kw_only=True):
    """One node of the cluster; ``state`` is one of ``running fenced stopping``."""

    node: int
    host: str
    port: int
    rack: str | None
    state: str
    leads: int
    replicas: int


class PartitionRow(msgspec.Struct, frozen=True, kw_only=True):
    """A partition with a problem; ``leader`` is null while it has no leader."""

    topic: str
    partition: int
    leader: int | None
    replicas: list[int]
    in_sync: list[int]
    eligible: list[int]


class ClusterRow(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster as this node knows it; ``controller`` is null while the metadata quorum has no leader.

    ``healthy``: the quorum has a leader, no node is fenced, and each partition has a leader and all replicas in sync.
    There are also no ``losses`` that wait for an acknowledgement; the first 20 are listed.
    """

    cluster_id: str
    healthy: bool
    controller: int | None
    nodes: list[NodeRow]
    topics: int
    partitions: int
    offline: list[PartitionRow]
    under_min_isr: list[PartitionRow]
    under_replicated: list[PartitionRow]
    reassigning: list[PartitionRow]
    losses: list[str] = []


Sample = tuple[dict[str, str] | str, float]
"""Labels and value. Labels as text stand behind the metric's name as they are, which is quicker."""


class Metric(msgspec.Struct, frozen=True):
    """One Prometheus metric. ``samples`` may be a generator, so read it only once."""

    name: str
    kind: Literal["gauge", "counter", "histogram"]
    doc: str
    samples: Iterable[Sample]


class View(Protocol):
    """The current state of a node."""

    @property
    def node(self) -> int:
        """The node's id."""

    def local_actors(self) -> list[ActorRow]:
        """All actors of this host, the supervisor first."""

    def not_ready_reasons(self) -> list[str]:
        """The reasons why clients cannot be served; empty when they can."""

    async def out_of_sync_reasons(self) -> list[str]:
        """The reasons why this node's replicas or vote could not stand in for another node's; empty when they could."""

    def cluster_state(self) -> ClusterRow:
        """The cluster's state according to the metadata log."""

    def node_metrics(self) -> list[Metric]:
        """The metrics of this node."""

    def cluster_metrics(self) -> list[Metric]:
        """The metrics of the cluster. Every node has the same, so scrape them from one node only."""

    async def offset_metrics(self) -> list[Metric]:
        """The offsets of all logs and groups, collected from the whole cluster."""
