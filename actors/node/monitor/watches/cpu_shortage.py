"""Whether a node is short of CPU. Pure.

A Python process runs one thread at a time. So a worker or a Gateway is at its limit when one of its threads runs or
waits for a core nearly all the time. That covers a full core, a crowded host and a container's quota.
"""

from __future__ import annotations

from collections.abc import Mapping

PERIOD_S = 10.0
# A period is short of CPU if one thread has run or waited for this share of it.
BUSY = 0.8
# A thread that has run for a smaller share has little work of its own. Faster code would not help it.
WORKING = 0.1
# So many periods in a row begin a shortage, and so many calm ones end it.
BEGIN_PERIODS, END_PERIODS = 6, 3


class CpuShortage:
    """``present`` is the judgement."""

    def __init__(self) -> None:
        self.present: bool = False
        self._sampled_at = 0.0
        self._times: Mapping[int, tuple[float, float]] = {}
        self._contrary_periods = 0

    def add_sample(self, now: float, times: Mapping[int, tuple[float, float]]) -> None:
        """End a period. ``times`` has the seconds for which each thread has run and waited so far, by its id."""
        period_s, short = now - self._sampled_at, False
        for thread in times.keys() & self._times.keys():
            ran_s, waited_s = (new - old for new, old in zip(times[thread], self._times[thread], strict=True))
            short |= ran_s >= WORKING * period_s and ran_s + waited_s >= BUSY * period_s
        self._sampled_at, self._times = now, times
        self._contrary_periods = 0 if short == self.present else self._contrary_periods + 1
        if self._contrary_periods >= (END_PERIODS if self.present else BEGIN_PERIODS):
            self.present, self._contrary_periods = short, 0
