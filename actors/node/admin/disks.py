"""Shows the nodes' disks, and how far reassignments have copied their partitions."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import cast

import msgspec

from logeion.admin_api.access import Need
from logeion.client.admin.operations import Operations
from logeion.client.admin.sizes import DESCRIBE_LOG_DIRS
from logeion.client.errors import ClientError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition, partitions_by_topic
from logeion.console.routes import Call
from logeion.wire import apis
from logeion.wire.errors import for_code

from ..monitor.routes.queries import Listing, Query
from .kafka import Kafka

NODE_S = 5.0


class Disk(msgspec.Struct, frozen=True):
    """One node's disk, in bytes. ``logs`` are the bytes of its ``replicas``. ``error`` says why nothing is known."""

    node: int
    path: str | None = None
    total: int | None = None
    free: int | None = None
    logs: int | None = None
    replicas: int | None = None
    error: str = ""


async def _describe_log_dir(
    cluster: Cluster, node: int, partitions: Iterable[TopicPartition] | None
) -> apis.DescribeLogDirsResult | None:
    """The node's data directory with these partitions, or with all; None if the node does not answer."""
    named = (
        None
        if partitions is None
        else [apis.DescribableLogDirTopic(*row) for row in partitions_by_topic(partitions).items()]
    )
    try:
        async with asyncio.timeout(NODE_S):
            asked = cluster.call(DESCRIBE_LOG_DIRS, apis.DescribeLogDirsRequest(topics=named), node=node)
            answer = cast(apis.DescribeLogDirsResponse, await asked)
    except ClientError, TimeoutError:
        return None
    if answer.error_code:
        raise for_code(answer.error_code)("the disks need the DESCRIBE permission on the cluster")
    return answer.results[0]


def _partition_sizes(directory: apis.DescribeLogDirsResult | None) -> dict[tuple[str, int], int]:
    topics = directory.topics if directory else ()
    return {
        (topic.name, partition.partition_index): partition.partition_size
        for topic in topics
        for partition in topic.partitions
    }


async def disks(kafka: Kafka, call: Call) -> object:
    """``/api/disks``."""
    call.parse_query(Query)
    nodes = sorted({kafka.monitor.peers.node, *kafka.monitor.node_state.image.brokers})

    async def describe_disk(cluster: Cluster, node: int) -> Disk:
        found = await _describe_log_dir(cluster, node, None)
        if found is None:
            return Disk(node, error=f"node {node} does not answer")
        path, sizes = found.log_dir if Need.RECORDS in call.caller.needs else None, _partition_sizes(found)
        return Disk(node, path, found.total_bytes, found.usable_bytes, sum(sizes.values()), len(sizes))

    return {
        "rows": await kafka.run_query(
            call, lambda cluster: asyncio.gather(*(describe_disk(cluster, node) for node in nodes))
        )
    }


async def list_reassignments(kafka: Kafka, call: Call) -> object:
    """``/api/reassignments``."""
    query = call.parse_query(Listing).without_order()

    async def fetch_reassignments(cluster: Cluster) -> object:
        moves = [
            move for move in await Operations(cluster).list_reassignments() if query.match.lower() in move.topic.lower()
        ]
        page = moves[query.skip : query.skip + query.limit]
        partitions = [TopicPartition(move.topic, move.partition) for move in page]
        nodes = sorted({node for move in page for node in move.replicas})
        directories = await asyncio.gather(*(_describe_log_dir(cluster, node, partitions) for node in nodes))
        sizes, rows = dict(zip(nodes, map(_partition_sizes, directories), strict=True)), []
        for move, where in zip(page, partitions, strict=True):
            old = [sizes[node][where] for node in move.replicas if node not in move.adding and where in sizes[node]]
            new = [sizes[node].get(where, -1) for node in move.adding] or old
            copied = min(new) if new and min(new) >= 0 else None
            rows.append({**msgspec.structs.asdict(move), "size": max(old, default=None), "copied": copied})
        return {"total": len(moves), "rows": rows}

    return await kafka.run_query(call, fetch_reassignments)
