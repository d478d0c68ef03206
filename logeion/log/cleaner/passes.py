"""The two passes of a compaction's round: the first maps the keys, and the second writes the batches that stay.

This module is compiled, and a compiled generator that is dropped runs no ``finally``. So ``compaction`` cleans up.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from logeion.wire.batch import HEADER_SIZE, BatchHeader, read_header
from logeion.wire.errors import StorageError

from ..batches.bodies import UNREADABLE, with_decompressed_body
from ..config import LONG_MAX
from ..disk.segment import Segment
from ..disk.swap import finish_segment_swap
from ..formats import index as indexes
from ..formats import names
from ..log import Log
from ..reading.lookup import check_batch_crc
from ..restart.snapshots import drop_orphaned_snapshots
from ..steps import Steps, Syncs
from .compacted_batch import (
    add_keys_to_offset_map,
    build_empty_batch,
    build_epoch_batch,
    drop_outdated_records,
    rebuild_batch,
)
from .compacted_transactions import CompactedTransactions
from .needed_batches import NeededBatches
from .offset_map import SPAN_MAX, OffsetMap

# Output is written in pieces of about this size.
_PIECE: Final = 1 << 20
# Output is synced each time it has grown by this much, so that no single sync takes long.
_SYNC_BYTES: Final = 4 << 20
# Small batches are read together, in pieces of this size.
_READ_BYTES: Final = 128 * 1024


class _BatchReader:
    """Reads the batches of a closed segment in ascending order. Each read of such a segment opens its file."""

    def __init__(self, segment: Segment) -> None:
        self._segment = segment
        self._piece = b""
        self._piece_at = 0

    def read_batch(self, position: int, header: BatchHeader) -> bytes:
        """Raises ``StorageError``, also if the CRC is wrong."""
        segment = self._segment
        if position + header.size > self._piece_at + len(self._piece):
            self._piece = segment.read(position, max(header.size, min(_READ_BYTES, segment.size - position)))
            self._piece_at = position
        batch = self._piece[position - self._piece_at : position - self._piece_at + header.size]
        check_batch_crc(segment, position, header, batch)
        return batch


def build_offset_map(
    log: Log, segments: list[Segment], latest: OffsetMap, transactions: CompactedTransactions, end: int
) -> Steps[None]:
    """Note the keys of whole batches up to ``end``, or until the map is full."""
    for segment in segments:
        reader = _BatchReader(segment)
        for position, header in segment.walk_batches(0):
            if header.last_offset >= latest.base and not header.is_control and not transactions.is_aborted(header):
                if _readable_record_count(log, header) > latest.room or header.next_offset - latest.base > SPAN_MAX:
                    latest.end = header.base_offset
                    return
                yield from _apply_to_records(
                    log, reader.read_batch(position, header), header, partial(add_keys_to_offset_map, latest)
                )
            yield None
    latest.end = end


def _readable_record_count(log: Log, header: BatchHeader) -> int:
    """A batch that claims more records than this is not read."""
    return min(header.count, min(header.last_offset_delta + 1, log.config.max_decoded_records))


def _apply_to_records[T](
    log: Log, batch: bytes, header: BatchHeader, use: Callable[[BatchHeader, memoryview], Steps[T]]
) -> Steps[T | None]:
    """What ``use`` makes of the records; None if they cannot be read. That is the producer's fault, and no damage."""
    if header.count > _readable_record_count(log, header):
        return None
    try:
        if not header.compression_codec:
            return (yield from use(header, memoryview(batch)[HEADER_SIZE:]))
        return (yield from with_decompressed_body(batch, header, log.config, partial(use, header)))
    except UNREADABLE:
        return None


