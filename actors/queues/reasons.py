"""The last reason that a worker gave for each unfinished record. Pure.

Reasons are never stored: a reader of ``__share_group_state`` need not have the right to read the records.
"""

from __future__ import annotations

from typing import NamedTuple

from logeion.wire.reasons import Reason

from .runs import Run

# The most records with a reason. Those that will be retried leave room for the dead ones.
RETRIED_MAX, RECORDS_MAX = 2_000, 10_000


class Failure(NamedTuple):
    """A reason, and the delivery count of the attempt that gave it."""

    reason: Reason
    attempt: int


class Reasons:
    """``by_offset`` has the failures."""

    def __init__(self) -> None:
        self.by_offset: dict[int, Failure] = {}

    def record_reason(self, run: Run, reason: Reason, *, dead: bool) -> None:
        """Replace the reason of these records, or add it while there is room."""
        failure, most = Failure(reason, run.count), RECORDS_MAX if dead else RETRIED_MAX
        for offset in range(run.first, run.last + 1):
            if len(self.by_offset) < most or offset in self.by_offset:
                self.by_offset[offset] = failure

    def find_latest(self, attempts: int) -> Reason | None:
        """The reason of the newest record that has failed so often."""
        return next((reason for reason, attempt in reversed(self.by_offset.values()) if attempt >= attempts), None)

    def forget_reasons(self, run: Run) -> None:
        """These records are finished."""
        offsets = range(run.first, run.last + 1)
        # A run of deleted records can be of any length.
        for offset in offsets if run.size <= len(self.by_offset) else [at for at in self.by_offset if at in offsets]:
            self.by_offset.pop(offset, None)
