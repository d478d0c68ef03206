"""What of a log is on the device, and how the next start gets to know it.

Bytes may be *in doubt*: the page cache has them as clean, but they may not be on the device.
After a failed sync Linux marks the pages clean, and reports the error only once, to a process that has the file open.
This process may die before it has written ``storage-failed``, for example because it is killed while the sync hangs.
The next process then reads the bytes from the page cache, and its own sync succeeds without writing them.

So the small file ``synced-end`` says up to which offset the log is known to be on the device. After a process crash all
bytes above it are *in doubt*. Before the first sync that would confirm them, the same bytes are written once more to
the same place. Readers see no change, so the rule holds that files change by append and rename only. After a host crash
nothing is in doubt, because the page cache was read from the device.

With flush=os and flush=interval no record waits for a sync, and the synced end may lie far behind. Then nothing is
written again, but the doubt stays, also through a clean shutdown, until the topic is set to flush=ack.
"""

from __future__ import annotations

from collections.abc import Callable

from logeion.wire.errors import StorageError

from ..checks import held
from ..disk import loop_guard
from ..disk.segment import Segment
from ..disk.segments import Segments
from ..disk.store import Store, is_out_of_descriptors
from ..disk.sync import SyncHandle
from ..formats import checkpoints, epochs, names
from .point_plan import PointPlan

# The log grows by about this much between two recovery points. A start has to read what was appended after the last.
CHECKPOINT_BYTES = 64 * 1024 * 1024
# A log that rests or stops gets a recovery point if a start would read more than this. Less is not worth the syncs.
IDLE_CHECKPOINT_BYTES = 64 * 1024
# ``synced-end`` is updated each time the log has grown by this many bytes; an update costs 10 µs. After a crash, a
# start writes at most this much again, besides what was in flight or in a journal.
SAVE_BYTES = 64 * 1024
_PIECE = 1024 * 1024
NEXT_POINT = names.RECOVERY_POINT + names.TEMPORARY


