"""Tasks that end together. Their failure does not end the process, which has other mirrors to serve."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ..component import Component


class Job(Component):
    """The first exception of a task cancels the other tasks, and ``wait`` raises it."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop)
        self._ended = asyncio.Event()
        self._error: Exception | None = None

    def start_task(self, work: Callable[..., Awaitable[None]], *arguments: object) -> asyncio.Task[None]:
        """Run ``work(*arguments)`` as a task of this job."""

        async def run_and_end_job_on_error() -> None:
            try:
                await work(*arguments)
            except Exception as error:
                self.end(error)

        return self.spawn(run_and_end_job_on_error())

    def end(self, error: Exception | None = None) -> None:
        """Cancel the tasks. Only the first call counts."""
        if not self._ended.is_set():
            self._error = error
            self._ended.set()
            self.cancel_tasks()

    async def wait(self) -> None:
        """Wait until the job has ended and its tasks are done. A cancellation ends the job."""
        try:
            await self._ended.wait()
        finally:
            self.end()
            await asyncio.gather(*self.tasks, return_exceptions=True)
        if self._error is not None:
            raise self._error
