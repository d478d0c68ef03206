"""The memory that the requests of all clients together hold in this gateway."""

from __future__ import annotations

from collections.abc import Callable

from ...lanes.intake import BULK_BYTES, intake
from ...runtime.cluster.limit_reports import LimitReports
from ...settings.memory import SETTING


class Load:
    """Counts the bytes of request frames that are not released yet. At the limit all connections stop reading.

    Requests that are still on the way to a leader count even if their client has disconnected.
    """

    def __init__(self, limit: int, reports: LimitReports) -> None:
        self.bytes: int = 0
        self.bulk_bytes: int = 0
        # Whether connections must stop reading; ``wait`` tells them when they may read on.
        self.full: bool = False
        self.limit: int = limit
        self._reports = reports
        self._waiting: dict[Callable[[], object], None] = {}

    def add(self, size: int) -> None:
        """Count the bytes of a new request."""
        self.bytes += size
        if size > BULK_BYTES:
            self.bulk_bytes += size
        self.full = self.bytes >= self.limit

    def less(self, size: int) -> None:
        """A request's bytes were released."""
        self.bytes -= size
        if size > BULK_BYTES:
            self.bulk_bytes -= size
        if intake.waiting:
            intake.admit_waiting()
        if self.full and self.bytes < self.limit:
            self.full = False
            waiting, self._waiting = self._waiting, {}
            for resume in waiting:
                self.end_wait(resume)
                resume()

    def wait(self, resume: Callable[[], object]) -> None:
        """Call ``resume`` once, as soon as there is room."""
        self._waiting[resume] = None
        self.begin_wait(resume)

    def forget(self, resume: Callable[[], object]) -> None:
        """Do not call ``resume`` any more."""
        self._waiting.pop(resume, None)
        self.end_wait(resume)

    def begin_wait(self, who: object) -> None:
        """Report that a client waits for room."""
        self._reports.begin_wait(who, SETTING, "the memory for requests in flight is in use")

    def end_wait(self, who: object) -> None:
        """Report that this wait is over."""
        self._reports.end_wait(who)
