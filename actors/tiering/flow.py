"""Limits what the uploads of one node send: the requests at a time, and the bytes a second."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from logeion.tiering.stores import StoreError

from ..settings.tiering import TieringSection

AT_ONCE_FIRST, AT_ONCE_MAX = 2, 16
# A transfer is quick if it takes less than this share of the timeout.
QUICK = 0.25


class Flow:
    """A failed transfer halves the transfers at a time, because they share one link. A quick one adds one."""

    def __init__(self, loop: asyncio.AbstractEventLoop, settings: TieringSection) -> None:
        self._loop = loop
        self._quick_s, self._rate = QUICK * settings.timeout_ms / 1000, settings.upload_bytes_per_s
        self._allowed, self._running, self._next_at = AT_ONCE_FIRST, 0, 0.0
        self._waiting: deque[asyncio.Event] = deque()

    @asynccontextmanager
    async def acquire_transfer_slot(self, size: int) -> AsyncIterator[None]:
        """Wait until ``size`` bytes may be sent."""
        while self._running >= self._allowed:
            self._waiting.append(freed := asyncio.Event())
            await freed.wait()
        self._running += 1
        try:
            if self._rate:
                at = max(self._next_at, self._loop.time())
                self._next_at = at + size / self._rate
                await asyncio.sleep(at - self._loop.time())
            began = self._loop.time()
            yield
            if self._loop.time() - began < self._quick_s:
                self._allowed = min(self._allowed + 1, AT_ONCE_MAX)
        except StoreError:
            self._allowed = max(self._allowed // 2, 1)
            raise
        finally:
            self._running -= 1
            while self._waiting:
                self._waiting.popleft().set()
