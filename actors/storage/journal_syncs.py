"""One write and one small sync a turn, for all logs of a process that have small appends.

See docs/design/storage.md#the-journal.
"""

from __future__ import annotations

import hashlib
import logging
from abc import abstractmethod
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Final

from logeion.log.disk.journal import MARK_BYTES, Entry, Journal, size_for
from logeion.log.disk.store import failed
from logeion.log.log import Log
from logeion.wire.errors import StorageError

from ..runtime import reserve
from ..runtime.system import System
from .sync_pace import LATE_S, SyncPace

log: logging.Logger = logging.getLogger(__name__)

# After a journal could not be written, the logs sync their segments for so long.
PAUSE_S = 10.0
# A journal ends at this age, so that the records of deleted topics and segments leave the disk.
MAX_AGE_S = 30.0
# The loop itself syncs a turn of at most this size, also while other actors have work: a thread would cost more.
LOOP_BYTES: Final = 262_144
# For so many turns of the loop a sync waits until other actors are done.
LOOP_WAITS: Final = 4
# So many logs wait for no further one: their producers can go on while the others append.
ENOUGH_LOGS: Final = 16


class Member:
    """A log that has a link to the journal."""

    @abstractmethod
    def take_entry(self) -> Entry | None:
        """The entry for all that is written now; None if the log no longer waits for the journal."""

    @abstractmethod
    def entry_synced(self, entry: Entry, error: StorageError | None) -> Callable[[], object]:
        """Take note of the result. Returns a callback that tells the actor."""

    @abstractmethod
    def entry_unwritten(self) -> None:
        """The entry has not reached the journal: sync the segment."""

    @abstractmethod
    def journal_ended(self) -> None:
        """The journal takes no further entries: sync the segment, so that the link can go."""


class JournalSyncs:
    """Keeps the journal of one process, and begins a new one when it is full or old."""

    def __init__(self, system: System, pace: SyncPace) -> None:
        self._system = system
        self._pace = pace
        self._journal: Journal | None = None
        # A directory that has a link, for the messages of errors.
        self._directory = ""
        self._members: dict[Member, None] = {}
        self._waiting: list[Member] = []
        self._planned = False
        self._thread: Executor | None = None
        # The turn that the thread has, and when it began.
        self._under_way: tuple[Future[StorageError | None], Journal, list[tuple[Member, Entry]]] | None = None
        self._began = 0.0
        self._alarm_set = False
        self._paused_until = float("-inf")

    def join(self, member: Member, of: Log) -> bool:
        """Link this log to the journal, ahead of a sync of its segment. Returns False if that is not possible now."""
        system, directory = self._system, of.store.directory
        try:
            if self._journal is None or self._journal.closed:
                if self._under_way is not None or system.loop.time() < self._paused_until:
                    return False
                free, disk_bytes = system.files.space(directory)
                if not (size := size_for(free, reserve.for_journal(system.config, disk_bytes))):
                    return False
                mark = hashlib.blake2b(system.new_id().encode(), digest_size=MARK_BYTES).digest()
                self._journal = Journal(system.files, mark, size)
                system.loop.call_at(system.loop.time() + MAX_AGE_S, self._expire, self._journal)
            of.links.join(self._journal, of.active.base)
        except (OSError, StorageError) as error:
            of.store.warn(f"{directory} is synced without the journal: {error}")
            return False
        self._members[member], self._directory = None, directory
        return True

    def leave(self, member: Member) -> None:
        """The actor of this log ends."""
        self._members.pop(member, None)

    def is_quick(self) -> bool:
        """Whether the disk is quick, and no sync is under way."""
        return self._under_way is None and self._pace.is_quick()

    def add(self, member: Member) -> None:
        """Take this log's entry in the next turn."""
        self._waiting.append(member)
        if not self._planned and self._under_way is None:
            self._plan(LOOP_WAITS)

    def wait(self) -> None:
        """Hold up the loop until no sync is under way, and take note of the result."""
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.shutdown(wait=True)
            self._collect()

    def _plan(self, waits: int) -> None:
        self._planned = True
        self._system.loop.call_soon(self._turn, waits)

    def _turn(self, waits: int) -> None:
        if waits and len(self._waiting) < ENOUGH_LOGS and self._pace.others_busy():
            # The other logs that are about to append come along.
            self._plan(waits - 1)
            return
        self._planned = False
        journal, size = self._journal, 0
        taken: list[tuple[Member, Entry]] = []
        # The logs that find the journal full sync their segments after this turn.
        waiting, self._waiting = self._waiting, []
        for member in waiting:
            if journal is None or size >= journal.room:
                self._waiting.append(member)
            elif (entry := member.take_entry()) is not None:
                taken.append((member, entry))
                size += len(entry.data)
        if journal is None or not taken:
            return
        try:
            journal.write([entry for _, entry in taken])
        except OSError as error:
            self._give_up(failed(error, "write the journal in", self._directory))
            for member, _ in taken:
                member.entry_unwritten()
            return
        if size <= LOOP_BYTES and self._pace.is_quick():
            self._ended(journal, taken, self._pace.timed(partial(self._sync, journal)))
        else:
            self._hand_over(journal, taken)

    def _sync(self, journal: Journal) -> StorageError | None:
        try:
            journal.sync()
        except OSError as error:
            return failed(error, "sync the journal in", self._directory)
        return None

    def _ended(self, journal: Journal, taken: list[tuple[Member, Entry]], error: StorageError | None) -> None:
        journal.synced()
        answers = [member.entry_synced(entry, error) for member, entry in taken]
        if error is not None:
            self._give_up(error)
        elif journal.room <= 0 and journal is self._journal:
            self._end_journal()
        if self._waiting and not self._planned:
            self._plan(LOOP_WAITS)
        for answer in answers:
            answer()

    def _give_up(self, cause: object) -> None:
        log.warning("%s; for %g s each log syncs its segment", cause, PAUSE_S)
        self._paused_until = self._system.loop.time() + PAUSE_S
        self._end_journal()

    def _expire(self, journal: Journal) -> None:
        if journal is self._journal:
            self._end_journal()

    def _end_journal(self) -> None:
        members, self._members, self._journal = self._members, {}, None
        self._waiting.clear()
        for member in members:
            member.journal_ended()

    # Large turns, and a slow disk

    def _hand_over(self, journal: Journal, taken: list[tuple[Member, Entry]]) -> None:
        loop = self._system.loop
        self._thread = self._thread or self._system.threads(1, "journal")
        future = self._thread.submit(self._sync, journal)
        self._under_way, self._began = (future, journal, taken), loop.time()
        future.add_done_callback(lambda _: loop.call_soon_threadsafe(self._collect))
        if not self._alarm_set:
            self._watch()

    def _collect(self) -> None:
        if self._under_way is not None and self._under_way[0].done():
            (future, journal, taken), self._under_way = self._under_way, None
            self._ended(journal, taken, future.result())

    def _watch(self) -> None:
        """A sync that hangs must not hold up the logs that have no entry in it."""
        loop = self._system.loop
        self._alarm_set = self._under_way is not None and loop.time() < self._began + LATE_S
        if self._alarm_set:
            loop.call_at(self._began + LATE_S, self._watch)
        elif self._under_way is not None and not self._under_way[0].done():
            self._end_journal()
