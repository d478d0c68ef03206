"""How far the compaction of one log is behind. Pure.

The measure is *growth*: the bytes appended since a compaction became due, divided by the log's size at that time. A
compaction's work is at most proportional to that size. So the log levels off while the growth stays below 1.
"""

from __future__ import annotations

# A smaller log counts as this large, because the time of its compaction is mostly that of a few syncs.
SIZE_MIN = 4 * 1024 * 1024
# Between these growths, the urgency rises from 0 to 1.
CALM_GROWTH, URGENT_GROWTH = 0.25, 0.75
# A burst of writes gives no warning if compaction catches up within this time.
WARN_AFTER_S = 30.0


class CompactionBacklog:
    """A compaction's growth also counts during the next one, which then begins with the same urgency."""

    def __init__(self) -> None:
        self.cannot_keep_up: bool = False
        self._size = SIZE_MIN
        self._growth = self._last_growth = 0.0
        self._kept_up_at = 0.0

    @property
    def urgency(self) -> float:
        """From 0 to 1; see ``Pacer.set_urgency``."""
        share = (max(self._growth, self._last_growth) - CALM_GROWTH) / (URGENT_GROWTH - CALM_GROWTH)
        return min(max(share, 0.0), 1.0)

    def on_compaction_due(self, size: int, now: float) -> None:
        """A compaction of a log of this size begins, or waits for that of another log."""
        self._size, self._last_growth, self._growth = max(size, SIZE_MIN), self._growth, 0.0
        self.on_growth_measured(0, now)

    def on_growth_measured(self, appended: int, now: float) -> None:
        """The log has got this number of bytes since the last call."""
        self._growth += appended / self._size
        if max(self._growth, self._last_growth) < 1:
            self._kept_up_at = now
        self.cannot_keep_up = now - self._kept_up_at > WARN_AFTER_S

    def on_idle(self) -> None:
        """No compaction is due."""
        self._growth = self._last_growth = 0.0
        self.cannot_keep_up = False
