"""Throttles for reassignments (KIP-73): sets and removes the same settings as Kafka's own tool."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import cast

from logeion.wire import apis
from logeion.wire.errors import UnknownTopicOrPartitionError, for_code

from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from ..positions import TopicPartition
from .admin import BROKER_RESOURCE, DELETE, INCREMENTAL_ALTER_CONFIGS, SET, TOPIC_RESOURCE
from .controller import Controller
from .departures import retry_if_broker_leaves
from .operations import PartitionState

APPEND, SUBTRACT = 2, 3
LEADERS, FOLLOWERS = "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"
RATES = "leader.replication.throttled.rate", "follower.replication.throttled.rate"

Change = tuple[str, int, str | None]
Moves = Mapping[TopicPartition, tuple[Sequence[int], Sequence[int]]]


def plan_replica_moves(partitions: Iterable[PartitionState], target: Sequence[int]) -> Moves:
    """The moves of these partitions to the nodes in ``target``: by partition, (nodes before, nodes after)."""
    return {
        TopicPartition(partition.topic, partition.partition): (partition.replicas, target) for partition in partitions
    }


def throttled_replica_changes(moves: Moves, operation: int) -> dict[str, list[Change]]:
    """The settings to change, by topic: nodes that have the data are throttled as leaders, new ones as followers."""
    lists: dict[str, tuple[list[str], list[str]]] = {}
    for where, (before, after) in sorted(moves.items()):
        leaders, followers = lists.setdefault(where.topic, ([], []))
        leaders += (f"{where.partition}:{node}" for node in before)
        followers += (f"{where.partition}:{node}" for node in after if node not in before)
    return {
        topic: [
            (key, operation, ",".join(found)) for key, found in ((LEADERS, leaders), (FOLLOWERS, followers)) if found
        ]
        for topic, (leaders, followers) in lists.items()
    }


class Throttling:
    """Sets and lifts throttles. Throttles of other moves stay, except that a broker has only one rate for all."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    async def set_throttles(self, moves: Moves, rate: int) -> None:
        """Limits each broker to ``rate`` bytes a second for these moves. Call it before the moves begin."""
        nodes = sorted({node for both in moves.values() for side in both for node in side})
        await self._alter_broker_configs(nodes, [(key, SET, str(rate)) for key in RATES])
        await self._alter_topic_configs(throttled_replica_changes(moves, APPEND))

    async def remove_throttles(self, moves: Moves, *, rates: bool) -> None:
        """Lifts the throttles of these moves. ``rates`` removes the brokers' rates, too: only if no other move runs."""
        await self._alter_topic_configs(throttled_replica_changes(moves, SUBTRACT))
        if rates:
            await self._alter_broker_configs(
                sorted({node for both in moves.values() for side in both for node in side}),
                [(key, DELETE, None) for key in RATES],
            )

    async def remove_all_throttles(self, topics: Iterable[str], nodes: Iterable[int]) -> None:
        """Lifts all throttles of these topics and brokers, including those that other tools have set."""
        await self._alter_topic_configs(
            {topic: [(key, DELETE, None) for key in (LEADERS, FOLLOWERS)] for topic in sorted(topics)}
        )
        await self._alter_broker_configs(sorted(nodes), [(key, DELETE, None) for key in RATES])

    async def _alter_topic_configs(self, changes: Mapping[str, list[Change]]) -> None:
        if changes:
            cluster, resources = (
                self._cluster,
                [_build_config_resource(TOPIC_RESOURCE, *change) for change in changes.items()],
            )
            await retry_if_broker_leaves(
                cluster, lambda: _send_alter_configs(cluster, resources, Controller(cluster).target_node_id)
            )

    async def _alter_broker_configs(self, nodes: Sequence[int], changes: list[Change]) -> None:
        """Changes settings of these brokers, each by a request to the broker itself, as Kafka requires.

        A broker that is down is skipped: it copies nothing either.
        """

        async def alter_each_broker() -> None:
            for node in nodes:
                if node in self._cluster.metadata.brokers:
                    await alter_configs_via_broker(self._cluster, node, BROKER_RESOURCE, str(node), changes)

        await retry_if_broker_leaves(self._cluster, alter_each_broker)


async def alter_broker_configs(cluster: Cluster, node: int, changes: list[Change]) -> None:
    """Changes settings of one broker. If that broker is down, another one is asked, which only Logeion allows."""

    async def alter_once() -> None:
        asked = node if node in cluster.metadata.brokers else None
        await alter_configs_via_broker(cluster, asked, BROKER_RESOURCE, str(node), changes)

    await retry_if_broker_leaves(cluster, alter_once)


async def alter_configs_via_broker(
    cluster: Cluster, node: int | None, kind: int, name: str, changes: list[Change]
) -> None:
    """Has broker ``node``, or any broker, change the settings of one resource."""
    await _send_alter_configs(cluster, [_build_config_resource(kind, name, changes)], node)


async def _send_alter_configs(
    cluster: Cluster, resources: list[apis.IncrementalAlterConfigsResource], node: int | None
) -> None:
    request = apis.IncrementalAlterConfigsRequest(resources=resources)

    async def request_once() -> None:
        answer = cast(
            apis.IncrementalAlterConfigsResponse,
            await cluster.call(INCREMENTAL_ALTER_CONFIGS, request, node=node),
        )
        for response in answer.responses:
            # A topic that was deleted meanwhile has no throttle, and needs none.
            if response.error_code not in (0, UnknownTopicOrPartitionError.code):
                refused = for_code(response.error_code)(
                    response.error_message or f"the settings of {response.resource_name!r}"
                )
                raise add_missing_permission(refused, "ALTER_CONFIGS", topic=response.resource_name)

    await cluster.retrying(request_once, what="a change of settings")


def _build_config_resource(kind: int, name: str, changes: list[Change]) -> apis.IncrementalAlterConfigsResource:
    configs = [
        apis.IncrementalAlterableConfig(name=key, config_operation=how, value=value) for key, how, value in changes
    ]
    return apis.IncrementalAlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