class Durability:
    """Keeps ``synced_end``, ``recovery_point``, the range of offsets in ``doubt``, and the files that tell a start.

    A power cut loses no record below ``synced_end``. The segments on the device have all below ``stored_end``, and the
    journal has the rest. A start reads the log from ``recovery_point`` on. ``saved_end`` is the offset that the file
    ``synced-end`` has. ``failed`` is set, for good, once a sync has failed or a half-done change has left files that do
    not match the memory.
    """

    def __init__(
        self,
        store: Store,
        boot_id: str,
        *,
        synced: int,
        certain: int,
        end: int,
        saved_end: int,
        prepare_point: Callable[[int, int], PointPlan],
    ) -> None:
        """As recovery found it: all below ``synced`` is on the device, from ``certain`` to ``end`` all is in doubt."""
        self._store = store
        self._boot_id = boot_id
        self._prepare_point = prepare_point
        self.synced_end: int = min(synced, certain)
        self.stored_end: int = self.synced_end
        self.recovery_point: int = synced
        self.doubt: tuple[int, int] | None = (certain, end) if certain < end else None
        self.saved_end: int = saved_end
        # The records below this offset were there at the start. Any of them may have been acknowledged.
        self._found_end = end
        self.failed: StorageError | None = None
        # The topic id and partition of a replicated log, and whether the log has its note (see ``held``).
        self.replica: tuple[str, int] | None = None
        self._noted = False
        # The small files that may have been written without a sync, because the recovery point was 0.
        self._loose: set[str] = set() if synced else {names.METADATA, names.EPOCHS}
        # Whether the directory has the file ``rolled``.
        self._marked = not store.is_blank and store.files.exists(store.file_path(names.ROLLED))
        # The sync that covers the next recovery point's file, and the offset in that file.
        self._next_point: tuple[SyncHandle, int, PointPlan] | None = None
        self.unsynced_records: int = 0
        self._since_point = 0
        # Whether the next sync brings a recovery point, even if it has no record to sync.
        self.is_point_requested: bool = False
        # The first sync ends the doubt. Otherwise the doubt would grow with each of many quick restarts.
        self._since_saved = 0 if self.doubt is None else SAVE_BYTES

    def on_appended(self, size: int, records: int) -> None:
        """The log has grown by ``size`` bytes and this number of records."""
        self.unsynced_records += records
        self._since_point += size
        self._since_saved += size

    def ensure_held_file(self, durable_end: int) -> None:
        """Write the note of a replicated log, before the log confirms its first record."""
        if self._noted or self.replica is None or not durable_end:
            return
        try:
            held.write_held_file(self._store, self.replica)
            self._noted = True
        except StorageError as error:
            self._store.record_warning(str(error))  # the next record brings another attempt

    def mark_durable_up_to(self, end: int) -> None:
        """All below ``end`` is on the device, in the segments or in the journal."""
        self.synced_end = max(self.synced_end, end)
        self.ensure_held_file(end)

    def on_journal_applied(self) -> None:
        """The segments on the device have all that the journal had."""
        self.stored_end = self.synced_end

    def on_segments_synced(self, end: int, log_end: int) -> None:
        """The segments are synced up to ``end``."""
        self.unsynced_records = log_end - max(self.synced_end, end)
        self.stored_end = max(self.stored_end, end)
        self.mark_durable_up_to(end)
        if self._since_saved >= SAVE_BYTES:
            self.advance_saved_synced_end()
            self._since_saved = 0

    # The recovery point (docs/design/storage.md#rolls-and-recovery-points)

    @property
    def recovery_point_is_due(self) -> bool:
        """Whether the log has grown enough for the next recovery point, or has asked for it."""
        return self._since_point >= CHECKPOINT_BYTES or self.is_point_requested

    def request_recovery_point(self) -> None:
        """Let the next sync bring a recovery point."""
        self.is_point_requested = True

    def draft_recovery_point(self, handle: SyncHandle, offset: int) -> None:
        """Write the next recovery point under a temporary name, and add it to this sync. Raises ``StorageError``."""
        store = self._store
        self._next_point, self._since_point, self.is_point_requested = None, 0, False
        for name in sorted(self._loose):
            # The same bytes again: the file's pages may look clean after a failed sync.
            if data := store.read_small_file(name, 1 << 24):
                self._overwrite_file_in_place(name, data)
                if not (name == names.METADATA and store.id_dirty):
                    handle.add_recovery_point_file(store.file_path(name))
        plan = self._prepare_point(self.recovery_point, offset)
        for name in plan.indexes:
            handle.add_file(store.file_path(name))
        for name in plan.others:
            handle.add_recovery_point_file(store.file_path(name))
        store.unlink(NEXT_POINT)
        self._overwrite_file_in_place(NEXT_POINT, self._encode_recovery_point(offset, plan.indexed), create=True)
        handle.add_recovery_point_file(store.file_path(NEXT_POINT))
        self._next_point = handle, offset, plan

    def commit_recovery_point(self, handle: SyncHandle) -> bool:
        """Let the point of this successful sync count, if it has one that is still valid. Raises ``StorageError``."""
        if self._next_point is None or self._next_point[0] is not handle:
            return False
        _, offset, plan = self._next_point
        self._next_point = None
        if handle.point_error is not None:
            plan.failed()
            raise handle.point_error
        self._store.rename(NEXT_POINT, names.RECOVERY_POINT)
        self.recovery_point = offset
        plan.done()
        self._loose.clear()
        self._remove_rolled_marker()
        return True

    def write_recovery_point(self, offset: int) -> None:
        """Tell the next start that all records below ``offset`` are on the device; synced before this returns."""
        self._next_point = None
        for name in sorted(self._loose):
            # As a new file: the pages of the old one may look clean after a failed sync.
            data = self._store.read_small_file(name, checkpoints.LIMIT)
            if data is not None:
                self._store.replace_file(name, data, durable=True)
            self._loose.discard(name)
        if offset and offset >= self.recovery_point:
            plan = self._prepare_point(self.recovery_point, offset)
            self._sync_planned_files(plan)
            self._replace_recovery_point_file(offset, durable=True, indexed=plan.indexed)
            plan.done()
        else:
            self._replace_recovery_point_file(offset, durable=True)
        self._remove_rolled_marker()

    def _sync_planned_files(self, plan: PointPlan) -> None:
        store, has_aborts = self._store, any(name.endswith(names.TXN_INDEX) for name in plan.others)
        if has_aborts and not store.files.exists(store.file_path(NEXT_POINT)):
            # The file tells a start that this sync may have failed.
            store.files.close(store.open_write(NEXT_POINT, create=True))
        for name in plan.indexes + plan.others:
            with store.open_for_reading(name) as fd:
                try:
                    store.sync(fd, name)
                except StorageError as error:
                    if name in plan.indexes:
                        self.fence_after_failed_sync(error)
                    else:
                        plan.failed()
                    raise
        if has_aborts:
            store.sync_directory()

    def init_recovery_point(self) -> None:
        """Write the recovery point of a new log, without a sync: if a host crash takes it, the next start checks the
        whole log, as it does with this point."""
        self._replace_recovery_point_file(0, durable=False)

    def ensure_rolled_marker(self) -> None:
        """Make the file ``rolled``, which stands in for a recovery point of 0 whose bytes a power cut may take.

        Without either, a start cannot tell a lost record from one that was compacted away. Raises ``StorageError``.
        """
        if not self.recovery_point and not self._marked:
            self._store.files.close(self._store.open_write(names.ROLLED, create=True))
            self._marked = True

    def _remove_rolled_marker(self) -> None:
        if self._marked:
            self._store.unlink(names.ROLLED)
            self._marked = False

    @property
    def must_sync_epoch_file(self) -> bool:
        """Whether ``write_epochs`` waits for the device. The batches of a log with gaps may not tell all epochs."""
        return self.recovery_point > 0 or self._store.files.exists(self._store.file_path(names.GAPS_END))

    def write_epochs(self, data: bytes) -> None:
        """Write the leader epochs. A start can do without them while the recovery point is 0 and the log has no gap.
        Until then they are not synced, so that many logs can be created and led at once. Raises ``StorageError``."""
        store, durable = self._store, self.must_sync_epoch_file
        if not durable:
            self._loose.add(names.EPOCHS)
            if self._next_point is not None:
                # The sync under way may miss this write, so the next sync brings the point.
                self._next_point, self._since_point = None, CHECKPOINT_BYTES
        if durable or not epochs.is_append_only_change(data, store.read_small_file(names.EPOCHS, 1 << 24) or b""):
            store.replace_file(names.EPOCHS, data, durable=durable)
            return
        # In place: ext4 writes a file to the device at once if that file replaces another one.
        self._overwrite_file_in_place(names.EPOCHS, data)

    def _overwrite_file_in_place(self, name: str, data: bytes, *, create: bool = False) -> None:
        fd = self._store.open_write(name, create=create)
        try:
            self._store.write(fd, name, [data], 0)
        finally:
            self._store.files.close(fd)

    def _encode_recovery_point(self, offset: int, indexed: checkpoints.Indexed | None) -> bytes:
        mount_id = self._store.mount_id()
        point = checkpoints.RecoveryPoint(offset=offset, boot_id=self._boot_id, indexed=indexed, mount_id=mount_id)
        return checkpoints.encode_json(point)

    def _replace_recovery_point_file(
        self, offset: int, *, durable: bool, indexed: checkpoints.Indexed | None = None
    ) -> None:
        self._store.replace_file(names.RECOVERY_POINT, self._encode_recovery_point(offset, indexed), durable=durable)
        self.recovery_point = offset

    def on_truncated(self, end: int) -> None:
        """Take note that the log ends at ``end`` now: records appended after the cut are not on the device yet.

        Raises ``StorageError``: a synced end that is too high must not stay in its file.
        """
        self.synced_end = min(self.synced_end, end)
        self.stored_end = min(self.stored_end, end)
        self.recovery_point = min(self.recovery_point, end)
        self._found_end = min(self._found_end, end)
        if self.doubt is not None:
            self.doubt = (self.doubt[0], min(self.doubt[1], end)) if self.doubt[0] < end else None
        if self.saved_end > end:
            self.lower_saved_synced_end(end)

    def lower_saved_synced_end(self, end: int) -> None:
        """To be called before a cut: a log that ends below ``synced-end`` is damaged. Raises ``StorageError``."""
        # Also if the file is low enough: an earlier process may have lowered it, and died before the sync.
        if self.saved_end >= 0:
            self._write_synced_end(min(end, self.saved_end))

    def advance_saved_synced_end(self) -> None:
        """Raise ``synced-end`` to the offset up to which the segments are on the device now."""
        certain = min(self.stored_end, self.doubt[0]) if self.doubt is not None else self.stored_end
        if certain <= self.saved_end:
            return
        try:
            self._write_synced_end(certain)
        except StorageError as error:
            # If the synced end is too low, the next start only writes some bytes again without need.
            self._store.record_warning(str(error))

    def _write_synced_end(self, end: int) -> None:
        # In place, like the state file. A power cut may bring back a lower offset, but must not bring back a higher.
        fd = self._store.open_write(names.SYNCED_END, create=self.saved_end < 0)
        try:
            self._store.write(fd, names.SYNCED_END, [checkpoints.encode_synced_end(end)], 0)
            if end <= self.saved_end:
                self._store.sync(fd, names.SYNCED_END)
        finally:
            self._store.files.close(fd)
        self.saved_end = end

    # Doubt

    def unconfirm_in_doubt_range(self) -> None:
        """Confirm nothing that is in doubt: the log begins to answer for what is on the device (flush=ack)."""
        if self.doubt is not None:
            self.synced_end = self.stored_end = min(self.stored_end, self.doubt[0])

    def rewrite_in_doubt_range(self, segments: Segments) -> None:
        """Write the bytes in doubt again, so that the next sync covers them.

        Raises ``StorageError``; the doubt then stays.
        """
        if self.doubt is None:
            return
        begin, end = self.doubt
        by_base = segments.by_base
        for number in range(max(by_base.bisect_right(begin) - 1, 0), len(by_base)):
            segment: Segment = by_base.peekitem(number)[1]
            if segment.base >= end:
                break
            found = segment.locate_batch(begin) if begin > segment.base else (0, None)
            if found is not None:
                rewrite_for_next_sync(segment, names.LOG, found[0])
            if segment is not segments.active:
                # The active segment's indexes are not synced before it is sealed.
                rewrite_for_next_sync(segment, names.INDEX, 0)
                rewrite_for_next_sync(segment, names.TIME_INDEX, 0)
                segments.mark_unsynced(segment)
        self.doubt = None

    # Failure

    @property
    def is_permanently_fenced(self) -> bool:
        """Whether the log is fenced for good. After a lack of descriptors the next start can use it."""
        return self.failed is not None and not is_out_of_descriptors(self.failed)

    def mark_log_failed(self, error: StorageError) -> None:
        """Fence the log in memory: only a new start can bring files and memory together again."""
        self.failed = self.failed or error

    def fence_after_failed_sync(self, error: StorageError) -> None:
        """Fence the log, here and for later starts: see ``Log.on_sync_failed``."""
        if self.is_permanently_fenced:
            return
        self.mark_log_failed(error)
        # If the sync of an accept-cut fails, the marker stays: the next attempt must keep as much as this one.
        if is_out_of_descriptors(error) or self._store.files.exists(self._store.file_path(names.FAILED)):
            return
        # Until the first sync after a start, acknowledged records may lie above ``synced_end``.
        end = max(self.synced_end, self._found_end)
        self.failed = StorageError(
            f"{error}; the log takes no more records, and only those before offset {end} can be kept: "
            "replace this replica, or use `logeion log accept-cut`",
            error.path,
        )
        marker = checkpoints.Failure(cause=str(error), synced_end=end, boot_id=self._boot_id)
        try:
            self._store.replace_file(names.FAILED, checkpoints.encode_json(marker), durable=False)
            loop_guard.call_with_sync_allowed(self._store.sync_directory)
        except StorageError:
            pass  # the disk is failing; the marker may still be in the page cache, which survives this process


def rewrite_for_next_sync(segment: Segment, suffix: str, position: int) -> None:
    """Make the next sync cover these bytes of a segment's file. Raises ``StorageError``."""
    store, name = segment.store, segment.name + suffix
    fd = store.open_write(name)
    try:
        while data := segment.read(position, _PIECE, suffix):
            position += store.write(fd, name, [data], position)
    finally:
        store.files.close(fd)
