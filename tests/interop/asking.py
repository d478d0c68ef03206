"""Asks again while a coordinator is not ready to answer."""

from __future__ import annotations

import time
from collections.abc import Callable

# Loading, not available, and another node: a broker says so for a while after its start.
NOT_YET = {14, 15, 16}


def settled(question: Callable[[], int], seconds: float = 30.0) -> int:
    """The error code that this question is answered with once a coordinator answers it."""
    deadline = time.monotonic() + seconds
    while (code := question()) in NOT_YET:
        assert time.monotonic() < deadline, f"still {code} after {seconds} s"
        time.sleep(0.1)
    return code
