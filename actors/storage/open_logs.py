"""Limits the logs of a worker that have open files. An idle log *rests*: it closes its files until its next use."""

from __future__ import annotations

from collections import OrderedDict
from typing import Protocol

# How many logs are asked to rest for one that opens.
CANDIDATES_MAX = 32


class Idle(Protocol):
    """A log with its role."""

    def close_files_if_idle(self) -> bool:
        """Close the log's files.

        Returns False if the log was used since the last call, or if something is under way.
        """


class OpenLogs:
    """Keeps about ``most`` logs open: those that were used last (the clock algorithm)."""

    def __init__(self, most: int) -> None:
        self.most: int = most
        # Whether the process ends, and has too many logs to close each cleanly in a short time.
        self.closing_many: bool = False
        self._open: OrderedDict[Idle, None] = OrderedDict()

    def on_log_opened(self, log: Idle) -> None:
        """This log has opened its files, for the first time or again."""
        self._open[log] = None
        # Each log gets a second chance. If all are in use, the limit is exceeded.
        for _ in range(min(2 * len(self._open), CANDIDATES_MAX) if len(self._open) > self.most else 0):
            oldest, _ = self._open.popitem(last=False)
            if oldest is log or not oldest.close_files_if_idle():
                self._open[oldest] = None
            elif len(self._open) <= self.most:
                return

    def has_room_for(self, log: Idle) -> bool:
        """Whether this log is open, or can open without another one having to close."""
        return log in self._open or len(self._open) < self.most

    def reserve_until_exit(self, log: Idle) -> bool:
        """Let this log keep its files open for the rest of a stop. Returns False if there is no room for it."""
        if self.most <= 0 or not self.has_room_for(log):
            return False
        self.on_log_closed(log)
        self.most -= 1
        return True

    def on_log_closed(self, log: Idle) -> None:
        """This log has closed its files."""
        self._open.pop(log, None)
