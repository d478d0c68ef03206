"""Writes one saved partition into an empty partition, and finds the new places of old offsets."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import cast

from logeion.cli.kit.common import CliError
from logeion.client.admin.copies import copy_records, partition_error
from logeion.client.consumer.scan import AT_ONCE
from logeion.client.errors import error_from_code
from logeion.client.net.cluster import Cluster
from logeion.client.permissions import Permission, add_missing_permission, error_with_required_permission
from logeion.client.positions import TopicPartition
from logeion.client.producer.batches import SEQUENCE_LIMIT
from logeion.client.producer.record_bytes import BATCH_OVERHEAD, record_size_upper_bound
from logeion.wire import apis
from logeion.wire.copies import RESTORE
from logeion.wire.errors import ClusterAuthorizationFailedError, for_code
from logeion.wire.records import Record, build_batch

from . import archive, contents
from .backlog import Backlog

PRODUCE, INIT_PRODUCER_ID = 0, 22
# A longer gap ends a batch, because a queue's workers go through each offset within a batch.
GAP_MAX = 16


async def init_producer_id(cluster: Cluster) -> tuple[int, int]:
    """The id and epoch of an idempotent producer, whose batches may be sent again after a failover."""

    async def send_init_producer_id() -> tuple[int, int]:
        request = apis.InitProducerIdRequest(transactional_id=None)
        answer = cast(apis.InitProducerIdResponse, await cluster.call(INIT_PRODUCER_ID, request))
        if answer.error_code:
            error = error_from_code(answer.error_code, "a producer id for the restore")
            if isinstance(error, ClusterAuthorizationFailedError):
                raise error_with_required_permission(error, Permission("WRITE", "topic"))
            raise error
        return answer.producer_id, answer.producer_epoch

    return await cluster.retrying(send_init_producer_id, what="a producer id")


class Refill:
    """``copy_keeping_offsets`` keeps offsets, and ``produce_saved_records`` numbers them from 0.

    ``end`` is then the partition's end.

    ``marks`` are the old offsets that ``translate_offset`` is asked for. ``values`` replaces the values at some old
    offsets.
    """

    def __init__(self, path: Path, saved: archive.SavedPartition, marks: set[int], values: dict[int, bytes]) -> None:
        self._path, self._saved, self._values = path, saved, values
        self._marks = sorted(marks, reverse=True)
        self._moved: dict[int, int] = {}
        self.count: int = 0
        self.end: int = 0

    @property
    def is_renumbered(self) -> bool:
        """Whether the partition ends at another offset than the saved one."""
        return self.end != self._saved.end

    def translate_offset(self, mark: int) -> int:
        """The new offset from which a reader gets the records that were at or after this old offset."""
        if not self.is_renumbered:
            return min(max(mark, self._saved.start), self.end)
        return self._moved.get(mark, self.count)

    def _rebatch_records(self, limit: int, advance: Callable[[int], None]) -> Iterator[tuple[int, list[Record]]]:
        """The codec and the records of each new batch. Small batches are joined, because each costs a sync."""
        records: list[Record] = []
        codec, size = 0, BATCH_OVERHEAD
        for header, saved, _ in contents.decode_batches(self._path, self._saved):
            for record in saved:
                record.value = self._values.get(record.offset, record.value)
                more = record_size_upper_bound(record.key, record.value, record.headers)
                if records and size + more > limit:
                    yield codec, records
                    codec, records, size = 0, [], BATCH_OVERHEAD
                self._count_and_map_offset(record)
                records.append(record)
                codec, size = codec or header.compression_codec, size + more
            advance(header.size)
        if records:
            yield codec, records

    def _count_and_map_offset(self, record: Record) -> None:
        while self._marks and self._marks[-1] <= record.offset:
            self._moved[self._marks.pop()] = self.count
        self.count += 1

    async def copy_keeping_offsets(
        self, cluster: Cluster, tp: TopicPartition, limit: int, advance: Callable[[int], None], backlog: Backlog | None
    ) -> None:
        """Like ``produce_saved_records``, into a topic marked for a restore. A tiered topic has a ``backlog``."""
        for codec, records in self._rebatch_records(limit, advance):
            batches = {run[0].offset: build_batch(run, codec=codec) for run in _split_at_offset_gaps(records)}
            await self._copy_batches_up_to(cluster, tp, batches, records[-1].offset + 1)
            if backlog is not None:
                await backlog.record_write_and_wait(self.end, sum(map(len, batches.values())))
        if self.end < self._saved.end:
            await self._copy_batches_up_to(cluster, tp, {}, self._saved.end)

    async def _copy_batches_up_to(
        self, cluster: Cluster, tp: TopicPartition, batches: dict[int, bytes], end: int
    ) -> None:
        """Brings the log to ``end``. ``batches`` are by their first offsets."""
        where = f"{tp.topic}-{tp.partition}"
        while True:
            # After a lost answer the log may have some of the batches already.
            lacking = b"".join(batch for offset, batch in batches.items() if offset >= self.end)
            send = partial(send_copy_request, cluster, tp, lacking, self.end, self._saved.start, end)
            result = await cluster.retrying(send, what=f"writing to {where}")
            if not self.end <= result.end <= end:
                raise CliError(
                    f"{where} ends at offset {result.end}, not {self.end}",
                    "check `logeion cluster health`, and run only one restore at a time",
                )
            self.end = result.end
            if result.matched:
                return

    async def produce_saved_records(
        self,
        cluster: Cluster,
        tp: TopicPartition,
        producer: tuple[int, int],
        limit: int,
        advance: Callable[[int], None],
    ) -> None:
        """Sends batches of up to ``limit`` bytes. ``advance`` gets the bytes read in each step."""
        build = partial(build_batch, producer_id=producer[0], producer_epoch=producer[1])
        where, offset = f"{tp.topic}-{tp.partition}", 0
        for codec, records in self._rebatch_records(limit, advance):
            for delta, record in enumerate(records):
                record.offset = delta
            batch = build(records, codec=codec, base_sequence=offset % SEQUENCE_LIMIT)
            landed = await cluster.retrying(partial(_produce_batch, cluster, tp, batch), what=f"writing to {where}")
            if landed != offset:
                raise CliError(
                    f"{where}: a restored record got offset {landed}, not {offset}",
                    "stop the topic's other producers until the restore is over",
                )
            offset += len(records)
        self.end = offset


def _split_at_offset_gaps(records: list[Record]) -> Iterator[list[Record]]:
    cuts = [at for at in range(1, len(records)) if records[at].offset - records[at - 1].offset > GAP_MAX]
    return (records[begin:end] for begin, end in pairwise([0, *cuts, len(records)]))


async def send_copy_request(
    cluster: Cluster, tp: TopicPartition, batches: bytes, expected_end: int, start: int, end: int
) -> apis.PartitionCopied:
    """One attempt to append the batches to a marked topic, and to give its log this start and end."""
    info = await cluster.topic(tp.topic)
    copy = apis.PartitionCopy(info.topic_id, tp.partition, expected_end, batches, pad_to=end, trim_to=start)
    # A connection carries out one copy at a time.
    leader, purpose = cluster.metadata.leader_id(*tp), f"restore {tp.partition % AT_ONCE}"
    [result] = await copy_records(
        cluster, leader, RESTORE, [copy], timeout_s=cluster.request_timeout_s, purpose=purpose
    )
    if (error := partition_error(result)) is not None:
        raise error
    return result


async def _produce_batch(cluster: Cluster, tp: TopicPartition, batch: bytes) -> int:
    info = await cluster.topic(tp.topic)
    data = apis.TopicProduceData(tp.topic, info.topic_id, [apis.PartitionProduceData(tp.partition, batch)])
    request = apis.ProduceRequest(acks=-1, timeout_ms=int(cluster.request_timeout_s * 1000), topic_data=[data])
    answer = cast(apis.ProduceResponse, await cluster.call(PRODUCE, request, node=cluster.metadata.leader_id(*tp)))
    result = answer.responses[0].partition_responses[0]
    if result.error_code:
        refused = for_code(result.error_code)(
            f"{tp.topic}-{tp.partition}: {result.error_message or 'a batch is refused'}"
        )
        raise add_missing_permission(refused, "WRITE", topic=tp.topic)
    return result.base_offset
