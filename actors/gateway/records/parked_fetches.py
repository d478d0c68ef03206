"""The deadlines of the fetches that wait for records. Pure: no I/O, no clock."""

from __future__ import annotations

import heapq
from collections.abc import Hashable
from typing import Generic, TypeVar

Call = TypeVar("Call", bound=Hashable)

# Calls that leave keep their entries in the heap, until there are so many more entries than calls.
SLACK = 1_024


class ParkedFetches(Generic[Call]):
    """Parked calls, each with its deadline."""

    def __init__(self) -> None:
        self._number = 0
        # (deadline, number) of each call, and of calls that have left.
        self._heap: list[tuple[int, int]] = []
        self._calls: dict[int, Call] = {}
        self._numbers: dict[Call, int] = {}

    def __len__(self) -> int:
        return len(self._calls)

    def park(self, call: Call, deadline_ms: int) -> None:
        """Park a call that is not parked."""
        if len(self._heap) > 2 * len(self._calls) + SLACK:
            self._heap = sorted(entry for entry in self._heap if entry[1] in self._calls)
        number = self._number = self._number + 1
        self._calls[number], self._numbers[call] = call, number
        heapq.heappush(self._heap, (deadline_ms, number))

    def leave(self, call: Call) -> bool:
        """Remove this call; False if it was not parked."""
        number = self._numbers.pop(call, None)
        if number is None:
            return False
        del self._calls[number]
        return True

    def due(self, now_ms: int) -> list[Call]:
        """Remove and return the calls whose deadline has come, the earliest first."""
        late: list[Call] = []
        while (deadline_ms := self.next_deadline) is not None and deadline_ms <= now_ms:
            late.append(self._calls[self._heap[0][1]])
            self.leave(late[-1])
        return late

    @property
    def next_deadline(self) -> int | None:
        """The earliest deadline of all calls; None if no call is parked."""
        heap = self._heap
        while heap and heap[0][1] not in self._calls:
            heapq.heappop(heap)
        return heap[0][0] if heap else None
