"""Closing a consumer while another task or thread waits for its next record."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from ..errors import ClosedError


class Closing:
    """Interrupts waiting reads at ``close``: code inside ``while_open`` gets ClosedError.

    ``with closing`` suppresses that ClosedError, so that a reading loop simply ends.
    """

    def __init__(self, what: str) -> None:
        self.begun: bool = False
        self._what = what
        self._waits: set[asyncio.Timeout] = set()
        self._task: asyncio.Task[None] | None = None

    def check(self) -> None:
        """Raises ClosedError once ``close`` was called."""
        if self.begun:
            raise ClosedError(f"the {self._what} was closed", "create another one")

    def check_end(self) -> None:
        """Raises ClosedError once ``close`` is complete. Until then callbacks may still use the consumer."""
        if self._task is not None and self._task.done():
            self.check()

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return self.begun and isinstance(error, ClosedError)

    @contextlib.asynccontextmanager
    async def while_open(self) -> AsyncIterator[None]:
        """A block that ``close`` interrupts. The block then raises ClosedError."""
        self.check()
        try:
            async with asyncio.timeout(None) as wait:
                self._waits.add(wait)
                try:
                    yield
                finally:
                    self._waits.discard(wait)
        except TimeoutError:
            if wait.expired():
                self.check()
            raise

    async def close(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs ``work`` once and raises what it raises. A second call only waits until the first is done."""
        if self._task is not None:
            await asyncio.wait([self._task])
            return
        self.begun = True
        self._task = asyncio.create_task(work())
        for wait in self._waits:
            wait.reschedule(0.0)
        await asyncio.shield(self._task)
