"""Which records ``run`` may begin, and how far each partition is finished. Pure.

A mailbox has the unfinished records of one key in one partition. Only its first record may begin. A window has a
partition's records from the oldest unfinished one on. The partition is finished up to the window's first record::

    offset    4         5          6         7          8
    key       a         b          a         c          c
    state     running   finished   waits     finished   running        commit: 4; hole: 6
"""

from __future__ import annotations

import math
import sys
from collections import deque
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush
from typing import Any

import msgspec

from ..positions import TopicPartition
from ..progress import ReadProgress

WINDOW_RECORDS = 2000
# Records are added this many at a time. A full window takes more once it has room for that many.
STEP_RECORDS = 100
# About what the objects of a record take, without its key, value and headers.
RECORD_BYTES = 400
NO_LIMIT = sys.maxsize


class Entry(msgspec.Struct, eq=False):
    """A record in a window."""

    window: Window
    offset: int
    key: bytes | None
    record: Any  # None once it is finished
    size: int
    number: int  # counts the records of all partitions, in the order of their arrival
    following: Entry | None = None  # the next record in its mailbox

    def __str__(self) -> str:
        return f"{self.window.tp.topic}[{self.window.tp.partition}] offset {self.offset}"


class Window:
    """The records of one partition, and their mailboxes."""

    def __init__(self, tp: TopicPartition, progress: ReadProgress) -> None:
        self.tp: TopicPartition = tp
        self.progress: ReadProgress = progress
        self.entries: deque[Entry] = deque()  # the first one is unfinished
        self.newest: dict[bytes, Entry] = {}  # the last record of each mailbox
        self.size: int = 0  # bytes of the unfinished records
        self.running: int = 0
        self.begun: int = -1  # the highest offset that has begun
        self.limit: int = NO_LIMIT  # the highest offset that may begin
        self.until: float = math.inf  # from then on nothing begins
        self.paused: list[Entry] | None = None  # during a pause: the records that would have begun
        self.must_empty: bool = False  # takes no record until all are finished


