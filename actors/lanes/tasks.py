"""Tasks that cannot fail unseen. Actors start theirs through ``Component.spawn``."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any


def spawn[T](loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """A task whose exception ends the actor that owns the loop. The caller holds the task while it runs."""
    task = loop.create_task(work)
    task.add_done_callback(_reraise_task_exception)
    return task


def _reraise_task_exception(task: asyncio.Task[Any]) -> None:
    if not task.cancelled():
        task.result()
