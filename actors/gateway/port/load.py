"""The memory that the requests of all clients together hold in this gateway."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ...lanes.intake import BULK_BYTES, FIRST_BYTES, intake
from ...runtime.cluster.limit_reports import LimitReports
from ...settings.memory import SETTING

# The reserve is the limit divided by this.
RESERVE_DIVISOR: Final = 8


class Load:
    """Counts the bytes of request frames that are not released yet.

    At the limit, a connection reads on only while it has no request under way. Its small requests then use a reserve
    above the limit, and its larger ones wait in the intake. When the reserve is full too, all connections stop reading.

    Requests that are still on the way to a leader count even if their client has disconnected.
    """

    def __init__(self, limit: int, reports: LimitReports) -> None:
        self.bytes: int = 0
        self.bulk_bytes: int = 0
        self.full: bool = False
        self._reserve_bytes = 0
        self.limit: int = limit
        self._reports = reports
        self._waiting: dict[Callable[[], object], None] = {}

    def may_read(self, in_flight: int, part: float) -> bool:
        """Whether a connection with these bytes in flight may read. It gets ``part`` of what the others leave free."""
        if self.full:
            return not in_flight and not self._is_reserve_full()
        return in_flight <= (self.limit - self.bytes + in_flight) * part

    def _is_reserve_full(self) -> bool:
        return self._reserve_bytes * RESERVE_DIVISOR >= self.limit

    def add_request_bytes(self, size: int) -> bool:
        """Count the bytes of a new request. Returns whether they are in the reserve."""
        in_reserve = self.full and size <= FIRST_BYTES
        self.bytes += size
        if in_reserve:
            self._reserve_bytes += size
        elif size > BULK_BYTES:
            self.bulk_bytes += size
        self.full = self.bytes >= self.limit
        return in_reserve

    def release_request_bytes(self, size: int, in_reserve: bool = False) -> None:
        """A request's bytes were released."""
        was_full, reserve_was_full = self.full, in_reserve and self._is_reserve_full()
        self.bytes -= size
        if in_reserve:
            self._reserve_bytes -= size
        elif size > BULK_BYTES:
            self.bulk_bytes -= size
        if intake.waiting:
            intake.admit_waiting_frames()
        self.full = self.bytes >= self.limit
        if (was_full and not self.full) or (reserve_was_full and not self._is_reserve_full()):
            waiting, self._waiting = self._waiting, {}
            for resume in waiting:
                self.report_wait_ended(resume)
                resume()

    def add_waiter(self, resume: Callable[[], object]) -> None:
        """Call ``resume`` once, when the memory or its reserve stops being full."""
        self._waiting[resume] = None
        self.report_wait_started(resume)

    def remove_waiter(self, resume: Callable[[], object]) -> None:
        """Do not call ``resume`` any more."""
        self._waiting.pop(resume, None)
        self.report_wait_ended(resume)

    def report_wait_started(self, who: object) -> None:
        """Report that a client waits for room."""
        self._reports.begin_wait(who, SETTING, "the memory for requests in flight is in use")

    def report_wait_ended(self, who: object) -> None:
        """Report that this wait is over."""
        self._reports.end_wait(who)
