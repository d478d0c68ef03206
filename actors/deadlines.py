"""A heap that gives the earliest of many deadlines without a pass over all of them. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Callable

# Dropped notes keep their entries in the heap, until they outnumber the other notes by more than ``SLACK``.
SLACK = 1_024


class Deadlines[T]:
    """The deadlines of many items. Only ``deadline_of`` counts: it gives an item's deadline, or None.

    Each new deadline must be noted. A note whose deadline has changed since is dropped when its turn comes.
    """

    def __init__(self, deadline_of: Callable[[T], float | None]) -> None:
        self._deadline_of = deadline_of
        self._number = 0
        # (deadline, number) of each note. The heap holds no items, so an item that is forgotten is freed at once.
        self._heap: list[tuple[float, int]] = []
        self._items: dict[int, T] = {}
        # The number of each item's note, by the item's ``id``: an item need not be hashable.
        self._numbers: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._items)

    def schedule(self, who: T) -> None:
        """Note that this item may have a new deadline."""
        self.forget(who)
        deadline = self._deadline_of(who)
        if deadline is not None:
            if len(self._heap) > 2 * len(self._items) + SLACK:
                self._heap = sorted(entry for entry in self._heap if entry[1] in self._items)
            number = self._number = self._number + 1
            self._items[number], self._numbers[id(who)] = who, number
            heapq.heappush(self._heap, (deadline, number))

    def forget(self, who: T) -> bool:
        """Drop this item's note; False if it had none."""
        number = self._numbers.pop(id(who), None)
        if number is None:
            return False
        del self._items[number]
        return True

    @property
    def earliest(self) -> float | None:
        """The earliest deadline; None if no item has one."""
        while self._heap:
            deadline, number = self._heap[0]
            if number in self._items:
                if self._deadline_of(self._items[number]) == deadline:
                    return deadline
                self.forget(self._items[number])
            heapq.heappop(self._heap)
        return None

    def pop_due(self, now: float) -> list[T]:
        """The items whose deadline has come, the earliest first. Their notes are dropped."""
        late: list[T] = []
        while (deadline := self.earliest) is not None and deadline <= now:
            late.append(self._items[self._heap[0][1]])
            self.forget(late[-1])
        return late