class Cleaner:
    """Compacts one group of segments into one segment. The last group of the round ends at ``stop``."""

    def __init__(
        self,
        log: Log,
        group: list[Segment],
        latest: OffsetMap,
        transactions: CompactedTransactions,
        needed: NeededBatches,
        now_ms: int,
        stop: int,
    ) -> None:
        self._log = log
        self._stop = stop
        self._horizon = min(now_ms + log.config.delete_retention_ms, LONG_MAX)
        self._group = group
        self._latest = latest
        self._now_ms = now_ms
        self._store = log.store
        self._name = names.segment_stem(group[0].base)
        self._builder = indexes.IndexBuilder(group[0].base, log.config.index_interval_bytes)
        self._fd = -1
        self._size = self._synced = 0
        self._last_offset = group[0].base
        self._pieces: list[bytes] = []
        self._waiting = 0
        self._changed = len(group) > 1 or group[0].abort_count is not None
        self._transactions = transactions
        self._needed = needed
        self._last_dropped_marker = -1

    def run(self) -> Steps[None]:
        """Write the batches that are kept."""
        self._fd = self._store.open_write(self._name + names.LOG + names.CLEANED, create=True, empty=True)
        for segment in self._group:
            reader = _BatchReader(segment)
            for position, header in segment.walk_batches(0):
                kept = yield from self._clean_batch(reader.read_batch(position, header), header)
                if kept is not None:
                    self._append_batch(kept)
                if self._size - self._synced >= _SYNC_BYTES:
                    yield Syncs()
                    self._sync_cleaned_file()
                yield None
        self._write_buffered_batches()
        # The new segment takes the age of the old ones: without timestamps, retention goes by the last write.
        self._store.files.set_modified_ms(self._fd, max(segment.modified_ms() for segment in self._group))

    def _clean_batch(self, batch: bytes, header: BatchHeader) -> Steps[bytes | None]:
        """The batch to write: unchanged, with fewer records or with none; None drops the batch."""
        kept: bytes | None = batch
        if header.is_control:
            kept = yield from self._clean_control_batch(batch, header)
        else:
            self._transactions.on_data_batch(header)
            if header.count and self._transactions.is_aborted(header):
                kept = build_empty_batch(header)
            elif header.count and header.base_offset < self._latest.end:
                # A batch behind the map stays as it is: its tombstones must not expire before they have had effect.
                kept = (yield from self._drop_superseded_records(batch, header)) or batch
            if kept and not read_header(kept).count:
                is_needed = False
                if header.producer_id >= 0:
                    is_needed = yield from self._needed.is_needed_for_producer(header)
                kept = kept if is_needed else None
            if kept and header.producer_id >= 0:
                self._needed.on_batch_kept(header)
        if kept is None and header.next_offset == self._stop:
            # Only the round's last batch may tell a reader or a new replica where the log ends (KAFKA-17076).
            kept = build_empty_batch(header)
        if self._needed.begins_epoch(header) and kept is None:
            kept = build_epoch_batch(header)
        self._changed |= kept != batch
        return kept

    def _drop_superseded_records(self, batch: bytes, header: BatchHeader) -> Steps[bytes | None]:
        """None if the batch stays as it is. The marks alone often decide, and then nothing is decompressed."""
        log, latest = self._log, self._latest
        if header.count > _readable_record_count(log, header):
            return None
        marks = latest.read_keep_flags(header)
        if marks is not None and 1 not in marks:
            return build_empty_batch(header)
        if marks is None or latest.may_have_tombstones(header):
            thin = partial(drop_outdated_records, latest, marks, self._is_past_delete_horizon(header), self._horizon)
            return (yield from _apply_to_records(log, batch, header, thin))
        if 0 not in marks:
            return None
        return (yield from _apply_to_records(log, batch, header, partial(rebuild_batch, marks, None)))

    def _clean_control_batch(self, batch: bytes, header: BatchHeader) -> Steps[bytes | None]:
        """The control batch to write; None drops it."""
        state = self._log.producer_states.get(header.producer_id)
        # Only its markers tell a new replica the epoch of a producer that has no batch in that epoch.
        fences = state is not None and not state.recent and state.epoch == header.producer_epoch
        if not self._transactions.end_transaction_if_seen(header) and not fences and header.has_producer_id:
            if header.delete_horizon_ms is None:
                dated = partial(rebuild_batch, b"\1" * min(header.count, 1), self._horizon)
                return (yield from _apply_to_records(self._log, batch, header, dated)) or batch
            is_last = header.next_offset == self._stop
            if self._is_past_delete_horizon(header) and not is_last:
                self._last_dropped_marker = header.base_offset
                return None
        return batch

    def _is_past_delete_horizon(self, header: BatchHeader) -> bool:
        """Whether the batch's tombstones or marker may go. A replica that missed a tombstone would keep the key."""
        horizon = header.delete_horizon_ms
        return horizon is not None and self._now_ms > horizon and not self._log.replica_is_behind

    def _append_batch(self, batch: bytes) -> None:
        header = read_header(batch)
        self._builder.add_batch(header.last_offset, self._size + self._waiting, header.size, header.max_timestamp)
        self._last_offset = header.last_offset
        self._pieces.append(batch)
        self._waiting += len(batch)
        if self._waiting >= _PIECE:
            self._write_buffered_batches()

    def _write_buffered_batches(self) -> None:
        if self._pieces:
            name = self._name + names.LOG + names.CLEANED
            self._size += self._store.write(self._fd, name, self._pieces, self._size)
            self._pieces, self._waiting = [], 0

    def _sync_cleaned_file(self) -> None:
        self._store.sync(self._fd, self._name + names.LOG + names.CLEANED)
        self._synced = self._size

    def swap_in_segment(self) -> None:
        """Put the result in place of the group, unless nothing changed."""
        if not self._changed:
            return
        store, log = self._store, self._log
        self._sync_cleaned_file()
        self._builder.add_final_time_entry()
        # A replay from an older snapshot would never find the end of a transaction that was open then.
        log.producer_snapshots.drop_at_or_below(self._last_dropped_marker)
        for suffix, data in ((names.INDEX, self._builder.offsets), (names.TIME_INDEX, self._builder.times)):
            store.replace_file(self._name + suffix + names.SWAP, bytes(data), durable=True)
        store.rename(self._name + names.LOG + names.CLEANED, self._name + names.LOG + names.SWAP)
        store.sync_directory()
        try:
            finish_segment_swap(store, self._group[0].base, self._last_offset)
        except StorageError as error:
            # The swap is decided but not finished: the files no longer match the memory. The next start finishes it.
            log.durability.mark_log_failed(error)
            raise
        new = Segment(store, self._group[0].base, size=self._size)
        new.adopt_index_state(self._builder)
        # ``finish_segment_swap`` removes old segments only up to the last offset kept. Later ones have no record left.
        log.segment_files.replace_segments(self._group, new)
        log.watermark.clear_cached_positions()
        drop_orphaned_snapshots(store, log.producer_snapshots.offsets, log.segments)

    def discard_output(self) -> None:
        """Close and remove an unfinished output file."""
        if self._fd >= 0:
            self._store.files.close(self._fd)
            self._fd = -1
        self._store.unlink(self._name + names.LOG + names.CLEANED)
