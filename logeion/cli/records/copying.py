"""One run of ``topic copy``: reads the selected records, and publishes them in a row of transactions."""

from __future__ import annotations

import asyncio
import heapq
import time
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from logeion.admin_api.selection import may_have_schema_id
from logeion.cli.kit.common import CliError, as_cli_error, confirm_or_abort
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.copy_keys import check_deleted_keys, may_have_lost_tombstones
from logeion.cli.records.copy_ranges import GapError, Ranges, report_gaps
from logeion.cli.records.copy_receipt import FORMAT, Cursor, Progress, Receipt
from logeion.cli.records.copy_settings import (
    MESSAGE_BYTES,
    TIME_TYPE,
    find_strict_time_settings,
    loosen_settings,
    tighten_settings,
)
from logeion.cli.records.copy_target import NewTarget, Side
from logeion.cli.records.selected import Matcher
from logeion.cli.records.selection_options import Wanted
from logeion.client.admin.places import Place, resolve_target_offsets
from logeion.client.admin.retention import DueRecords, parse_limit
from logeion.client.consumer.scan import Scan
from logeion.client.errors import BufferFullError, TransactionError
from logeion.client.letters.redrive import decode_batch
from logeion.client.positions import TopicPartition
from logeion.client.producer.batches import OutgoingBatch
from logeion.client.producer.producer import REQUEST_BYTES_MAX, Producer
from logeion.client.producer.record_bytes import record_size_upper_bound
from logeion.client.producer.too_large import DEFAULT_BYTES, may_be_too_large
from logeion.errors import InvalidRecordError, InvalidTimestampError, KafkaError, LogeionError, OffsetOutOfRangeError
from logeion.wire.batch import BatchHeader
from logeion.wire.records import Record
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.cli.records.copy_schemas import SchemaCheck

# The time between two commits. A kill leaves the records of this time as an aborted transaction.
COMMIT_S = 1.0
BATCH_BYTES = 256 * 1024
# The copy waits for the target after so many bytes of the source. The producer's whole buffer is for large records.
FLUSH_BYTES = 2**20


class Consent(NamedTuple):
    """What the user accepts: --yes, --allow-gaps and --no-schema-check."""

    yes: bool
    gaps: bool
    any_schema_ids: bool


