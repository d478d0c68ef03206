"""The handlers of the asyncio consumer's ``run``: one task for each record."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from collections.abc import Callable
from typing import Any

from ..consumer.dispatcher import OnEnd, enter_handler
from ..consumer.life import CANCELLED_S
from ..consumer.mailboxes import Entry
from ..queues.django_connections import AsyncConnections
from ..queues.handlers import check_handler_result


class HandlerTasks:
    """Each task has a copy of the context in which this object was made."""

    on_end: OnEnd

    def __init__(self, handler: Callable[[Any], object], group: str) -> None:
        self.cancel_s: float = CANCELLED_S
        self._handler, self._group = handler, group
        self._loop, self._context = asyncio.get_running_loop(), contextvars.copy_context()
        self._tasks: dict[Entry, asyncio.Task[None]] = {}
        self._entries: dict[asyncio.Task[None], Entry] = {}
        self._cancelled: set[Entry] = set()
        self._connections = AsyncConnections()
        self._failure: Exception | None = None

    def start(self, entry: Entry) -> None:
        task = self._tasks[entry] = self._loop.create_task(self._handle(entry), context=self._context.copy())
        self._entries[task] = entry
        task.add_done_callback(self._on_task_done, context=self._context)

    async def _handle(self, entry: Entry) -> None:
        span = enter_handler(self._group, entry)
        try:
            result = self._handler(entry.record)
            if inspect.isawaitable(result):
                result = await result
            if result is not None:
                check_handler_result(result, "consumer")
        except BaseException as error:
            if span is not None:
                span.end(error)
            raise
        if span is not None:
            span.end()

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        entry = self._entries.pop(task)
        del self._tasks[entry]
        try:
            error = task.exception()
        except asyncio.CancelledError as cancellation:
            error = cancellation
        if error is None and entry in self._cancelled:
            error = asyncio.CancelledError()  # it has caught the cancellation, maybe in the middle of its work
        if isinstance(error, Exception):
            self._failure = error
        self._connections.close_broken(None)
        self.on_end(entry, error)

    def cancel(self, entry: Entry) -> None:
        if self._tasks[entry].cancel():
            self._cancelled.add(entry)

    async def close(self) -> None:
        failure, self._failure = self._failure, None
        await self._connections.close_broken_at_end(failure)
