"""Reads a partition batch by batch, and counts its records.

The difference of two offsets is no number of records. Markers take offsets too, and compaction leaves gaps.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import cast

from logeion.wire import apis
from logeion.wire.batch import BatchHeader, iter_headers
from logeion.wire.errors import LogeionError, OffsetNotAvailableError, OffsetOutOfRangeError
from logeion.wire.records import decode_batch_records

from ..answers import load_compiled_decoder_if_large
from ..errors import ClientError, error_from_code
from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from ..positions import RECORDS_BYTES_MAX, Aborted, TopicPartition, all_topic_ids_known

FETCH = 1
FETCH_BYTES = 2**20
AT_ONCE = 8
# A log can only be read forwards.
# A count backwards reads windows of ``WINDOW_MIN`` to ``WINDOW_MAX`` offsets, the newest first.
WINDOW_MIN, WINDOW_MAX = 16, 50_000


async def for_each_concurrently[T](
    items: Iterable[T], work: Callable[[T], Awaitable[None]], at_once: int = AT_ONCE
) -> None:
    """Works on a few items at a time. The first error ends all work, and is raised."""
    left = iter(items)

    async def worker() -> None:
        for item in left:
            await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(at_once):
                group.create_task(worker())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


async def offsets_by_record_count(
    cluster: Cluster, spans: Mapping[TopicPartition, tuple[int, int]], count: int, *, committed: bool
) -> dict[TopicPartition, int]:
    """For each span (start, end), the offset after its first ``count`` records, or before its last ``-count`` records.

    The result stays inside the span. With ``committed``, aborted records do not count.
    """
    found = {tp: end if count > 0 else start for tp, (start, end) in spans.items()}

    async def search_partition(tp: TopicPartition) -> None:
        scan = Scan(cluster, tp, (await cluster.topic(tp.topic)).topic_id, committed=committed)
        found[tp] = await (scan.offset_after_first_n if count > 0 else scan.offset_of_last_n)(abs(count), *spans[tp])

    await for_each_concurrently(
        [tp for tp, (start, end) in spans.items() if 0 < abs(count) < end - start], search_partition
    )
    return found


class Scan:
    """One partition as a consumer of one isolation level sees it. Requests are retried while leaders change."""

    def __init__(self, cluster: Cluster, tp: TopicPartition, topic_id: str, *, committed: bool) -> None:
        self._cluster, self._tp, self._topic_id, self._committed = cluster, tp, topic_id, committed
        self._name = f"{tp.topic}-{tp.partition}"

    async def iter_batches(self, start: int, end: int) -> AsyncIterator[tuple[BatchHeader, memoryview, bool]]:
        """The batches between these offsets, and whether the consumer sees each batch. No CRC is checked."""
        while start < end:
            fetch = partial(self._fetch_batches, start)
            view, aborted = await self._cluster.retrying(fetch, what=f"the records of {self._name}")
            load_compiled_decoder_if_large(len(view))
            for at, header in iter_headers(view):
                if header.base_offset >= end:
                    return
                batch = view[at : at + header.size]
                if header.next_offset > start:
                    start = header.next_offset
                    yield header, batch, aborted.is_batch_visible(batch, header)

    async def offset_after_first_n(self, count: int, start: int, end: int) -> int:
        """The offset of the record that follows the first ``count`` records from ``start``; else ``end``."""
        async for offsets in self._record_offsets_by_batch(start, end):
            if count < len(offsets):
                return offsets[count]
            count -= len(offsets)
        return end

    async def offset_of_last_n(self, count: int, start: int, end: int) -> int:
        """The offset at which the last ``count`` records before ``end`` begin; ``start`` if there are fewer."""
        window = max(count, WINDOW_MIN)
        with contextlib.suppress(OffsetOutOfRangeError):  # retention has removed the older records meanwhile
            while start < end:
                window = min(window, WINDOW_MAX, end - start)
                for offsets in reversed([some async for some in self._record_offsets_by_batch(end - window, end)]):
                    if count <= len(offsets):
                        return offsets[-count]
                    count -= len(offsets)
                end, window = end - window, 4 * window
        return start

    async def _record_offsets_by_batch(self, start: int, end: int) -> AsyncIterator[Sequence[int]]:
        """The offsets of each batch's records. An unreadable batch counts in full, so that a group can skip it."""
        async for header, batch, shown in self.iter_batches(start, end):
            offsets: Sequence[int] = range(max(start, header.base_offset), min(end, header.next_offset))
            if shown and header.count <= header.last_offset_delta:
                with contextlib.suppress(LogeionError):
                    records = decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX)
                    offsets = [record.offset for record in records if record.offset in offsets]
            if shown:
                yield offsets

    async def _fetch_batches(self, offset: int) -> tuple[memoryview, Aborted]:
        cluster, tp = self._cluster, self._tp
        if (await cluster.topic(tp.topic)).topic_id != self._topic_id:
            raise ClientError(f"the topic {tp.topic} was deleted while it was read", "begin again")
        wanted = apis.FetchPartition(tp.partition, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        topic = apis.FetchTopic(tp.topic, self._topic_id, [wanted])
        request = apis.FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=int(self._committed), topics=[topic])
        # By name, an offset of a deleted topic would be looked up in the next topic of that name.
        leader, by_id = cluster.metadata.leader_id(*tp), all_topic_ids_known([self._topic_id])
        answer = cast(apis.FetchResponse, await cluster.call(FETCH, request, node=leader, by_id=by_id))
        where = f"{self._name} at offset {offset}"
        if answer.error_code:
            raise error_from_code(answer.error_code, where)
        for partition in (partition for answered in answer.responses for partition in answered.partitions):
            if partition.error_code:
                raise add_missing_permission(error_from_code(partition.error_code, where), "READ", topic=tp.topic)
            view = memoryview(cast(bytes, partition.records or b""))
            if any(header.next_offset > offset for _, header in iter_headers(view)):
                return view, Aborted(
                    (each.producer_id, each.first_offset) for each in partition.aborted_transactions or ()
                )
        raise OffsetNotAvailableError(f"{where}: the leader sends no records")
