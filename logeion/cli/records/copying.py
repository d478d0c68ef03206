"""One run of ``topic copy``: reads the selected records, and publishes them in a row of transactions."""

from __future__ import annotations

import asyncio
import heapq
import time
from collections.abc import AsyncIterator, Sequence

from msgspec.structs import replace

from logeion.cli.kit.common import CliError, as_cli_error, confirm_or_abort, format_count
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.copy_receipt import FORMAT, Progress, Receipt
from logeion.cli.records.copy_target import Side, resolve_ranges
from logeion.cli.records.selected import Matcher, may_have_schema_id
from logeion.cli.records.selection_options import Wanted
from logeion.client.admin.places import Place, resolve_target_offsets
from logeion.client.admin.retention import DueRecords
from logeion.client.consumer.scan import Scan
from logeion.client.errors import BufferFullError, TransactionError
from logeion.client.letters.redrive import decode_batch
from logeion.client.positions import Start, TopicPartition
from logeion.client.producer.producer import REQUEST_BYTES_MAX, Producer
from logeion.client.producer.record_bytes import record_size_upper_bound
from logeion.errors import InvalidRecordError, KafkaError, LogeionError, OffsetOutOfRangeError
from logeion.wire.records import Record

# The time between two commits. A kill leaves the records of this time as an aborted transaction.
COMMIT_S = 1.0
BATCH_BYTES = 256 * 1024
# The copy waits for the target after so many bytes of the source. The producer's whole buffer is for large records.
FLUSH_BYTES = 2**20


