"""One shared sync of a log without a syncer: of a new leader's epoch file, or of the recovery point at a stop."""

from __future__ import annotations

from collections.abc import Callable

from logeion.log.log import Log, SyncHandle
from logeion.wire.errors import StorageError

from .shared_syncs import Job, SharedSyncs


class SingleSync:
    """Queues the handle. After ``on_ended``, ``error`` is the result."""

    def __init__(self, log: Log, handle: SyncHandle, syncs: SharedSyncs, on_ended: Callable[[], object]) -> None:
        self.device: int = log.store.files.device_and_inode(log.active_segment.fd)[0]
        self.topic: str = log.store.directory.rpartition("-")[0]
        self.error: StorageError | None = None
        self._handle = handle
        self._on_ended: Callable[[], object] | None = on_ended
        syncs.queue_job(Job(self, urgent=True))

    def prepare_sync(self, job: Job) -> bool:
        """See ``shared_syncs.Waiting``."""
        job.handle = self._handle
        return True

    def record_sync_result(self, job: Job) -> Callable[[], object]:
        """See ``shared_syncs.Waiting``."""
        self._handle.close_without_sync()
        on_ended, self._on_ended, self.error = self._on_ended, None, job.error
        assert on_ended is not None
        return on_ended

    def drain(self, drained: Callable[[], object]) -> None:
        """The actor has ended. Call ``drained`` once the sync no longer needs its descriptor."""
        if self._on_ended is None:
            drained()
        else:
            self._on_ended = drained
