"""Fetches committed records of partitions that are chosen by hand. All of it runs on the client's loop."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from logeion.client import clock
from logeion.client.consumer.consumer import EARLIEST, LATEST, Consumer
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition, partitions_by_topic
from logeion.wire.errors import LogeionError

from ..task.inputs import Fetched

FETCH_BYTES = 256 * 1024
# A poll decodes no further partition beyond this. A small record takes ten times its size in memory.
TAKE_BYTES = 1024 * 1024
FETCH_WAIT_MS = 100
FRESH_S = 2.0


class Span(NamedTuple):
    """A partition's first offset and high watermark, and the id of its topic."""

    topic_id: str
    start: int
    end: int


class Reader:
    """The methods raise KafkaError and ClientError."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._consumer = Consumer(
            cluster,
            isolation_level="read_committed",
            auto_offset_reset="none",
            fetch_max_wait_ms=FETCH_WAIT_MS,
            fetch_max_bytes=2 * TAKE_BYTES,
            max_partition_fetch_bytes=FETCH_BYTES,
            # Each partition has its own limit. A common one could starve the input for which a task waits.
            buffer_bytes=1 << 62,
        )
        self._consumer.endless = True
        self._consumer.transactions.limit_s = math.inf  # a service's restore outwaits a lost host's transaction
        # The last stable offset is no end: an older open transaction hides the committed records behind it.
        self._uncommitted = Consumer(cluster)

    def limit_transaction_waits(self) -> None:
        """Makes ``poll`` raise DeadlineError if an open transaction stays before a ``stop_at`` for too long."""
        self._consumer.transactions.limit_s = self._cluster.deadline_s

    async def fetch_offset_ranges(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, Span]:
        """What these partitions hold now."""

        async def fetch_topic_ranges(topic: str, indexes: list[int]) -> dict[TopicPartition, Span]:
            starts = await self._uncommitted.offsets(topic, indexes, EARLIEST)
            ends = await self._uncommitted.offsets(topic, indexes, LATEST)
            info = await self._cluster.retrying(lambda: self._cluster.topic(topic), what=f"metadata of {topic!r}")
            return {TopicPartition(topic, n): Span(info.topic_id, starts[n], ends[n]) for n in indexes}

        found = await asyncio.gather(
            *(fetch_topic_ranges(topic, indexes) for topic, indexes in partitions_by_topic(partitions).items())
        )
        return {tp: span for spans in found for tp, span in spans.items()}

    def assign_at_offset(self, tp: TopicPartition, offset: int, span: Span, stop_at: int | None = None) -> None:
        """Reads this partition from ``offset`` on."""
        position = self._consumer.place(tp, offset, None if stop_at is None else max(stop_at, offset))
        position.high_watermark, position.topic_id = span.end, span.topic_id

    def unassign(self, partitions: Iterable[TopicPartition]) -> None:
        """Stops reading these partitions."""
        for tp in partitions:
            self._consumer.drop(tp)

    def fail_next_poll(self, error: LogeionError) -> None:
        """Makes ``poll`` raise this error."""
        self._consumer.fail(error)

    async def poll(self, wanted: Sequence[Sequence[TopicPartition]], wait_s: float) -> dict[TopicPartition, Fetched]:
        """The news of every partition. Only the first groups in ``wanted`` get records, as many as memory allows."""
        consumer, size = self._consumer, 0
        consumer.held = set(consumer.assignment)
        for group in wanted:
            if size < TAKE_BYTES:
                consumer.held.difference_update(group)
                size += sum(at.batches[0].size for at in map(consumer.at, group) if at is not None and at.batches)
        # A task needs records of all its inputs at once.
        records = {at.tp: some for at, some in await consumer.getchunks(timeout_s=wait_s, bounded=False)}
        news, now = {}, clock.now()
        for position in consumer.positions:
            offset, end = position.next_record, position.high_watermark
            if position.stop_at is not None:
                offset, end = min(offset, position.stop_at), position.stop_at
            fresh = position.stop_at is None and now - position.heard_at < FRESH_S
            news[position.tp] = Fetched(records.get(position.tp, []), offset, max(end - offset, 0), fresh)
        return news

    async def close(self) -> None:
        """Stops fetching."""
        await self._consumer.close()
        await self._uncommitted.close()
