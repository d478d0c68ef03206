"""Loaded by every Python on a test host.

libfaketime 0.9.10 shifts the deadline of ``clock_nanosleep`` even on the monotonic clock, so ``time.sleep`` fails.
"""

import select
import time


def _sleep(seconds: float) -> None:
    select.select([], [], [], seconds)


time.sleep = _sleep
