"""Sets of offsets, kept as runs of offsets that are in the same state. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterator
from operator import attrgetter

import msgspec
from msgspec.structs import astuple, replace

from ..messages import AVAILABLE, StoredRange

_LAST = attrgetter("last")


class Run(msgspec.Struct, frozen=True):
    """Offsets in one state. The first six fields are those of ``StoredRange``.

    In a locked run, ``due_ms`` is the end of the lock, which ``member`` has acquired on ``lane``. ``width`` is the size
    of the range in which the records were first delivered.
    """

    first: int
    last: int
    state: int = AVAILABLE
    count: int = 0
    due_ms: int = 0
    rejected: bool = False
    width: int = 0
    member: str = ""
    lane: Hashable = None

    @classmethod
    def from_stored(cls, stored: StoredRange) -> Run:
        """The run of a stored range."""
        return cls(*astuple(stored))

    @property
    def size(self) -> int:
        """How many offsets the run has."""
        return self.last - self.first + 1

    @property
    def is_postponed(self) -> bool:
        """Whether a worker has chosen the run's delay."""
        return self.rejected and self.state == AVAILABLE

    def to_stored(self) -> StoredRange:
        """The durable part of a run that is not locked."""
        return StoredRange(self.first, self.last, self.state, self.count, self.due_ms, self.rejected)

    def can_merge_with(self, following: Run) -> bool:
        """Whether both runs could be one."""
        return self.last + 1 == following.first and astuple(self)[2:] == astuple(following)[2:]


class Runs:
    """Runs that share no offset. ``all`` has them in order, and ``size`` counts their offsets."""

    def __init__(self) -> None:
        self.all: list[Run] = []
        self.size: int = 0

    def add(self, run: Run) -> None:
        """Add offsets that the set lacks."""
        runs = self.all
        self.size += run.last - run.first + 1
        low = high = bisect_left(runs, run.first, key=_LAST)
        if high < len(runs) and run.can_merge_with(runs[high]):
            run = replace(run, last=runs[high].last)
            high += 1
        if low and runs[low - 1].can_merge_with(run):
            low -= 1
            run = replace(run, first=runs[low].first)
        runs[low:high] = (run,)

    def iter_range(self, first: int, last: int) -> Iterator[Run]:
        """The parts of the runs that lie between these offsets."""
        runs = self.all
        for at in range(bisect_left(runs, first, key=_LAST), len(runs)):
            run = runs[at]
            if run.first > last:
                return
            if run.first < first or run.last > last:
                run = replace(run, first=max(run.first, first), last=min(run.last, last))
            yield run

    def pop_range(self, first: int, last: int) -> list[Run]:
        """Remove and return what ``iter_range`` finds."""
        taken = list(self.iter_range(first, last))
        if taken:
            runs = self.all
            low = bisect_left(runs, first, key=_LAST)
            head, tail = runs[low], runs[low + len(taken) - 1]
            rest = [replace(head, last=first - 1)] if head.first < first else []
            if tail.last > last:
                rest.append(replace(tail, first=last + 1))
            runs[low : low + len(taken)] = rest
            self.size -= sum(run.last - run.first + 1 for run in taken)
        return taken
