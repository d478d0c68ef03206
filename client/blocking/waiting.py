"""Waits of the user's thread that let signal handlers run.

A signal interrupts the wait for a lock only if it reaches that thread during the system call. It can also come just
before the call, or reach another thread. Python then runs the handler only after the wait, which may never end.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from .. import clock

# The longest delay of such a handler.
SIGNAL_CHECK_S = 0.25


def wait_interruptibly(wait: Callable[[float], object], timeout_s: float | None) -> bool:
    """Calls ``wait`` with short timeouts until its result is true. False after ``timeout_s`` (None: no limit)."""
    left_s = math.inf if timeout_s is None else max(0.0, timeout_s)
    deadline = clock.now() + left_s
    while not wait(min(left_s, SIGNAL_CHECK_S)):
        left_s = deadline - clock.now()
        if left_s <= 0:
            return False
    return True
