"""Delays the expiry of offsets and transactional ids after a start, and after a jump of the clock. Pure.

After a start, the cluster may have been down for longer than the retention, and its clients need time to return.
A clock that has jumped ahead may be wrong, and an expiry cannot be undone.
"""

from __future__ import annotations

import math

DELAY_S = 600.0
# The time of day has jumped if it has gained this much on the monotonic clock between two readings.
JUMP_S = 3600.0


class ExpiryDelay:
    """Nothing may expire before the monotonic time ``until``. The delay is at most the retention."""

    def __init__(self, retention_ms: int) -> None:
        self.until: float = -math.inf
        self._delay_s = min(DELAY_S, retention_ms / 1000)
        self._difference_s = math.inf

    def begin(self, mono: float) -> None:
        """Begin the delay now."""
        self.until = mono + self._delay_s

    def update_remaining_delay(self, mono: float, wall_ms: int) -> float:
        """Begin the delay if the time of day has jumped ahead. Returns the seconds of the delay that are left."""
        before, self._difference_s = self._difference_s, wall_ms / 1000 - mono
        if self._difference_s > before + JUMP_S:
            self.begin(mono)
        return max(0.0, self.until - mono)
