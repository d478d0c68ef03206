"""What a plan is made from. All of it is read from the cluster, so an interrupted command needs no file to resume."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import NamedTuple

from logeion.cli.kit.common import NOT_AUTHORISED, NOT_FOUND, CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.client.admin.admin import Admin
from logeion.client.admin.all_topics import list_all_topics
from logeion.client.admin.departures import retry_if_broker_leaves
from logeion.client.admin.operations import NodeState, Operations, PartitionState, Reassignment
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.errors import KafkaError
from logeion.wording import format_count

from .planner import Layout, Move, Racks

CORDONED = "cordoned.log.dirs"
# A read-only setting of a node. It changes with each start.
BROKER_EPOCH = "logeion.broker.epoch"


class Survey(NamedTuple):
    """The cluster at one moment. ``under_way`` are the reassignments that have begun."""

    nodes: dict[int, NodeState]
    cordoned: set[int]
    partitions: dict[TopicPartition, PartitionState]
    under_way: dict[TopicPartition, Move]
    voters: list[int]
    controller: int

    @property
    def target_replicas(self) -> Layout:
        """The replicas after the reassignments under way."""
        moving = self.under_way
        return {
            at: moving[at].after if at in moving else partition.replicas for at, partition in self.partitions.items()
        }

    @property
    def rack_by_node(self) -> Racks:
        """The rack of each node."""
        return {node: state.rack for node, state in self.nodes.items()}

    @property
    def running_nodes(self) -> set[int]:
        """The nodes that are not fenced."""
        return {node for node, state in self.nodes.items() if not state.fenced}

    @property
    def assignable_nodes(self) -> set[int]:
        """The nodes that may get replicas."""
        return self.running_nodes - self.cordoned

    def check_nodes_known(self, nodes: Iterable[int]) -> None:
        """Raises CliError for a node that has no registration, no vote and no replica."""
        for node in set(nodes) - {*self.nodes, *self.voters}:
            if not any(node in partition.replicas for partition in self.partitions.values()):
                raise CliError(f"there is no node {node}", f"the nodes are {join_node_ids(self.nodes)}", NOT_FOUND)

    def check_node_running(self, node: int) -> None:
        """Raises CliError unless the node runs."""
        self.check_nodes_known([node])
        if node not in self.running_nodes:
            raise CliError(f"node {node} does not run", "start the node first")

    def check_node_assignable(self, node: int) -> None:
        """Raises CliError unless the node may get replicas."""
        self.check_node_running(node)
        if node in self.cordoned:
            raise CliError(
                f"node {node} is drained", f"`{format_cli_command(f'cluster undrain {node}')}` lets it take replicas"
            )


def join_node_ids(nodes: Iterable[int]) -> str:
    """``1,2,3``."""
    return ",".join(map(str, nodes))


def reassignments_to_moves(reassignments: Iterable[Reassignment]) -> dict[TopicPartition, Move]:
    """The reassignments by partition."""
    moves = (
        Move(
            TopicPartition(reassignment.topic, reassignment.partition),
            tuple(node for node in reassignment.replicas if node not in reassignment.adding),
            tuple(node for node in reassignment.replicas if node not in reassignment.removing),
        )
        for reassignment in reassignments
    )
    return {move.where: move for move in moves}


async def fetch_node_setting(cluster: Cluster, node: int, key: str) -> str:
    """A running node's setting; empty if the node's release does not have it."""
    return "".join(config.value or "" for config in await Admin(cluster).broker_configs(node, [key]))


async def fetch_cordon_states(cluster: Cluster) -> dict[int, bool]:
    """Whether each node is cordoned, without the nodes that are silent. This is for showing, not for plans."""

    async def fetch_cordon_setting(node: int) -> str:
        async with asyncio.timeout(cluster.connect_timeout_s):
            return await fetch_node_setting(cluster, node, CORDONED)

    nodes = list(cluster.metadata.brokers)
    marks = await asyncio.gather(*map(fetch_cordon_setting, nodes), return_exceptions=True)
    # A node that refuses to tell, for lack of a right, runs.
    answers = {node: mark for node, mark in zip(nodes, marks, strict=True) if isinstance(mark, str | KafkaError)}
    return {node: isinstance(mark, str) and bool(mark) for node, mark in answers.items()}


async def fetch_cluster_snapshot(cluster: Cluster) -> Survey:
    """Raises CliError if the user may not see all topics: a plan would leave their replicas behind."""
    return await retry_if_broker_leaves(cluster, lambda: _survey_cluster_once(cluster))


async def _survey_cluster_once(cluster: Cluster) -> Survey:
    quorum = await cluster.retrying(Operations(cluster).describe_quorum, what="the metadata quorum")
    await cluster.refresh(())
    # One node answers everything. Two nodes could disagree about whether a reassignment has ended.
    asked = min(cluster.metadata.brokers, key=lambda node: node != quorum.leader, default=None)
    operations = Operations(cluster, asked)
    nodes = {node.node: node for node in (await operations.describe_cluster()).nodes}
    topics = await list_all_topics(cluster, asked)
    under_way = reassignments_to_moves(await operations.list_reassignments())
    partitions = {
        TopicPartition(partition.topic, partition.partition): partition
        for partition in await operations.describe_partitions()
    }
    under_way |= reassignments_to_moves(await operations.list_reassignments())
    if hidden := (topics - {where.topic for where in partitions}) & await list_all_topics(cluster, asked):
        hint = "ask an administrator for `logeion acl allow USER describe --topic '*'`"
        raise CliError(f"this user may not describe {format_count(len(hidden), 'topic')}", hint, NOT_AUTHORISED)
    running = [node for node, state in nodes.items() if not state.fenced]
    marks = await asyncio.gather(*(fetch_node_setting(cluster, node, CORDONED) for node in running))
    cordoned = {node for node, mark in zip(running, marks, strict=True) if mark}
    under_way = {where: reassignment for where, reassignment in under_way.items() if where in partitions}
    return Survey(nodes, cordoned, partitions, under_way, sorted(voter.node for voter in quorum.voters), quorum.leader)