class Copy:
    """Without a ``partitioner``, records keep their partitions if both topics have the same number of them."""

    def __init__(
        self,
        source: Side,
        target: Side,
        new: NewTarget | None,
        wanted: Wanted,
        identity: str,
        partitioner: str | None,
        consent: Consent,
    ) -> None:
        self._source, self._target, self._new, self._wanted, self._consent = source, target, new, wanted, consent
        self._counts = len(source.topic.partitions), len(target.topic.partitions)
        self._places_keys = partitioner is not None or self._counts[0] != self._counts[1]
        self._partitioner = partitioner or "murmur2"
        self._receipt = Receipt(source, target, f"{identity} {partitioner}")
        self._began_ms = time.time_ns() // 1_000_000
        self._progress = Progress(
            format=FORMAT,
            partitions=self._counts,
            times=(wanted.selection.since_ms, wanted.selection.until_ms, wanted.end.value),
            from_ms=wanted.start.value if wanted.start.kind == "time" else 0,
            current_ms=self._began_ms,
            due=dict(new.due) if new else {},
            cursors=[Cursor() for _ in range(self._counts[0])],
        )
        self._sent = self._committed = self._unflushed_bytes = 0
        self._is_open = self._is_committing = False
        self._commit_at = 0.0
        self._checks_schemas = source.cluster_id != target.cluster_id and not consent.any_schema_ids
        self._schema_check: SchemaCheck | None = None
        self._oldest_ms = self._began_ms
        self._due_records = DueRecords(target.cluster)
        self._accepts_new_times = consent.yes and not target.settings
        self._batches: list[OutgoingBatch] = []  # those of the open transaction
        # A batch should also fit the limit that a new target gets at the end, for its next copy or mirror.
        largest = parse_limit(self._progress.due.get(MESSAGE_BYTES, target.settings.get(MESSAGE_BYTES)))
        self._largest = DEFAULT_BYTES if largest < 0 else largest
        request = int(target.cluster.settings.get("max_request_size", max(REQUEST_BYTES_MAX, largest + 2**16)))
        self._producer = Producer(
            target.cluster,
            transactional_id=self._receipt.name,
            partitioner=self._partitioner,
            compression_type="lz4",
            batch_size=min(BATCH_BYTES, self._largest // 2),
            max_request_size=request,
            buffer_memory=2 * request,
            max_block_ms=target.cluster.deadline_s * 1000,
            delivery_timeout_ms=target.cluster.deadline_s * 1000,
        )

    async def run(self) -> int:
        """Returns the number of records that this run has copied. Raises CliError and KafkaError."""
        name = self._target.topic.name
        try:
            async with self._producer as producer:
                await producer.prepare(name, auto_create=False)
                # This ends the transaction of an earlier run, and stops a run that is still alive.
                await producer.transactions.begin(())
                await producer.transactions.abort()
                await self._copy_ranges(*await self._plan_and_confirm())
                await self._finish_target()
        except LogeionError as error:
            cause = error.__cause__
            cause = cause if isinstance(error, TransactionError) and isinstance(cause, KafkaError) else error
            shown = as_cli_error(cause)
            is_refused = isinstance(cause, InvalidRecordError | InvalidTimestampError)
            cure = "change the target's settings" if is_refused else shown.hint
            hint = "; ".join(filter(None, [cure, "the same command continues the copy"]))
            raise self._with_count(CliError(shown.message, hint, shown.exit_code)) from error
        except CliError as error:
            if self._committed:
                raise self._with_count(error) from error
            raise
        finally:
            if self._progress.due:
                print_err(f"note: {name} has lenient settings until the copy is complete")
        return self._committed

    def _with_count(self, error: CliError) -> CliError:
        done = format_count(self._committed, "record")
        return CliError(f"{error.message}; this run has copied {done}", error.hint, error.exit_code)

    async def _plan_and_confirm(self) -> tuple[Ranges, dict[int, int]]:
        """Sets where to begin, and commits that. Also returns the end of each partition that has offsets left."""
        source, target = self._source, self._target
        if earlier := await self._receipt.fetch_progress():
            self._continue_from(earlier)
        elif await self._receipt.had_other_source():
            gap = (
                f"{source.topic.name} was deleted and created again since the last run, so {target.topic.name} has "
                "records of the old topic, and may lack its last ones"
            )
            hint = "--allow-gaps adds the records of the new topic; or copy into a new topic"
            report_gaps([gap], hint, allowed=self._consent.gaps)
        progress = self._progress
        progress.has_made_target |= self._new is not None
        ranges = Ranges(source, self._wanted, progress.cursors, allow_gaps=self._consent.gaps)
        if earlier is None:
            await ranges.place_first_cursors()
        try:
            ends = await ranges.plan()
        except GapError:
            if earlier:
                await self._commit()
            raise
        if ends and (earlier is None or earlier.is_complete):
            most = sum(end - progress.cursors[number].offset for number, end in ends.items())
            await self._confirm_if_target_has_records(most)
        # The target got these settings from the source, whose new records they must not change or refuse.
        reopens = bool(ends) and progress.has_made_target and self._new is None
        strict = await find_strict_time_settings(target.cluster, target.topic.name) if reopens else {}
        if ends and target.settings.get(TIME_TYPE) == "LogAppendTime" and TIME_TYPE not in strict:
            print_err(f"{target.topic.name} has {TIME_TYPE}=LogAppendTime, so the records lose their timestamps.")
            confirm_or_abort("Copy them with new timestamps?", self._consent.yes, unattended=False)
            self._accepts_new_times = True
        progress.is_complete, progress.due = False, progress.due | strict
        # From here on, a later run knows that the target's records are those of this copy, and which settings are due.
        await self._commit()
        if strict:
            await loosen_settings(target.cluster, target.topic.name, strict)
        return ranges, ends

    def _continue_from(self, earlier: Progress) -> None:
        if earlier.partitions != self._counts:
            raise CliError(
                "one of the topics has grown since this copy began, so keys would change their partitions",
                "copy into a new topic",
            )
        print_err(
            f"note: this continues an earlier copy, with its times; deleting the group {self._receipt.name} "
            "lets it begin again"
        )
        if self._new is not None:
            earlier.due |= {key: value for key, value in self._new.own.items() if key in earlier.due}
        self._progress, wanted = earlier, self._wanted
        since, until, end = earlier.times
        self._wanted = wanted._replace(
            start=replace(wanted.start, value=earlier.from_ms) if wanted.start.kind == "time" else wanted.start,
            end=replace(wanted.end, value=end),
            selection=replace(wanted.selection, since_ms=since, until_ms=until),
        )

    async def _confirm_if_target_has_records(self, most: int) -> None:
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
            confirm_or_abort(f"Add them to {name}?", self._consent.yes, unattended=False)

    async def _copy_ranges(self, ranges: Ranges, ends: dict[int, int]) -> None:
        matcher, progress = Matcher(self._wanted.selection, self._source.cluster), self._progress
        try:
            with ProgressBar(sum(end - progress.cursors[number].offset for number, end in ends.items())) as bar:
                readers = {number: self._select(ranges, number, end, matcher, bar) for number, end in ends.items()}
                await (self._send_in_order_of_time if self._places_keys else self._send_in_turn)(readers)
        except (asyncio.CancelledError, CliError) as error:
            # No aborted records stay behind.
            if not self._is_committing:
                await self._commit()
            if isinstance(error, asyncio.CancelledError):
                print_err(f"interrupted after {format_count(self._committed, 'record')}; the same command continues")
            raise
        progress.current_ms = self._began_ms
        progress.is_complete = not (progress.due or progress.doubts_keys)
        await self._commit()

    async def _finish_target(self) -> None:
        """Gives the target the settings that are due, and looks for missed tombstones."""
        source, target, progress = self._source, self._target, self._progress
        if progress.due:
            await tighten_settings(target.cluster, target.topic.name, progress.due)
            progress.due, progress.is_complete = {}, not progress.doubts_keys
            await self._commit()
            await self._warn_once_of_retention()
        if progress.doubts_keys:
            matcher, by_partition = Matcher(self._wanted.selection, source.cluster), not self._places_keys
            await check_deleted_keys(source, target, matcher, by_partition=by_partition, allowed=self._consent.gaps)
            progress.doubts_keys, progress.is_complete = False, True
            await self._commit()

    async def _select(
        self, ranges: Ranges, number: int, end: int, matcher: Matcher, bar: ProgressBar
    ) -> AsyncIterator[Sequence[Record]]:
        """The selected records of each batch. The caller sends them all before it asks for more."""
        cursor, tp = self._progress.cursors[number], TopicPartition(self._source.topic.name, number)
        shown_offset = cursor.offset
        async for header, records in self._read_batches(ranges, tp, end):
            if selected := await matcher.select_records(tp, records):
                await self._check_records(tp, selected)
                yield selected
            cursor.offset = min(end, header.next_offset)
            bar.advance(cursor.offset - shown_offset, f"{self._sent:,} records")
            shown_offset = cursor.offset
            self._unflushed_bytes += header.size
            if self._unflushed_bytes >= FLUSH_BYTES:
                self._unflushed_bytes = 0
                await self._producer.settle()
            if time.monotonic() >= self._commit_at:
                await self._commit()

    async def _read_batches(
        self, ranges: Ranges, tp: TopicPartition, end: int
    ) -> AsyncIterator[tuple[BatchHeader, list[Record]]]:
        """Each batch from the cursor on, with its records in the range. The caller moves the cursor past it."""
        source, cursor = self._source, self._progress.cursors[tp.partition]
        scan = Scan(source.cluster, tp, source.topic.topic_id, committed=self._wanted.selection.committed)
        while cursor.offset < end:
            try:
                async for header, batch, shown in scan.iter_batches(cursor.offset, end):
                    start = cursor.offset
                    if cursor.epoch not in (-1, header.leader_epoch):
                        # A new leader may have replaced records that are copied.
                        log_end = (await ranges.check_gaps([tp.partition]))[tp.partition]
                        if cursor.offset != start:
                            end = min(end, log_end)
                            break
                    if header.base_offset > start or header.count <= header.last_offset_delta:
                        self._note_compacted_offsets()
                    cursor.offset, cursor.epoch = max(start, header.base_offset), header.leader_epoch
                    records = decode_batch(batch, header) if shown else []
                    if header.base_offset < start or header.next_offset > end:
                        records = [record for record in records if start <= record.offset < end]
                    yield header, records
                else:
                    if cursor.offset < end:
                        self._note_compacted_offsets()
                        cursor.jump_to(end)
            except OffsetOutOfRangeError:
                start = cursor.offset
                end = min(end, (await ranges.check_gaps([tp.partition]))[tp.partition])
                if cursor.offset == start:
                    raise

    def _note_compacted_offsets(self) -> None:
        progress = self._progress
        progress.doubts_keys = progress.doubts_keys or may_have_lost_tombstones(self._source, progress.current_ms)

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
        if may_be_too_large(record.key, record.value, record.headers, self._largest):
            await producer.place_large(*parts, limit=self._largest)
        else:
            try:
                batch, index = producer.place(*parts)
            except BufferFullError:
                await producer.room(record_size_upper_bound(record.key, record.value, record.headers))
                batch, index = producer.place(*parts)
            if not index:
                self._batches.append(batch)
        self._sent += 1
        self._progress.cursors[source].offset = record.offset + 1

    async def _begin(self) -> None:
        await self._producer.transactions.begin(())
        self._is_open = True

    async def _commit(self) -> None:
        self._is_committing = True
        if not self._is_open:
            await self._begin()
        await self._check_timestamps_are_kept()
        for group, offsets in self._receipt.encode_changes(self._progress).items():
            await self._producer.transactions.send_offsets(offsets, group)
        await self._producer.transactions.commit()
        self._is_open = self._is_committing = False
        self._committed, self._commit_at = self._sent, time.monotonic() + COMMIT_S

    async def _check_timestamps_are_kept(self) -> None:
        """The target's answers also tell that to a user who may not read its settings."""
        await self._producer.settle()
        batches, self._batches = self._batches, []
        if not self._accepts_new_times and any(batch.locate_record(0)[0].log_append_time_ms >= 0 for batch in batches):
            raise CliError(
                f"{self._target.topic.name} has {TIME_TYPE}=LogAppendTime, so the records would lose their timestamps",
                "change the target's settings, or accept that with --yes",
            )

    async def _check_records(self, tp: TopicPartition, records: Sequence[Record]) -> None:
        if self._checks_schemas and may_have_schema_id(records):
            from logeion.cli.records.copy_schemas import SchemaCheck

            self._schema_check = self._schema_check or SchemaCheck(self._source.cluster, self._target.cluster)
            await self._schema_check.check_records(tp, records)
        if 0 <= records[0].timestamp < self._oldest_ms:
            self._oldest_ms = records[0].timestamp
        if not self._progress.due:
            await self._warn_once_of_retention()

    async def _warn_once_of_retention(self) -> None:
        age_ms = time.time_ns() // 1_000_000 - self._oldest_ms
        if warning := await self._due_records.warning_if_past_retention(self._target.topic.name, age_ms):
            print_err(f"warning: {warning}")
