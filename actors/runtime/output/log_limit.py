"""A limit on log lines about refused clients. Pure: the caller gives the clock."""

from __future__ import annotations

from collections.abc import Callable


class LogLimit:
    """Limits the log to one line a minute for each host and kind of complaint: such clients try again and again.

    Complaints are of one kind if they are the same up to the first colon.
    """

    EVERY_S = 60.0
    MOST = 1000

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._at: dict[tuple[str, str], float] = {}

    def should_log(self, host: str, complaint: str) -> bool:
        """Whether to log this complaint now; if so, it is remembered as logged."""
        which, now = (host, complaint.partition(":")[0]), self._clock()
        if which in self._at and now - self._at[which] < self.EVERY_S:
            return False
        self._at.pop(which, None)
        if len(self._at) >= self.MOST:
            del self._at[next(iter(self._at))]
        self._at[which] = now
        return True
