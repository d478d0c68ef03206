"""One sync for all logs of a process that wait for the disk (docs/design/storage.md#shared-syncs).

The appends of several logs become durable by one ``syncfs`` where the file system allows it, else by an ``fdatasync``
for each in a few threads. The event loop syncs one small append itself while it has nothing else to do.
Logs with many small appends use the journal instead (``journal_syncs``), and come here only now and then.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future
from functools import partial
from operator import attrgetter
from typing import Protocol

from logeion.log.disk.redo import Journals
from logeion.log.disk.sync import SyncHandle
from logeion.wire.errors import StorageError

from ..lanes.alarm import Alarm
from ..runtime.system import System
from .journal_syncs import JournalSyncs
from .sync_order import SyncOrder, Turn
from .sync_pace import LATE_S, SyncPace
from .sync_times import SyncTimes

# How many turns may be under way. One is enough unless a sync hangs.
TURNS = 4
# How many logs of a turn are synced side by side if each has its own ``fdatasync``.
SIDE_BY_SIDE = 4

# syncfs writes the dirty pages of all processes, so it pays only below this many dirty bytes for each log.
DIRTY_EACH = 256 * 1024
# Up to DIRTY_MOST bytes are written anyway, once in CLEAN_AGAIN_S: the following syncs then find fewer dirty pages.
DIRTY_MOST = 32 * 1024 * 1024
CLEAN_AGAIN_S = 1.0
# syncfs also writes several files of each log that has entries in the journal.
# Up to ``WRITTEN_ALONG`` such logs may be written along, or as many as wait.
WRITTEN_ALONG = 16
# A late turn may hang on one file, and so would a syncfs. From this number of logs on, a syncfs is tried anyway: file
# by file, a slow disk would make each further turn late too.
BACKLOG = 64

# A log that has rolled has about ``ROLLED_FILES`` files to sync. So a turn takes fewer such logs, and may last longer.
ROLLED_FILES, ROLLED_LOGS, ROLLED_LATE_S = 8, 64, 2.0
# So has an idle log that gets a recovery point. An append to it waits for the turn, so that takes still fewer logs.
IDLE_LOGS = 16

# The time of a syncfs for more logs than this depends on the load, so it does not show a slow disk.
FEW_LOGS = 16

# The seconds of one sync, and the number of its logs.
_Took = tuple[float, int]


class Waiting(Protocol):
    """A log that waits for a sync."""

    device: int
    """The file system that has the log."""
    topic: str
    """The same for all logs of one topic."""

    def prepare_sync(self, job: Job) -> bool:
        """Give the job a handle for all that is written now; False if there is nothing to sync."""

    def record_sync_result(self, job: Job) -> Callable[[], object]:
        """Take note of the result. Returns a callback that tells the actor, to be run after the next sync has begun."""


class Job:
    """One sync of one log. ``urgent``: a producer waits for it. ``error`` is the result."""

    __slots__ = ("dropped", "error", "handle", "log", "urgent")

    def __init__(self, log: Waiting, *, urgent: bool) -> None:
        self.log: Waiting = log
        self.urgent: bool = urgent
        self.dropped: bool = False
        self.handle: SyncHandle | None = None
        self.error: StorageError | None = None

    def acquire_sync_handle(self) -> bool:
        """Take a handle for all that is written, unless the job has one. False if there is nothing to sync.

        A job that a late turn leaves to the next has one. A second handle would lack the first one's directories.
        """
        return self.handle is not None or (not self.dropped and self.log.prepare_sync(self))

    def run(self, *, synced: bool = False) -> None:
        """Wait for the device; ``synced``: the whole file system was synced since the handle was made."""
        assert self.handle is not None
        try:
            if synced:
                self.handle.check_writeback_errors()
            else:
                self.handle.run()
        except StorageError as error:
            self.error = error


class SharedSyncs:
    """The syncs of the logs of one process; each log has a ``LogSyncer`` with this object.

    ``others_busy`` tells whether an actor of this event loop has work to do. If so, the loop never waits for a
    segment itself.
    """

    def __init__(self, system: System, *, others_busy: Callable[[], bool]) -> None:
        self._system = system
        self._files = system.files
        self._pace = SyncPace(system, others_busy)
        self.times: SyncTimes = self._pace.times
        self.journal: JournalSyncs = JournalSyncs(system, self._pace)
        # For the logs that this process opens.
        self.journals: Journals = Journals()
        # The logs that use this object.
        self.logs: set[Waiting] = set()
        self._threads: Executor | None = None
        topic_of = attrgetter("log.topic")
        self._urgent: SyncOrder[Job] = SyncOrder(TURNS, LATE_S, topic_of)
        # Syncs for which no producer waits may have gigabytes to write: they hold up each other, but no urgent sync.
        self._background: SyncOrder[Job] = SyncOrder(1, LATE_S, topic_of)
        # The syncs that free an old journal. They must end in time, so they do not wait for the background syncs.
        self._renewals: SyncOrder[Job] = SyncOrder(TURNS, LATE_S, topic_of)
        # A thousand logs may roll at once. The other logs do not queue behind them.
        self._rolled: SyncOrder[Job] = SyncOrder(TURNS, ROLLED_LATE_S, topic_of, ROLLED_LOGS)
        # A thousand logs may become idle at once, and ask for a recovery point. They have no records to write.
        self._idle: SyncOrder[Job] = SyncOrder(1, LATE_S, topic_of, IDLE_LOGS)
        self._orders = (self._urgent, self._rolled, self._renewals, self._background, self._idle)
        self._futures: dict[Turn[Job], list[Future[list[_Took]]]] = {}
        # The jobs that threads have finished and the loop has not collected yet.
        self._done: deque[Job] = deque()
        self._planned = False
        self._alarm = Alarm(system.loop, self._start_due_syncs)
        self._syncfs_is_reliable: dict[int, bool] = {}
        self._cleaned_at = float("-inf")

    def may_sync_in_loop(self) -> bool:
        """Whether the event loop may wait for a short sync itself: no other actor needs the loop or the disk."""
        return self._urgent.idle and self._rolled.idle and self._pace.is_disk_fast() and not self._pace.others_busy()

    def sync_in_loop(self, job: Job) -> None:
        """Hold up the loop for this prepared job, and take note of a slow disk."""
        self._pace.run_timed_sync(job.run)

    def queue_job(self, job: Job, *, rolled: bool = False) -> None:
        """Sync this log with all others that wait. A log has one job at a time."""
        (self._background if not job.urgent else self._rolled if rolled else self._urgent).waiting.append(job)
        self._schedule_syncs()

    def queue_idle_job(self, job: Job) -> None:
        """Sync the recovery point of this log with those of a few other idle logs."""
        self._idle.waiting.append(job)
        self._schedule_syncs()

    def queue_renewal_job(self, job: Job) -> None:
        """Sync this log with the others that the journal renews now."""
        self._renewals.waiting.append(job)
        self._schedule_syncs()

    def call_soon(self, callback: Callable[[], object]) -> None:
        """Call this in the next turn of the process's loop, also if the caller's actor ends before."""
        self._system.loop.call_soon(callback)

    def wait_for_syncs(self) -> None:
        """Hold up the loop until no sync is under way, and take note of the results."""
        self.journal.wait_for_sync()
        threads, self._threads = self._threads, None
        if threads is not None:
            threads.shutdown(wait=True)
        for turns in self._orders:
            for turn in list(turns.under_way):
                self._on_sync_thread_done(turns, turn)

    # In the loop

    def _schedule_syncs(self) -> None:
        """Schedule one sync for all logs that append in this turn of the loop."""
        if not self._planned:
            self._planned = True
            self._system.loop.call_soon(self._start_scheduled_syncs)

    def _start_scheduled_syncs(self) -> None:
        self._planned = False
        self._start_due_syncs()

    def _start_due_syncs(self) -> None:
        for turns in self._orders:
            turn = turns.start_next_turn(self._system.loop.time())
            if turn is not None:
                self._start_sync_threads(turns, turn)
        self._alarm.set_if_earlier(self._urgent.deadline)
        self._alarm.set_if_earlier(self._rolled.deadline)
        self._alarm.set_if_earlier(self._renewals.deadline)

    def _start_sync_threads(self, turns: SyncOrder[Job], turn: Turn[Job]) -> None:
        jobs: list[Job] = []
        while (job := turn.pop_next_log()) is not None:
            if job.acquire_sync_handle():
                jobs.append(job)
        if not jobs:
            turns.under_way.remove(turn)
            if turns.waiting:
                self._schedule_syncs()
            return
        turn.left.extend(jobs)
        if self._threads is None:
            self._threads = self._system.create_executor((3 * TURNS + 1) * SIDE_BY_SIDE + 1, "sync")
        handles = [job.handle for job in jobs if job.handle is not None]
        catches_up = len(jobs) >= BACKLOG and not any(late.syncs_all for late in turns.under_way)
        may_sync_all = turns is not self._background and (len(turns.under_way) == 1 or catches_up)
        if turns is self._urgent and len(jobs) <= len(self._rolled.waiting):
            may_sync_all = False  # a syncfs would wait for the files of all logs that have rolled
        files = len(jobs) * (ROLLED_FILES if turns is self._rolled or turns is self._idle else 1)
        if may_sync_all and self._can_use_syncfs(jobs, handles[0].directory) and self._syncfs_is_cheaper(files):
            self.journal.written.clear()
            turn.syncs_all = True
            works = [partial(self._sync_file_system, turn, handles[0].directory)]
        elif len(jobs) == 1 or turns is self._background:
            works = [partial(self._sync_each_log, turn)]
        else:
            works = [partial(self._sync_each_log, turn, handles)]
            works += [partial(self._sync_each_log, turn) for _ in range(min(len(jobs), SIDE_BY_SIDE) - 1)]
        futures = self._futures[turn] = [self._threads.submit(work) for work in works]
        soon = self._system.loop.call_soon_threadsafe
        for future in futures:
            future.add_done_callback(lambda _: soon(self._on_sync_thread_done, turns, turn))

    def _can_use_syncfs(self, jobs: list[Job], directory: str) -> bool:
        device = jobs[0].log.device
        if len(jobs) == 1 or any(job.log.device != device for job in jobs):
            return False
        if device not in self._syncfs_is_reliable:
            self._syncfs_is_reliable[device] = self._files.can_sync_all(directory)
        return self._syncfs_is_reliable[device]

    def _syncfs_is_cheaper(self, logs: int) -> bool:
        if len(self.journal.written) > max(logs, WRITTEN_ALONG):
            return False
        dirty = self._files.dirty_page_cache_bytes()
        if dirty <= logs * DIRTY_EACH:
            return True
        now = self._system.loop.time()
        if dirty > DIRTY_MOST or now < self._cleaned_at + CLEAN_AGAIN_S:
            return False
        self._cleaned_at = now
        return True

    def _on_sync_thread_done(self, turns: SyncOrder[Job], turn: Turn[Job]) -> None:
        """One of the turn's threads has ended, or several have."""
        futures = self._futures.get(turn, [])
        ended = bool(futures) and all(future.done() for future in futures)
        if ended:
            del self._futures[turn]
            turns.under_way.remove(turn)
        self._collect_results()
        if ended:
            took = sorted([sync for future in futures for sync in future.result()])
            if took:
                seconds, logs = took[len(took) // 2]
                self.times.record_duration(
                    seconds, self._system.loop.time(), awaited=turns is self._urgent and logs <= FEW_LOGS
                )

    def _collect_results(self) -> None:
        answers: list[Callable[[], object]] = []
        while self._done:
            job = self._done.popleft()
            answers.append(job.log.record_sync_result(job))
        self._start_due_syncs()
        for answer in answers:
            answer()

    # In a thread

    def _sync_file_system(self, turn: Turn[Job], directory: str) -> list[_Took]:
        began, logs = self._system.loop.time(), len(turn.left)
        try:
            self._files.sync_all(directory)
        except OSError:
            # The error may be that of any file, also of another program. So each file is synced, to get its own result.
            return self._sync_each_log(turn)
        seconds = self._system.loop.time() - began
        while (job := turn.pop_next_log()) is not None:
            job.run(synced=True)
            self._done.append(job)
        return [(seconds, logs)]

    def _sync_each_log(self, turn: Turn[Job], begun: Sequence[SyncHandle] = ()) -> list[_Took]:
        took: list[_Took] = []
        for handle in begun:
            handle.start_writeback()
        while (job := turn.pop_next_log()) is not None:
            began = self._system.loop.time()
            job.run()
            took.append((self._system.loop.time() - began, 1))
            self._done.append(job)
            if turn.left and turn not in self._renewals.under_way:
                # This log's producers need not wait for the other logs.
                self._system.loop.call_soon_threadsafe(self._collect_results)
        return took
