"""The syncs of one log: in the event loop (docs/decisions/0003), or together with other logs (docs/decisions/0022)."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from logeion.log.log import Log, SyncHandle
from logeion.wire.errors import StorageError

from ..lanes.lane import run_as
from ..runtime.system import System
from .shared_syncs import Job, SharedSyncs

log: logging.Logger = logging.getLogger(__name__)

# The loop itself syncs a single batch of at most this size: a thread would cost as much time as the device takes, and
# the producer waits only for this sync. More batches or bytes mean that others are on their way; then a thread syncs,
# and the loop receives them meanwhile.
INLINE_BATCHES = 1
INLINE_BYTES = 262_144
# The loop also syncs a few logs in a row, if each has grown by at most so much.
SMALL_BYTES = 32_768
# A sync that has run for this long makes the cluster unhealthy.
OVERDUE_S = 10.0


def _nothing() -> None:
    """The callback of a sync that no producer waits for."""


class LogSyncer:
    """The syncs of one log. ``done`` gets the synced end, ``fatal`` the error that ends the replica.

    ``syncs`` is shared by all logs of the process; by default the log has its own.
    """

    def __init__(
        self,
        log: Log,
        system: System,
        *,
        done: Callable[[int], None],
        fatal: Callable[[StorageError], None],
        inline_bytes: int = INLINE_BYTES,
        syncs: SharedSyncs | None = None,
    ) -> None:
        self.device: int = log.store.files.identity(log.active.fd)[0]
        self._log = log
        self._loop = system.loop
        self._done = done
        self._fatal = fatal
        self._inline_bytes = inline_bytes
        self._own = syncs is None
        self._syncs = syncs or SharedSyncs(system)
        # Only one sync runs at a time. The next one covers all that is written meanwhile.
        self._waits: Job | None = None
        # The size of the log when the last sync began.
        self._prepared_size = 0
        self._runs = False
        self._began = 0.0
        self._again = False
        self._drained: Callable[[], None] | None = None

    @property
    def runs(self) -> bool:
        """Whether a sync of the log is under way."""
        return self._runs

    @property
    def overdue(self) -> bool:
        """Whether producers have to wait for a sync that seems to hang."""
        return self._runs and self._log.config.flush == "ack" and self._loop.time() > self._began + OVERDUE_S

    def sync(self, batches: int, size: int, *, crowded: bool = False) -> None:
        """Sync all that is written; ``batches`` and ``size`` (bytes) tell how much of it is new.

        ``crowded``: other logs are about to append, so this one must not hold up the loop alone.
        """
        if self._runs:
            self._again = True
        elif self._drained is not None or (self._waits is not None and self._waits.urgent):
            pass  # a sync that has not begun covers this, too
        elif crowded or batches > INLINE_BATCHES or size > self._inline_bytes or not self._syncs.may_sync_in_loop():
            self._add(urgent=True)
        else:
            self._sync_here()

    def background(self) -> None:
        """Sync what no producer waits for: records under flush=interval, and closed segments."""
        if not self._runs and self._waits is None:
            self._add(urgent=False)

    def _sync_here(self) -> None:
        self._forget()
        job = Job(self, urgent=True)
        if self.prepare(job):
            self._syncs.sync_in_loop(job)
            # Called without ``run_as``: the actor's own code is under way, and must not go on if ``fatal`` ends the
            # actor.
            self._settle(job)()

    def _add(self, *, urgent: bool) -> None:
        if self._drained is not None:
            return
        self._forget()
        self._waits = Job(self, urgent=urgent)
        self._syncs.add(self._waits)

    def _forget(self) -> None:
        if self._waits is not None:
            self._waits.dropped = True
            self._waits = None

    # For the shared syncs

    def is_small(self) -> bool:
        """See ``shared_syncs.Waiting``."""
        store = self._log.store
        grown = self._log.size - self._prepared_size
        return 0 <= grown <= SMALL_BYTES and not (self._log.unsynced or store.names_dirty or store.is_new)

    def prepare(self, job: Job) -> bool:
        """See ``shared_syncs.Waiting``."""
        self._waits, self._prepared_size = None, self._log.size
        try:
            job.handle = self._log.sync_handle()
        except StorageError as error:
            # The device was not asked to sync, so no data is known to be lost, and the next start can use the log.
            self._loop.call_soon(self._fatal, error)
            return False
        if job.handle is None:
            if job.urgent:
                self._loop.call_soon(self._done, self._log.synced_end)
            return False
        self._runs, self._began = True, self._loop.time()
        return True

    def note(self, job: Job) -> Callable[[], None]:
        """See ``shared_syncs.Waiting``."""
        answer = self._settle(job)
        # The callback of ``drain`` must run even if the actor has ended, so it bypasses the actor's loop.
        return answer if answer is self._drained else partial(run_as, self._loop, answer)

    def _settle(self, job: Job) -> Callable[[], None]:
        """Take note of the result; returns the callback that tells the actor."""
        error, again = job.error, self._again
        self._runs = self._again = False
        if job.handle is not None:
            job.handle.discard()
        if error is not None:
            self._log.note_sync_failed(error)
        elif job.handle is not None:
            self._note_synced(job.handle)
        if self._drained is not None:
            return self._drained
        if error is not None:
            return partial(self._fatal, error)
        if again:
            self._add(urgent=True)
        elif self._log.config.flush == "os" and self._log.unsynced:
            # A segment was closed during this sync, and no further append may come to ask for the next one.
            self._add(urgent=False)
        return partial(self._done, self._log.synced_end) if job.urgent else _nothing

    def _note_synced(self, handle: SyncHandle) -> None:
        try:
            self._log.note_synced(handle)
        except StorageError as error:
            # The data is on the device. Only the recovery point could not be written; a later sync writes it.
            log.warning("%s", error)

    # The end

    def drain(self, drained: Callable[[], None]) -> None:
        """Begin no further sync, and call ``drained`` in the loop once none is under way: at once, if none is.

        Until then the log must keep its lock and its descriptors, also if its actor has crashed. Otherwise the next
        actor could open the log, and would not hear that a sync of its bytes has failed.
        """
        self._drained = drained
        self._forget()
        if not self._runs:
            drained()

    def close(self) -> None:
        """Begin no further sync, and block until the running sync has ended.

        An actor that shares its worker calls ``drain`` first.
        """
        self._drained = _nothing
        self._forget()
        if self._runs or self._own:
            self._syncs.wait()
