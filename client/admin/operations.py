"""Cluster operations: describe and change nodes, replicas, leaders and the metadata quorum.

They work against any Kafka. What an older broker does not report is None here, or comes from an older request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import cast

import msgspec

from logeion.wire import apis
from logeion.wire.errors import KafkaError, LogeionError, UnsupportedVersionError, for_code
from logeion.wire.fields import Struct

from ..net.cluster import METADATA, Cluster
from ..net.connection import API_VERSIONS
from ..permissions import Operation, add_missing_permission
from ..positions import TopicPartition
from .admin import DESCRIBE_CONFIGS, TOPIC_RESOURCE
from .controller import Controller

ELECT_LEADERS, ALTER_REASSIGNMENTS, LIST_REASSIGNMENTS = 43, 45, 46
DESCRIBE_QUORUM, UPDATE_FEATURES, DESCRIBE_CLUSTER, DESCRIBE_TOPIC_PARTITIONS = 55, 57, 60, 75
UNREGISTER_BROKER, ADD_VOTER, REMOVE_VOTER = 64, 80, 81
MIN_INSYNC = "min.insync.replicas"
# Topics whose configuration is asked for in one request.
TOGETHER = 200


class NodeState(msgspec.Struct, frozen=True):
    """One broker. ``fenced`` is None if the cluster does not report it."""

    node: int
    host: str
    port: int
    rack: str | None
    fenced: bool | None


class ClusterState(msgspec.Struct, frozen=True):
    """The brokers, with fenced ones if the cluster reports them, and the controller's node id (-1: none)."""

    cluster_id: str | None
    controller_id: int
    nodes: tuple[NodeState, ...]


class PartitionState(msgspec.Struct, frozen=True):
    """One partition and the state of its replicas. ``leader`` is -1 if the partition has none.

    ``eligible`` replicas may become leader although they are out of sync (KIP-966); None if the cluster does not report
    them. ``offline`` replicas are on nodes that are down or failed.
    """

    topic: str
    internal: bool
    partition: int
    leader: int
    epoch: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]
    eligible: tuple[int, ...] | None
    offline: tuple[int, ...]


class Reassignment(msgspec.Struct, frozen=True):
    """A partition that is being moved: its replicas during the move, and which of them are added and removed."""

    topic: str
    partition: int
    replicas: tuple[int, ...]
    adding: tuple[int, ...]
    removing: tuple[int, ...]


class QuorumMember(msgspec.Struct, frozen=True):
    """One replica of the metadata log. ``end`` is its log end offset; times are in ms since 1970, -1 if unknown."""

    node: int
    end: int
    last_fetch_ms: int
    last_caught_up_ms: int


class QuorumState(msgspec.Struct, frozen=True):
    """The metadata quorum as its leader reports it. ``leader`` is -1 if there is none."""

    leader: int
    epoch: int
    high_watermark: int
    voters: tuple[QuorumMember, ...]
    observers: tuple[QuorumMember, ...]


class Feature(msgspec.Struct, frozen=True):
    """A feature: the levels that the answering broker supports, and the finalised level (0: none)."""

    name: str
    lowest: int
    highest: int
    level: int


