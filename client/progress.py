"""How far a program has come in one partition, and which offset a commit may have. Pure."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile

from .finished_list import FinishedList, join_lists

# (after, end): there is no record for the program from offset ``after`` up to ``end``. A gap is replaced as a whole,
# because the program's thread may read records while the client's thread commits.
Gap = tuple[int, int]


class ReadProgress:
    """A record is fetched, then handed out or skipped, then finished, then committed.

    Each stage is one offset: that after its last record, or -1 for none. So a batch costs as much as one record.
    ``committable_offset`` never falls, and never passes an unfinished record.

    Only ``run`` finishes records out of order. Those beyond ``finished`` are in a ``FinishedList``, and so
    are undecodable records whose dead letters are stored.

    A pause keeps the ReadProgress. A seek, a reset or a new assignment makes a new one, so a record that the program
    finishes late does not count for the new position.
    """

    __slots__ = (
        "_fetched",
        "_floor",
        "_reached",
        "_skipped",
        "_skips",
        "ahead",
        "asked",
        "committed",
        "finished",
        "furthest",
        "gathered",
        "handed",
        "left_behind",
        "lettered",
        "listed",
        "settled",
        "sought",
        "start",
        "stored",
        "unfinished",
    )

    def __init__(self, start: int) -> None:
        self.start: int = start
        self._fetched: Gap = (-1, -1)  # the markers and aborted records after the last fetched record
        self.gathered: int = -1  # decoded for the program; a batch that still waits has not handed them out
        self._skipped: Gap = (-1, -1)  # the last run of skipped records and dead letters
        self._skips: set[int] = set()  # the offsets of those that a pause or a cancellation may bring back
        self.handed: int = -1
        self.finished: int = -1
        self._reached = -1  # ``committable_offset`` when a gap was last replaced
        self._floor = -1  # no commit is lower: a request with this offset may have arrived
        self.asked: int = -1  # after the highest record whose handler has called ``commit``
        self.committed: int = -1
        self.settled: int = start  # the start or the last commit: after an aborted transaction, reading returns here
        self.sought: int = -1  # the offset of the seek that made this ReadProgress, until the next commit
        # (first, end) of the finished records that a seek has left without a commit. Their sends may still fail.
        self.left_behind: tuple[int, int] | None = None
        # (offset, metadata, leader epoch) of the group's last commit, unless that commit came from this ReadProgress.
        self.stored: tuple[int, str, int] | None = None
        self.unfinished: Iterable[int] | None = None  # during ``run``: those of the records that were handed out
        self.furthest: int = -1  # after the highest of those that has finished out of order
        self.ahead: FinishedList | None = None  # what an earlier ``run`` has finished; it is not handed out again
        self.listed: FinishedList | None = None  # in the group's last commit
        self.lettered: dict[int, int] = {}  # leader epochs by offset, of records whose letters are stored

    def inherit_committed_offset(self, before: ReadProgress) -> None:
        """Takes over the group's offset from before a seek or a reset, unless a commit has left it in doubt."""
        is_plain = before._floor <= before.committed and before.listed is None  # else a commit must end the list
        self.committed = before.committed if is_plain else -1

    def inherit_uncommitted_records(self, before: ReadProgress) -> None:
        """Notes the records that were finished before a seek, and are not committed."""
        self.left_behind = before.left_behind
        if before.has_uncommitted_records:
            self.left_behind = max(before.first_uncommitted, before._floor), before.finished

    def mark_start_committable(self) -> None:
        """Makes the next commit include the start, even if no record comes."""
        self.finished = self._floor = self.start

    # Reading

    def on_batches_fetched(self, records_end: int | None, end: int) -> None:
        """Notes batches up to ``end``. Their records end at ``records_end``; None if they have none."""
        self._reached = self.committable_offset
        self._fetched = (self._fetched[0] if records_end is None else records_end, end)

    def forget_undelivered_records(self) -> None:
        """Notes that the records which the program has not got will be fetched again."""
        self.on_batches_fetched(max(self.handed, self.gathered), -1)

    def without_records_from(self, offset: int) -> ReadProgress:
        """A copy for reading again from ``offset``. What is reported to this one later does not count for it."""
        anew = copy.copy(self)
        anew._reached, anew._fetched, anew._skipped, anew._skips = self.committable_offset, (-1, -1), (-1, -1), set()
        if self.finished > offset:
            anew._reached = anew.finished = offset
        anew.handed = anew.gathered = anew.finished
        anew.unfinished, anew.furthest = None, -1
        anew.asked = min(self.asked, max(anew.finished, -1 if self.ahead is None else self.ahead.end))
        return anew

    def mark_skipped(self, offset: int) -> None:
        """Notes that the program will not get this record. It is finished as soon as all records before it are."""
        if offset >= self._skipped[1]:
            self._reached = self.committable_offset
            self._skipped = (max(self.handed, self.gathered), offset + 1)
            if self.gathered <= self.handed:
                self._skips.clear()
        self._skips.add(offset)

    def mark_lettered(self, epochs: Mapping[int, int]) -> None:
        """Notes stored letters, and forgets those that a commit's offset, or the list of ``run``, covers anyway."""
        passed = self.committable_offset if self.unfinished is None else self._skipped[1]
        self.lettered = {offset: epoch for offset, epoch in self.lettered.items() if offset >= passed} | dict(epochs)

    def has_skipped(self, offset: int) -> bool:
        """Whether this record, which is read a second time, was skipped the first time."""
        return offset in self._skips

    def mark_finished(self, end: int) -> None:
        """Marks the records before ``end`` as finished."""
        if end > self.finished:
            self.finished = end

    # Committing

    @property
    def committable_offset(self) -> int:
        """The offset after the finished records, and after the skipped ones and markers that follow; -1: none."""
        return max(self._offset_after_gaps(self.finished), self._reached)

    @property
    def commit_base(self) -> int:
        """No commit from now on is lower, and no record before it is unfinished."""
        return max(self._floor, self.start)

    def committable_offset_up_to(self, end: int) -> int:
        """``committable_offset``, without the records that were handed out from offset ``end`` on."""
        return max(min(self._offset_after_gaps(end), self.committable_offset) if end >= self.start else -1, self._floor)

    def list_finished_records(self, start: int, epochs: Sequence[tuple[int, int]]) -> FinishedList | None:
        """All that is known to be finished from ``start`` on. ``epochs`` are those of the fetched records."""
        own = None
        if self.unfinished is not None:
            end = max(self.finished, self.furthest, self._skipped[1])
            own = FinishedList(end, tuple(takewhile(end.__gt__, self.unfinished)), tuple(epochs))
        known = join_lists(own and own.between(start, own.end), self.ahead)
        return known and known.between(start, known.end)

    def _offset_after_gaps(self, offset: int) -> int:
        for after, end in (self._skipped, self._fetched):
            if after <= offset < end:
                offset = end
        return offset

    @property
    def has_uncommitted_records(self) -> bool:
        """Whether the program has finished records that are not committed."""
        return self.finished > self.settled

    @property
    def first_uncommitted(self) -> int:
        """Where the records begin that no commit has covered, also those from before a seek."""
        return self.settled if self.left_behind is None else min(self.settled, self.left_behind[0])

    def first_left_behind(self, offset: int) -> int | None:
        """The first uncommitted record from ``offset`` on that was finished before a seek to a later one."""
        if self.left_behind is None:
            return None
        offset = max(offset, self.left_behind[0])
        return offset if offset < min(self.left_behind[1], self.start) else None

    @property
    def has_unused_seek(self) -> bool:
        """Whether nothing was finished or committed since the seek."""
        return 0 <= self.sought == self.finished == self.settled

    def ask_for_commit(self, end: int) -> None:
        """Notes that the program wants the records before ``end`` committed, once they are finished."""
        self.asked = max(self.asked, end)

    def begin_commit(self, offset: int, listed: FinishedList | None = None) -> None:
        """Notes that a commit of this offset is sent. It may arrive even if it seems to fail."""
        self._floor = max(self._floor, offset)
        if listed != self.listed:
            self.committed = -1

    def end_commit(self, offset: int, listed: FinishedList | None = None) -> None:
        """Notes that the group has this offset, with this list."""
        self.begin_commit(offset)
        self.settled = self.committed = offset
        self.stored = self.left_behind = None
        self.listed = listed
