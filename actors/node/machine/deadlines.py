"""A heap that gives the earliest of many deadlines without a pass over all of them. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from typing import Generic, TypeVar

T = TypeVar("T")


class Deadlines(Generic[T]):
    """The deadlines of many items. Only ``deadline_of`` counts: it gives an item's deadline, or None.

    Each new deadline must be noted. A note whose deadline has changed since is dropped when its turn comes.
    """

    def __init__(self, deadline_of: Callable[[T], float | None]) -> None:
        self._deadline_of = deadline_of
        self._noted: list[tuple[float, int, T]] = []
        self._numbers = count()

    def note(self, who: T) -> None:
        """Note that this item may have a new deadline."""
        deadline = self._deadline_of(who)
        if deadline is not None:
            heapq.heappush(self._noted, (deadline, next(self._numbers), who))

    @property
    def next(self) -> float | None:
        """The earliest deadline; None if no item has one."""
        noted = self._noted
        while noted and self._deadline_of(noted[0][2]) != noted[0][0]:
            heapq.heappop(noted)
        return noted[0][0] if noted else None

    def due(self, now: float) -> list[T]:
        """The items whose deadline has come, the earliest first. Each must get a new deadline, or none."""
        found: dict[int, T] = {}
        while self._noted and self._noted[0][0] <= now:
            deadline, _, who = heapq.heappop(self._noted)
            if self._deadline_of(who) == deadline:
                found[id(who)] = who
        return list(found.values())
