"""Frees ended actors and closed connections, which are cycles of references.

Python looks at its oldest objects only after a hundred collections of young ones. In a node that can take days. Such a
full collection also stops the process, for a second if it has 20,000 partitions. So a large process that serves clients
puts it off (docs/design/event-loops.md#garbage-collection).
"""

from __future__ import annotations

import asyncio
import gc
import sys
import time

from logeion import host

CHECK_S = 30.0
# Python looks for cycles after 700 new objects by default. That is after every few starts of an actor.
YOUNG = 5_000
# The number of collections of the youngest objects after which their survivors are looked at again.
# Each adds about 5 ms to that.
MIDDLE = 2
# The same for a full collection.
OLD, NEVER = 10, 2**30
# A full collection is due after a growth by ``BLOCKS_MIN`` blocks, and by the share ``GROWTH`` of what the process has
# allocated itself.
BLOCKS_MIN, GROWTH = 2_000, 0.25
# The share of the time that full collections may take.
TIME_SHARE = 0.0005
# The number of blocks from which a process counts as large. Their full collection takes about 50 ms.
LARGE_BLOCKS = 250_000
# The maximum time, and the maximum growth in blocks (about 600 MB), for which a large process delays a full collection.
PUT_OFF_S, PUT_OFF_BLOCKS = 600.0, 8_000_000
# How often a large process counts its youngest objects.
COUNT_S = 0.2


class GarbageCollector:
    """Collects all garbage of a process that has grown. Returns free memory, so that a peak does not stay.

    ``serves_clients``: records wait while this process pauses.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, *, serves_clients: bool) -> None:
        self._loop = loop
        self._serves_clients = serves_clients
        self._inherited = self._alive = sys.getallocatedblocks()
        # When a full collection was last found needless, and when the next one may come.
        self._needless_at = self._not_before = loop.time()
        self._large = self._counting = False
        gc.set_threshold(YOUNG, MIDDLE, OLD)
        if serves_clients:
            gc.callbacks.append(self._on_collection)
        loop.call_later(CHECK_S, self._collect_if_due)

    def _has_large_heap(self) -> bool:
        return self._serves_clients and sys.getallocatedblocks() - self._inherited > LARGE_BLOCKS

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        """Keep Python from a full collection of its own while the process is large."""
        if phase == "stop" and info["generation"]:
            large = self._large = self._has_large_heap()
            gc.set_threshold(YOUNG, MIDDLE, NEVER if large else OLD)
            if large and not self._counting and not self._loop.is_closed():
                self._counting = True
                self._loop.call_soon_threadsafe(self._collect_young_if_many)

    def _collect_young_if_many(self) -> None:
        """Python subtracts every freed object from its count of young ones.

        So work that frees old objects while it makes new ones starts no collection, and the next one takes long.
        """
        # No other thread may run while the list exists: the list could hold a tuple that is about to be resized.
        if next(map(len, map(gc.get_objects, (0,)))) > 2 * YOUNG:
            gc.collect(1)
        self._counting = self._large
        if self._counting:
            self._loop.call_later(COUNT_S, self._collect_young_if_many)

    def _collect_if_due(self) -> None:
        now, began = self._loop.time(), time.thread_time()
        if now >= self._not_before or sys.getallocatedblocks() - self._alive > PUT_OFF_BLOCKS:
            if self._needs_full_collection(now):
                gc.collect()
                self._alive, self._needless_at = sys.getallocatedblocks(), now
            host.release_free_heap_memory()
            self._not_before = now + (time.thread_time() - began) / TIME_SHARE
        self._loop.call_later(CHECK_S, self._collect_if_due)

    def _needs_full_collection(self, now: float) -> bool:
        grown = sys.getallocatedblocks() - self._alive
        if grown <= max(BLOCKS_MIN, GROWTH * (self._alive - self._inherited)):
            self._needless_at = now
            return False
        return not self._has_large_heap() or grown > PUT_OFF_BLOCKS or now > self._needless_at + PUT_OFF_S
