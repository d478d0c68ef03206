"""Which records ``run`` may begin, and how far each partition is finished. Pure.

A mailbox has the unfinished records of one key in one partition. Only its first record may begin. A window has a
partition's unfinished records. A commit has the offset of the oldest one, and lists the finished ones beyond it::

    offset    4         5          6         7          8
    key       a         b          a         c          c
    state     running   finished   waits     finished   running        commit: 4; finished: 5 and 7
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush
from typing import Any

import msgspec

from ..finished_list import count_bits
from ..positions import TopicPartition
from ..progress import ReadProgress

# A window is full when its list takes this many bits. An offset takes one at most.
WINDOW_BITS = 20_000
# In search of a record that succeeds, a list may grow by this share, and still fits a commit. The bytes may double.
PROBE_SHARE = 0.2
# Records are added this many at a time.
STEP_RECORDS = 100
# About what the objects of a record take, without its key, value and headers.
RECORD_BYTES = 400


class Entry(msgspec.Struct, eq=False):
    """A record in a window."""

    window: Window
    offset: int
    key: bytes | None
    record: Any  # None once it has left its window
    size: int
    number: int  # counts the records of all partitions, in the order of their arrival
    fetched: Any  # with its key and value as bytes
    following: Entry | None = None  # the next record in its mailbox
    work: Any = None  # the ``Work`` of its last call
    failing: Any = None  # its ``Failing``, once a call has failed

    def __str__(self) -> str:
        return f"{self.window.tp.topic}[{self.window.tp.partition}] offset {self.offset}"


class Window:
    """The unfinished records of one partition."""

    def __init__(self, tp: TopicPartition, progress: ReadProgress) -> None:
        self.tp: TopicPartition = tp
        self.progress: ReadProgress = progress
        self.entries: OrderedDict[int, Entry] = OrderedDict()  # by offset. A dict would be slow to find the first
        self.oldest: int = -1  # the first offset of ``entries``
        self.newest: dict[bytes, Entry] = {}  # the last record of each mailbox
        self.size: int = 0  # bytes
        self.running: int = 0
        self.paused: list[Entry] | None = None  # during a pause: the records that would have begun
        self.is_closed: bool = False  # no record begins any more
        self.must_empty: bool = False  # takes no record until all are finished
        self.is_probing: bool = False  # although it is full, it takes records until one may begin


class Mailboxes:
    """Each record is added, begun, and then finished, failed or retried. At most ``concurrency`` run at once.

    Once all windows together have ``bytes_max``, a window takes records only up to its equal share of that.
    """

    def __init__(self, concurrency: int, bytes_max: int) -> None:
        self.windows: dict[TopicPartition, Window] = {}
        self.running: dict[Entry, float] = {}  # when each began, the oldest first
        self.sending: dict[Entry, float] = {}  # the running ones that only wait for sends or a letter, and since when
        self.blocked: set[TopicPartition] = set()  # the partitions whose records must not be added now
        self._concurrency, self._bytes_max = concurrency, bytes_max
        self._ready: list[tuple[int, Entry]] = []  # a heap of the records that wait for no other of their key
        self._retries: deque[Entry] = deque()  # the records whose wait for a retry is over
        self._is_retrys_turn = True
        self._count = self._size = 0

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

    @property
    def is_idle(self) -> bool:
        """Whether each unfinished record waits for ``retry``, or behind one that does."""
        return not (self.running or self._ready or self._retries or any(its.paused for its in self.windows.values()))

    def has_unfinished_records(self, tp: TopicPartition) -> bool:
        return tp in self.windows and bool(self.windows[tp].entries)

    def room(self, tp: TopicPartition) -> int:
        """How many records to add at once to a partition that is not blocked."""
        return 1 if tp in self.windows and self.windows[tp].is_probing else STEP_RECORDS

    def unfinished_counts(self) -> dict[TopicPartition, int]:
        """How many records wait or run. Any thread may ask."""
        return {tp: len(window.entries) for tp, window in self.windows.copy().items()}

    def add(self, tp: TopicPartition, progress: ReadProgress, fetched: Sequence[Any], records: Sequence[Any]) -> None:
        """Adds a partition's next records. ``fetched`` has them with keys and values as bytes."""
        if (window := self.windows.get(tp)) is None:
            window = self.windows[tp] = Window(tp, progress)
        if not window.entries:  # a reset may have moved the partition
            window.progress, window.oldest, progress.unfinished = progress, fetched[0].offset, window.entries
        assert window.progress is progress, f"{tp} has moved while it had unfinished records"
        entries, newest, ready, number, added = window.entries, window.newest, self._ready, self._count, 0
        were_ready = len(ready)
        for raw, record in zip(fetched, records, strict=True):
            key, size = raw.key, RECORD_BYTES + len(raw.key or b"") + len(raw.value or b"")
            for name, value in raw.headers:
                size += len(name) + len(value or b"")
            added += size
            number += 1
            entries[raw.offset] = entry = Entry(window, raw.offset, key, record, size, number, raw)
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
        window.is_probing = window.is_probing and len(ready) == were_ready and self._has_room_for_probe(window)
        if not window.is_probing and self._is_full(window):
            self.blocked.add(tp)

    def _is_full(self, window: Window, with_probes: bool = False) -> bool:
        if min(self._size, window.size * len(self.windows)) >= self._bytes_max * (1 + with_probes):
            return True
        offsets, bits_max = window.progress.handed - window.oldest, WINDOW_BITS * (1 + PROBE_SHARE * with_probes)
        return offsets >= bits_max and count_bits(len(window.entries), offsets)[0] >= bits_max

    def begin_next(self, now: float) -> Entry | None:
        """The oldest record that may begin now. It counts as running."""
        ready, running, retries = self._ready, self.running, self._retries
        while (ready or retries) and len(running) - len(self.sending) < self._concurrency:
            if retries:  # they take turns with other records, whose calls show whether the handler works
                is_retry = self._is_retrys_turn or not ready
                entry, self._is_retrys_turn = retries.popleft() if is_retry else heappop(ready)[1], not is_retry
            else:
                entry = heappop(ready)[1]
            window = entry.window
            if window.is_closed:
                continue
            if window.paused is not None:
                window.paused.append(entry)
                continue
            window.running += 1
            running[entry] = now
            return entry
        return None

    def end_call(self, entry: Entry) -> None:
        """Frees the place of a record, if it runs. It stays first in its mailbox, until ``retry`` or ``finish``."""
        if self.running.pop(entry, None) is not None:
            entry.window.running -= 1
            self.sending.pop(entry, None)

    def retry(self, entry: Entry) -> None:
        """Lets a record begin again."""
        self._retries.append(entry)

    def put_back(self, entry: Entry) -> None:
        """After ``begin_next``: the record's call cannot begin yet."""
        self.end_call(entry)
        heappush(self._ready, (entry.number, entry))

    def finish(self, entry: Entry) -> bool:
        """Notes that a record is handled, or is a dead letter. Returns whether that has unblocked its partition."""
        window = entry.window
        entries = window.entries
        self.end_call(entry)
        del entries[entry.offset]
        window.size -= entry.size
        self._size -= entry.size
        entry.record = entry.fetched = entry.work = None
        if (following := entry.following) is not None:
            entry.following = None
            heappush(self._ready, (following.number, following))
        elif entry.key is not None:
            del window.newest[entry.key]
        if entry.offset == window.oldest:
            window.oldest = next(iter(entries), window.progress.handed)
            window.progress.mark_finished(window.oldest)
        elif entry.offset >= window.progress.furthest:
            window.progress.furthest = entry.offset + 1
        if window.tp not in self.blocked or window.is_closed:
            return False
        if entries and (window.must_empty or self._is_full(window)):
            return False
        window.must_empty = False
        self.blocked.remove(window.tp)
        return True

    def fail(self, entry: Entry) -> None:
        """Notes that a record has ended unfinished, and will not be retried. That closes its window."""
        self.end_call(entry)
        self.close([entry.window.tp])

    def admit_probe(self, window: Window) -> bool:
        """If no other record runs or can begin, lets records pass this full window until one can. True if they may."""
        if self._ready or window.running or window.tp not in self.blocked or window.is_closed or window.must_empty:
            return False
        if self._has_room_for_probe(window):
            window.is_probing = True
            self.blocked.remove(window.tp)
        return window.is_probing

    def _has_room_for_probe(self, window: Window) -> bool:
        return len(window.entries) == 1 or not self._is_full(window, with_probes=True)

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

    def close(self, partitions: Iterable[TopicPartition]) -> None:
        """From now on no record of these partitions begins."""
        for tp in partitions:
            self.blocked.add(tp)
            if (window := self.windows.get(tp)) is not None:
                window.is_closed = True

    def remove(self, tp: TopicPartition) -> None:
        """Forgets a partition of which no record runs."""
        self.blocked.discard(tp)
        if (window := self.windows.pop(tp, None)) is not None:
            window.is_closed, window.progress.unfinished = True, None
            self._size -= window.size
            for entry in window.entries.values():
                entry.record = entry.fetched = entry.following = None
            window.entries.clear()
            window.newest.clear()