class Copy:
    """Without a ``partitioner``, records keep their partitions if both topics have the same number of them."""

    def __init__(self, source: Side, target: Side, wanted: Wanted, identity: str, partitioner: str | None) -> None:
        self._source, self._target, self._wanted = source, target, wanted
        self._counts = len(source.topic.partitions), len(target.topic.partitions)
        self._places_keys = partitioner is not None or self._counts[0] != self._counts[1]
        self._partitioner = partitioner or "murmur2"
        self._receipt = Receipt(source, target, f"{identity} {partitioner}")
        selection = wanted.selection
        times = selection.since_ms, selection.until_ms, wanted.end.value
        self._progress = Progress(format=FORMAT, offsets=[], partitions=self._counts, times=times)
        self._sent = self._committed = self._unflushed_bytes = 0
        self._is_open = self._is_committing = False
        self._commit_at = 0.0
        self._warns_of_schemas = source.cluster_id != target.cluster_id
        settings = target.settings
        self._due_records = DueRecords(target.cluster)
        largest = int(settings.get("max.message.bytes", 2**20))
        request = int(target.cluster.settings.get("max_request_size", max(REQUEST_BYTES_MAX, largest + 2**16)))
        self._producer = Producer(
            target.cluster,
            transactional_id=self._receipt.name,
            partitioner=self._partitioner,
            # A record that was compressed in the source may otherwise be too large.
            compression_type="lz4",
            batch_size=min(BATCH_BYTES, largest // 2),
            max_request_size=request,
            buffer_memory=2 * request,
            max_block_ms=target.cluster.deadline_s * 1000,
            delivery_timeout_ms=target.cluster.deadline_s * 1000,
        )

    async def run(self, *, yes: bool) -> int:
        """Returns the number of records that this run has copied. Raises CliError and KafkaError."""
        try:
            async with self._producer as producer:
                await producer.prepare(self._target.topic.name, auto_create=False)
                # This ends the transaction of an earlier run, and stops a run that is still alive.
                await producer.transactions.begin(())
                await producer.transactions.abort()
                ends = await self._plan_and_confirm(yes)
                # From here on, a later run knows that the target's records are those of this copy.
                await self._commit()
                await self._copy_ranges(ends)
        except LogeionError as error:
            cause = error.__cause__
            cause = cause if isinstance(error, TransactionError) and isinstance(cause, KafkaError) else error
            shown = as_cli_error(cause)
            cure = "change the target's settings" if isinstance(cause, InvalidRecordError) else shown.hint
            hint = "; ".join(filter(None, [cure, "the same command continues the copy"]))
            done = format_count(self._committed, "record")
            raise CliError(f"{shown.message}; this run has copied {done}", hint, shown.exit_code) from error
        return self._committed

    async def _plan_and_confirm(self, yes: bool) -> dict[int, int]:
        """Sets where to begin. Returns the end of each partition that has offsets left."""
        source, target, wanted = self._source, self._target, self._wanted
        if earlier := await self._receipt.fetch_progress():
            if earlier.partitions != self._counts:
                raise CliError(
                    "one of the topics has grown since this copy began, so keys would change their partitions",
                    "copy into a new topic",
                )
            self._progress = earlier
            since, until, end = earlier.times
            selection = replace(wanted.selection, since_ms=since, until_ms=until)
            wanted = self._wanted = Wanted(Start("start"), replace(wanted.end, value=end), wanted.partitions, selection)
        ranges = await resolve_ranges(source.cluster, source.topic.name, wanted)
        offsets = self._progress.offsets = self._progress.offsets or [0] * self._counts[0]
        for number, (first, _) in ranges.items():
            if earlier and first > offsets[number] and wanted.selection.since_ms is None:
                gone = f"offsets {offsets[number]} to {first - 1} of {source.topic.name}[{number}]"
                print_err(f"warning: {gone} were deleted before they were copied")
            offsets[number] = max(offsets[number], first)
        ends = {number: end for number, (_, end) in sorted(ranges.items()) if offsets[number] < end}
        if earlier:
            print_err(
                f"note: this continues an earlier copy, with its times; deleting the group {self._receipt.name} "
                "lets it begin again"
            )
        if ends and (earlier is None or earlier.is_complete):
            await self._confirm_if_target_has_records(sum(end - offsets[number] for number, end in ends.items()), yes)
        if ends and target.settings.get("message.timestamp.type") == "LogAppendTime":
            print_err(f"note: the records get new timestamps, because {target.topic.name} has LogAppendTime")
        self._progress.is_complete = False
        return ends

    async def _confirm_if_target_has_records(self, most: int, yes: bool) -> None:
        name = self._target.topic.name
        partitions = [TopicPartition(name, number) for number in range(self._counts[1])]
        spans = await resolve_target_offsets(self._target.cluster, partitions, Place())
        if taken := sum(span.end - span.start for span in spans.values()):
            kind = "committed" if self._wanted.selection.committed else "committed, open or aborted"
            placing = f"{self._partitioner} places each key" if self._places_keys else "each keeps its partition"
            print_err(
                f"{name} is not empty: it has {format_count(taken, 'offset')}. The copy adds up to "
                f"{format_count(most, f'{kind} record')} of {self._source.topic.name}, and {placing}."
            )
            confirm_or_abort(f"Add them to {name}?", yes, unattended=False)

    async def _copy_ranges(self, ends: dict[int, int]) -> None:
        matcher = Matcher(self._wanted.selection, self._source.cluster)
        try:
            with ProgressBar(sum(end - self._progress.offsets[number] for number, end in ends.items())) as bar:
                readers = {number: self._read_partition(number, end, matcher, bar) for number, end in ends.items()}
                await (self._send_in_order_of_time if self._places_keys else self._send_in_turn)(readers)
        except asyncio.CancelledError:
            # After Ctrl-C, no aborted records stay behind.
            if not self._is_committing:
                await self._commit()
            print_err(f"interrupted after {format_count(self._committed, 'record')}; the same command continues")
            raise
        self._progress.is_complete = True
        await self._commit()

    async def _read_partition(
        self, number: int, end: int, matcher: Matcher, bar: ProgressBar
    ) -> AsyncIterator[Sequence[Record]]:
        """The selected records of each batch. The caller sends them all before it asks for more."""
        source, offsets = self._source, self._progress.offsets
        tp = TopicPartition(source.topic.name, number)
        scan = Scan(source.cluster, tp, source.topic.topic_id, committed=self._wanted.selection.committed)
        try:
            async for header, batch, shown in scan.iter_batches(offsets[number], end):
                start, after = offsets[number], min(end, header.next_offset)
                records = decode_batch(batch, header) if shown else []
                if header.base_offset < start or header.next_offset > end:
                    records = [record for record in records if start <= record.offset < end]
                if selected := await matcher.select_records(tp, records):
                    await self._warn_once_of_hazards(selected)
                    yield selected
                offsets[number] = after
                bar.advance(after - start, f"{self._sent:,} records")
                self._unflushed_bytes += header.size
                if self._unflushed_bytes >= FLUSH_BYTES:
                    self._unflushed_bytes = 0
                    await self._producer.settle()
                if time.monotonic() >= self._commit_at:
                    await self._commit()
        except OffsetOutOfRangeError as error:
            await self._commit()
            raise CliError(
                f"old records of {tp.topic}[{number}] were deleted meanwhile", "the same command copies the rest"
            ) from error
        offsets[number] = end

    async def _send_in_turn(self, readers: dict[int, AsyncIterator[Sequence[Record]]]) -> None:
        for number, reader in readers.items():
            async for records in reader:
                for record in records:
                    await self._send(number, record, number)

    async def _send_in_order_of_time(self, readers: dict[int, AsyncIterator[Sequence[Record]]]) -> None:
        """Each partition keeps its order. A key may be in several partitions of a source that has grown."""
        heads: list[tuple[int, int, int, Sequence[Record]]] = []
        records: Sequence[Record]
        for number, reader in readers.items():
            if records := await anext(reader, []):
                heapq.heappush(heads, (records[0].timestamp, number, 0, records))
        while heads:
            _, number, at, records = heapq.heappop(heads)
            await self._send(number, records[at], number % self._counts[1] if records[at].key is None else None)
            if (at := at + 1) == len(records):
                at, records = 0, await anext(readers[number], [])
            if records:
                heapq.heappush(heads, (records[at].timestamp, number, at, records))

    async def _send(self, source: int, record: Record, partition: int | None) -> None:
        producer = self._producer
        if not self._is_open:
            await self._begin()
        parts = self._target.topic.name, record.value, record.key, record.headers, partition, record.timestamp
        try:
            producer.place(*parts)
        except BufferFullError:
            await producer.room(record_size_upper_bound(record.key, record.value, record.headers))
            producer.place(*parts)
        self._sent += 1
        self._progress.offsets[source] = record.offset + 1

    async def _begin(self) -> None:
        await self._producer.transactions.begin(())
        self._is_open = True

    async def _commit(self) -> None:
        self._is_committing = True
        if not self._is_open:
            await self._begin()
        for group, offsets in self._receipt.encode_progress(self._progress).items():
            await self._producer.transactions.send_offsets(offsets, group)
        await self._producer.transactions.commit()
        self._is_open = self._is_committing = False
        self._committed, self._commit_at = self._sent, time.monotonic() + COMMIT_S

    async def _warn_once_of_hazards(self, records: Sequence[Record]) -> None:
        name = self._target.topic.name
        age_ms = int(time.time() * 1000) - records[0].timestamp if records[0].timestamp >= 0 else 0
        if warning := await self._due_records.warning_if_past_retention(name, age_ms):
            print_err(f"warning: {warning}")
        if self._warns_of_schemas and may_have_schema_id(records):
            self._warns_of_schemas = False
            print_err(
                f"warning: records seem to name schemas; readers of {name} need the source's registry, because another "
                "one may have other schemas under the same ids"
            )