class Mailboxes:
    """Each record is added, begun, and then finished or failed. At most ``concurrency`` run at once.

    Once all windows together have ``bytes_max``, a window takes records only up to its equal share of that.
    """

    def __init__(self, concurrency: int, bytes_max: int) -> None:
        self.windows: dict[TopicPartition, Window] = {}
        self.running: dict[Entry, float] = {}  # when each began, the oldest first
        self.blocked: set[TopicPartition] = set()  # the partitions whose records must not be added now
        self._concurrency, self._bytes_max = concurrency, bytes_max
        self._ready: list[tuple[int, Entry]] = []  # a heap of the records that wait for no other of their key
        self._count = self._size = 0

    @property
    def wants_records(self) -> bool:
        """Whether too few records are ready to replace all that may end at once."""
        return len(self._ready) < self._concurrency

    @property
    def is_empty(self) -> bool:
        """Whether all records are finished."""
        return not self._size

    def has_unfinished_records(self, tp: TopicPartition) -> bool:
        return tp in self.windows and bool(self.windows[tp].entries)

    def room(self, tp: TopicPartition) -> int:
        """How many records to add at once to a partition that is not blocked."""
        window = self.windows.get(tp)
        return min(STEP_RECORDS, WINDOW_RECORDS - (0 if window is None else len(window.entries)))

    def add(self, tp: TopicPartition, progress: ReadProgress, fetched: Sequence[Any], records: Sequence[Any]) -> None:
        """Adds a partition's next records. ``fetched`` has them with keys and values as bytes."""
        if (window := self.windows.get(tp)) is None:
            window = self.windows[tp] = Window(tp, progress)
        if not window.entries:  # a reset may have moved the partition
            window.progress, window.begun = progress, -1
        assert window.progress is progress, f"{tp} has moved while it had unfinished records"
        entries, newest, ready, number, added = window.entries, window.newest, self._ready, self._count, 0
        for raw, record in zip(fetched, records, strict=True):
            key, size = raw.key, RECORD_BYTES + len(raw.key or b"") + len(raw.value or b"")
            for name, value in raw.headers:
                size += len(name) + len(value or b"")
            added += size
            number += 1
            entries.append(entry := Entry(window, raw.offset, key, record, size, number))
            if key is not None:
                before, newest[key] = newest.get(key), entry
                if before is not None:
                    before.following = entry
                    continue
            heappush(ready, (number, entry))
        progress.handed = fetched[-1].offset + 1
        self._count = number
        self._size += added
        window.size += added
        if len(entries) >= WINDOW_RECORDS or self._exceeds_share(window):
            self.blocked.add(tp)

    def _exceeds_share(self, window: Window) -> bool:
        return self._size >= self._bytes_max and window.size * len(self.windows) >= self._bytes_max

    def begin_next(self, now: float) -> Entry | None:
        """The oldest record that may begin now. It counts as running."""
        ready, running = self._ready, self.running
        while ready and len(running) < self._concurrency:
            entry = heappop(ready)[1]
            window = entry.window
            if entry.offset > window.limit or now >= window.until:
                continue
            if window.paused is not None:
                window.paused.append(entry)
                continue
            if entry.offset > window.begun:
                window.begun = entry.offset
            window.running += 1
            running[entry] = now
            return entry
        return None

    def finish(self, entry: Entry) -> bool:
        """Notes that a record's handler has returned. Returns whether that has unblocked its partition."""
        window = entry.window
        del self.running[entry]
        window.running -= 1
        window.size -= entry.size
        self._size -= entry.size
        entry.record = None
        if (following := entry.following) is not None:
            entry.following = None
            heappush(self._ready, (following.number, following))
        elif entry.key is not None:
            del window.newest[entry.key]
        entries = window.entries
        if entries[0] is entry:
            while entries and entries[0].record is None:
                entry = entries.popleft()
            window.progress.mark_finished(entries[0].offset if entries else entry.offset + 1)
        return window.tp in self.blocked and self._unblock(window)

    def _unblock(self, window: Window) -> bool:
        is_full = window.must_empty or len(window.entries) > WINDOW_RECORDS - STEP_RECORDS
        if window.limit != NO_LIMIT or (window.entries and (is_full or self._exceeds_share(window))):
            return False
        window.must_empty = False
        self.blocked.remove(window.tp)
        return True

    def fail(self, entry: Entry) -> None:
        """Notes that a record has ended unfinished. No commit passes it, so no later one of its partition begins."""
        del self.running[entry]
        entry.window.running -= 1
        entry.window.limit = min(entry.window.limit, entry.offset - 1)
        self.blocked.add(entry.window.tp)

    def block_until_empty(self, tp: TopicPartition) -> None:
        """Blocks a partition that has unfinished records, until they are finished."""
        self.windows[tp].must_empty = True
        self.blocked.add(tp)

    def set_paused(self, tp: TopicPartition, paused: bool) -> None:
        """No record of a paused partition begins."""
        window = self.windows.get(tp)
        if window is not None and paused != (window.paused is not None):
            for entry in window.paused or ():
                heappush(self._ready, (entry.number, entry))
            window.paused = [] if paused else None

    def drain(self, partitions: Iterable[TopicPartition], until: float) -> None:
        """From now on only the holes of these partitions begin, and only before that time.

        A hole is a record that has not begun, below one that has. Each would make the next owner repeat records.
        """
        for tp in partitions:
            self.blocked.add(tp)
            if (window := self.windows.get(tp)) is not None:
                window.limit, window.until = min(window.limit, window.begun), min(window.until, until)

    def is_drained(self, partitions: Iterable[TopicPartition], now: float) -> bool:
        """Whether no record of these partitions runs, or will begin. Call ``drain`` first."""
        for window in filter(None, map(self.windows.get, partitions)):
            has_holes = bool(window.entries) and window.entries[0].offset <= window.limit
            if window.running or (has_holes and now < window.until and window.paused is None):
                return False
        return True

    def remove(self, tp: TopicPartition) -> Entry | None:
        """Forgets a drained partition. Returns its oldest unfinished record."""
        self.blocked.discard(tp)
        if (window := self.windows.pop(tp, None)) is None or not window.entries:
            return None
        oldest, window.limit = window.entries[0], -1
        self._size -= window.size
        for entry in window.entries:
            entry.record = entry.following = None
        window.entries.clear()
        window.newest.clear()
        return oldest
