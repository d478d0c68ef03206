"""Whether the event loop may wait for the disk itself: a thread costs more than a short sync.

See docs/design/storage.md#where-an-fsync-runs.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from logeion.log.disk import loop_guard

from ..runtime.system import System
from .sync_times import SyncTimes

# How long a turn may take before other threads take over the logs that wait. On a busy disk a turn takes up to 0.1 s.
LATE_S = 0.25
# How long the loop may be held up by syncs.
LOOP_S: Final = 0.005
# After one sync has held the loop for ``LOOP_S``, threads do all syncs for ``BACKOFF_FACTOR`` times as long.
BACKOFF_FACTOR: Final = 20


class SyncPace:
    """``others_busy`` tells whether an actor of the loop has work to do."""

    def __init__(self, system: System, others_busy: Callable[[], bool]) -> None:
        self.others_busy: Callable[[], bool] = others_busy
        self.times: SyncTimes = SyncTimes()
        self._system = system
        self._time = system.loop.time
        self._slow_until = float("-inf")

    def is_disk_fast(self) -> bool:
        """Whether the last syncs in the loop were short."""
        return self._system.waits_for_disk and self._time() >= self._slow_until

    def run_timed_sync[T](self, sync: Callable[[], T]) -> T:
        """Hold up the loop for this sync, and take note of a slow disk."""
        began = self._time()
        result = loop_guard.call_with_sync_allowed(sync)
        took = self._time() - began
        self.times.record_duration(took, began, awaited=True)
        if took > LOOP_S:
            self._slow_until = began + BACKOFF_FACTOR * took
        return result
