"""The files ``partition-state`` and ``leader-epoch-checkpoint``, and the leader epochs that they hold."""

from __future__ import annotations

from logeion.wire.errors import FencedLeaderEpochError, StorageError

from ..disk.segments import Segments
from ..disk.store import is_disk_full, wrap_os_error
from ..disk.sync import SyncHandle
from ..formats import checkpoints, names
from ..formats.epochs import EpochCache
from ..restart.durability import Durability
from .watermark import Watermark
from .writer_lock import WriterLock

NEXT_EPOCHS = names.EPOCHS + names.TEMPORARY


class StateFiles:
    """``epoch`` is the newest leader epoch that the log has seen; ``epochs`` says where each epoch begins."""

    def __init__(
        self,
        segments: Segments,
        durability: Durability,
        lock: WriterLock,
        watermark: Watermark,
        epochs: EpochCache,
        epoch: int,
    ) -> None:
        self._store = segments.store
        self._segments = segments
        self._durability = durability
        self._lock = lock
        self._watermark = watermark
        self.epochs: EpochCache = epochs
        # Whether the file may differ from ``epochs``: during the append of fetched batches, or after a failed write.
        self.is_epoch_file_stale: bool = False
        self.epoch: int = max(epoch, epochs.latest_epoch)
        self._fd = -1

    def begin_epoch(self, epoch: int) -> None:
        """See ``Log.become_leader``."""
        if epoch < self.epoch:
            raise FencedLeaderEpochError(f"leader epoch {epoch} cannot begin: the log already has epoch {self.epoch}")
        if self.epochs.record_epoch_start(epoch, self._segments.end):
            self.write_epochs()
        self.epoch = epoch
        self.write_partition_state()

    def draft_epoch_checkpoint(self, epoch: int) -> SyncHandle | None:
        """Write the file of ``begin_epoch`` under a temporary name, so that many logs can share its sync.

        Returns that sync, or None if the epoch needs none. The log must not change until ``commit_epoch_checkpoint``.
        Raises ``StorageError``.
        """
        store, drafted = self._store, EpochCache(self.epochs.entries)
        if (
            epoch < self.epoch
            or not self._durability.must_sync_epoch_file
            or not drafted.record_epoch_start(epoch, self._segments.end)
        ):
            return None
        handle = SyncHandle(0, self._segments.generation, 0, store.directory, [], store.files)
        fd = store.open_write(NEXT_EPOCHS, create=True, empty=True)
        try:
            store.write(fd, NEXT_EPOCHS, [drafted.encode()], 0)
            handle.add_file(store.file_path(NEXT_EPOCHS), fd)
        finally:
            store.files.close(fd)
        return handle

    def commit_epoch_checkpoint(self, epoch: int) -> None:
        """The sync of ``draft_epoch_checkpoint`` succeeded, so ``begin_epoch`` needs none. Raises ``StorageError``."""
        self._store.rename(NEXT_EPOCHS, names.EPOCHS)
        self.epochs.record_epoch_start(epoch, self._segments.end)

    def set_leader_epoch(self, epoch: int) -> None:
        """A follower has appended a batch of this newer leader epoch."""
        self.epoch = epoch

    def write_epochs(self) -> None:
        """Write the leader-epoch checkpoint. Its name is on the device with the next sync at the latest, its content
        before the recovery point passes offset 0: a start after a host crash reads the epochs above that point from the
        records."""
        self._durability.write_epochs(self.epochs.encode())
        self.is_epoch_file_stale = False

    def write_epochs_at_start(self) -> None:
        """An empty log also opens on a full disk. Its epochs are then written before its first record."""
        try:
            self.write_epochs()
        except StorageError as error:
            if self._segments.size or self._segments.start < self._segments.end or not is_disk_full(error):
                raise
            # A power cut must not bring the old file back beside new records.
            self._store.unlink(names.EPOCHS)
            self._store.sync_directory()
            self.is_epoch_file_stale = True

    def write_partition_state(self) -> None:
        """Write epoch, high watermark and log start, in place and without sync.

        They must survive a crash of the process, not of the host. After a host crash an older state may come back. Its
        offsets are lower, which does no harm. Only after a cut they may be higher: see ``persist_lowered_offsets``.
        """
        self._segments.ownership.check_current_thread()
        try:
            self._overwrite_state_file(self._segments.start, self._segments.floor)
        except StorageError as error:
            # The file then has an older state, which a start can handle.
            self._store.record_warning(str(error))

    def persist_lowered_offsets(self, start: int) -> None:
        """Write and sync a state whose high watermark or log start has fallen, before new records are appended.

        Otherwise a power cut could bring back the old, higher offsets. New records below the old log start would then
        be hidden, and those below the old high watermark would count as committed. After a kill before the sync, the
        state looks finished. So ``LOWER_START`` exists meanwhile, empty unless a reset has written it, and the next
        start repeats the sync. Raises ``StorageError``.
        """
        store = self._store
        is_marked = store.files.exists(store.file_path(names.LOWER_START))
        if not is_marked:
            store.replace_file(names.LOWER_START, b"", durable=False)
        self.persist_log_start(start)
        if not is_marked:
            store.unlink(names.LOWER_START)

    def persist_log_start(self, offset: int) -> None:
        """Sync a higher log start before records go: a log that begins later is damaged. Raises ``StorageError``."""
        self._overwrite_state_file(offset, self._segments.floor)
        self._store.sync(self._fd, names.STATE)

    def persist_local_floor(self, floor: int) -> None:
        """Sync a higher floor before segments go. Raises ``StorageError``."""
        self._overwrite_state_file(self._segments.start, floor)
        self._store.sync(self._fd, names.STATE)

    def replace_state_file(self) -> None:
        """Write the state as a new file, because its size changes. Raises ``StorageError``."""
        self.close()
        state = checkpoints.encode_partition_state(
            self.epoch, self._watermark.offset, self._segments.start, self._segments.floor
        )
        self._store.replace_file(names.STATE, state, durable=True)
        self._store.sync_directory()

    def _overwrite_state_file(self, start: int, floor: int) -> None:
        if self._lock.resting:
            self._lock.ensure_log_open()
        state = checkpoints.encode_partition_state(self.epoch, self._watermark.offset, start, floor)
        if self._fd < 0:
            self._fd = self._store.open_write(names.STATE, create=True)
        try:
            self._store.files.pwritev(self._fd, [state], 0)
        except OSError as error:
            raise wrap_os_error(error, "write", self._store.file_path(names.STATE)) from error

    def close(self) -> None:
        """Close the state file until the next write."""
        if self._fd >= 0:
            self._store.files.close(self._fd)
        self._fd = -1
