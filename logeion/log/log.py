"""One partition's log, as its single writer sees it.

Synchronous and single-threaded; every file operation goes through ``files.Files``. Hot path: ``append_many`` stamps
sixteen bytes into each batch and writes all batches of a drained mailbox in one call. A batch is never copied, decoded
or rebuilt unless the topic's configuration needs it. A failed write leaves the log as it was and may be tried again; a
failed sync is final.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from pathlib import Path

from sortedcontainers import SortedDict

from logeion.wire.batch import BatchHeader
from logeion.wire.errors import (
    FencedLeaderEpochError,
    LogeionError,
    StorageError,
    UnknownLeaderEpochError,
)

from . import checkpoints, compaction, lookup, names, replicated_append, resting, retention, truncation
from .aborts import Aborts
from .config import LogConfig
from .durability import Durability
from .epochs import EpochCache
from .files import Data, Files
from .journal_links import JournalLinks
from .opening import open_log
from .produced_append import AppendInfo, append_produced
from .producers import ProducerStates
from .recovery import Recovered
from .redo import Journals
from .replay import replay
from .run import Run
from .segment import Placed, Segment
from .segments import Segments
from .snapshots import Snapshots
from .store import Store, failed
from .sync import SyncHandle

__all__ = ["AppendInfo", "Log", "SyncHandle"]

# The log remembers the ends of at most this many batches, so that the high watermark's position needs no search.
_REMEMBERED_ENDS = 65_536


class Log:
    """Made by ``Log.open``. Offsets are absolute, sizes and positions bytes, times milliseconds since 1970.

    ``start_offset`` ≤ ``last_stable_offset`` ≤ ``high_watermark`` ≤ ``end_offset``. A power cut loses no record below
    ``synced_end``. ``failed`` is set, for good, once a sync has failed. ``warnings`` lists the faults that the log
    could tolerate.
    """

    def __init__(
        self, store: Store, config: LogConfig, lock_fd: int, boot_id: str, found: Recovered, now_ms: int
    ) -> None:
        self.store = store
        self.config: LogConfig = config
        self.segment_files: Segments = Segments(store, found.segments, found.next_offset, found.synced)
        self.durability: Durability = Durability(
            store,
            boot_id,
            synced=found.synced,
            certain=found.certain,
            end=found.next_offset,
            told_end=found.told_end,
        )
        self.links: JournalLinks = JournalLinks(self.segment_files, self.durability, found)
        self.end_offset: int = found.next_offset
        self.start_offset: int = min(found.log_start, found.next_offset)
        state = found.state
        self.epoch: int = max(state.epoch if state else -1, found.epochs.latest)
        self.high_watermark: int = min(max(state.high_watermark if state else 0, self.start_offset), self.end_offset)
        self.epochs: EpochCache = found.epochs
        self.producers: ProducerStates = found.replayed.producers
        self.aborts: Aborts = found.replayed.aborts
        self._stability = found.replayed.stability
        self.snapshots: Snapshots = Snapshots(store, found.snapshots, found.replayed.batches, now_ms)
        self.warnings: list[str] = store.warnings
        self.was_clean: bool = found.clean
        self.after_host_crash: bool = found.host_crash
        self.cut_bytes: int = found.cut_bytes
        # The time that the caller last passed in: the log reads no clock itself.
        self.now_ms: int = now_ms
        self._lock_fd = lock_fd
        self._state_fd = -1
        # Whether all files are closed until the next use.
        self.resting: bool = False
        # Called when a log that has rested has opened its files again.
        self.on_wake: Callable[[], object] | None = None
        # Whether compaction must keep all markers, because a replica that is out of sync may still need them.
        self.keeps_markers: bool = False
        self._used = True
        self._ends: list[tuple[int, int, int]] = []
        # Only a leader asks for the watermark's position, and only that question empties ``_ends``.
        self._ends_max = 0
        self._position: tuple[int, int] | None = None
        # A last stable offset, with its segment and position.
        self._stable_at = (-1, (0, 0))
        self._last_sync_ms = 0
        self._unsynced_records = 0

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
    ) -> Log:
        """Take the directory's lock, recover, and be ready to append.

        ``topic_id`` (32 hex digits) is written into a new directory and compared with that of an old one.
        ``accept_cut``: the operator allows a log whose sync failed to go on from its last synced offset.
        ``replicated``: a log that has lost its first or last records is refused, for peers can restore them.
        ``journals`` makes it quicker to open many logs. Raises ``StorageError`` that names the file: locked, damaged,
        foreign, of another topic, or failed before.
        """
        store = Store(files or Files(), str(directory))
        log = open_log(
            cls,
            store,
            config,
            now_ms=now_ms,
            topic_id=topic_id,
            create=create,
            accept_cut=accept_cut,
            replicated=replicated,
            journals=journals or Journals(),
        )
        assert isinstance(log, cls)
        return log

    # What its parts keep ---------------------------------------------------------------------------------------------

    @property
    def segments(self) -> SortedDict[int, Segment]:
        """The segments by their base offsets, oldest first."""
        return self.segment_files.by_base

    @property
    def active(self) -> Segment:
        """The newest segment, the only one that grows."""
        return self.segment_files.active

    @property
    def size(self) -> int:
        """The size of all segments."""
        return self.segment_files.size

    @property
    def unsynced(self) -> Sequence[Segment]:
        """The sealed segments that need a sync."""
        return self.segment_files.unsynced

    @property
    def generation(self) -> int:
        """Rises when bytes are replaced or removed on which a sync or a compaction under way relies."""
        return self.segment_files.generation

    @property
    def synced_end(self) -> int:
        """A power cut loses no record below this offset."""
        return self.durability.synced_end

    @property
    def failed(self) -> StorageError | None:
        """The error that has fenced the log, for good."""
        return self.durability.failed

    # Appending -------------------------------------------------------------------------------------------------------

    def become_leader(self, epoch: int) -> None:
        """Begin a leader epoch at the log's end; to be called before the leader serves any request in this epoch.

        Raises ``FencedLeaderEpochError`` for an epoch below one this log has seen, ``StorageError``.
        """
        self.check_usable()
        if epoch < self.epoch:
            raise FencedLeaderEpochError(f"leader epoch {epoch} cannot begin: the log already has epoch {self.epoch}")
        if self.epochs.assign(epoch, self.end_offset):
            self.write_epochs()
        self.epoch = epoch
        self.write_state()

    def append(self, view: Data, header: BatchHeader, *, epoch: int, now_ms: int) -> AppendInfo:
        """Append one batch; see ``append_many``. Raises the error that ``append_many`` returns."""
        result = self.append_many([(view, header)], epoch=epoch, now_ms=now_ms)[0]
        if isinstance(result, LogeionError):
            raise result
        return result

    def append_many(
        self, batches: Sequence[tuple[Data, BatchHeader]], *, epoch: int, now_ms: int
    ) -> list[AppendInfo | LogeionError]:
        """Append batches in order, with one write (or one for each segment if the log rolls).

        Returns one result for each batch: its place, or the error for which it was not appended. A refused batch does
        not stop the others. After a failed write all later batches get its ``StorageError``, and none of them is in the
        log. The views must be whole batches that ``check_produced`` has passed, or markers.
        """
        self.now_ms = now_ms
        try:
            self.check_usable()
        except StorageError as error:
            return [error] * len(batches)
        if epoch != self.epoch:
            kind = FencedLeaderEpochError if epoch < self.epoch else UnknownLeaderEpochError
            refusal = kind(f"the log is in leader epoch {self.epoch}, but the batch is for epoch {epoch}")
            return [refusal] * len(batches)
        return append_produced(self, batches, now_ms)

    def append_fetched(self, view: Data, *, now_ms: int) -> int:
        """Append whole batches as the leader sent them: offsets, epochs and CRCs stay. Returns the log's new end.

        An incomplete batch at the end of ``view`` is ignored. Raises ``CorruptMessageError`` (nothing is appended) for
        a wrong CRC or an offset that does not follow, ``StorageError``.
        """
        self.check_usable()
        self.now_ms = now_ms
        before = self.start_offset
        latest = replicated_append.append_fetched(self, view, now_ms)
        self.epoch = max(self.epoch, latest)
        if before > self.start_offset:
            # The batch in whose middle the log starts was appended as a whole; what lies before stays deleted.
            self.high_watermark = max(self.high_watermark, before)
            retention.delete_before(self, before)
        return self.end_offset

    def add_to_run(self, run: Run, buffers: Sequence[Data], first: int, header: BatchHeader) -> None:
        run.buffers += buffers
        last, size = first + header.last_offset_delta, header.size
        run.placed.append(Placed(last, run.position, size, header.max_timestamp))
        run.position += size
        run.next_offset = last + 1

    def write_run(self, run: Run, now_ms: int) -> None:
        if not run.placed:
            return
        if run.ended or self.aborts.surplus:
            written = self._append_with_markers(run)
        else:
            written = self.segment_files.append(run.buffers, run.placed, self.config.index_interval_bytes)
        run.undo.clear()
        self.durability.note_written(written)
        if self.links.journal is not None:
            self.links.note(run.buffers, written)
        self._unsynced_records += run.next_offset - self.end_offset
        self.end_offset = run.next_offset
        if self.config.flush != "ack":
            self.durability.note_held(self.end_offset)
        base = self.segment_files.active.base
        if len(self._ends) < self._ends_max:
            for batch in run.placed:
                self._ends.append((batch.last_offset + 1, base, batch.position + batch.size))
        if self.snapshots.is_due_after(len(run.placed), written, len(self.producers), now_ms):
            self._interim_snapshot()

    def _append_with_markers(self, run: Run) -> int:
        aborted = [marker for marker in run.ended if not marker.commit]
        indexed = bool(aborted) or self.aborts.surplus
        if indexed:
            self.aborts.prepare(self.active, aborted)
        written = self.segment_files.append(run.buffers, run.placed, self.config.index_interval_bytes)
        if indexed:
            self.aborts.confirm(self.active, aborted)
        self._stability.note(run.ended, self.high_watermark)
        return written

    def undo_run(self, run: Run) -> None:
        for producer_id, before in reversed(run.undo):
            self.producers.restore(producer_id, before)

    def roll(self, base: int | None = None) -> None:
        """Close the active segment and begin a new one at the log's end; does nothing if the active segment is empty.

        Raises ``StorageError``; the log is then as before.
        """
        self.check_usable()
        old = self.active
        begin = self.end_offset if base is None else base
        if not old.size:
            return
        self.durability.before_roll()
        old.seal()
        self._write_snapshot(begin)
        self.segment_files.begin(begin)
        self.links.leave()

    # Durability --------------------------------------------------------------------------------------------------

    @property
    def durable_end(self) -> int:
        """The offset up to which this replica confirms records: the synced end with flush=ack, else the log's end."""
        return self.synced_end if self.config.flush == "ack" else self.end_offset

    def sync_due(self, now_ms: int) -> bool:
        """Whether ``flush`` asks for a sync now. With flush=os only closed segments are synced, for a quick start."""
        if self.failed is not None:
            return False
        if self.config.flush == "ack":
            return self.synced_end < self.end_offset
        if self.config.flush == "interval":
            overdue = now_ms - self._last_sync_ms >= self.config.flush_ms
            full = self._unsynced_records >= self.config.flush_messages
            if self.synced_end < self.end_offset and (overdue or full):
                self._last_sync_ms = now_ms
                return True
            return False
        return bool(self.unsynced)

    def sync_handle(self, *, everything: bool | None = None) -> SyncHandle | None:
        """The sync that is due, to be run here or in a worker thread; None when there is nothing to sync.

        Only one sync may run at a time. ``everything`` includes the active segment; this is the default unless
        flush=os and no entry in a journal waits for the segment's sync.
        """
        self.check_usable()
        if self.config.flush == "ack":
            self.durability.dispel(self.segment_files)
        active = self.config.flush != "os" or bool(self.links.spent) if everything is None else everything
        end = self.end_offset if active else self.active.base
        if end <= self.durability.stored_end and not self.unsynced and not (active and self.store.names_dirty):
            return None
        store = self.store
        dirty = [store.directory] if store.names_dirty else []
        if store.is_new:
            dirty.append(store.parent)
        handle = SyncHandle(end, self.generation, len(self.unsynced), store.directory, dirty, store.files)
        try:
            for segment in self.unsynced:
                # After a host crash indexes below the recovery point are trusted unchecked, so they are synced too.
                handle.add(segment, names.SEGMENT_FILES)
            if active:
                handle.add(self.active, names.SEGMENT_FILES[:1])
            if store.id_dirty:
                handle.add_file(store.path(names.METADATA))
        except StorageError:
            handle.discard()
            raise
        store.names_dirty = store.is_new = store.id_dirty = False
        self.links.begin(end, self.active.size)
        return handle

    def note_synced(self, handle: SyncHandle) -> int:
        """Take note of a sync that has succeeded; returns the synced end."""
        if handle.generation != self.generation or self.failed is not None:
            return self.synced_end
        self.segment_files.note_synced(handle.sealed)
        self._unsynced_records = self.end_offset - max(self.synced_end, handle.end)
        self.durability.note_synced(handle.end, sealed=bool(handle.sealed))
        self.links.remove_spent(self.durability.stored_end)
        return self.synced_end

    def sync(self) -> int:
        """Sync everything here and now; returns the synced end. Raises ``StorageError``, which is final."""
        handle = self.sync_handle(everything=True)
        if handle is None:
            return self.synced_end
        try:
            handle.run()
        except StorageError as error:
            self.note_sync_failed(error)
            raise
        return self.note_synced(handle)

    def note_sync_failed(self, error: StorageError) -> None:
        """Fence the log: after a failed sync its pages look clean but may not be on the device.

        The log refuses all appends and syncs from now on; reads go on. A marker file in the directory keeps the log
        from being opened again until an operator accepts the cut at the last synced offset.
        """
        self.durability.fail_sync(error)

    def check_usable(self) -> None:
        """Open the log's files if it has rested. Raises the ``StorageError`` that fenced the log, or that of a file."""
        if self.durability.failed is not None:
            raise self.durability.failed
        self._used = True
        if self.resting:
            self._lock_fd = resting.lock_again(self)
            self.resting = False
            if self.on_wake is not None:
                self.on_wake()

    def rest(self) -> bool:
        """Close all files, and give up the lock until the next use. Returns False if the log was used since the last
        call, or if something waits for a sync."""
        used, self._used = self._used, False
        if used:
            return False
        self.links.give_up()
        if not resting.may_rest(self):
            return False
        self.active.close()
        self._close_small()
        self.resting = True
        return True

    # The high watermark ------------------------------------------------------------------------------------------

    def advance_high_watermark(self, offset: int) -> bool:
        """Raise the high watermark to ``offset``, capped by the log's end; it never falls. Returns whether it moved."""
        offset = min(offset, self.end_offset)
        if offset <= self.high_watermark:
            return False
        position = self._position
        if position and self.producers.first_open() == self.high_watermark and position[0] == self.active.base:
            # The last stable offset stays here, so its position need not be searched in the files.
            self._stable_at = (self.high_watermark, position)
        self.high_watermark = offset
        self._position = None
        self.write_state()
        return True

    def watermark_position(self) -> tuple[int, int]:
        """(segment, position): the high watermark as a base offset and a byte position in that segment's file."""
        if self._position is None:
            self._ends_max = _REMEMBERED_ENDS
            passed = bisect_left(self._ends, (self.high_watermark + 1,))
            found = self._ends[passed - 1] if passed else None
            del self._ends[:passed]
            if found is not None and found[0] == self.high_watermark:
                self._position = found[1:]
            else:
                self._position = self.position_of(self.high_watermark)
        return self._position

    @property
    def last_stable_offset(self) -> int:
        """Where ``read_committed`` readers stop: at the oldest transaction without a marker below the watermark."""
        return max(self._stability.offset(self.producers.first_open(), self.high_watermark), self.start_offset)

    def stable_position(self) -> tuple[int, int]:
        """(segment, position) of the last stable offset. Raises ``StorageError``."""
        offset = self.last_stable_offset
        if offset != self._stable_at[0]:
            self._stable_at = (offset, self.position_of(offset))
        return self._stable_at[1]

    def position_of(self, offset: int) -> tuple[int, int]:
        """(segment, position) of the batch that holds ``offset``, or of the next batch, or of the log's end.

        Raises ``OffsetOutOfRangeError``, ``StorageError``.
        """
        return lookup.position_of(self, offset)

    def find_offset(self, timestamp: int) -> tuple[int, int, int] | None:
        """(offset, timestamp, leader epoch) of the first record not older than ``timestamp``; None if there is none.

        Only records below the high watermark count. Special values: -1 the high watermark, -2 and -4 the log start, -3
        the newest record; -5 and -6 (tiered storage) find nothing. Raises ``StorageError``.
        """
        return lookup.find_offset(self, timestamp)

    def epoch_end(self, epoch: int) -> tuple[int, int]:
        """(epoch, end): the largest known epoch not above ``epoch`` and the offset after its last record; -1, -1."""
        return self.epochs.end_of(epoch, self.end_offset)

    # Cutting the log -------------------------------------------------------------------------------------------------

    def delete_before(self, offset: int) -> int:
        """DeleteRecords (KIP-107): move the log start to ``offset`` (-1: the high watermark), durably; returns it.

        Raises ``OffsetOutOfRangeError`` above the high watermark, ``StorageError``.
        """
        return retention.delete_before(self, offset)

    def truncate(self, offset: int) -> None:
        """Cut off everything from ``offset`` on, and the epochs that began there. Raises ``StorageError``."""
        self._cutting(truncation.truncate, offset)

    def reset(self, offset: int) -> None:
        """Empty the log and begin again at ``offset``, for a follower whose log ends before its leader's log starts."""
        self._cutting(truncation.reset, offset)

    def move_start(self, offset: int) -> None:
        """Let the log start at ``offset``, which no record below is read from any more. Raises ``StorageError``."""
        self.start_offset = offset
        if self.epochs.truncate_start(offset):
            self.write_epochs()
        self.write_state()

    def lower_start(self, offset: int) -> None:
        """Lower the log start, durably, before the log begins again below it. Raises ``StorageError``."""
        self.start_offset = offset
        self.write_lower_state()

    def begin_at(self, offset: int) -> None:
        """The log has no record left, and the next one gets ``offset``. Raises ``StorageError``."""
        lower = offset < self.high_watermark
        self.start_offset = self.high_watermark = offset
        self._end_at(offset, -1, lower=lower)

    def end_at(self, offset: int) -> None:
        """The records from ``offset`` on are gone. Raises ``StorageError``."""
        lower = offset < self.high_watermark
        self.high_watermark = min(self.high_watermark, offset)
        self._end_at(offset, offset, lower=lower)

    def _end_at(self, offset: int, epochs_end: int, *, lower: bool) -> None:
        self.end_offset = offset
        self.durability.cut(offset)
        if self.epochs.truncate_end(epochs_end) or epochs_end < 0:
            self.write_epochs()
        self.producers, self.aborts, self._stability, _ = replay(
            self.store, self.segments, self.snapshots.offsets, offset, self.high_watermark, self.now_ms
        )
        self.forget_positions()
        if lower:
            self.write_lower_state()
        else:
            self.write_state()

    def _cutting(self, cut: Callable[[Log, int], None], offset: int) -> None:
        self.check_usable()  # a log that cannot wake is as good as before
        try:
            cut(self, offset)
        except StorageError as error:
            # The cut is half done, so the memory no longer matches the files. Only a new start can repair that.
            self.durability.fail(error)
            raise

    def apply_retention(self, now_ms: int) -> int:
        """Remove segments by retention time and size, and files put aside earlier; returns the bytes removed."""
        self.check_usable()
        self.now_ms = now_ms
        return retention.apply(self, now_ms)

    def compact(self, now_ms: int) -> int:
        """Keep only each key's last record, if the topic is compacted and dirty enough; returns the bytes saved."""
        return compaction.compact(self, now_ms)

    def configure(self, config: LogConfig) -> None:
        """Use this configuration from now on."""
        if config.flush == "ack" and self.config.flush != "ack" and self.durability.doubt is not None:
            # Until now no record waited for a sync. Now bytes in doubt must be written and synced again, and a sync
            # that is already under way must not count for them.
            self.durability.confirm_no_doubt()
            self.segment_files.outdate()
        if config.flush != "ack":
            self.links.give_up()
        self.config = config

    # Small files -----------------------------------------------------------------------------------------------------

    def write_epochs(self) -> None:
        """Write the leader-epoch checkpoint. Its name is on the device with the next sync at the latest, its content
        before the recovery point passes offset 0: a start after a host crash reads the epochs above that point from the
        records."""
        self.durability.write_epochs(self.epochs.encode())

    def write_state(self) -> None:
        """Write epoch, high watermark and log start, in place and without sync.

        They must survive a crash of the process, not of the host. After a host crash an older state may come back. Its
        offsets are lower, which does no harm. Only after a cut they may be higher: see ``write_lower_state``.
        """
        try:
            self._put_state()
        except StorageError as error:
            # The file then has an older state, which a start can handle.
            self.store.warn(str(error))

    def write_lower_state(self) -> None:
        """Write and sync the state after a cut below the high watermark or log start, before new records are appended.

        Otherwise a power cut could bring back the old, higher offsets. New records below the old log start would then
        be hidden, and those below the old high watermark would count as committed. Raises ``StorageError``.
        """
        self._put_state()
        self.store.sync(self._state_fd, names.STATE)

    def announce_start(self, offset: int) -> None:
        """Sync a higher log start before records go: a log that begins later is damaged. Raises ``StorageError``."""
        self._put_state(offset)
        self.store.sync(self._state_fd, names.STATE)

    def _put_state(self, start: int = 0) -> None:
        if self.resting:
            self.check_usable()
        start = max(start, self.start_offset)
        state = checkpoints.State(epoch=self.epoch, high_watermark=self.high_watermark, log_start=start)
        if self._state_fd < 0:
            self._state_fd = self.store.open_write(names.STATE, create=True)
        try:
            self.store.files.pwritev(self._state_fd, [state.encode()], 0)
        except OSError as error:
            raise failed(error, "write", self.store.path(names.STATE)) from error

    def _interim_snapshot(self) -> None:
        try:
            self._write_snapshot(self.end_offset)
        except StorageError as error:
            self.store.warn(str(error))

    def _write_snapshot(self, offset: int) -> None:
        self.aborts.sync()
        self.snapshots.write(offset, self.producers.encode_snapshot(), self.segments)

    def forget_positions(self) -> None:
        """Forget the remembered positions, because segments were rewritten."""
        self._ends.clear()
        self._stable_at = (-1, (0, 0))
        self._position = None

    def close(self, *, clean: bool = True) -> None:
        """Give up the lock and all descriptors.

        ``clean`` syncs, writes a producer snapshot and the marker that tells the next start that nothing was lost. A
        log at rest is synced, and stays as it is. If it raises ``StorageError``, everything is closed all the same.
        """
        if self.resting and self.config.flush != "os":
            return
        self.links.leave()
        try:
            if clean and self.failed is None:
                self.check_usable()
                self._write_snapshot(self.end_offset)
                self.write_state()
                self.sync()
                self.links.remove_spent(self.end_offset)
                # After a clean stop a start does not rebuild the indexes.
                self.active.sync_indexes()
                self.durability.raise_told_end()
                self.durability.write_recovery_point(self.end_offset)
                marker = checkpoints.CleanShutdown(end=self.end_offset, segment=self.active.base, size=self.active.size)
                self.store.replace(names.CLEAN_SHUTDOWN, checkpoints.encode_json(marker), durable=True)
                self.store.sync_names()
        finally:
            for segment in [*self.unsynced, self.active]:
                segment.close()
            self._close_small()

    def _close_small(self) -> None:
        for fd in (self._state_fd, self._lock_fd):
            if fd >= 0:
                self.store.files.close(fd)
        self._state_fd = self._lock_fd = -1
