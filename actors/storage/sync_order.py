"""Which of the logs that wait for a sync are synced next. Pure: the caller brings the time, and threads do the work.

The waiting logs are taken together, in one *turn*, and a log that comes meanwhile waits for the next one. A turn that
takes too long may hang on one log for good. Then another thread takes over the logs that the first has not begun.
If logs queue up, their topics alternate, so that a thousand partitions of one topic do not hold up another topic.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from itertools import count

# The maximum number of waiting logs in a turn. The event loop prepares them all at once.
TURN_LOGS = 256


class Turn[T]:
    """Logs that are synced together. One thread or several take the logs from ``left``, one by one."""

    def __init__(self, together: list[T], begun: float) -> None:
        self.left: deque[T] = deque(together)
        self.begun: float = begun
        # Whether one call syncs the whole file system for this turn.
        self.syncs_all: bool = False

    def pop_next_log(self) -> T | None:
        """The next log to sync, which no other thread gets; None if there is none left."""
        try:
            return self.left.popleft()
        except IndexError:
            return None


class SyncOrder[T]:
    """The turns ``under_way``, oldest first, at most one for each of the ``threads``. A turn that lasts ``late_s`` is
    too long."""

    def __init__(self, threads: int, late_s: float, topic_of: Callable[[T], str], most: int = TURN_LOGS) -> None:
        self._topic_of = topic_of
        self.under_way: list[Turn[T]] = []
        self.waiting: list[T] = []
        self._threads = threads
        self._late_s = late_s
        self._most = most

    @property
    def idle(self) -> bool:
        """Whether no log waits, and no turn is under way."""
        return not self.waiting and not self.under_way

    @property
    def deadline(self) -> float | None:
        """When ``start_next_turn`` has work although a turn is under way; None if another event comes first."""
        if not self.under_way or len(self.under_way) == self._threads:
            return None
        if not self.waiting and not any(turn.left for turn in self.under_way):
            return None
        return self.under_way[-1].begun + self._late_s

    def start_next_turn(self, now: float) -> Turn[T] | None:
        """The turn that begins now, if one can."""
        together: list[T] = []
        if self.under_way:
            deadline = self.deadline
            if deadline is None or now < deadline:
                return None
            for late in self.under_way:
                while (waiter := late.pop_next_log()) is not None:
                    together.append(waiter)
        if len(self.waiting) > self._most:
            self.waiting = self._interleave_by_topic(self.waiting)
        taken = self.waiting[: self._most]
        together = self._interleave_by_topic(together + taken) if together else taken
        if not together:
            return None
        del self.waiting[: self._most]
        turn = Turn(together, now)
        self.under_way.append(turn)
        return turn

    def _interleave_by_topic(self, logs: list[T]) -> list[T]:
        """The first log of each topic, then the second of each, and so on."""
        places: defaultdict[str, count[int]] = defaultdict(count)
        return sorted(logs, key=lambda log: next(places[self._topic_of(log)]))
