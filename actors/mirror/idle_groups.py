"""When a mirror compares the idle groups of its source. Pure.

There may be 50,000, and they do not commit. So a round leaves them out, and a *pass* goes through them in portions.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from itertools import islice

# The groups of one portion. A round waits for at most one portion.
PORTION = 100
# The pause after a pass is this many times as long as the pass. The second factor applies while groups may differ.
PAUSE_FACTOR, URGENT_FACTOR = 100, 4
PAUSE_MAX_S = 3600.0


class IdleGroups:
    """The present pass. A pass of one portion takes no time, so each round compares a few idle groups."""

    def __init__(self) -> None:
        self._due: deque[str] = deque()
        # The groups of this pass whose offsets here are not known to equal those at the source.
        self._behind: dict[str, None] = {}
        self._topics: Mapping[str, int] = {}
        self._began, self._took_s = -math.inf, 0.0

    @property
    def is_passing(self) -> bool:
        """Whether the pass has further portions."""
        return bool(self._due)

    def is_pass_due(self, topics: Mapping[str, int], now: float) -> bool:
        """Whether the next pass must begin. ``topics`` has the number of partitions of each copied topic."""
        factor = URGENT_FACTOR if topics != self._topics or len(self._behind) > PORTION else PAUSE_FACTOR
        return not self._due and now >= self._began + self._took_s + min(factor * self._took_s, PAUSE_MAX_S)

    def begin_pass(self, groups: list[str], topics: Mapping[str, int], now: float) -> None:
        """Begin a pass through these groups, which are all the idle ones."""
        self._due, self._topics, self._began, self._took_s = deque(groups), topics, now, 0.0
        self._behind = {group: None for group in groups if group in self._behind}

    def take_next(self, now: float) -> list[str]:
        """The next portion. Each of its groups is behind until ``mark_copied``."""
        if self._due:
            self._took_s = now - self._began
        groups = [self._due.popleft() for _ in range(min(PORTION, len(self._due)))]
        self._behind |= dict.fromkeys(groups)
        return groups

    def list_some_behind(self) -> list[str]:
        """The groups that each round compares again."""
        return list(islice(self._behind, PORTION))

    def mark_copied(self, group: str) -> None:
        """The group has the same offsets here as at the source."""
        self._behind.pop(group, None)
