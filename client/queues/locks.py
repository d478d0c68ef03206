"""The locks that a worker holds, and how they are read from the answer to a ShareFetch. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from operator import attrgetter
from typing import NamedTuple, cast

from logeion.wire.apis import ACK_GAP, ACK_RELEASE, ShareFetchPartitionData
from logeion.wire.batch import BatchHeader, iter_headers, verify_crc
from logeion.wire.errors import LogeionError
from logeion.wire.reasons import Reason
from logeion.wire.records import Record, decode_batch_records

from ..answers import load_compiled_decoder_if_large
from ..errors import LockLostError
from ..positions import RECORDS_BYTES_MAX, TopicPartition

# The number of partitions whose last batch stays decoded.
BATCHES_KEPT = 16

# Each job needs one, and a look-up costs less than a new NamedTuple.
_get_topic_partition = lru_cache(maxsize=1024)(TopicPartition)


class QueuePartition(NamedTuple):
    """A partition as share requests name it."""

    topic_id: str
    partition: int
    topic: str

    @property
    def tp(self) -> TopicPartition:
        """The partition as programs name it."""
        return _get_topic_partition(self.topic, self.partition)


@dataclass(slots=True, eq=False)
class Lock:
    """The lock on one record, or on a range of offsets without a readable record."""

    node: int
    source: QueuePartition
    first: int
    last: int
    record: Record | None = None
    delivery_count: int = 0
    outcome: int | None = None  # the type of the acknowledgement that ends the lock
    reason: Reason | None = None  # goes with the outcome
    unstarted: bool = False  # goes with a release: the program never got the job
    postponed_ms: int = 0  # goes with a release: the program wants the job again after this time
    running_since: float | None = None  # None unless the program has the job, and has not ended it
    renewed_at: float = 0.0  # when the lock came, or when its last renewal was due
    entered: bool = False  # the program runs the job in a ``with``
    error: LockLostError | None = None
    settled: bool = False  # the broker has confirmed the outcome, or never will
    # A broker refuses all acknowledgements of a partition if one is wrong. So a doubtful one travels alone.
    alone: bool = False
    renewable: bool = True

    def __str__(self) -> str:
        return f"{self.source.topic}[{self.source.partition}] offset {self.first}"


class LockReader:
    """Makes locks of acquired ranges. A broker may send a whole batch for each record, so the last one is kept."""

    def __init__(self) -> None:
        self._kept: dict[QueuePartition, tuple[BatchHeader, list[Record]]] = {}

    def read(
        self, node: int, source: QueuePartition, data: ShareFetchPartitionData
    ) -> tuple[list[Lock], LogeionError | None]:
        """A lock for each acquired offset, and the error of the first unreadable batch.

        Markers and the holes of compaction are acknowledged as gaps. Offsets from an unreadable batch on are released,
        and so are those for which the broker sent no batch.
        """
        ranges = sorted(data.acquired_records, key=attrgetter("first_offset"))
        records: list[Record] = []
        readable_end, trouble = 0, None
        try:
            for header, batch in _iter_batches(cast(bytes, data.records or b"")):
                index = bisect_left(ranges, header.base_offset, key=attrgetter("last_offset"))
                if not header.is_control and index < len(ranges) and ranges[index].first_offset < header.next_offset:
                    records += self._decode_batch_cached(source, header, batch)
                readable_end = header.next_offset
        except LogeionError as error:
            error.args = (f"{source.topic}[{source.partition}]: {error}; the records are released",)
            trouble = error
        locks: list[Lock] = []

        def add_lock_without_records(first: int, end: int, outcome: int) -> None:
            if first < end:
                locks.append(Lock(node, source, first, end - 1, outcome=outcome))

        for acquired in ranges:
            offset, end = acquired.first_offset, acquired.last_offset + 1
            low, high = (bisect_left(records, bound, key=attrgetter("offset")) for bound in (offset, end))
            for record in records[low:high]:
                if offset < record.offset:
                    add_lock_without_records(offset, record.offset, ACK_GAP)
                # A handler may change its headers, and a retry comes from the same kept batch.
                own = Record(record.offset, record.timestamp, record.key, record.value, record.headers.copy())
                locks.append(Lock(node, source, record.offset, record.offset, own, acquired.delivery_count))
                offset = record.offset + 1
            add_lock_without_records(offset, min(end, readable_end), ACK_GAP)
            add_lock_without_records(max(offset, readable_end), end, ACK_RELEASE)
        return locks, trouble

    def _decode_batch_cached(self, source: QueuePartition, header: BatchHeader, batch: memoryview) -> list[Record]:
        kept = self._kept.pop(source, None)
        if kept is None or kept[0] != header:
            verify_crc(batch, header)
            load_compiled_decoder_if_large(header.size)
            kept = header, decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX)
        self._kept[source] = kept
        if len(self._kept) > BATCHES_KEPT:
            del self._kept[next(iter(self._kept))]
        return kept[1]


def _iter_batches(data: bytes) -> Iterator[tuple[BatchHeader, memoryview]]:
    view = memoryview(data)
    return ((header, view[at : at + header.size]) for at, header in iter_headers(view))
