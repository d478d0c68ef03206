"""Which records ``run`` may begin, and how far each partition is finished. Pure.

A mailbox has the unfinished records of one key in one partition. Only its first record may begin. A window has a
partition's records from the oldest unfinished one on. The partition is finished up to the window's first record::

    offset    4         5          6         7          8
    key       a         b          a         c          c
    state     running   finished   waits     finished   running        commit: 4; hole: 6

A drain fills the holes, one after the other in each mailbox. So a record waits if it would leave too many in one.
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
# The work that the holes of one mailbox may be. It must fit the 5 s of ``close`` too, and calls vary.
HOLES_S = 3.5
# Other keys pass a stuck record: one that runs this long.
STUCK_S = 2.5
# The same if its mailbox has finished none yet.
# At the start no time of a call is known. For this long, such a mailbox's calls are also assumed to take this long.
FIRST_STUCK_S = 0.25
# About how many calls are in the average time: of one mailbox, and of all. A new mailbox starts with the latter.
MAILBOX_CALLS, ALL_CALLS = 4, 32
# How many more unfinished records than a full window a partition may have, in search of one that succeeds.
PROBE_RECORDS = 2000


class Entry(msgspec.Struct, eq=False):
    """A record in a window."""

    window: Window
    offset: int
    key: bytes | None
    record: Any  # None once it is finished
    size: int
    number: int  # counts the records of all partitions, in the order of their arrival
    fetched: Any  # with its key and value as bytes; None unless the mailboxes keep that
    following: Entry | None = None  # the next record in its mailbox
    mailbox: Mailbox | None = None  # None while it is the only record of its key
    rank: int = 0  # counts the records of its mailbox
    work: Any = None  # the ``Work`` of its last call

    def __str__(self) -> str:
        return f"{self.window.tp.topic}[{self.window.tp.partition}] offset {self.offset}"


class Mailbox(msgspec.Struct, eq=False):
    """A mailbox that has had several records at once."""

    first: Entry
    last_offset: int = -1
    call_s: float | None = None  # the average time of its calls
    is_stuck: bool = False  # its first record fails again and again


class Window:
    """The records of one partition, and their mailboxes."""

    def __init__(self, tp: TopicPartition, progress: ReadProgress) -> None:
        self.tp: TopicPartition = tp
        self.progress: ReadProgress = progress
        self.entries: deque[Entry] = deque()  # the first one is unfinished
        self.newest: dict[bytes, Entry] = {}  # the last record of each mailbox
        self.followers: deque[Entry] = deque()  # added behind another of their key, and not passed by a later record
        self.held: list[tuple[int, Entry]] = []  # a heap of the records that would leave too many holes
        self.waiting: set[Entry] = set()  # the records that wait for a retry
        self.unfinished: int = 0
        self.size: int = 0  # bytes of the unfinished records
        self.running: int = 0
        self.begun: int = -1  # the highest offset that has begun
        self.limit: int = NO_LIMIT  # the highest offset that may begin
        self.until: float = math.inf  # from then on nothing begins
        self.paused: list[Entry] | None = None  # during a pause: the records that would have begun
        self.must_empty: bool = False  # takes no record until all are finished
        self.is_probing: bool = False  # although it is full, it takes records until one may begin


class Mailboxes:
    """Each record is added, begun, and then finished, failed or retried. At most ``concurrency`` run at once.

    Once all windows together have ``bytes_max``, a window takes records only up to its equal share of that.
    """

    def __init__(self, concurrency: int, bytes_max: int, *, keeps_fetched: bool = False) -> None:
        self.windows: dict[TopicPartition, Window] = {}
        self.running: dict[Entry, float] = {}  # when each began, the oldest first
        self.sending: dict[Entry, float] = {}  # the running ones that only wait for their sends, and since when
        self.blocked: set[TopicPartition] = set()  # the partitions whose records must not be added now
        self.has_held: bool = False  # whether ``release_all_held`` may have something to do
        self._concurrency, self._bytes_max = concurrency, bytes_max
        self._ready: list[tuple[int, Entry]] = []  # a heap of the records that wait for no other of their key
        self._retries: deque[Entry] = deque()  # the records whose wait for a retry is over
        self._is_retrys_turn = True
        self._keeps_fetched = keeps_fetched
        self._count = self._size = 0
        self._call_s, self._calls = 0.0, 0
        self._began_at = math.inf  # when the first record began

    @property
    def wants_records(self) -> bool:
        """Whether too few records are ready to replace all that may end at once."""
        return len(self._ready) < self._concurrency

    @property
    def has_ready_records(self) -> bool:
        """Whether a record waits only for a place."""
        return bool(self._ready)

    @property
    def is_empty(self) -> bool:
        """Whether all records are finished."""
        return not self._size

    def has_unfinished_records(self, tp: TopicPartition) -> bool:
        return tp in self.windows and bool(self.windows[tp].entries)

    def room(self, tp: TopicPartition) -> int:
        """How many records to add at once to a partition that is not blocked."""
        window = self.windows.get(tp)
        if window is not None and window.is_probing:
            return 1
        return min(STEP_RECORDS, WINDOW_RECORDS - (0 if window is None else len(window.entries)))

    def unfinished_counts(self) -> dict[TopicPartition, int]:
        """How many records wait or run. Any thread may ask."""
        return {tp: window.unfinished for tp, window in self.windows.copy().items()}

    def add(self, tp: TopicPartition, progress: ReadProgress, fetched: Sequence[Any], records: Sequence[Any]) -> None:
        """Adds a partition's next records. ``fetched`` has them with keys and values as bytes."""
        if (window := self.windows.get(tp)) is None:
            window = self.windows[tp] = Window(tp, progress)
        if not window.entries:  # a reset may have moved the partition
            window.progress, window.begun = progress, -1
            window.followers.clear()
        assert window.progress is progress, f"{tp} has moved while it had unfinished records"
        entries, newest, ready, number, added = window.entries, window.newest, self._ready, self._count, 0
        keeps, were_ready = self._keeps_fetched, len(ready)
        for raw, record in zip(fetched, records, strict=True):
            key, size = raw.key, RECORD_BYTES + len(raw.key or b"") + len(raw.value or b"")
            for name, value in raw.headers:
                size += len(name) + len(value or b"")
            added += size
            number += 1
            entries.append(entry := Entry(window, raw.offset, key, record, size, number, raw if keeps else None))
            if key is not None:
                before, newest[key] = newest.get(key), entry
                if before is not None:
                    if (mailbox := before.mailbox) is None:
                        mailbox = before.mailbox = Mailbox(before)
                    before.following, entry.mailbox, entry.rank = entry, mailbox, before.rank + 1
                    mailbox.last_offset = entry.offset
                    window.followers.append(entry)
                    continue
            heappush(ready, (number, entry))
        progress.handed = fetched[-1].offset + 1
        self._count = number
        self._size += added
        window.size += added
        window.unfinished += len(fetched)
        window.is_probing = window.is_probing and len(ready) == were_ready and self._has_room_for_probe(window)
        if not window.is_probing and (len(entries) >= WINDOW_RECORDS or self._exceeds_share(window)):
            self.blocked.add(tp)

    def _exceeds_share(self, window: Window) -> bool:
        return self._size >= self._bytes_max and window.size * len(self.windows) >= self._bytes_max

    def begin_next(self, now: float) -> Entry | None:
        """The oldest record that may begin now. It counts as running."""
        ready, running = self._ready, self.running
        retries = self._retries
        if ready and now < self._began_at:
            self._began_at = now
        while (ready or retries) and len(running) - len(self.sending) < self._concurrency:
            if retries:  # they take turns with other records, whose calls show whether the handler works
                is_retry = self._is_retrys_turn or not ready
                entry, self._is_retrys_turn = retries.popleft() if is_retry else heappop(ready)[1], not is_retry
            else:
                entry = heappop(ready)[1]
            window = entry.window
            if entry.offset > window.limit or now >= window.until:
                continue
            if window.paused is not None:
                window.paused.append(entry)
                continue
            if entry.offset > window.begun:
                if window.followers and not self._may_pass_holes(entry, now):
                    heappush(window.held, (entry.number, entry))
                    self.has_held = True
                    continue
                window.begun = entry.offset
            elif window.waiting:
                window.waiting.discard(entry)
            if window.held:
                self.release_held(window)
            window.running += 1
            running[entry] = now
            return entry
        return None

    def _may_pass_holes(self, entry: Entry, now: float) -> bool:
        """Whether a drain could fill the holes that this record would leave, or a wait for that costs too much."""
        followers = entry.window.followers
        while followers and (hole := followers[0]).offset <= entry.offset:
            mailbox = hole.mailbox
            is_too_long = mailbox is not None and self._outlasts_drain(mailbox, hole, now)
            if mailbox is not None and is_too_long and not self._is_exempt(mailbox, entry, now):
                return False
            followers.popleft()
        return True

    def _outlasts_drain(self, mailbox: Mailbox, last: Entry, now: float) -> bool:
        """Whether a mailbox's records up to ``last`` are too much work. One hole is always allowed."""
        if (holes := last.rank - mailbox.first.rank) <= 1:
            return False
        if (call_s := mailbox.call_s) is None:
            call_s = max(self._call_s, FIRST_STUCK_S if now - self._began_at < FIRST_STUCK_S else 0.0)
            call_s = max(call_s, now - self.running.get(mailbox.first, now))
        return holes * call_s > HOLES_S

    def _is_exempt(self, mailbox: Mailbox, entry: Entry, now: float) -> bool:
        """Whether this record may pass a long mailbox all the same."""
        if mailbox.call_s is None:
            stuck_s = max(FIRST_STUCK_S, 2 * self._call_s)
        else:
            stuck_s = max(STUCK_S, 2 * mailbox.call_s)
        if mailbox.is_stuck or now - self.running.get(mailbox.first, now) >= stuck_s:
            return True
        # One key's long series is over, and another key's begins. To wait would run one record at a time.
        if entry.key is None or entry.mailbox is None or mailbox.last_offset > entry.offset:
            return False
        return self._outlasts_drain(entry.mailbox, entry.window.newest[entry.key], now)

    def release_held(self, window: Window) -> None:
        """Call this when a call has ended. The oldest held record tries again. If it begins, the next one tries."""
        if window.held:
            heappush(self._ready, heappop(window.held))

    def release_all_held(self) -> None:
        """Call this now and then: a record that others wait for may be stuck by now."""
        for window in self.windows.values():
            self.release_held(window)
        self.has_held = any(window.held for window in self.windows.values())

    def note_call_time(self, entry: Entry, call_s: float) -> None:
        """Call this before ``finish``, after a call that has succeeded."""
        if self._calls < ALL_CALLS:
            self._calls += 1
        self._call_s += (call_s - self._call_s) / self._calls
        if (mailbox := entry.mailbox) is not None:
            before_s = mailbox.call_s or 0.0
            mailbox.call_s = before_s + (call_s - before_s) / min(entry.rank + 1, MAILBOX_CALLS)

    def end_call(self, entry: Entry) -> float:
        """Frees the place of a running record, which stays unfinished. Returns when it began."""
        entry.window.running -= 1
        return self.running.pop(entry)

    def put_back(self, entry: Entry) -> None:
        """After ``begin_next``: the record's call cannot begin yet."""
        self.end_call(entry)
        heappush(self._ready, (entry.number, entry))

    def finish(self, entry: Entry) -> bool:
        """Notes that a record is handled, or is a dead letter. Returns whether that has unblocked its partition."""
        window = entry.window
        if self.running.pop(entry, None) is not None:
            window.running -= 1
        else:
            window.waiting.discard(entry)
        window.unfinished -= 1
        window.size -= entry.size
        self._size -= entry.size
        mailbox = entry.mailbox
        entry.record = entry.fetched = entry.mailbox = entry.work = None
        if mailbox is not None and (following := entry.following) is not None:
            entry.following, mailbox.first, mailbox.is_stuck = None, following, False
            heappush(self._ready, (following.number, following))
        elif entry.key is not None:
            del window.newest[entry.key]
        entries = window.entries
        if entries[0] is entry:
            while entries and entries[0].record is None:
                entry = entries.popleft()
            window.progress.mark_finished(entries[0].offset if entries else entry.offset + 1)
        elif len(entries) > WINDOW_RECORDS:  # finished probes take no memory
            while len(entries) > WINDOW_RECORDS and entries[-1].record is None and entries[-2].record is None:
                del entries[-2]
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
        self.end_call(entry)
        entry.window.limit = min(entry.window.limit, entry.offset - 1)
        self.blocked.add(entry.window.tp)
        self._release_holes(entry.window)

    def _release_holes(self, window: Window) -> None:
        """Call this when a window has got a limit. Its held records are then holes, or never begin."""
        for row in window.held:
            heappush(self._ready, row)
        window.held.clear()

    def wait_for_retry(self, entry: Entry, *, is_stuck: bool) -> None:
        """After ``end_call``: the record stays first in its mailbox until ``retry``. A drain does not wait for it."""
        window = entry.window
        window.waiting.add(entry)
        if entry.mailbox is not None:
            entry.mailbox.is_stuck = is_stuck
        if window.limit != NO_LIMIT:
            window.limit = min(window.limit, entry.offset - 1)

    def retry(self, entry: Entry) -> None:
        """Lets a waiting record begin again."""
        self._retries.append(entry)

    def admit_probes(self) -> bool:
        """If no new record can begin, lets one pass each window that a failed record keeps full. True if any may."""
        found = False
        for window in () if self._ready else [self.windows[tp] for tp in self.blocked if tp in self.windows]:
            if (
                window.waiting
                and window.limit == NO_LIMIT
                and not window.must_empty
                and self._has_room_for_probe(window)
            ):
                found = window.is_probing = True
                self.blocked.remove(window.tp)
        return found

    def _has_room_for_probe(self, window: Window) -> bool:
        has_bytes = self._size < self._bytes_max or window.size * len(self.windows) < 2 * self._bytes_max
        return window.unfinished < WINDOW_RECORDS + PROBE_RECORDS and (has_bytes or window.unfinished == 1)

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
        The next owner begins at a record that waits for a retry, so there are no holes behind that.
        """
        for tp in partitions:
            self.blocked.add(tp)
            if (window := self.windows.get(tp)) is not None:
                window.limit = min(window.limit, window.begun, *(entry.offset - 1 for entry in window.waiting))
                window.until = min(window.until, until)
                self._release_holes(window)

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
            entry.record = entry.fetched = entry.following = entry.mailbox = None
        for records in (window.entries, window.newest, window.followers, window.held, window.waiting):
            records.clear()
        return oldest
