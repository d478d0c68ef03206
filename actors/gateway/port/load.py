"""The memory that the requests of all clients together hold in this gateway."""

from __future__ import annotations

from collections.abc import Callable

# The most bytes of all connections together; each one has its own limit too. Many are full at once while a leader is
# away, for example. Requests that are still on the way to a leader count even if their client has disconnected.
LOAD_MAX = 512 * 1024 * 1024


class Load:
    """Counts the bytes of request frames that are not released yet. At the limit all connections stop reading."""

    def __init__(self, limit: int = LOAD_MAX) -> None:
        self.bytes: int = 0
        # Whether connections must stop reading; ``wait`` tells them when they may read on.
        self.full: bool = False
        self._limit = limit
        self._waiting: dict[Callable[[], object], None] = {}

    def add(self, size: int) -> None:
        """Count the bytes of a new request."""
        self.bytes += size
        self.full = self.bytes >= self._limit

    def less(self, size: int) -> None:
        """A request's bytes were released."""
        self.bytes -= size
        if self.full and self.bytes < self._limit:
            self.full = False
            waiting, self._waiting = self._waiting, {}
            for resume in waiting:
                resume()

    def wait(self, resume: Callable[[], object]) -> None:
        """Call ``resume`` once, as soon as there is room."""
        self._waiting[resume] = None

    def forget(self, resume: Callable[[], object]) -> None:
        """Do not call ``resume`` any more."""
        self._waiting.pop(resume, None)
