"""The committed records of a topic, between offsets that are fixed at the start."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

from logeion.wire.batch import verify_crc
from logeion.wire.errors import OffsetOutOfRangeError
from logeion.wire.records import Record, decode_batch_records

from ..consumer.consumer import EARLIEST, LATEST, Consumer
from ..consumer.scan import Scan
from ..errors import GapError, OpenTransactionError
from ..net.cluster import Cluster
from ..positions import RECORDS_BYTES_MAX, TopicPartition

# The keys, values and headers of one chunk, unless one record is larger.
CHUNK_BYTES = 4 * 2**20
_HEADER_BYTES = 100


class Span(NamedTuple):
    """The offsets of a partition from ``start`` to before ``end``."""

    partition: int
    start: int
    end: int


class Bounds(NamedTuple):
    """What a scan reads: one span of each partition of the topic with this id."""

    topic_id: str
    spans: list[Span]


class Chunk(NamedTuple):
    """Records of one partition. The next chunk begins at the offset ``end``."""

    records: list[Record]
    end: int


async def fetch_scan_bounds(cluster: Cluster, topic: str, since_ms: int | None, *, wait: bool) -> Bounds:
    """Fixes the offsets. Raises KafkaError, and DeadlineError for a transaction that stays open.

    With ``wait`` the ends lie behind the open transactions, and the call waits for those. Else they lie before them.
    """
    info = await cluster.retrying(lambda: cluster.topic(topic, fresh=True), what=f"metadata of {topic!r}")
    numbers = [partition.index for partition in info.partitions]
    async with Consumer(cluster, isolation_level="read_committed") as consumer:
        ends = await (consumer.uncommitted_offsets if wait else consumer.offsets)(topic, numbers, LATEST)
        try:
            await consumer.wait_for_transactions({TopicPartition(topic, n): end for n, end in ends.items()})
        except OpenTransactionError as error:
            error.hint += "; wait=False reads only the records before it"
            raise
        starts = await consumer.uncommitted_offsets(topic, numbers, EARLIEST if since_ms is None else max(since_ms, 0))
    spans = [Span(n, starts[n] if 0 <= starts[n] < ends[n] else ends[n], ends[n]) for n in numbers]
    return Bounds(info.topic_id, spans)


async def read_chunks(
    cluster: Cluster, topic: str, topic_id: str, span: Span, most: int, on_gap: Callable[[GapError], None]
) -> AsyncIterator[Chunk]:
    """The span's records, at most ``most`` at a time. The last chunk ends with the span, and may be empty.

    ``on_gap`` hears of offsets that the log no longer has. Unless it raises, reading goes on behind them.
    """
    scan = Scan(cluster, TopicPartition(topic, span.partition), topic_id, committed=True)
    records: list[Record] = []
    at, size = span.start, 0
    while at < span.end:
        try:
            async for header, batch, shown in scan.iter_batches(at, span.end):
                if shown:
                    verify_crc(batch, header)
                for record in decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX) if shown else ():
                    if not at <= record.offset < span.end:
                        continue
                    if len(records) >= most or size >= CHUNK_BYTES:
                        yield Chunk(records, record.offset)
                        records, size = [], 0
                    records.append(record)
                    size += len(record.key or b"") + len(record.value or b"")
                    for name, value in record.headers:
                        size += _HEADER_BYTES + len(name) + len(value or b"")
                at = header.next_offset
            break
        except OffsetOutOfRangeError:
            async with Consumer(cluster) as consumer:
                start = (await consumer.offsets(topic, [span.partition], EARLIEST))[span.partition]
            if start <= at:
                raise
            message = f"{topic}[{span.partition}]: the offsets {at} to {min(start, span.end) - 1} were deleted"
            on_gap(GapError(f"{message} before they were read", "allow_gaps=True reads on behind them"))
            at = start
    yield Chunk(records, span.end)
