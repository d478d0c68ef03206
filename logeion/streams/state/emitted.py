"""Remembers which windows were emitted, so that none is emitted again after stream time was set back. Pure.

See docs/design/streams.md#wrong-clocks.
"""

from __future__ import annotations

import msgspec

RANGES_MAX = 6
GAP_MIN_MS = 60_000


class Emitted(msgspec.Struct, omit_defaults=True):
    """Sorted ranges (first, last) that cover the times of an aggregation's emitted windows, and may cover more.

    ``sealed`` has the ranges as they were when stream time was last set back. No window may open in those.
    """

    ranges: list[tuple[int, int]] = []
    sealed: list[tuple[int, int]] = []

    def add_window(self, first_ms: int, last_ms: int) -> None:
        """Notes an emitted window."""
        if self.ranges and (newest := self.ranges[-1])[0] <= first_ms <= newest[1] + GAP_MIN_MS:
            if last_ms > newest[1]:
                self.ranges[-1] = newest[0], last_ms
            return
        ranges: list[tuple[int, int]] = []
        for first, last in sorted([*self.ranges, (first_ms, last_ms)]):
            if ranges and first <= ranges[-1][1] + GAP_MIN_MS:
                ranges[-1] = ranges[-1][0], max(ranges[-1][1], last)
            else:
                ranges.append((first, last))

        def gap_weight(at: int) -> float:
            """The gap that a wrong clock has just left is wide and near."""
            begin, end = ranges[at][1], ranges[at + 1][0]
            return (end - begin) / max(last_ms - begin, end - first_ms)

        if len(ranges) > RANGES_MAX:
            at = min(range(len(ranges) - 1), key=gap_weight)
            ranges[at : at + 2] = [(ranges[at][0], ranges[at + 1][1])]
        self.ranges = ranges

    def may_have_been_emitted(self, time_ms: int) -> bool:
        """Whether a window of this time may have been emitted before stream time was set back."""
        for first, last in reversed(self.sealed):
            if first <= time_ms:
                return time_ms <= last
        return False
