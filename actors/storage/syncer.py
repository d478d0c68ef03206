"""The syncs of one log: in the event loop, together with other logs, or by an entry in the journal.

A sync is *urgent* if a producer waits for it. ``journal_syncs`` explains entries, links and renewals.
See docs/design/storage.md#where-an-fsync-runs.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from logeion.log.disk.journal import Entry
from logeion.log.log import Log, SyncHandle
from logeion.wire.errors import StorageError

from ..lanes.scopes import scope_of
from ..runtime.loop.actor_scope import ignore
from ..runtime.system import System
from .journal_syncs import Member
from .shared_syncs import Job, SharedSyncs

log: logging.Logger = logging.getLogger(__name__)

# The loop itself syncs a single batch of at most this size: a thread would cost as much time as the device takes, and
# the producer waits only for this sync. More batches or bytes mean that others are on their way; then a thread syncs,
# and the loop receives them meanwhile.
INLINE_BATCHES = 1
INLINE_BYTES = 262_144
# A sync is small if the log has grown by at most so much.
SMALL_BYTES = 32_768
# A sync that has run for this long makes the cluster unhealthy.
OVERDUE_S = 10.0
# A log joins the journal after so many small syncs in a row, without a longer pause. For a log that is seldom written a
# link does not pay.
JOIN_AFTER, JOIN_PAUSE_S = 3, 30.0
# Among more than MANY_LOGS a log joins sooner, because their syncs together would use up the disk until then.
MANY_LOGS, JOIN_SOON_AFTER = 100, 1


def _nothing() -> None:
    """The callback of a sync that no producer waits for."""


class LogSyncer(Member):
    """The syncs of one log. ``done`` gets the synced end, ``fatal`` the error that ends the replica.

    ``syncs`` is shared by all logs of the process.
    """

    def __init__(
        self,
        log: Log,
        system: System,
        *,
        done: Callable[[int], object],
        fatal: Callable[[StorageError], object],
        inline_bytes: int = INLINE_BYTES,
        syncs: SharedSyncs,
    ) -> None:
        self.device: int = log.store.files.identity(log.active.fd)[0]
        self.topic: str = log.store.directory.rpartition("-")[0]
        self._log = log
        self._loop = system.loop
        self._time = system.loop.time
        self._done = done
        self._fatal = fatal
        self._inline_bytes = inline_bytes
        self._syncs = syncs
        self._journal = self._syncs.journal
        self._syncs.logs.add(self)
        # Only one sync runs at a time, besides a renewal. The next one covers all that is written meanwhile.
        self._queued_job: Job | None = None
        # The size of the log when the last sync began.
        self._prepared_size = log.size
        self._syncing = False
        self._began = 0.0
        self._sync_again = False
        self._drained: Callable[[], object] | None = None
        # Whether the actor waits for ``done``.
        self._asked = False
        self._may_join = False
        self._small_syncs = 0
        # When the log last had a small sync, or an entry.
        self._last_small_sync_at = 0.0
        self._waits_for_journal = False
        # Whether the journal has ended during the sync that runs.
        self._left_journal = False
        # Whether the log joins the next journal with its next sync, because its last one has ended while in use.
        self._rejoins = False
        # Whether the sync that runs is that of an entry.
        self._syncing_entry = False
        # Whether the journal has asked for a renewal, which the next sync of the segment brings.
        self._renewal_due = False
        # A sync that is made only for that, and whether it runs. Entries go on beside it, but ``_queued_job`` is
        # held back: of two syncs of one open file, only one would hear of an error.
        self._renewal: Job | None = None
        self._renewing = False
        self._renewal_began = 0.0
        # While a thread owns the log: what has to be done afterwards.
        self._deferred: list[Callable[[], object]] | None = None
        # These are made once, because most syncs end in them.
        self._tell: Callable[[], object] = self._tell_synced
        self._tell_as_actor: Callable[[], object] = partial(scope_of(self._loop).call0, self._tell)

    @property
    def sync_in_progress(self) -> bool:
        """Whether a sync of the log is under way."""
        return self._syncing or self._renewing

    @property
    def overdue(self) -> bool:
        """Whether producers have to wait for a sync that seems to hang."""
        if self._renewing and self._queued_job is not None and self._time() > self._renewal_began + OVERDUE_S:
            return True
        return self._syncing and self._log.config.flush == "ack" and self._time() > self._began + OVERDUE_S

    @property
    def is_short(self) -> bool:
        """Whether the next sync should be one small entry in the journal, on a quick disk."""
        return not self._syncing and self._log.links.fits and self._journal.is_quick()

    def allow_journal(self, allowed: bool) -> None:
        """Whether the cluster has finalised the feature level of the journal."""
        self._may_join = allowed
        if not allowed and self._log.links.journal is not None:
            self.journal_ended()

    def sync(self, batches: int, size: int) -> None:
        """Sync all that is written; ``batches`` and ``size`` (bytes) tell how much of it is new."""
        self._asked = True
        if self._syncing:
            self._sync_again = True
        elif (
            self._drained is not None
            or self._waits_for_journal
            or (self._queued_job is not None and self._queued_job.urgent)
        ):
            pass  # a sync that has not begun covers this, too
        elif self._log.links.fits:
            self._add_entry()
        elif batches > INLINE_BATCHES or size > self._inline_bytes or self._renewing:
            self._add(urgent=True)
        elif self._syncs.may_sync_in_loop() and not self._log.brings_point:
            self._sync_in_loop()
        else:
            self._add(urgent=True)

    def background(self) -> None:
        """Sync what no producer waits for: records under flush=interval, closed segments, and what is in a journal."""
        if not self._syncing and self._queued_job is None and not self._waits_for_journal:
            self._add(urgent=False)

    def _sync_in_loop(self) -> None:
        self._cancel_queued()
        job = Job(self, urgent=True)
        if self.prepare(job):
            self._syncs.sync_in_loop(job)
            # Called without the scope: the actor's own code is under way, and must not go on if ``fatal`` ends the
            # actor.
            self._record_result(job)()

    def _add(self, *, urgent: bool) -> None:
        if self._drained is not None:
            return
        self._cancel_queued()
        self._queued_job = Job(self, urgent=urgent)
        if not self._renewing:
            self._syncs.add(self._queued_job, rolled=bool(self._log.unsynced))

    def _add_entry(self) -> None:
        self._cancel_queued()
        self._waits_for_journal = True
        self._journal.add(self)

    def _cancel_queued(self) -> None:
        self._waits_for_journal = False
        if self._queued_job is not None:
            self._queued_job.dropped = True
            self._queued_job = None

    def suspend(self) -> None:
        """Leave the log alone until ``resume``, because a thread owns it. A sync that runs goes on."""
        self._deferred = []

    def resume(self) -> None:
        """Catch up with what has happened since ``suspend``. The actor is told in a later turn of the loop."""
        deferred, self._deferred = self._deferred, None
        for step in deferred or []:
            step()

    def _tell_later(self, note: Callable[[], Callable[[], object]]) -> None:
        self._syncs.call_soon(note())

    def _add_again(self, job: Job) -> None:
        if job is self._renewal:
            self._syncs.add_renewal(job)
        else:
            self._syncs.add(job)

    # For the shared syncs

    def prepare(self, job: Job) -> bool:
        """See ``shared_syncs.Waiting``."""
        if self._deferred is not None:
            self._deferred.append(partial(self._add_again, job))
            return False
        if job is self._renewal:
            return self._prepare_renewal(job)
        if job.urgent and self._may_join and self._log.links.journal is None:
            self._join_journal_if_due()
        self._queued_job, self._prepared_size = None, self._log.size
        if not self._take_handle(job):
            return False
        self._syncing, self._began = True, self._time()
        return True

    def _take_handle(self, job: Job) -> bool:
        """Returns False if there is nothing to sync, or if the actor has to end."""
        links = self._log.links
        if self._renewal_due:
            self._renewal_due = False
            links.tidy()
            if links.journal is not None and self._time() <= self._last_small_sync_at + JOIN_PAUSE_S:
                self._journal.link_next(self._log)
            elif job is self._renewal and self._log.durability.stored_end == self._log.end_offset:
                return False  # a handle would count as a use, and keep an idle log from resting
        self._journal.written.discard(self)
        try:
            make = self._log.sync_handle
            job.handle = links.keeping_entries(make) if job is self._renewal else make()
        except StorageError as error:
            # The device was not asked to sync, so no data is known to be lost, and the next start can use the log.
            self._loop.call_soon(self._fatal, error)
            return False
        if job.handle is None and job.urgent:
            self._loop.call_soon(self._answer())
        return job.handle is not None

    def _join_journal_if_due(self) -> None:
        if self._time() > self._last_small_sync_at + JOIN_PAUSE_S:
            self._small_syncs = 0
        if small := 0 < self._log.size - self._prepared_size <= SMALL_BYTES:
            self._last_small_sync_at = self._time()
        self._small_syncs = self._small_syncs + 1 if (small or self._rejoins) and self._log.config.flush == "ack" else 0
        self._rejoins = False
        enough = JOIN_SOON_AFTER if len(self._syncs.logs) > MANY_LOGS else JOIN_AFTER
        if self._small_syncs > enough and not self._journal.join(self, self._log):
            self._small_syncs = 0

    def note(self, job: Job) -> Callable[[], object]:
        """See ``shared_syncs.Waiting``."""
        if self._deferred is not None:
            self._deferred.append(partial(self._tell_later, partial(self.note, job)))
            return _nothing
        return self._as_actor(self._record_result(job))

    def _as_actor(self, answer: Callable[[], object]) -> Callable[[], object]:
        if answer is self._tell:
            return self._tell_as_actor
        # The callback of ``drain`` must run even if the actor has ended, so it bypasses the actor's loop.
        return answer if answer is self._drained else partial(scope_of(self._loop).call0, answer)

    def _record_result(self, job: Job) -> Callable[[], object]:
        """Take note of the result; returns the callback that tells the actor."""
        if job.handle is not None:
            job.handle.discard()
            if job.error is None:
                self._note_synced(job.handle)
        return self._renewed(job.error) if job is self._renewal else self._after_sync(job.error, urgent=job.urgent)

    def _after_sync(self, error: StorageError | None, *, urgent: bool) -> Callable[[], object]:
        """A sync has ended: ask for the next one, if one is due. Returns the callback that tells the actor."""
        again, left_journal = self._sync_again, self._left_journal
        self._syncing = self._syncing_entry = self._sync_again = self._left_journal = False
        if error is not None or self._drained is not None:
            return self._end(error)
        answer = self._answer() if urgent else _nothing
        self._asked |= again
        if again and self._log.links.fits:
            self._add_entry()
        elif again or (left_journal and self._log.links.spent):
            self._add(urgent=True)
        elif self._log.config.flush == "os" and self._log.unsynced:
            # A segment was closed during this sync, and no further append may come to ask for the next one.
            self._add(urgent=False)
        self._plan_renewal()
        return answer

    def _end(self, error: StorageError | None) -> Callable[[], object]:
        """No sync follows, because this one has failed or the actor ends."""
        if error is not None:
            self._log.note_sync_failed(error)
            self._cancel_queued()
        if self._drained is not None:
            return _nothing if self.sync_in_progress else self._drained
        assert error is not None
        return partial(self._fatal, error)

    def _answer(self) -> Callable[[], object]:
        asked, self._asked = self._asked, False
        return self._tell if asked else _nothing

    def _tell_synced(self) -> None:
        self._done(self._log.synced_end)

    def _note_synced(self, handle: SyncHandle) -> None:
        self._log.links.note_linked()
        try:
            self._log.note_synced(handle)
        except StorageError as error:
            # The data is on the device. Only a small file could not be changed; a later sync does that.
            log.warning("%s", error)

    # For the journal

    def take_entry(self) -> Entry | None:
        """See ``journal_syncs.Member``."""
        if not self._waits_for_journal:
            return None
        if self._deferred is not None:
            self._deferred.append(partial(self._journal.add, self))
            return None
        if not self._log.links.fits:
            self._add(urgent=True)
            return None
        self._waits_for_journal, self._syncing, self._syncing_entry = False, True, True
        self._began = self._last_small_sync_at = self._time()
        self._prepared_size = self._log.size
        return self._log.links.entry()

    def entry_synced(self, entry: Entry, error: StorageError | None) -> Callable[[], object]:
        """See ``journal_syncs.Member``."""
        if self._deferred is not None:
            self._deferred.append(partial(self._tell_later, partial(self.entry_synced, entry, error)))
            return _nothing
        if error is None:
            self._log.links.note_synced(entry)
        return self._as_actor(self._after_sync(error, urgent=True))

    def entry_unwritten(self) -> None:
        """See ``journal_syncs.Member``."""
        self._syncing = self._syncing_entry = False
        self._add(urgent=True)

    def journal_ended(self) -> None:
        """See ``journal_syncs.Member``."""
        if self._deferred is not None:
            self._deferred.append(self.journal_ended)
            return
        self._rejoins, self._renewal_due = self._log.links.journal is not None, False
        self._log.links.give_up()
        if self._syncing or self._log.failed is not None:
            self._left_journal = True
            return
        if self._waits_for_journal or self._log.links.spent:
            # As urgent, so that one sync serves all logs of the journal.
            self._add(urgent=True)

    # Renewals

    def renew(self) -> None:
        """See ``journal_syncs.Member``."""
        self._renewal_due = True
        self._plan_renewal()

    def switch(self) -> bool:
        """See ``journal_syncs.Member``."""
        return self._deferred is None and self._log.links.switch()

    def _plan_renewal(self) -> None:
        if self._renewal_due and self._renewal is None:
            self._renewal = Job(self, urgent=False)
            self._syncs.add_renewal(self._renewal)

    def _prepare_renewal(self, job: Job) -> bool:
        """If the renewal cannot begin now, it is planned again when the log's present sync ends."""
        if self._log.links.journal is None or self._log.failed is not None:
            self._renewal_due = False
        if self._renewal_due and self._queued_job is None and (self._syncing_entry or not self._syncing):
            if self._log.links.is_clean:
                self._renewing, self._renewal_began = self._take_handle(job), self._time()
            elif not self._syncing:
                # The next acknowledgement depends on this sync, so no entry may pass it.
                self._add(urgent=True)
        if not self._renewing:
            self._renewal = None
        return self._renewing

    def _renewed(self, error: StorageError | None) -> Callable[[], object]:
        self._renewal, self._renewing = None, False
        if error is not None or self._drained is not None:
            return self._end(error)
        if self._queued_job is not None:
            self._syncs.add(self._queued_job)
        self._plan_renewal()
        return _nothing

    # The end

    def drain(self, drained: Callable[[], object]) -> None:
        """Begin no further sync, and call ``drained`` in the loop once none is under way: at once, if none is.

        Until then the log must keep its lock and its descriptors, also if its actor has crashed. Otherwise the next
        actor could open the log, and would not hear that a sync of its bytes has failed.
        """
        self._drained = drained
        self._stop()
        if not self.sync_in_progress:
            drained()

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._done = self._tell = self._tell_as_actor = ignore

    def close(self) -> None:
        """Begin no further sync, and block until the running sync has ended.

        An actor calls ``drain`` first.
        """
        self._drained = _nothing
        self._stop()
        if self.sync_in_progress:
            self._syncs.wait()

    def _stop(self) -> None:
        self._cancel_queued()
        self._log.links.leave()
        self._journal.leave(self)
        self._syncs.logs.discard(self)
