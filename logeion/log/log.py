"""One partition's log, as its single writer sees it.

Synchronous and single-threaded; every file operation goes through ``files.Files``. A failed write leaves the log as it
was and may be tried again; a failed sync is final. ``Log`` opens, syncs and closes the log, and leaves the rest to its
parts. No part knows ``Log``. The searches (``lookup``, ``records_end``) and ``compaction`` use a log from outside.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from sortedcontainers import SortedDict

from logeion.wire.batch import COPIED_BYTES, BatchHeader, iter_headers
from logeion.wire.errors import FencedLeaderEpochError, LogeionError, StorageError, UnknownLeaderEpochError

from .config import LogConfig
from .disk import cleaner_checkpoint, gaps
from .disk.files import Data, Files
from .disk.redo import Journals
from .disk.segment import Segment
from .disk.segments import Segments
from .disk.store import Store, SyncNeededError, is_disk_full
from .disk.sync import SyncHandle
from .formats import checkpoints, names, producer_snapshot
from .formats.epochs import EpochCache
from .formats.tier_state import TierState
from .restart.durability import IDLE_CHECKPOINT_BYTES, Durability
from .restart.opening import Opened, lock_directory, make_directory, recover_log
from .restart.replay import ProducerStateManager
from .restart.snapshots import Snapshots
from .transactions.aborts import Aborts
from .transactions.producers import ProducerStates
from .writer.appender import Appender, AppendInfo
from .writer.journal_links import JournalLinks
from .writer.retention import Retention
from .writer.state_files import StateFiles
from .writer.tier import Tier
from .writer.truncation import Truncation
from .writer.watermark import Watermark
from .writer.writer_lock import WriterLock

__all__ = ["AppendInfo", "Log", "SyncHandle"]


class Log:
    """Made by ``Log.open``. Offsets are absolute, sizes and positions bytes, times milliseconds since 1970.

    ``start_offset`` ≤ ``last_stable_offset`` ≤ ``high_watermark`` ≤ ``end_offset``. A power cut loses no record below
    ``synced_end_offset``. ``fatal_error`` is set, for good, once a sync has failed. ``warnings`` lists the faults that
    the log could tolerate.

    In a tiered log the records from ``start_offset`` up to ``local_start_offset`` are only in the store. The last
    stable offset may lie among them, but the high watermark never does.
    """

    def __init__(
        self, store: Store, config: LogConfig, lock_fd: int, opened: Opened, journals: Journals, now_ms: int
    ) -> None:
        found = opened.found
        saved = found.state or checkpoints.State(epoch=-1, high_watermark=0, log_start=0)
        self.store = store
        self.config: LogConfig = config
        segments = Segments(store, found.segments, found.log_start, found.next_offset, found.synced, found.floor)
        self.segment_files: Segments = segments
        self.producer_state: ProducerStateManager = ProducerStateManager(
            segments, found.replayed, found.snapshots, found.synced, now_ms
        )
        durability = Durability(
            store,
            opened.boot_id,
            synced=found.synced,
            certain=found.certain,
            end=segments.end,
            saved_end=found.saved_end,
            prepare_point=self.producer_state.prepare_recovery_point,
        )
        self.durability: Durability = durability
        self.lock: WriterLock = WriterLock(lock_fd, segments, durability)
        self.links: JournalLinks = JournalLinks(segments, durability, opened.links, journals)
        self.watermark: Watermark = Watermark(segments, self.producer_state, saved.high_watermark)
        self.state: StateFiles = StateFiles(segments, durability, self.lock, self.watermark, found.epochs, saved.epoch)
        self._appender = Appender(segments, durability, self.links, self.producer_state, self.watermark, self.state)
        self.tier: Tier = Tier(segments, durability, self.state, found.tier)
        self._truncation = Truncation(
            segments, durability, self.links, self.producer_state, self.watermark, self.state, self.tier
        )
        self.retention: Retention = Retention(
            segments,
            durability,
            self.lock,
            self.producer_snapshots,
            self.watermark,
            self.state,
            self._appender,
            self.tier,
            segments.active.size > 0,
        )
        self.was_clean: bool = found.clean
        # Whether a replica is out of sync. Compaction then keeps tombstones and markers, which that replica may lack.
        self.replica_is_behind: bool = False
        # The time that the caller last passed in: the log reads no clock itself.
        self._now_ms = now_ms
        self._last_sync_ms = 0
        # The log's end when a recovery point was last requested, or found needless.
        self._point_checked_at = -1

    @classmethod
    def open(
        cls,
        directory: Path | str,
        config: LogConfig,
        *,
        files: Files | None = None,
        now_ms: int,
        topic_id: str | None = None,
        create: bool = True,
        accept_cut: bool = False,
        replicated: bool = False,
        journals: Journals | None = None,
        tier_id: str | None = None,
    ) -> Log:
        """Take the directory's lock, recover, and be ready to append.

        ``topic_id`` (32 hex digits) is written into a new directory and compared with that of an old one.
        ``accept_cut``: the operator allows a log whose sync failed to go on; see ``on_sync_failed``.
        ``replicated``: a log that has lost its first or last records is refused, for peers can restore them.
        ``tier_id``: see ``set_tier_id``; None leaves the log as it is.
        ``journals`` makes it quicker to open many logs. Raises ``StorageError`` that names the file: locked, damaged,
        foreign, of another topic, or failed before.
        """
        store, journals = Store(files or Files(), str(directory)), journals or Journals()
        make_directory(store, create)
        lock_fd = lock_directory(store)
        try:
            opened = recover_log(
                store,
                config,
                now_ms=now_ms,
                topic_id=topic_id,
                accept_cut=accept_cut,
                replicated=replicated,
                tiered=bool(tier_id),
                journals=journals,
            )
            log = cls(store, config, lock_fd, opened, journals, now_ms)
        except BaseException:
            store.files.close(lock_fd)
            raise
        try:
            log._reconcile_checkpoints(opened)
            store.is_blank = False
            if tier_id is not None:
                log.set_tier_id(tier_id)
        except BaseException:
            log.close(clean=False)
            raise
        return log

    def _reconcile_checkpoints(self, opened: Opened) -> None:
        """Bring the small files in line with what was found, before anything is appended."""
        store, failure, after_host_crash = self.store, opened.failure, opened.found.host_crash
        if store.is_blank:
            self.durability.init_recovery_point()
            return
        had_marker = store.files.exists(store.file_path(names.CLEAN_SHUTDOWN))
        if store.read_small_file(names.EPOCHS, 1 << 24) != self.leader_epoch_cache.encode():
            self.state.write_epochs_at_start()
        with self._guard_truncation():
            self._truncation.finish_interrupted_reset(opened.found.log_start, self._now_ms)
        if not (self.was_clean or after_host_crash):
            self.retention.sync_interrupted_log_start()
        # A repair, recovery or an interrupted truncation may have shortened the log.
        cleaner_checkpoint.reset_if_above(store, self.end_offset)
        if failure is not None:
            # A marker that a power cut has torn does not say which records were acknowledged, so all of them stay.
            if failure.boot_id and failure.synced_end < self.end_offset:
                self.truncate(max(failure.synced_end, self.local_start_offset))
                if self.end_offset <= (gaps.read_saved_end(store) or 0):
                    self.roll()  # the log may end in a gap now, and then only a segment's name tells its end
            self.durability.rewrite_in_doubt_range(self.segment_files)
            self.sync()
            store.unlink(names.FAILED)
            self.durability.write_recovery_point(self.end_offset)
        elif after_host_crash:
            # After a host crash all that was read came from the device. What recovery cut or rebuilt is synced now.
            self.sync()
            self.durability.write_recovery_point(self.end_offset)
        elif opened.found.point_is_stale:
            self._rewrite_recovery_point()
        if had_marker:
            # The marker must be gone durably before the log changes: a start must not find it beside a changed log.
            store.unlink(names.CLEAN_SHUTDOWN)
        if had_marker or failure is not None or after_host_crash:
            store.sync_directory()
        self.links.leave_and_clean_up()
        self.durability.on_truncated(self.end_offset)
        self.durability.advance_saved_synced_end()
        self.state.write_partition_state()

    def _rewrite_recovery_point(self) -> None:
        try:
            self.durability.write_recovery_point(self.durability.recovery_point)
            self.store.sync_directory()
        except StorageError as error:
            if self.fatal_error is not None or not is_disk_full(error):
                raise
            self.store.record_warning(str(error))  # the log must open, so that retention can make room

    # What the parts keep ---------------------------------------------------------------------------------------------

    @property
    def segments(self) -> SortedDict[int, Segment]:
        return self.segment_files.by_base

    @property
    def active_segment(self) -> Segment:
        return self.segment_files.active

    @property
    def unsynced_segments(self) -> list[Segment]:
        return self.segment_files.unsynced

    @property
    def size(self) -> int:
        return self.segment_files.size

    @property
    def segments_generation(self) -> int:
        return self.segment_files.generation

    @property
    def start_offset(self) -> int:
        return self.segment_files.start

    @property
    def local_start_offset(self) -> int:
        return self.segment_files.local_start_offset

    @property
    def tier_id(self) -> str:
        return self.tier.saved.tier_id

    @property
    def end_offset(self) -> int:
        return self.segment_files.end

    @property
    def synced_end_offset(self) -> int:
        return self.durability.synced_end

    @property
    def fatal_error(self) -> StorageError | None:
        return self.durability.failed

    @property
    def is_suspended(self) -> bool:
        return self.lock.resting

    @property
    def producer_states(self) -> ProducerStates:
        return self.producer_state.producers

    @property
    def aborted_transactions(self) -> Aborts:
        return self.producer_state.aborts

    @property
    def producer_snapshots(self) -> Snapshots:
        return self.producer_state.snapshots

    @property
    def high_watermark(self) -> int:
        return self.watermark.offset

    @property
    def last_stable_offset(self) -> int:
        return self.watermark.last_stable_offset

    @property
    def leader_epoch(self) -> int:
        return self.state.epoch

    @property
    def leader_epoch_cache(self) -> EpochCache:
        return self.state.epochs

    @property
    def warnings(self) -> list[str]:
        return self.store.warnings

    # Appending -------------------------------------------------------------------------------------------------------

    def become_leader(self, epoch: int) -> None:
        """Begin a leader epoch at the log's end; to be called before the leader serves any request in this epoch.

        Raises ``FencedLeaderEpochError`` for an epoch below one this log has seen, ``StorageError``.
        """
        self.lock.ensure_log_open()
        self.state.begin_epoch(epoch)

    def append(self, view: Data, header: BatchHeader, *, epoch: int, now_ms: int) -> AppendInfo:
        """Append one batch; see ``append_many``. Raises the error that ``append_many`` returns."""
        result = self.append_many([(view, header)], epoch=epoch, now_ms=now_ms)[0]
        if isinstance(result, LogeionError):
            raise result
        return result

    def append_many(
        self, batches: list[tuple[Data, BatchHeader]], *, epoch: int, now_ms: int, inspected: bool = False
    ) -> list[AppendInfo | LogeionError]:
        """Append batches in order, with one write (or one for each segment if the log rolls).

        Returns one result for each batch: its place, or the error for which it was not appended. A refused batch does
        not stop the others. After a failed write all later batches get its ``StorageError``, and none of them is in the
        log. The views must be whole batches that ``check_produced`` has passed, or markers. ``inspected``: the
        caller has run ``admission.inspect`` on each batch that needs it.
        """
        self._now_ms = now_ms
        try:
            self.lock.ensure_log_open()
        except StorageError as error:
            return [error] * len(batches)
        if epoch != self.leader_epoch:
            kind = FencedLeaderEpochError if epoch < self.leader_epoch else UnknownLeaderEpochError
            refusal = kind(f"the log is in leader epoch {self.leader_epoch}, but the batch is for epoch {epoch}")
            return [refusal] * len(batches)
        return self._appender.append_produced(batches, self.config, now_ms, inspected=inspected)

    def append_fetched(
        self,
        view: Data,
        *,
        now_ms: int,
        may_sync: bool = True,
        gap_epochs: Sequence[tuple[int, int]] = (),
        expired_producers: Sequence[int] = (),
    ) -> int:
        """Append whole batches as the leader sent them: offsets, epochs and CRCs stay. Returns the log's new end.

        An incomplete batch at the end of ``view`` is ignored. Raises ``CorruptMessageError`` (nothing is appended) for
        a wrong CRC or an offset that does not follow, ``StorageError``. Unless it ``may_sync``, it raises
        ``SyncNeededError`` for the rare batches that need a sync first, such as those of a new leader epoch.
        ``gap_epochs`` and ``expired_producers`` are the leader's ``GapNotes``.
        """
        self.lock.ensure_log_open()
        self._now_ms = now_ms
        whole = view if isinstance(view, bytes) and len(view) <= COPIED_BYTES else memoryview(view)
        start, latest = self.start_offset, self.leader_epoch_cache.latest_epoch
        headers = list(iter_headers(whole))
        if headers and start == self.end_offset and headers[0][1].base_offset < start <= headers[0][1].last_offset:
            # A log without records may start in the middle of a batch. The leader sends the whole batch.
            if not may_sync:
                raise SyncNeededError
            self.clear_and_start_at(headers[0][1].base_offset)
        self._appender.append_fetched(whole, headers, latest, self.config, now_ms, may_sync, gap_epochs)
        if expired_producers:
            self.producer_state.forget_expired_producers(expired_producers)
        if start > self.start_offset:
            # The records of that batch before the log start stay deleted.
            self.watermark.advance(start)
            self.delete_records_before(start)
        return self.end_offset

    def would_roll_by_age(self, header: BatchHeader) -> bool:
        """Whether this batch, with the timestamp that it has now, would begin a new segment because of its time."""
        try:
            return self._appender.is_segment_too_old_for(header, self.config, self._now_ms)
        except StorageError:
            return False  # the append meets the error again

    def roll(self) -> None:
        """Close the active segment and begin a new one at the log's end; does nothing if the active segment is empty.

        Raises ``StorageError``; the log is then as before.
        """
        self.lock.ensure_log_open()
        self._appender.roll()

    # Durability --------------------------------------------------------------------------------------------------

    @property
    def durable_end_offset(self) -> int:
        """The offset up to which this replica confirms records: the synced end with flush=ack, else the log's end."""
        return self.synced_end_offset if self.config.flush == "ack" else self.end_offset

    def is_sync_due(self, now_ms: int) -> bool:
        """Whether ``flush`` asks for a sync now. With flush=os only closed segments are synced, for a quick start."""
        if self.fatal_error is not None:
            return False
        if self.config.flush == "ack":
            return self.synced_end_offset < self.end_offset
        if self.config.flush == "interval":
            overdue = now_ms - self._last_sync_ms >= self.config.flush_ms
            full = self.durability.unsynced_records >= self.config.flush_messages
            if self.synced_end_offset < self.end_offset and (overdue or full):
                self._last_sync_ms = now_ms
                return True
            return False
        return bool(self.unsynced_segments)

    @property
    def sync_covers_recovery_point(self) -> bool:
        """Whether the next sync also covers a new recovery point, and so has several files."""
        return bool(self.unsynced_segments) or self.durability.recovery_point_is_due

    def prepare_sync(self, *, everything: bool | None = None) -> SyncHandle | None:
        """The sync that is due, to be run here or in a worker thread; None when there is nothing to sync.

        Only one sync may run at a time. ``everything`` includes the active segment; this is the default unless
        flush=os and no entry in a journal waits for the segment's sync.
        """
        self.lock.ensure_log_open()
        if self.config.flush == "ack":
            self.durability.rewrite_in_doubt_range(self.segment_files)
        active = self.config.flush != "os" or bool(self.links.spent) if everything is None else everything
        end = self.end_offset if active else self.active_segment.base
        has_files = bool(self.unsynced_segments) or self.durability.is_point_requested
        if end <= self.durability.stored_end and not has_files and not (active and self.store.names_dirty):
            return None
        store = self.store
        dirty = [store.directory] if store.names_dirty else []
        if store.is_new:
            dirty.append(store.parent_directory)
        handle = SyncHandle(
            end, self.segments_generation, len(self.unsynced_segments), store.directory, dirty, store.files
        )
        try:
            for segment in self.unsynced_segments:
                # After a host crash indexes below the recovery point are trusted unchecked, so they are synced too.
                handle.add_segment(segment, names.SEGMENT_FILES)
            if active:
                handle.add_segment(self.active_segment, names.SEGMENT_FILES[:1])
            if store.id_dirty:
                handle.add_file(store.file_path(names.METADATA))
            if self.sync_covers_recovery_point:
                self._add_recovery_point_to_sync(handle)
        except StorageError:
            handle.close_without_sync()
            raise
        store.names_dirty = store.is_new = store.id_dirty = False
        self.links.start_next_entry(end, self.active_segment.size)
        return handle

    def _add_recovery_point_to_sync(self, handle: SyncHandle) -> None:
        try:
            self.durability.draft_recovery_point(handle, max(handle.end, self.durability.stored_end))
        except StorageError as error:
            self.store.record_warning(str(error))  # a lower point only makes the next start slower

    @property
    def recovery_point_lags(self) -> bool:
        """Whether a start after a new mount would read much of the active segment.

        A request that has failed, as on a full disk, is not repeated until the log has changed.
        """
        active, point = self.active_segment, self.durability.recovery_point
        if active.size <= IDLE_CHECKPOINT_BYTES or self._point_checked_at == self.end_offset:
            return False
        if self.fatal_error is not None:
            return False
        if point <= active.base or active.indexed is None:
            return True
        try:
            return point < self.end_offset and active.size - active.index_floor_position(point) > IDLE_CHECKPOINT_BYTES
        except StorageError:
            return False

    def request_recovery_point(self) -> None:
        """Let the next sync bring a recovery point, with a producer snapshot there. Raises ``StorageError``."""
        self.lock.ensure_log_open()
        self._point_checked_at = self.end_offset
        self.durability.request_recovery_point()
        try:
            self.producer_state.write_snapshot(self.end_offset)
        except StorageError as error:
            self.store.record_warning(str(error))  # a start then replays from an earlier snapshot

    def request_point_if_idle(self) -> None:
        """``request_recovery_point`` for an unused log whose point lags. It may wake. Raises ``StorageError``."""
        # A log at rest gets no mark of a clean close. With flush=os it has unsynced records, and so it gets one.
        if self.config.flush == "os" or self.lock.was_used:
            return
        if self.recovery_point_lags:
            self.request_recovery_point()
        self._point_checked_at = self.end_offset

    def advance_recovery_point(self) -> None:
        """Raise the recovery point over all that is synced, here and now. Raises ``StorageError``."""
        if self.unsynced_segments:
            return  # a closed segment's indexes may not be on the device yet, and their sync brings a point
        if self.durability.stored_end > self.durability.recovery_point:
            self.durability.write_recovery_point(self.durability.stored_end)

    def on_synced(self, handle: SyncHandle) -> int:
        """Take note of a sync that has succeeded; returns the synced end."""
        self.segment_files.ownership.check_current_thread()
        if handle.generation != self.segments_generation or self.fatal_error is not None:
            return self.synced_end_offset
        self.segment_files.on_sealed_synced(handle.sealed)
        self.durability.on_segments_synced(handle.end, self.end_offset)
        self.links.remove_retired_links(self.durability.stored_end)
        self.durability.commit_recovery_point(handle)
        return self.synced_end_offset

    def sync(self) -> int:
        """Sync everything here and now; returns the synced end. Raises ``StorageError``, which is final."""
        handle = self.prepare_sync(everything=True)
        if handle is None:
            return self.synced_end_offset
        try:
            handle.run()
        except StorageError as error:
            self.on_sync_failed(error)
            raise
        return self.on_synced(handle)

    def on_sync_failed(self, error: StorageError) -> None:
        """Fence the log: after a failed sync its pages look clean but may not be on the device.

        The log refuses all appends and syncs from now on; reads go on. A marker file in the directory keeps the log
        from being opened again until an operator accepts the cut. The cut deletes what was appended since the start and
        never synced. The other records are checked and written again, as far as they can still be read.
        """
        self.segment_files.ownership.check_current_thread()
        self.durability.fence_after_failed_sync(error)

    def close_files_if_idle(self) -> bool:
        """Close all files, and give up the lock until the next use. Returns False if the log was used since the last
        call, or if something waits for a sync."""
        if self.lock.test_and_clear_used():
            return False
        self.links.leave_and_clean_up()
        # An error of the device is told to open files only, so nothing may wait for a sync.
        waits = (
            self.unsynced_segments
            or self.links.spent
            or self.durability.is_point_requested
            or (self.config.flush != "os" and self.synced_end_offset != self.end_offset)
        )
        if waits or self.is_suspended or self.fatal_error is not None:
            return False
        self.active_segment.close()
        self.state.close()
        self.lock.release_until_next_use(self.leader_epoch)
        return True

    # Offsets ---------------------------------------------------------------------------------------------------------

    def advance_high_watermark(self, offset: int) -> bool:
        """Raise the high watermark to ``offset``, capped by the log's end; it never falls. Returns whether it moved."""
        moved = self.watermark.advance(offset)
        if moved:
            self.state.write_partition_state()
        return moved

    def segment_and_position_of(self, offset: int) -> tuple[int, int]:
        """(segment, position) of the batch that holds ``offset``, or of the next batch, or of the log's end.

        Raises ``OffsetOutOfRangeError``, ``StorageError``.
        """
        return self.segment_files.segment_and_position_of(offset)

    def end_offset_for_epoch(self, epoch: int) -> tuple[int, int]:
        """(epoch, end): the largest known epoch not above ``epoch`` and the offset after its last record; -1, -1."""
        return self.leader_epoch_cache.end_offset_for(epoch, self.end_offset)

    # Cutting the log -------------------------------------------------------------------------------------------------

    def delete_records_before(self, offset: int) -> int:
        """DeleteRecords (KIP-107): move the log start to ``offset`` (-1: the high watermark), durably; returns it.

        Raises ``OffsetOutOfRangeError`` above the high watermark, ``StorageError``.
        """
        self.lock.ensure_log_open()
        return self.retention.delete_records_before(offset)

    def back_up_records_from(self, offset: int) -> str:
        """Keep the records from ``offset`` on through the next cut. Returns where. Raises ``StorageError``."""
        return self._truncation.back_up_records_from(offset)

    def truncate(self, offset: int) -> None:
        """Cut off everything from ``offset`` on, and the epochs that began there. Raises ``StorageError``.

        A cut below the local start leaves an empty log at the log start.
        """
        with self._guard_truncation():
            self._truncation.truncate(offset, self.config, self._now_ms)

    def clear_and_start_at(self, offset: int) -> None:
        """Empty the log and begin again at ``offset``, for a follower whose log ends before its leader's log starts."""
        with self._guard_truncation():
            self._truncation.clear_and_start_at(offset, self._now_ms)

    def clear_and_start_at_remote_end(
        self,
        offset: int,
        *,
        log_start: int,
        epochs: list[tuple[int, int]],
        snapshot: bytes,
        newest_ms: int | None = None,
    ) -> None:
        """Empty a tiered log, and go on at the remote end ``offset`` with the store's state, in one step.

        ``newest_ms`` is the largest remote timestamp. Raises ``MalformedError`` (nothing changes), ``StorageError``.
        """
        assert self.tier.is_enabled
        if log_start > offset:
            self.clear_and_start_at(log_start)
            return
        producer_snapshot.check_integrity(snapshot)
        known = EpochCache.decode(EpochCache(epochs).encode())
        known.truncate_start(log_start)
        known.truncate_end(offset)
        to = TierState(log_start=log_start, floor=offset, epochs=known.entries, snapshot=snapshot, newest_ms=newest_ms)
        with self._guard_truncation():
            self._truncation.reset_tiered_log(to, self._now_ms)

    def set_tier_id(self, tier_id: str) -> None:
        """Take the topic's tier id from the current metadata; "" if it is not tiered. Raises ``StorageError``.

        If the log had another tier id, its remote records are gone: the log start moves to the local start.
        """
        if tier_id == self.tier_id and bool(tier_id) == self.tier.is_enabled:
            return
        with self._guard_truncation():
            if self.tier_id or not tier_id:
                self.retention.delete_records_before(self.local_start_offset)
                self.tier.disable()
            if tier_id:
                self.tier.enable(tier_id)

    @contextmanager
    def _guard_truncation(self) -> Iterator[None]:
        self.lock.ensure_log_open()  # a log that cannot wake is as good as before
        self.tier.allow_local_delete_below(-1)
        try:
            yield
        except StorageError as error:
            # The cut is half done, so the memory no longer matches the files. Only a new start can repair that.
            self.durability.mark_log_failed(error)
            raise

    def apply_retention(self, now_ms: int) -> int:
        """Remove segments by retention time and size, and files put aside earlier; returns the bytes removed."""
        self.lock.ensure_log_open()
        self._now_ms = now_ms
        self.producer_states.expire_idle_producers(now_ms - self.config.producer_id_expiration_ms)
        return self.retention.delete_expired_segments(self.config, now_ms)

    def update_config(self, config: LogConfig) -> None:
        """Use this configuration from now on."""
        self.segment_files.ownership.check_current_thread()
        if config.flush == "ack" and self.config.flush != "ack" and self.durability.doubt is not None:
            # Until now no record waited for a sync. Now bytes in doubt must be written and synced again, and a sync
            # that is already under way must not count for them.
            self.durability.unconfirm_in_doubt_range()
            self.segment_files.bump_generation()
        if config.flush != "ack":
            self.links.leave_and_clean_up()
        self.config = config

    @property
    def needs_clean_shutdown_mark(self) -> bool:
        """Whether a clean close calls ``mark_clean_shutdown``."""
        return self.fatal_error is None and not (self.is_suspended and self.config.flush != "os")

    def mark_clean_shutdown(self) -> None:
        """The syncs of a clean close. The log must not change afterwards. Raises ``StorageError``."""
        self.lock.ensure_log_open()
        self.producer_state.write_snapshot(self.end_offset)
        self.state.write_partition_state()
        self.sync()
        self.links.remove_retired_links(self.end_offset)
        # After a clean stop a start does not rebuild the indexes.
        self.active_segment.sync_indexes()
        self.durability.advance_saved_synced_end()
        self.durability.write_recovery_point(self.end_offset)
        marker = checkpoints.CleanShutdown(
            end=self.end_offset, segment=self.active_segment.base, size=self.active_segment.size
        )
        self.store.replace_file(names.CLEAN_SHUTDOWN, checkpoints.encode_json(marker), durable=True)
        self.store.sync_directory()

    def close(self, *, clean: bool = True) -> None:
        """Give up the lock and all descriptors.

        ``clean`` syncs, writes a producer snapshot and the marker that tells the next start that nothing was lost. A
        log at rest is synced, and stays as it is. If it raises ``StorageError``, everything is closed all the same.
        """
        if self.is_suspended and self.config.flush != "os":
            return
        self.links.leave_journal()
        try:
            if clean and self.needs_clean_shutdown_mark:
                self.mark_clean_shutdown()
        finally:
            for segment in [*self.unsynced_segments, self.active_segment]:
                segment.close()
            self.state.close()
            self.lock.release()
