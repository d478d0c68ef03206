"""Reads offsets and whole batches from the cluster that is backed up."""

from __future__ import annotations

from collections.abc import AsyncIterator

from logeion.cli.kit.common import CliError
from logeion.client.consumer.consumer import list_offsets
from logeion.client.consumer.scan import Scan, for_each_concurrently
from logeion.client.errors import error_from_code
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import TopicInfo
from logeion.client.permissions import add_missing_permission
from logeion.client.positions import TopicPartition, partitions_by_topic
from logeion.wire.batch import BatchHeader, verify_crc

START, END = -2, -1


class SourceCluster:
    """The partitions of some topics. Requests are retried while leaders change."""

    def __init__(self, cluster: Cluster, topics: list[TopicInfo]) -> None:
        self.cluster: Cluster = cluster
        self._ids = {topic.name: topic.topic_id for topic in topics}
        self.partitions: list[TopicPartition] = [
            TopicPartition(topic.name, partition.index) for topic in topics for partition in topic.partitions
        ]

    async def _find_leader(self, tp: TopicPartition) -> int:
        if (await self.cluster.topic(tp.topic)).topic_id != self._ids[tp.topic]:
            raise CliError(f"the topic {tp.topic} was deleted meanwhile", "run the command again")
        return self.cluster.metadata.leader_id(*tp)

    async def fetch_offsets(
        self, partitions: list[TopicPartition], which: int, *, committed: bool = False
    ) -> dict[TopicPartition, int]:
        """The START or END of these partitions. All leaders are asked at once, with one request each."""
        found: dict[TopicPartition, int] = {}

        async def list_offsets_on_node(node: int, some: list[TopicPartition]) -> None:
            answer = await list_offsets(self.cluster, node, partitions_by_topic(some), which, isolation=int(committed))
            for tp, entry in answer.items():
                if entry.error_code:
                    refused = error_from_code(entry.error_code, f"the offsets of {tp.topic}-{tp.partition}")
                    raise add_missing_permission(refused, "READ", topic=tp.topic)
                found[tp] = entry.offset

        async def query_all_leaders() -> None:
            led: dict[int, list[TopicPartition]] = {}
            for tp in partitions:
                led.setdefault(await self._find_leader(tp), []).append(tp)
            await for_each_concurrently(led, lambda node: list_offsets_on_node(node, led[node]))

        await self.cluster.retrying(query_all_leaders, what="the offsets of the partitions")
        return found

    async def read_batches(
        self, tp: TopicPartition, start: int, end: int, *, committed: bool
    ) -> AsyncIterator[tuple[BatchHeader, memoryview, bool]]:
        """The batches between these offsets, and whether a consumer of this isolation level sees each batch."""
        scan = Scan(self.cluster, tp, self._ids[tp.topic], committed=committed)
        async for header, batch, shown in scan.iter_batches(start, end):
            verify_crc(batch, header)
            yield header, batch, shown