class Operations:
    """Operations on a cluster. Each call raises the broker's error as a KafkaError, or a ClientError.

    With ``node``, that broker answers all calls.
    """

    def __init__(self, cluster: Cluster, node: int | None = None) -> None:
        self._cluster = cluster
        self._node = node
        self._controller = Controller(cluster, node)

    # Describing

    async def describe_cluster(self) -> ClusterState:
        """The cluster's registered brokers. Fenced ones are included if the answering broker reports them."""
        request = apis.DescribeClusterRequest(include_fenced_brokers=True)

        async def describe_once() -> ClusterState:
            connection = await self._cluster.any_connection()
            try:
                version = connection.negotiated_version(DESCRIBE_CLUSTER)
            except UnsupportedVersionError:
                return await self._describe_from_metadata()
            answer = cast(apis.DescribeClusterResponse, await self._call_broker(DESCRIBE_CLUSTER, request))
            _raise_if_error(answer.error_code, answer.error_message, "DESCRIBE")
            nodes = tuple(
                NodeState(
                    broker.broker_id, broker.host, broker.port, broker.rack, broker.is_fenced if version >= 2 else None
                )
                for broker in sorted(answer.brokers, key=lambda broker: broker.broker_id)
            )
            return ClusterState(answer.cluster_id, answer.controller_id, nodes)

        return await self._cluster.retrying(describe_once, what="the list of nodes")

    async def _describe_from_metadata(self) -> ClusterState:
        await self._cluster.refresh(())
        known = self._cluster.metadata
        nodes = tuple(
            NodeState(node, address.host, address.port, known.racks.get(node), None)
            for node, address in sorted(known.brokers.items())
        )
        return ClusterState(known.cluster_id, known.controller_id, nodes)

    async def find_unresponsive_nodes(self, nodes: Iterable[NodeState]) -> list[int]:
        """The ids of those ``nodes`` that do not answer now."""

        async def is_responsive(node: int) -> bool:
            try:
                connection = await self._cluster.connection(node)
                await connection.request(
                    API_VERSIONS,
                    apis.ApiVersionsRequest(client_software_name="logeion", client_software_version="1"),
                    timeout_s=self._cluster.connect_timeout_s,
                )
            except LogeionError:
                return False
            return True

        await self._cluster.refresh(())
        asked = [node.node for node in nodes]
        return [
            node
            for node, answer in zip(asked, await asyncio.gather(*map(is_responsive, asked)), strict=True)
            if not answer
        ]

    async def describe_partitions(self, topics: Sequence[str] | None = None) -> list[PartitionState]:
        """The partitions of these topics (default: all), in order. Raises UnknownTopicOrPartitionError."""

        async def describe_once() -> list[PartitionState]:
            try:
                return await self._describe_topic_partitions(topics)
            except UnsupportedVersionError:
                return await self._partitions_from_metadata(topics)

        return await self._cluster.retrying(describe_once, what="the list of partitions")

    async def _describe_topic_partitions(self, topics: Sequence[str] | None) -> list[PartitionState]:
        found = []
        request = apis.DescribeTopicPartitionsRequest(
            topics=[apis.TopicRequest(name=name) for name in sorted(topics or ())]
        )
        while True:
            answer = cast(
                apis.DescribeTopicPartitionsResponse, await self._call_broker(DESCRIBE_TOPIC_PARTITIONS, request)
            )
            for topic in answer.topics:
                _raise_if_error(topic.error_code, f"topic {topic.name!r}", "DESCRIBE")
                found += [
                    PartitionState(
                        topic.name or "",
                        topic.is_internal,
                        partition.partition_index,
                        partition.leader_id,
                        partition.leader_epoch,
                        tuple(partition.replica_nodes),
                        tuple(partition.isr_nodes),
                        tuple(partition.eligible_leader_replicas or ()),
                        tuple(partition.offline_replicas),
                    )
                    for partition in topic.partitions
                ]
            if answer.next_cursor is None:
                return found
            request = msgspec.structs.replace(request, cursor=answer.next_cursor)

    async def _partitions_from_metadata(self, topics: Sequence[str] | None) -> list[PartitionState]:
        wanted = None if topics is None else [apis.MetadataRequestTopic(name=name) for name in topics]
        answer = cast(
            apis.MetadataResponse,
            await self._call_broker(METADATA, apis.MetadataRequest(topics=wanted, allow_auto_topic_creation=False)),
        )
        found = []
        for topic in answer.topics:
            _raise_if_error(topic.error_code, f"topic {topic.name!r}", "DESCRIBE")
            found += [
                PartitionState(
                    topic.name or "",
                    topic.is_internal,
                    partition.partition_index,
                    partition.leader_id,
                    partition.leader_epoch,
                    tuple(partition.replica_nodes),
                    tuple(partition.isr_nodes),
                    None,
                    tuple(partition.offline_replicas),
                )
                for partition in topic.partitions
            ]
        return sorted(found, key=lambda partition: (partition.topic, partition.partition))

    async def fetch_min_insync_replicas(self, topics: Iterable[str]) -> dict[str, int]:
        """``min.insync.replicas`` by topic. A topic that was deleted meanwhile is left out."""
        names = sorted(set(topics))
        found = {}
        for at in range(0, len(names), TOGETHER):
            request = apis.DescribeConfigsRequest(
                resources=[
                    apis.DescribeConfigsResource(
                        resource_type=TOPIC_RESOURCE, resource_name=name, configuration_keys=[MIN_INSYNC]
                    )
                    for name in names[at : at + TOGETHER]
                ]
            )

            async def request_configs(request: apis.DescribeConfigsRequest = request) -> apis.DescribeConfigsResponse:
                return cast(apis.DescribeConfigsResponse, await self._call_broker(DESCRIBE_CONFIGS, request))

            answer = await self._cluster.retrying(request_configs, what="the topics' configuration")
            for result in answer.results:
                for config in result.configs:
                    if config.name == MIN_INSYNC and config.value is not None:
                        found[result.resource_name] = int(config.value)
        return found

    async def describe_quorum(self) -> QuorumState:
        """The state of the metadata quorum.

        Raises UnsupportedVersionError if the broker cannot describe one, and NotControllerError while it has no leader.
        """
        topic = apis.QuorumTopic(topic_name="__cluster_metadata", partitions=[apis.QuorumPartition(partition_index=0)])
        answer = cast(
            apis.DescribeQuorumResponse,
            await self._call_broker(DESCRIBE_QUORUM, apis.DescribeQuorumRequest(topics=[topic])),
        )
        _raise_if_error(answer.error_code, answer.error_message, "DESCRIBE")
        described = answer.topics[0].partitions[0]
        _raise_if_error(described.error_code, described.error_message, "DESCRIBE")
        return QuorumState(
            described.leader_id,
            described.leader_epoch,
            described.high_watermark,
            tuple(map(_to_quorum_member, described.current_voters)),
            tuple(map(_to_quorum_member, described.observers)),
        )

    async def describe_features(self) -> list[Feature]:
        """The cluster's features, sorted by name."""
        request = apis.ApiVersionsRequest(client_software_name="logeion", client_software_version="1")

        async def request_api_versions() -> apis.ApiVersionsResponse:
            return cast(apis.ApiVersionsResponse, await self._call_broker(API_VERSIONS, request))

        answer = await self._cluster.retrying(request_api_versions, what="the cluster's features")
        levels = {feature.name: feature.max_version_level for feature in answer.finalized_features}
        found = [
            Feature(feature.name, feature.min_version, feature.max_version, levels.get(feature.name, 0))
            for feature in answer.supported_features
        ]
        return sorted(found, key=lambda feature: feature.name)

    # Changing

    async def elect_leaders(
        self, partitions: Iterable[TopicPartition] | None = None, *, unclean: bool = False
    ) -> dict[TopicPartition, KafkaError | None]:
        """Makes the preferred replica the leader of these partitions (default: all that need an election).

        ``unclean`` allows any live replica, which may lose records. Returns each partition's error, None for success.
        """
        wanted = None
        if partitions is not None:
            grouped = _group_by_topic((where, where.partition) for where in partitions)
            wanted = [
                apis.TopicPartitionsToElect(topic=topic, partitions=numbers) for topic, numbers in grouped.items()
            ]
        request = apis.ElectLeadersRequest(
            election_type=int(unclean), topic_partitions=wanted, timeout_ms=self._controller.timeout_ms
        )
        answer = await self._call_controller(ELECT_LEADERS, request, apis.ElectLeadersResponse)
        results = {
            TopicPartition(topic.topic, result.partition_id): _error_from_code(result.error_code, result.error_message)
            for topic in answer.replica_election_results
            for result in topic.partition_result
        }
        if not results:
            _raise_if_error(answer.error_code, None, "ALTER")
        return results

    async def reassign_partitions(
        self, replicas: Mapping[TopicPartition, Sequence[int] | None]
    ) -> dict[TopicPartition, KafkaError | None]:
        """Starts moving partitions to these nodes, the preferred leader first. None cancels a partition's move.

        Does not wait for the end of the moves. Returns each partition's error, None for success.
        """
        grouped = _group_by_topic(
            (
                where,
                apis.ReassignablePartition(
                    partition_index=where.partition, replicas=None if nodes is None else list(nodes)
                ),
            )
            for where, nodes in replicas.items()
        )
        request = apis.AlterPartitionReassignmentsRequest(
            timeout_ms=self._controller.timeout_ms,
            topics=[apis.ReassignableTopic(name=topic, partitions=partitions) for topic, partitions in grouped.items()],
        )
        answer = await self._call_controller(ALTER_REASSIGNMENTS, request, apis.AlterPartitionReassignmentsResponse)
        _raise_if_error(answer.error_code, answer.error_message, "ALTER")
        return {
            TopicPartition(topic.name, partition.partition_index): _error_from_code(
                partition.error_code, partition.error_message
            )
            for topic in answer.responses
            for partition in topic.partitions
        }

    async def list_reassignments(self) -> list[Reassignment]:
        """The partitions that are being moved, in order."""
        request = apis.ListPartitionReassignmentsRequest(timeout_ms=self._controller.timeout_ms)
        answer = await self._call_controller(LIST_REASSIGNMENTS, request, apis.ListPartitionReassignmentsResponse)
        _raise_if_error(answer.error_code, answer.error_message, "DESCRIBE")
        found = [
            Reassignment(
                topic.name,
                partition.partition_index,
                tuple(partition.replicas),
                tuple(partition.adding_replicas),
                tuple(partition.removing_replicas),
            )
            for topic in answer.topics
            for partition in topic.partitions
        ]
        return sorted(found, key=lambda partition: (partition.topic, partition.partition))

    async def add_voter(self, node: int) -> None:
        """Makes this node a voter of the metadata quorum. Raises DuplicateVoterError."""
        request = apis.AddRaftVoterRequest(
            cluster_id=None, timeout_ms=self._controller.timeout_ms, voter_id=node, voter_directory_id=apis.ZERO_UUID
        )
        answer = await self._call_controller(ADD_VOTER, request, apis.AddRaftVoterResponse)
        _raise_if_error(answer.error_code, answer.error_message, "ALTER")

    async def remove_voter(self, node: int) -> None:
        """Removes this node from the voters of the metadata quorum. Raises VoterNotFoundError."""
        directory = apis.ZERO_UUID
        request = apis.RemoveRaftVoterRequest(cluster_id=None, voter_id=node, voter_directory_id=directory)
        answer = await self._call_controller(REMOVE_VOTER, request, apis.RemoveRaftVoterResponse)
        _raise_if_error(answer.error_code, answer.error_message, "ALTER")

    async def unregister_broker(self, node: int) -> None:
        """Removes a node that is gone for good from the cluster.

        The node's replicas stay missing until they are reassigned. A node that still runs registers again. Raises
        BrokerIdNotRegisteredError.
        """
        request = apis.UnregisterBrokerRequest(broker_id=node)
        answer = await self._call_controller(UNREGISTER_BROKER, request, apis.UnregisterBrokerResponse)
        _raise_if_error(answer.error_code, answer.error_message, "ALTER")

    async def set_features(self, levels: Mapping[str, int], *, downgrade: bool = False) -> None:
        """Finalises these feature levels, all or none. Raises InvalidUpdateVersionError, FeatureUpdateFailedError."""
        request = apis.UpdateFeaturesRequest(
            timeout_ms=self._controller.timeout_ms,
            feature_updates=[
                apis.FeatureUpdate(
                    feature=name, max_version_level=level, allow_downgrade=downgrade, upgrade_type=2 if downgrade else 1
                )
                for name, level in levels.items()
            ],
        )
        answer = await self._call_controller(UPDATE_FEATURES, request, apis.UpdateFeaturesResponse)
        for result in answer.results:
            _raise_if_error(result.error_code, result.error_message, "ALTER")
        _raise_if_error(answer.error_code, answer.error_message, "ALTER")

    # Requests

    async def _call_broker(self, api_key: int, request: Struct) -> Struct:
        return await self._cluster.call(api_key, request, node=self._node)

    async def _call_controller[R: Struct](self, api_key: int, request: Struct, kind: type[R]) -> R:
        return cast(R, await self._controller.call(api_key, request, "a change of the cluster"))


def _group_by_topic[T](entries: Iterable[tuple[TopicPartition, T]]) -> dict[str, list[T]]:
    topics: dict[str, list[T]] = {}
    for where, entry in entries:
        topics.setdefault(where.topic, []).append(entry)
    return topics


def _to_quorum_member(replica: apis.QuorumReplica) -> QuorumMember:
    return QuorumMember(
        replica.replica_id, replica.log_end_offset, replica.last_fetch_timestamp, replica.last_caught_up_timestamp
    )


def _error_from_code(code: int, message: str | None, operation: Operation = "ALTER") -> KafkaError | None:
    if not code:
        return None
    kind = for_code(code)
    return add_missing_permission(kind(message or (kind.__doc__ or "").strip()), operation)


def _raise_if_error(code: int, message: str | None, operation: Operation) -> None:
    error = _error_from_code(code, message, operation)
    if error is not None:
        raise error
