"""The order of concurrent sends. A record that waits for its schema, metadata or room is not overtaken in its topic."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from itertools import islice

Lines = dict[str, OrderedDict["Turn", None]]


class Turn:
    """One send's place in the line of its topic, for the time of a ``with`` block."""

    __slots__ = ("_line", "_lines", "_topic", "_waiter", "woken")

    def __init__(self, lines: Lines, topic: str) -> None:
        self._lines, self._topic = lines, topic
        self._waiter: asyncio.Future[None] | None = None
        # How many sends were woken together with this one. A send that finds the buffer full sets this back to 1.
        self.woken: int = 1
        self._line = lines.get(topic) or lines.setdefault(topic, OrderedDict())

    def __enter__(self) -> Turn:
        self._line[self] = None
        return self

    @property
    def is_first(self) -> bool:
        """Whether all earlier sends have placed their records, or have failed."""
        return next(iter(self._line)) is self

    async def wait_until_first(self) -> None:
        """Returns when this send is the first. The deadlines of the earlier sends limit the wait."""
        while not self.is_first:
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter

    def __exit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> None:
        was_first = self.is_first
        del self._line[self]
        if not self._line:
            del self._lines[self._topic]
        elif was_first:
            self._wake_next_waiters(2 * self.woken)

    def _wake_next_waiters(self, most: int) -> None:
        """One at a time would let the line grow under load. All at once would wake most in vain at a full buffer."""
        waiting = []
        for turn in islice(self._line, most):
            if turn._waiter is None or turn._waiter.done():
                break
            turn._waiter.set_result(None)
            waiting.append(turn)
        for turn in waiting:
            turn.woken = len(waiting)
