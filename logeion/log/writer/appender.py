"""Appends to a log: a leader's, which gives batches their offsets, and a follower's, which keeps the leader's.

Hot path: a leader stamps sixteen bytes into each batch and writes all batches of a drained mailbox in one call. A large
batch is never copied. No batch is decoded or rebuilt unless the topic's configuration needs it. A failed write leaves
the log as it was.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final, final

from logeion.wire.batch import CONTROL, COPIED_BYTES, BatchHeader, copy_with_offset_and_epoch, stamped, verify_crc
from logeion.wire.errors import CorruptMessageError, KafkaError, LogeionError, StorageError, WireError
from logeion.wire.markers import Marker, read_txn_marker
from logeion.wire.native import mypyc_attr

from ..batches.admission import validate_and_convert_batch
from ..config import LogConfig
from ..disk import gaps
from ..disk.files import Data
from ..disk.segment import Placed
from ..disk.segments import Segments
from ..disk.store import SyncNeededError
from ..formats.epochs import EpochCache
from ..formats.index import MAX_RELATIVE, OFFSET_ENTRY
from ..formats.producer import Producer
from ..formats.txn_index import Ended
from ..restart.durability import Durability
from ..restart.replay import ProducerStateManager
from ..transactions.producers import ProducerStates
from .journal_links import JournalLinks
from .state_files import StateFiles
from .watermark import Watermark

_INDEX_ENTRY_BYTES: Final[int] = OFFSET_ENTRY.size
# The least size of an early roll, and the distance between two checks (docs/design/storage.md#early-rolls).
EARLY_ROLL_BYTES: Final[int] = 1 << 20
_FREE_SPACE_PARTS: Final[int] = 256
_LOG_PARTS: Final[int] = 16
# Compaction copies a segment, and on a full disk it has only a part of the reserve for that.
_COMPACTED_LOG_PARTS: Final[int] = 64
_DEFAULT_SEGMENT_BYTES: Final[int] = LogConfig().segment_bytes


def early_roll_bytes(config: LogConfig, log_bytes: int, free_bytes: int) -> int:
    """The size from which a segment is too large for its disk. An operator's own ``segment.bytes`` always holds."""
    if config.segment_bytes != _DEFAULT_SEGMENT_BYTES or not (config.delete or config.compact):
        return config.segment_bytes
    parts = _COMPACTED_LOG_PARTS if config.compact else _LOG_PARTS
    return max(EARLY_ROLL_BYTES, log_bytes // parts, free_bytes // _FREE_SPACE_PARTS)


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class AppendInfo:
    """The place of one batch in the log; ``append_time_ms`` is -1 unless the topic has LogAppendTime.

    ``duplicate`` means that the log already had the batch. The producer still gets its answer only when the high
    watermark passes ``last_offset``, as for any other batch. ``changed``: the log has written other bytes than it got.
    """

    first_offset: int
    last_offset: int
    append_time_ms: int
    duplicate: bool
    changed: bool

    def __init__(
        self,
        first_offset: int,
        last_offset: int,
        append_time_ms: int = -1,
        duplicate: bool = False,
        changed: bool = False,
    ) -> None:
        self.first_offset = first_offset
        self.last_offset = last_offset
        self.append_time_ms = append_time_ms
        self.duplicate = duplicate
        self.changed = changed


@mypyc_attr(acyclic=True, free_list_len=1)
class _Run:
    """The batches of one write: their bytes, their places, and the producer states to restore if the write fails."""

    __slots__ = ("buffers", "ended", "next_offset", "placed", "position", "slots", "undo")

    def __init__(self, position: int, next_offset: int) -> None:
        self.buffers: list[Data] = []
        self.placed: list[Placed] = []
        self.undo: list[tuple[int, Producer | None]] = []
        self.ended: list[Ended] = []
        self.slots: list[int] = []
        self.position: int = position
        self.next_offset: int = next_offset

    def add_batch(self, first: int, header: BatchHeader) -> None:
        """Add the batch at the end of ``buffers``, whose first offset is ``first``."""
        last, size = first + header.last_offset_delta, header.size
        self.placed.append(Placed(last, self.position, size, header.max_timestamp))
        self.position += size
        self.next_offset = last + 1

    def apply_marker(
        self, producers: ProducerStates, header: BatchHeader, marker: Marker | None, offset: int, now_ms: int
    ) -> None:
        """Let a control batch of this run end its producer's transaction."""
        self.undo.append((header.producer_id, producers.get(header.producer_id)))
        ended = producers.apply_marker(header, marker, offset, now_ms)
        if ended is not None:
            self.ended.append(ended)

    def roll_back_producers(self, producers: ProducerStates) -> None:
        """The write has failed: restore the producers' states."""
        for producer_id, before in reversed(self.undo):
            producers.roll_back_producer(producer_id, before)


class Appender:
    """Writes batches to the active segment, begins new segments, and tells the log's other parts of each write."""

    def __init__(
        self,
        segments: Segments,
        durability: Durability,
        links: JournalLinks,
        producer_state: ProducerStateManager,
        watermark: Watermark,
        state: StateFiles,
    ) -> None:
        self._segments = segments
        self._durability = durability
        self._links = links
        self._producer_state = producer_state
        self._watermark = watermark
        self._state = state

    def append_produced(
        self, batches: list[tuple[Data, BatchHeader]], config: LogConfig, now_ms: int, *, inspected: bool
    ) -> list[AppendInfo | LogeionError]:
        """See ``Log.append_many``."""
        segments, producers = self._segments, self._producer_state.producers
        results: list[AppendInfo | LogeionError] = []
        run = _Run(segments.active.size, segments.end)
        for batch in batches:
            view, sent = batch
            control, marker, duplicate = sent.attributes & CONTROL != 0 and sent.producer_id >= 0, None, None
            try:
                if control:
                    # No setting of the topic may keep a transaction from ending.
                    header, append_time, marker = sent, -1, read_txn_marker(view, sent)
                    producers.check_marker_epochs(header, marker)
                else:
                    view, header, append_time = validate_and_convert_batch(
                        view, sent, config, now_ms, inspected=inspected
                    )
                    duplicate = producers.check_epoch_and_sequence(sent) if sent.producer_id >= 0 else None
            except (KafkaError, WireError) as error:
                results.append(error)
                continue
            if duplicate is not None:
                if duplicate.last_offset >= segments.end:
                    # The first copy is in this same run: if its write fails, both fail.
                    run.slots.append(len(results))
                results.append(AppendInfo(duplicate.first_offset, duplicate.last_offset, -1, True))
                continue
            try:
                if self._must_roll(run, header, config, now_ms):
                    self._write_batches(run, config, now_ms)
                    self.roll()
                    run = _Run(0, segments.end)
            except StorageError as error:
                self._on_write_failed(run, results, error)
                return results + [error] * (len(batches) - len(results))
            first, changed = run.next_offset, view is not batch[0]
            run.slots.append(len(results))
            results.append(AppendInfo(first, first + header.last_offset_delta, append_time, False, changed))
            if control:
                run.apply_marker(producers, header, marker, first, now_ms)
            elif header.producer_id >= 0:
                run.undo.append((header.producer_id, producers.apply_batch(header, first, now_ms)))
            if header.size <= COPIED_BYTES:
                run.buffers.append(copy_with_offset_and_epoch(view, first, self._state.epoch))
            else:
                run.buffers += stamped(view, first, self._state.epoch)
            run.add_batch(first, header)
        try:
            self._write_batches(run, config, now_ms)
        except StorageError as error:
            self._on_write_failed(run, results, error)
        return results

    def _on_write_failed(self, run: _Run, results: list[AppendInfo | LogeionError], error: StorageError) -> None:
        # The run was written before the roll failed, so its batches keep their results.
        if run.placed and run.next_offset <= self._segments.end:
            return
        run.roll_back_producers(self._producer_state.producers)
        for slot in run.slots:
            results[slot] = error

    def append_fetched(
        self,
        whole: Data,
        headers: list[tuple[int, BatchHeader]],
        latest: int,
        config: LogConfig,
        now_ms: int,
        may_sync: bool,
        gap_epochs: Sequence[tuple[int, int]],
    ) -> None:
        """See ``Log.append_fetched`` and docs/internals/replication.md, F2. ``latest`` is the log's last epoch."""
        segments, producers, state = self._segments, self._producer_state.producers, self._state
        expected, gaps_end = segments.end, 0
        markers: dict[int, Marker | None] = {}
        for at, header in headers:
            verify_crc(whole, header, at)
            if header.base_offset < expected or header.leader_epoch < latest:
                raise CorruptMessageError(
                    f"the leader sent offset {header.base_offset} of epoch {header.leader_epoch} "
                    f"after offset {expected - 1} of epoch {latest}"
                )
            if header.base_offset > expected:
                gaps_end = header.base_offset
            expected, latest = header.next_offset, header.leader_epoch
            if header.attributes & CONTROL and header.producer_id >= 0:
                markers[at] = read_txn_marker(whole[at:], header)
        has_new_epoch = latest != state.epochs.latest_epoch
        writes_epochs = has_new_epoch or state.is_epoch_file_stale
        if not may_sync and (gaps_end or (writes_epochs and self._durability.must_sync_epoch_file)):
            raise SyncNeededError
        if gaps_end:
            gaps.allow_gaps_below(segments.store, gaps_end, segments.end)
        run = _Run(segments.active.size, segments.end)
        known, expected = EpochCache(list(gap_epochs)) if gaps_end else None, segments.end
        try:
            for at, header in headers:
                if self._must_roll(run, header, config, now_ms):
                    self._write_fetched_batches(run, config, now_ms, gaps_end > 0)
                    # A new segment begins at the log's end, even if compaction left a gap there: after a host crash a
                    # gap between segments means lost data.
                    self.roll(header.base_offset if header.last_offset - segments.end > MAX_RELATIVE else None)
                    run = _Run(0, segments.end)
                if at in markers:
                    run.apply_marker(producers, header, markers[at], header.base_offset, now_ms)
                elif header.producer_id >= 0:
                    run.undo.append((header.producer_id, producers.apply_batch(header, header.base_offset, now_ms)))
                if known is not None and header.leader_epoch > state.epochs.latest_epoch:
                    state.is_epoch_file_stale |= state.epochs.record_epochs_in_gap(
                        known, expected, header.base_offset, header.leader_epoch
                    )
                state.is_epoch_file_stale |= state.epochs.record_epoch_start(header.leader_epoch, header.base_offset)
                run.buffers.append(whole[at : at + header.size])
                run.add_batch(header.base_offset, header)
                expected = run.next_offset
            self._write_fetched_batches(run, config, now_ms, gaps_end > 0)
        except StorageError:
            run.roll_back_producers(producers)
            if has_new_epoch:  # a mirror's leader keeps its own epoch, which may have no record yet
                state.is_epoch_file_stale |= state.epochs.truncate_end(segments.end)
            raise
        if latest > state.epoch:
            state.set_leader_epoch(latest)

    def _write_fetched_batches(self, run: _Run, config: LogConfig, now_ms: int, has_gaps: bool) -> None:
        """Their epochs are written first, because a start after a process crash reads only the log's tail."""
        if self._state.is_epoch_file_stale:
            self._state.write_epochs()
            if has_gaps:
                # Only the file has the epochs that begin in a gap, so a power cut must not bring the old file back.
                self._segments.store.sync_directory()
        self._write_batches(run, config, now_ms)

    def _write_batches(self, run: _Run, config: LogConfig, now_ms: int) -> None:
        if not run.placed:
            return
        segments, producer_state = self._segments, self._producer_state
        records = run.next_offset - segments.end
        if not segments.active.size:
            segments.active.first_write_ms = now_ms
        if len(run.buffers) > 1 and run.position - segments.active.size <= COPIED_BYTES:
            # One copy costs less than a write of several pieces. The journal's entry uses the same copy.
            run.buffers = [b"".join(run.buffers)]
        if run.ended or producer_state.aborts.surplus:
            written = self._write_batches_with_txn_markers(run, config)
        else:
            written = segments.append(run.buffers, run.placed, config.index_interval_bytes)
        run.undo.clear()
        self._durability.on_appended(written, records)
        if self._links.journal is not None:
            self._links.buffer_for_next_entry(run.buffers, written)
        if config.flush != "ack":
            self._durability.ensure_held_file(segments.end)
        self._watermark.on_appended(run.placed)
        if producer_state.snapshots.count_append_and_check_due(
            len(run.placed), written, len(producer_state.producers), now_ms
        ):
            try:
                producer_state.write_snapshot(segments.end)
            except StorageError as error:
                segments.store.record_warning(str(error))

    def _write_batches_with_txn_markers(self, run: _Run, config: LogConfig) -> int:
        segments, aborts = self._segments, self._producer_state.aborts
        aborted = [marker for marker in run.ended if not marker.commit]
        indexed = bool(aborted) or aborts.surplus
        if indexed:
            aborts.write_unconfirmed_entries(segments.active, aborted)
        written = segments.append(run.buffers, run.placed, config.index_interval_bytes)
        if indexed:
            aborts.confirm_entries(segments.active, aborted)
        self._producer_state.stability.add_ended_transactions(run.ended, self._watermark.offset)
        return written

    def roll(self, base: int | None = None) -> None:
        """See ``Log.roll``. The new segment begins at ``base``, by default at the log's end."""
        old = self._segments.active
        if not old.size and base is None:
            return
        begin = self._segments.end if base is None else base
        self._durability.ensure_rolled_marker()
        old.finalize_time_index()
        self._producer_state.write_snapshot(begin)
        self._segments.start_next_segment(begin)
        self._links.leave_journal()

    def _must_roll(self, run: _Run, header: BatchHeader, config: LogConfig, now_ms: int) -> bool:
        """Whether this batch, after those of the run, belongs into a new segment: size, age, or a full index."""
        segment = self._segments.active
        if not segment.size and not run.placed:
            # Compaction may have left a gap that is longer than a segment's index can count.
            return header.last_offset - segment.base > MAX_RELATIVE
        if run.position + header.size > config.segment_bytes:
            return True
        # A producer's batch has base offset 0; a batch from the leader already has its final offset.
        if max(run.next_offset, header.base_offset) + header.last_offset_delta - segment.base > MAX_RELATIVE:
            return True
        if (segment.index_count + len(run.placed) + 1) * _INDEX_ENTRY_BYTES > config.segment_index_bytes:
            return True
        size = run.position + header.size
        if size // EARLY_ROLL_BYTES != run.position // EARLY_ROLL_BYTES and self._is_too_large_for_disk(size, config):
            return True
        return self.is_segment_too_old_for(header, config, now_ms)

    def _is_too_large_for_disk(self, size: int, config: LogConfig) -> bool:
        """Whether a segment of this size would keep retention or compaction from freeing a full disk."""
        segments = self._segments
        if size < early_roll_bytes(config, segments.size, 0):
            return False
        try:
            free = segments.store.files.free_and_total_bytes(segments.store.directory)[0]
        except OSError:
            return False
        # The roll itself needs space. A file system that tells no size has none free.
        return free > EARLY_ROLL_BYTES and size >= early_roll_bytes(config, segments.size, free)

    def is_segment_too_old_for(self, header: BatchHeader, config: LogConfig, now_ms: int) -> bool:
        """Whether the active segment is too old to take this batch. Raises ``StorageError``."""
        segment = self._segments.active
        if not segment.size:
            return False
        made_ms = header.max_timestamp if header.max_timestamp >= 0 else now_ms
        return made_ms - segment.began_ms() > self._max_segment_age_ms(config)

    def _max_segment_age_ms(self, config: LogConfig) -> int:
        """How long the active segment may grow: ``segment.ms``, or a compacted topic's ``max.compaction.lag.ms``.

        A part of ``segment.jitter.ms`` is subtracted, so that partitions with equal load do not all roll at once.
        """
        longest = min(config.segment_ms, config.max_compaction_lag_ms) if config.compact else config.segment_ms
        if not config.segment_jitter_ms:
            return longest
        # The part is a hash of the segment's name: evenly spread like a random number, but the same after a restart.
        name = f"{self._segments.store.directory.rpartition('/')[2]}/{self._segments.active.base}".encode()
        share = int.from_bytes(blake2b(name, digest_size=8).digest(), "big")
        return longest - share % min(config.segment_jitter_ms, longest)
