"""The records of ``run`` whose handlers have raised RetryLaterError."""

from __future__ import annotations

import math

from .. import clock
from ..errors import RetryLaterError
from .failure_log import describe_error, log
from .mailboxes import Entry
from .waits import Waits

# A shorter delay would keep the handlers busy with asking.
DELAY_MIN_S = 0.1
# A record that is still postponed after this long is logged, and again after each ``WARN_EVERY_S``.
WARN_AFTER_S, WARN_EVERY_S = 10.0, 60.0


class Later:
    """With ``must_end`` such records do not begin again, and ``run`` ends with ``make_final_error``."""

    def __init__(self, waits: Waits, *, must_end: bool) -> None:
        self.since: dict[Entry, float] = {}  # when each was first postponed
        self.must_end: bool = must_end
        self._waits = waits
        self._first: tuple[Entry, RetryLaterError] | None = None
        self._warned_at = -math.inf

    def add(self, entry: Entry, error: RetryLaterError) -> None:
        """Call this after ``Mailboxes.end_call``."""
        now = clock.now()
        waited_s = now - self.since.setdefault(entry, now)
        if self.must_end:
            self._first = self._first or (entry, error)
            return
        self._waits.add(entry, max(error.after, DELAY_MIN_S))
        if waited_s >= WARN_AFTER_S and now - self._warned_at >= WARN_EVERY_S:
            self._warned_at = now
            log.warning(
                "the handler has postponed %s for %.0f s. Records that are postponed: %d. The last reason: %s",
                *(entry, waited_s, len(self.since), describe_error(error)),
            )

    def make_final_error(self, unfinished: int) -> RetryLaterError:
        assert self._first is not None
        entry, error = self._first
        error.add_note(f'in the handler of {entry}; with until="end", run() leaves {unfinished} unfinished for later')
        return error

    def forget_removed_records(self) -> None:
        """Call this after ``Mailboxes.remove``."""
        self.since = {entry: at for entry, at in self.since.items() if entry.record is not None}
