"""Notices that the wall clock was set, by comparing it with the monotonic clock. Pure."""

from __future__ import annotations

STEP_MIN_S, SETTLE_S = 60.0, 20.0


class ClockSteps:
    """A step of the wall clock is in doubt until the clock has stepped back, or has stayed for ``SETTLE_S``."""

    def __init__(self, wall_ms: int, now_s: float) -> None:
        self._offset_s = wall_ms / 1000 - now_s
        self._stepped_s: float | None = None

    def check_for_clock_jump(self, wall_ms: int, now_s: float) -> bool:
        """Takes a reading of both clocks."""
        offset_s = wall_ms / 1000 - now_s
        if abs(offset_s - self._offset_s) >= STEP_MIN_S:
            if self._stepped_s is None:
                self._stepped_s = now_s
            if now_s < self._stepped_s + SETTLE_S:
                return True
        self._offset_s, self._stepped_s = offset_s, None
        return False
