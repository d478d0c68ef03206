"""Tasks that go on when the caller that waits for them is cancelled, or times out."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any


def start_unlogged_task[T](work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """A task whose error is not logged if nobody waits for it any more."""
    task = asyncio.create_task(work)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return task


async def await_shielded[T](task: asyncio.Task[T]) -> T:
    """Like ``asyncio.shield``, which logs the task's error if its caller was cancelled."""
    if not task.done():
        await asyncio.wait([task])
    return task.result()


async def cancel_and_wait(*tasks: asyncio.Task[Any] | None) -> None:
    """Cancels these tasks, and waits for their end."""
    if running := [task for task in tasks if task is not None and task.cancel()]:
        await asyncio.wait(running)
