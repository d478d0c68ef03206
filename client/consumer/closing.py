"""Closing a consumer while another task or thread waits for its next record, or while its task is cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from ..errors import ClosedError

Work = Callable[[], Coroutine[Any, Any, None]]


class Closing:
    """Interrupts waiting reads at ``close``: code inside ``interrupt_on_close`` gets ClosedError.

    ``with closing`` suppresses that ClosedError, so that a reading loop simply ends.
    """

    def __init__(self, what: str) -> None:
        self.begun: bool = False
        self._what = what
        self._waits: set[asyncio.Timeout] = set()
        self._ended = asyncio.Event()
        self._why_interrupted = ""

    @property
    def has_waiting_reads(self) -> bool:
        """Whether any code is inside ``interrupt_on_close``."""
        return bool(self._waits)

    @property
    def refuses_reads(self) -> bool:
        """Whether ``close`` or ``refuse_reads`` was called."""
        return self.begun or bool(self._why_interrupted)

    def raise_if_closing(self) -> None:
        """Raises ClosedError once ``close`` was called."""
        if self.begun:
            raise ClosedError(f"the {self._what} was closed", "create another one")

    def raise_if_closed(self) -> None:
        """Raises ClosedError once ``close`` is complete. Until then callbacks may still use the consumer."""
        if self._ended.is_set():
            self.raise_if_closing()

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return self.begun and isinstance(error, ClosedError)

    @contextlib.asynccontextmanager
    async def interrupt_on_close(self) -> AsyncIterator[None]:
        """A block that ``close`` interrupts. The block then raises ClosedError."""
        self._raise_if_interrupted()
        try:
            async with asyncio.timeout(None) as wait:
                self._waits.add(wait)
                try:
                    yield
                finally:
                    self._waits.discard(wait)
        except TimeoutError:
            if wait.expired():
                self._raise_if_interrupted()
            raise

    def refuse_reads(self, why: str) -> None:
        """Makes ``interrupt_on_close`` raise before ``close``. ``with closing`` lets that error pass.

        Any thread or a signal handler may call it. ``expire_waits`` then ends the reads that have begun.
        """
        self._why_interrupted = why

    def _raise_if_interrupted(self) -> None:
        self.raise_if_closing()
        if self._why_interrupted:
            raise ClosedError(f"the {self._what} {self._why_interrupted}")

    def expire_waits(self) -> None:
        """Ends the blocks of ``interrupt_on_close``. Call it on their event loop."""
        for wait in self._waits:
            if not wait.expired():
                wait.reschedule(0.0)

    async def close(self, work: Work, cancelled: Callable[[], object] = lambda: None) -> None:
        """Runs ``work`` by ``run_to_completion``, and raises what it raises. A second call only waits for the first."""
        if self.begun:
            await run_to_completion(self._wait_closed, cancelled)
            return
        self.begun = True
        self.expire_waits()
        try:
            await run_to_completion(work, cancelled)
        finally:
            self._ended.set()

    async def _wait_closed(self) -> None:
        await self._ended.wait()


async def run_to_completion(work: Work, cancelled: Callable[[], object] = lambda: None) -> None:
    """Runs ``work`` in a task until it ends. A cancellation of the caller calls ``cancelled``, and is raised later.

    The caller must not go on sooner: it would close the connections that ``work`` needs, or end the loop. The end of
    ``asyncio.run`` cancels every task, so ``work`` may be begun a second time.
    """
    cancellation: asyncio.CancelledError | None = None
    with _shielded_from_anyio():
        for _ in range(2):
            task = asyncio.create_task(work())
            while not task.done():
                try:
                    await asyncio.wait([task])
                except asyncio.CancelledError as error:
                    cancellation = error
                    cancelled()
            if not task.cancelled():
                break
    try:
        task.result()
    finally:
        if cancellation is not None:
            raise cancellation


def _shielded_from_anyio() -> contextlib.AbstractContextManager[object]:
    """A cancelled scope of anyio cancels its task again in every turn of the loop, so a wait in it would spin."""
    if "anyio._backends._asyncio" not in sys.modules:
        return contextlib.nullcontext()
    scope: contextlib.AbstractContextManager[object] = sys.modules["anyio"].CancelScope(shield=True)
    return scope
