"""Reads offsets and whole batches from the cluster that is backed up."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from functools import partial
from typing import TypeVar, cast

from logeion.client.cluster import Cluster
from logeion.client.metadata import TopicInfo
from logeion.client.positions import Aborted, TopicPartition, by_topic
from logeion.wire import apis
from logeion.wire.batch import BatchHeader, iter_headers, verify_crc
from logeion.wire.errors import OffsetNotAvailableError, for_code

from ..common import CliError

FETCH, LIST_OFFSETS = 1, 2
START, END = -2, -1
FETCH_BYTES = 2**20
AT_ONCE = 8

T = TypeVar("T")


async def for_each(items: Iterable[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Works on a few items at a time. The first error ends all work, and is raised."""
    left = iter(items)

    async def worker() -> None:
        for item in left:
            await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(AT_ONCE):
                group.create_task(worker())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


class Source:
    """The partitions of some topics. Requests are retried while leaders change."""

    def __init__(self, cluster: Cluster, topics: list[TopicInfo]) -> None:
        self.cluster: Cluster = cluster
        self._ids = {topic.name: topic.topic_id for topic in topics}
        self.partitions: list[TopicPartition] = [
            TopicPartition(topic.name, one.index) for topic in topics for one in topic.partitions
        ]

    async def _leader(self, tp: TopicPartition) -> int:
        if (await self.cluster.topic(tp.topic)).topic_id != self._ids[tp.topic]:
            raise CliError(f"the topic {tp.topic} was deleted during the back-up", "make the back-up again")
        return self.cluster.metadata.leader(*tp)

    async def offsets(
        self, partitions: list[TopicPartition], which: int, *, committed: bool = False
    ) -> dict[TopicPartition, int]:
        """The START or END of these partitions. All leaders are asked at once, with one request each."""
        found: dict[TopicPartition, int] = {}

        async def ask(node: int, some: list[TopicPartition]) -> None:
            topics = [
                apis.ListOffsetsTopic(name, [apis.ListOffsetsPartition(index, timestamp=which) for index in indexes])
                for name, indexes in by_topic(some).items()
            ]
            request = apis.ListOffsetsRequest(-1, int(committed), topics, int(self.cluster.request_timeout_s * 1000))
            answer = cast(apis.ListOffsetsResponse, await self.cluster.call(LIST_OFFSETS, request, node=node))
            for topic in answer.topics:
                for one in topic.partitions:
                    if one.error_code:
                        raise for_code(one.error_code)(f"the offsets of {topic.name}-{one.partition_index}")
                    found[TopicPartition(topic.name, one.partition_index)] = one.offset

        async def ask_all() -> None:
            led: dict[int, list[TopicPartition]] = {}
            for tp in partitions:
                led.setdefault(await self._leader(tp), []).append(tp)
            await for_each(led, lambda node: ask(node, led[node]))

        await self.cluster.retrying(ask_all, what="the offsets of the partitions")
        return found

    async def batches(
        self, tp: TopicPartition, start: int, end: int, *, committed: bool
    ) -> AsyncIterator[tuple[BatchHeader, memoryview, bool]]:
        """The batches between these offsets, and whether a consumer of this isolation level sees each batch."""
        while start < end:
            fetch = partial(self._fetch, tp, start, committed)
            view, aborted = await self.cluster.retrying(fetch, what=f"the records of {tp.topic}-{tp.partition}")
            for at, header in iter_headers(view):
                if header.base_offset >= end:
                    return
                batch = view[at : at + header.size]
                if header.next_offset > start:
                    start = header.next_offset
                    yield header, batch, aborted.shows(batch, header)

    async def _fetch(self, tp: TopicPartition, offset: int, committed: bool) -> tuple[memoryview, Aborted]:
        wanted = apis.FetchPartition(tp.partition, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        topic = apis.FetchTopic(tp.topic, self._ids[tp.topic], [wanted])
        request = apis.FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=int(committed), topics=[topic])
        answer = cast(apis.FetchResponse, await self.cluster.call(FETCH, request, node=await self._leader(tp)))
        where = f"{tp.topic}-{tp.partition} at offset {offset}"
        if answer.error_code:
            raise for_code(answer.error_code)(where)
        for one in (one for answered in answer.responses for one in answered.partitions):
            if one.error_code:
                raise for_code(one.error_code)(where)
            view, reached = memoryview(cast(bytes, one.records or b"")), offset
            for at, header in iter_headers(view):
                verify_crc(view, header, at)
                reached = header.next_offset
            if reached > offset:
                return view, Aborted((each.producer_id, each.first_offset) for each in one.aborted_transactions or ())
        raise OffsetNotAvailableError(f"{where}: the leader sends no records")
