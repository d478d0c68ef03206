"""Finds the offsets that a person means: the start or the end of a log, an offset, a time, or a shift."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from logeion.wire.errors import LogeionError, UnknownTopicOrPartitionError

from ..consumer.consumer import EARLIEST, LATEST, Consumer, list_offsets
from ..consumer.scan import offsets_by_record_count
from ..net.cluster import Cluster
from ..positions import TopicPartition, partitions_by_topic

# How long to wait for the leaders, in seconds. After that a topic with a missing offset is left out.
OFFSETS_S = 5.0


class Place(NamedTuple):
    """A place in a log. At most one field is given; without any, the place is the log's end.

    ``shift`` counts records from a present position, backwards if it is negative.
    """

    earliest: bool = False
    offset: int | None = None
    time_ms: int | None = None
    shift: int | None = None


class Placed(NamedTuple):
    """The ``offset`` of a place in a log that reaches from ``start`` to ``end``."""

    start: int
    offset: int
    end: int


async def resolve_target_offsets(
    cluster: Cluster,
    partitions: Collection[TopicPartition],
    place: Place,
    positions: Mapping[TopicPartition, int] | None = None,
    *,
    committed: bool = False,
) -> dict[TopicPartition, Placed]:
    """The place in each partition that still exists, in order. A place outside a log becomes its start or its end.

    A shift begins at ``positions``. With ``committed``, aborted records do not count, and a log ends before its open
    transactions. Raises KafkaError.
    """
    starts = await offsets_for_timestamp(cluster, partitions, EARLIEST, all_of_them=True)
    ends = await offsets_for_timestamp(cluster, starts, LATEST, all_of_them=True)
    if committed:
        ends = await _last_stable_offsets(cluster, ends)

    def clamp_to_log_range(where: TopicPartition, offset: int) -> int:
        return min(max(offset, starts[where]), ends[where])

    found = starts if place.earliest else {} if place.offset is None else dict.fromkeys(ends, place.offset)
    if place.time_ms is not None:
        found = await offsets_for_timestamp(cluster, ends, place.time_ms, all_of_them=True)
    if place.shift is not None:
        now = {where: clamp_to_log_range(where, (positions or {}).get(where, 0)) for where in ends}
        spans = {where: (starts[where], at) if place.shift < 0 else (at, ends[where]) for where, at in now.items()}
        found = await offsets_by_record_count(cluster, spans, place.shift, committed=committed)
    return {
        where: Placed(starts[where], end if found.get(where, -1) < 0 else clamp_to_log_range(where, found[where]), end)
        for where, end in sorted(ends.items())
    }


async def _last_stable_offsets(cluster: Cluster, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    async with Consumer(cluster, isolation_level="read_committed") as reader:
        return {
            TopicPartition(topic, index): end
            for topic, indexes in partitions_by_topic(partitions).items()
            for index, end in (await reader.offsets(topic, indexes, LATEST)).items()
        }


async def offsets_for_timestamp(
    cluster: Cluster, partitions: Iterable[TopicPartition], timestamp: int, *, all_of_them: bool = False
) -> dict[TopicPartition, int]:
    """The offset in each partition of the first record that is not older than ``timestamp`` (or EARLIEST, LATEST).

    Deleted partitions are left out. So are those without a leader, unless ``all_of_them`` is set: then this raises
    KafkaError.
    """
    topics = partitions_by_topic(partitions)
    found: dict[TopicPartition, int] = {}

    async def fetch_topic_offsets(topic: str, numbers: list[int]) -> None:
        try:
            info = await cluster.topic(topic, fresh=True)
        except UnknownTopicOrPartitionError:
            return
        there = {partition.index for partition in info.partitions if all_of_them or partition.leader >= 0}
        offsets = await Consumer(cluster).offsets(topic, there.intersection(numbers), timestamp)
        found.update((TopicPartition(topic, number), offset) for number, offset in offsets.items())

    if all_of_them:
        await asyncio.gather(*(fetch_topic_offsets(*topic) for topic in topics.items()))
        return found

    async def try_fetch_topic_offsets(topic: str) -> None:
        with suppress(LogeionError):
            await fetch_topic_offsets(topic, topics[topic])

    limit_s = min(OFFSETS_S, cluster.deadline_s / 2)
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s), asyncio.TaskGroup() as tasks:
            # The topics that are left are asked about alone, with retries. A silent leader must leave time for that.
            together = tasks.create_task(_ask_each_leader_once(cluster, topics, timestamp, limit_s / 2, found))
            await asyncio.wait([together], timeout=limit_s / 2)
            for topic in topics.keys() - {where.topic for where in found}:
                tasks.create_task(try_fetch_topic_offsets(topic))
    return found


async def _ask_each_leader_once(
    cluster: Cluster, topics: Mapping[str, list[int]], timestamp: int, wait_s: float, found: dict[TopicPartition, int]
) -> None:
    """Adds a topic to ``found`` as soon as all its offsets are known. A broker waits ``wait_s`` for a partition."""
    offsets: dict[str, dict[TopicPartition, int]] = defaultdict(dict)
    led: dict[int, dict[str, list[int]]] = {}

    async def ask_leader(node: int) -> None:
        with suppress(LogeionError):
            answer = await list_offsets(cluster, node, led[node], timestamp, timeout_ms=int(wait_s * 1000))
            for where, row in answer.items():
                if not row.error_code:
                    offsets[where.topic][where] = row.offset
            for topic in led[node]:
                if len(offsets[topic]) == len(topics[topic]):
                    found.update(offsets[topic])

    with suppress(LogeionError):
        if topics:
            await cluster.refresh(topics)
        for topic, numbers in topics.items():
            for number in numbers:
                with suppress(LogeionError):
                    led.setdefault(cluster.metadata.leader_id(topic, number), {}).setdefault(topic, []).append(number)
        await asyncio.gather(*map(ask_leader, led))
