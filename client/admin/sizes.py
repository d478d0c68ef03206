"""How large topics are. Each broker gets three requests, however many topics there are."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import NamedTuple, cast

from logeion.wire.apis import DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse
from logeion.wire.errors import LogeionError

from .. import clock
from ..consumer.consumer import EARLIEST, LATEST, list_offsets
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo

DESCRIBE_LOG_DIRS = 35

# A number for each topic and partition.
Figures = dict[tuple[str, int], int]


class TopicSize(NamedTuple):
    """One copy of a topic. A value is None if the leader of a partition did not tell it.

    ``records`` counts offsets, so it includes compacted records and the markers of transactions.
    """

    records: int | None
    size_bytes: int | None


async def fetch_topic_sizes(cluster: Cluster, topics: Sequence[TopicInfo], within_s: float) -> dict[str, TopicSize]:
    """The size of each topic, as far as its leaders tell it in this time."""
    led: dict[int, dict[str, list[int]]] = {}
    for topic in topics:
        for partition in topic.partitions:
            led.setdefault(partition.leader, {}).setdefault(topic.name, []).append(partition.index)
    records: Figures = {}
    sizes: Figures = {}

    async def query_leader(node: int) -> None:
        with contextlib.suppress(LogeionError, TimeoutError):
            async with clock.timeout(within_s):
                starts = await _fetch_offsets(cluster, node, led[node], EARLIEST)
                ends = await _fetch_offsets(cluster, node, led[node], LATEST)
                records.update({where: ends[where] - starts[where] for where in starts.keys() & ends.keys()})
                sizes.update(await fetch_partition_sizes(cluster, node, led[node]))

    await asyncio.gather(*map(query_leader, led))
    return {
        topic.name: TopicSize(_sum_over_partitions(topic, records), _sum_over_partitions(topic, sizes))
        for topic in topics
    }


def _sum_over_partitions(topic: TopicInfo, figures: Figures) -> int | None:
    try:
        return sum(figures[topic.name, partition.index] for partition in topic.partitions)
    except KeyError:
        return None


async def _fetch_offsets(cluster: Cluster, node: int, led: Mapping[str, list[int]], which: int) -> Figures:
    answer = await list_offsets(cluster, node, led, which)
    return {where: entry.offset for where, entry in answer.items() if not entry.error_code}


async def fetch_partition_sizes(cluster: Cluster, node: int, led: Mapping[str, list[int]]) -> Figures:
    """The bytes of these partitions on this broker. Empty without the Describe permission on the cluster."""
    request = DescribeLogDirsRequest(topics=[DescribableLogDirTopic(topic=t, partitions=p) for t, p in led.items()])
    answer = cast(DescribeLogDirsResponse, await cluster.call(DESCRIBE_LOG_DIRS, request, node=node))
    return {
        (topic.name, partition.partition_index): partition.partition_size
        for directory in answer.results
        for topic in directory.topics
        for partition in topic.partitions
        if not partition.is_future_key
    }
