"""Frees ended actors and closed connections, which are cycles of references.

Python looks at its oldest objects only after a hundred collections of young ones. In a node that can take days.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
import time
from collections.abc import Iterator

from logeion import host

LOOK_S = 30.0
# A collection is due after a growth by so many blocks, and by this share of what the process has allocated itself.
BLOCKS_MIN, GROWTH = 2_000, 0.25
# The share of the time that collections may take.
TIME_SHARE = 0.0005


# So many looks in a row may be left out for ``no_full_collection``.
SKIPS_MAX = 5

# One entry for each block under way; the first has the usual thresholds.
_postponed: list[tuple[int, int, int]] = []


@contextlib.contextmanager
def no_full_collection() -> Iterator[None]:
    """For work that keeps a million objects for some seconds. A look at them all would hold up the process in vain."""
    _postponed.append(gc.get_threshold())
    gc.set_threshold(*_postponed[0][:2], 2**30)
    try:
        yield
    finally:
        gc.set_threshold(*_postponed.pop())


class Collector:
    """Collects all garbage of a process that has grown. Returns free memory, so that a peak does not stay."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._inherited = self._alive = sys.getallocatedblocks()
        loop.call_later(LOOK_S, self._look)

    def _look(self, skipped: int = 0) -> None:
        if _postponed and skipped < SKIPS_MAX:
            self._loop.call_later(LOOK_S, self._look, skipped + 1)
            return
        began = time.thread_time()
        if sys.getallocatedblocks() - self._alive > max(BLOCKS_MIN, GROWTH * (self._alive - self._inherited)):
            gc.collect()
            self._alive = sys.getallocatedblocks()
        host.give_back_memory()
        self._loop.call_later(max(LOOK_S, (time.thread_time() - began) / TIME_SHARE), self._look)
