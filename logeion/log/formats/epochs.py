"""The start offset of each leader epoch: the cache and Kafka's ``leader-epoch-checkpoint`` file (KIP-101, KIP-279).

Pure: the log reads and writes the file.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from itertools import pairwise
from operator import itemgetter
from typing import Final, NamedTuple

from logeion.wire.errors import MalformedError

UNKNOWN: Final = -1


def is_append_only_change(new: bytes, old: bytes) -> bool:
    """Whether the new text of the file has all entries of the old one, at the same positions. If only a part of such a
    text is written over the old one, the result is the old text, or ``EpochCache.decode`` refuses it."""
    head = old.find(b"\n", 2)
    return head > 0 and new.find(b"\n", 2) == head and new.startswith(old[head:], head)


class FirstCopy(NamedTuple):
    """An empty log began to copy the leader of ``epoch``, whose log ended at ``end``."""

    epoch: int
    end: int


class EpochCache:
    """The pairs (epoch, start offset) in order; both numbers grow strictly."""

    def __init__(self, entries: list[tuple[int, int]] | None = None) -> None:
        self.entries: list[tuple[int, int]] = list(entries or [])

    @property
    def latest_epoch(self) -> int:
        """The newest epoch, -1 when there is none."""
        return self.entries[-1][0] if self.entries else UNKNOWN

    def record_epoch_start(self, epoch: int, start: int) -> bool:
        """Note that ``epoch`` begins at ``start``; returns whether anything changed.

        Entries of the same or a higher epoch, or of the same or a higher offset, are removed: the log has no record of
        them any more.
        """
        if self.entries and self.entries[-1][0] == epoch and self.entries[-1][1] <= start:
            return False
        while self.entries and (self.entries[-1][0] >= epoch or self.entries[-1][1] >= start):
            self.entries.pop()
        self.entries.append((epoch, start))
        return True

    def record_epochs_in_gap(self, known: EpochCache, begin: int, end: int, next_epoch: int) -> bool:
        """Take from ``known`` the epochs that begin in a gap; returns whether anything changed.

        The log has no batch from ``begin`` up to ``end``, and the batch at ``end`` has ``next_epoch``.
        """
        changed = False
        for epoch, start in known.entries_between(begin, end):
            if self.latest_epoch < epoch <= next_epoch:
                changed |= self.record_epoch_start(epoch, start)
        return changed

    def entries_between(self, begin: int, end: int) -> list[tuple[int, int]]:
        """The epochs of the offsets from ``begin`` up to ``end``. None of them begins before ``begin``."""
        if begin >= end:
            return []
        first = max(bisect_right(self.entries, begin, key=itemgetter(1)) - 1, 0)
        stop = bisect_left(self.entries, end, key=itemgetter(1))
        return [(epoch, max(start, begin)) for epoch, start in self.entries[first:stop]]

    def end_offset_for(self, epoch: int, log_end: int) -> tuple[int, int]:
        """The largest epoch not above ``epoch`` and the offset after its last record; (-1, -1) when unknown."""
        if epoch == UNKNOWN or not self.entries:
            return UNKNOWN, UNKNOWN
        if epoch == self.entries[-1][0]:
            return epoch, log_end
        above = bisect_right(self.entries, (epoch, 2**63))
        if above == len(self.entries):
            return UNKNOWN, UNKNOWN
        if above == 0:
            return epoch, self.entries[0][1]
        return self.entries[above - 1][0], self.entries[above][1]

    def epoch_at(self, offset: int) -> int:
        """The epoch of the record at ``offset``; -1 if the offset lies before the first known epoch."""
        number = bisect_right(self.entries, offset, key=itemgetter(1))
        return self.entries[number - 1][0] if number else UNKNOWN

    def truncate_end(self, end: int) -> bool:
        """Forget epochs that begin at ``end`` or later; returns whether anything changed."""
        before = len(self.entries)
        while self.entries and self.entries[-1][1] >= end:
            self.entries.pop()
        return len(self.entries) != before

    def truncate_start(self, start: int) -> bool:
        """Forget epochs that ended before ``start``; the epoch that covers ``start`` now begins there."""
        covering = None
        kept = []
        for epoch, first in self.entries:
            if first <= start:
                covering = epoch
            else:
                kept.append((epoch, first))
        if covering is not None:
            kept.insert(0, (covering, start))
        changed = kept != self.entries
        self.entries = kept
        return changed

    def encode(self) -> bytes:
        """The file's text: version 0, the number of entries, then one line ``epoch offset`` for each."""
        lines = ["0", str(len(self.entries)), *(f"{epoch} {start}" for epoch, start in self.entries)]
        return ("\n".join(lines) + "\n").encode("ascii")

    @classmethod
    def decode(cls, data: bytes) -> EpochCache:
        """The cache of a file's text; raises ``MalformedError`` for anything that Kafka would not have written."""
        try:
            lines = data.decode("ascii").split("\n")
            version, count = int(lines[0]), int(lines[1])
            rows = [tuple(map(int, line.split(" "))) for line in lines[2 : 2 + count]]
            rest = lines[2 + count :]
        except ValueError, IndexError, UnicodeDecodeError:
            raise MalformedError("not a leader epoch checkpoint") from None
        entries = [(row[0], row[1]) for row in rows if len(row) == 2]
        if version != 0 or len(entries) != count or not rest or any(rest):
            raise MalformedError("not a leader epoch checkpoint: the version or the number of entries is wrong")
        for (epoch, start), (later_epoch, later_start) in pairwise(entries):
            if epoch >= later_epoch or start >= later_start:
                raise MalformedError(f"leader epochs {epoch} and {later_epoch} are out of order")
        return cls(entries)
