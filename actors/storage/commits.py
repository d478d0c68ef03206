"""Records a log's high watermark, without a write for each step of a busy log.

See docs/design/storage.md#the-state-file.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, final

from logeion.log.log import Log

from ..runtime.loop.actor_scope import do_nothing

# The minimum number of times that the high watermark of a busy log advances in a period.
# Below that, a timer costs more than it saves.
BUSY_STEPS: Final = 5
PERIOD_S: Final = 0.5


@final
class Commits:
    """Writes ``partition-state`` at each step, or once a period while ``is_deferring_writes``.

    Calls ``on_calm`` when that ends.
    """

    def __init__(self, log: Log, loop: asyncio.AbstractEventLoop, on_calm: Callable[[], object] = do_nothing) -> None:
        self._log = log
        self._loop = loop
        self._on_calm = on_calm
        # The steps of the present period, and its end while the log is not busy.
        self._steps = 0
        self._period_end = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False

    @property
    def is_deferring_writes(self) -> bool:
        return self._timer is not None

    def advance_high_watermark(self, high_watermark: int) -> None:
        """See ``Log.advance_high_watermark``."""
        if self._timer is not None:
            self._steps += self._log.watermark.advance(high_watermark)
        elif self._log.advance_high_watermark(high_watermark):
            now = self._loop.time()
            if now >= self._period_end:
                self._steps, self._period_end = 0, now + PERIOD_S
            self._steps += 1
            if self._steps >= BUSY_STEPS and not self._closed:
                self._begin_deferral_period()

    def save_high_watermark(self) -> None:
        """Write the high watermark now, if the log is busy.

        A failed log is skipped: after a failed truncation its offsets do not match its files.
        """
        if self._timer is not None and self._log.fatal_error is None:
            self._log.state.write_partition_state()

    def close(self) -> None:
        """Write what is deferred, and each later step at once. The log must still have its lock."""
        self._closed = True
        self._stop_deferring()

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._on_calm, self._timer = do_nothing, None

    def _begin_deferral_period(self) -> None:
        self._steps, self._timer = 0, self._loop.call_later(PERIOD_S, self._end_deferral_period)

    def _end_deferral_period(self) -> None:
        if self._steps < BUSY_STEPS:
            self._stop_deferring()
        else:
            self.save_high_watermark()
            self._begin_deferral_period()

    def _stop_deferring(self) -> None:
        if self._timer is not None:
            self.save_high_watermark()
            self._timer.cancel()
            self._timer, self._steps = None, 0
            self._on_calm()
