"""DescribeCluster (60), DescribeLogDirs (35) and AlterReplicaLogDirs (34)."""

from __future__ import annotations

import os

from logeion.wire import apis, errors

from ... import messages as m
from ...lanes.lane import LaneError
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import CLUSTER, NOT_ASKED
from ...storage.oldest_first import bytes_over_half
from ..core.brokers import advertised_controller_id, broker_endpoints
from ..core.lane_errors import check_reply_type
from ..core.pace import iter_yielding, sort_in_steps
from ..core.requests import Deadline, map_concurrently, truncated_error_message
from ..port.connection import Exchange
from ..records.leader_requests import call_partition_leader
from ..records.partitions import Partitions

BROKERS, CONTROLLERS = 1, 2

# DescribeLogDirs carries no timeout; its clients wait 30 s or more.
TIMEOUT_S = 10.0


async def describe_cluster(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeClusterRequest
) -> apis.DescribeClusterResponse:
    """Handler of DescribeCluster; only brokers have a port that speaks Kafka (KIP-919)."""
    rights = exchange.connection.rights
    if request.endpoint_type != BROKERS:
        error: errors.KafkaError
        if request.endpoint_type == CONTROLLERS:
            error = errors.MismatchedEndpointTypeError(
                "this is a broker's port; Logeion's controllers have no port for Kafka's protocol"
            )
        else:
            error = errors.UnsupportedEndpointTypeError(f"endpoint type {request.endpoint_type} is not known")
        return apis.DescribeClusterResponse(
            error_code=error.code, error_message=truncated_error_message(error), endpoint_type=request.endpoint_type
        )
    fenced = cluster.image.fenced
    brokers = [
        apis.DescribeClusterBroker(
            broker_id=endpoint.node,
            host=endpoint.host,
            port=endpoint.port,
            rack=endpoint.rack,
            is_fenced=endpoint.node in fenced,
        )
        for endpoint in broker_endpoints(cluster, exchange.connection.local, fenced=request.include_fenced_brokers)
    ]
    return apis.DescribeClusterResponse(
        cluster_id=cluster.image.cluster_id,
        controller_id=advertised_controller_id(cluster, broker_endpoints(cluster, exchange.connection.local)),
        brokers=brokers,
        cluster_authorized_operations=(
            rights.authorized_operations(CLUSTER) if request.include_cluster_authorized_operations else NOT_ASKED
        ),
    )


async def describe_log_dirs(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.DescribeLogDirsRequest
) -> apis.DescribeLogDirsResponse:
    """Handler of DescribeLogDirs: this node's one data directory with the replicas asked for (null means all).

    Partitions without a replica here are left out, as in Kafka, and so are those whose process does not answer.
    """
    image = cluster.image
    wanted: list[tuple[str, str, int]] = []
    if request.topics is None:
        names = {topic.name: list(topic.partitions) async for topic in iter_yielding(list(image.topics.values()))}
    else:
        names = {}
        async for asked in iter_yielding(request.topics):
            names.setdefault(asked.topic, []).extend(asked.partitions)
    async for name in iter_yielding(await sort_in_steps(names)):
        topic = image.topic(name)
        if topic is not None:
            wanted += [
                (name, topic.topic_id, partition)
                async for partition in iter_yielding(sorted(set(names[name]) & topic.partitions.keys()))
                if cluster.node in topic.partitions[partition].replicas
            ]
    deadline = Deadline(TIMEOUT_S)

    async def describe_replica(which: tuple[str, str, int]) -> m.LogDescribed | None:
        _, topic_id, partition = which
        try:
            if cluster.leader_error_code(topic_id, partition):
                return check_reply_type(
                    await cluster.call_local_follower(topic_id, partition, m.DescribeLog(), deadline.remaining_s),
                    m.LogDescribed,
                )
            return await call_partition_leader(
                partitions, topic_id, partition, lambda _: m.DescribeLog(), m.LogDescribed, deadline
            )
        except errors.KafkaError, LaneError, OSError:
            return None

    figures = await map_concurrently(wanted, describe_replica)
    topics: dict[str, apis.DescribeLogDirsTopic] = {}
    async for (name, _, partition), figure in iter_yielding(zip(wanted, figures, strict=True)):
        if figure is not None:
            entry = topics.setdefault(name, apis.DescribeLogDirsTopic(name=name, partitions=[]))
            lag = max(0, figure.high_watermark - figure.end)
            entry.partitions.append(
                apis.DescribeLogDirsPartition(partition_index=partition, partition_size=figure.size, offset_lag=lag)
            )
    disk = os.statvfs(cluster.data_dir)
    result = apis.DescribeLogDirsResult(
        log_dir=str(cluster.data_dir),
        topics=list(topics.values()),
        total_bytes=disk.f_blocks * disk.f_frsize,
        usable_bytes=disk.f_bavail * disk.f_frsize,
        is_cordoned=image.is_cordoned(cluster.node),
    )
    if request.include_room:
        used, free = (disk.f_blocks - disk.f_bfree) * disk.f_frsize, result.usable_bytes
        result.room_bytes = max(-bytes_over_half(used, free), 0)
    return apis.DescribeLogDirsResponse(results=[result])


async def alter_replica_log_dirs(
    cluster: ClusterView, exchange: Exchange, request: apis.AlterReplicaLogDirsRequest
) -> apis.AlterReplicaLogDirsResponse:
    """Handler of AlterReplicaLogDirs (KIP-113). A node has one data directory, so no replica can move to another."""
    codes: dict[str, dict[int, int]] = {}
    async for wanted in iter_yielding(request.dirs):
        async for topic in iter_yielding(wanted.topics):
            async for partition in iter_yielding(topic.partitions):
                code = _log_dir_error_code(cluster, wanted.path, topic.name, partition)
                codes.setdefault(topic.name, {})[partition] = code
    return apis.AlterReplicaLogDirsResponse(
        results=[
            apis.AlterReplicaLogDirTopicResult(
                topic_name=name,
                partitions=[
                    apis.AlterReplicaLogDirPartitionResult(partition_index=partition, error_code=code)
                    async for partition, code in iter_yielding(partitions.items())
                ],
            )
            async for name, partitions in iter_yielding(codes.items())
        ]
    )


def _log_dir_error_code(cluster: ClusterView, path: str, name: str, partition: int) -> int:
    """The error code if this node has no replica of the partition in this directory; 0 if it has."""
    if path != str(cluster.data_dir):
        return errors.LogDirNotFoundError.code
    topic = cluster.image.topic(name)
    state = topic.partitions.get(partition) if topic is not None else None
    if state is None:
        return errors.UnknownTopicOrPartitionError.code
    return 0 if cluster.node in state.replicas else errors.ReplicaNotAvailableError.code
