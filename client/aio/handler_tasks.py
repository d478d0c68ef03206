"""The handlers of the asyncio consumer's ``run``: one task for each record."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

from .. import clock
from ..consumer.life import CANCELLED_S
from ..handlers.checks import check_handler_result
from ..handlers.context import HandlerContexts, own_app_context
from ..handlers.dispatcher import OnEnd, enter_handler, log
from ..handlers.django_connections import AsyncDjangoScope
from ..handlers.mailboxes import Entry

# A plain function that takes this long blocks the loop. A warning follows once such calls have taken ``WARN_S`` in all.
BLOCKS_S, WARN_S = 0.005, 1.0


class HandlerTasks:
    """Each task has its own context, made from the one in which this object was made."""

    on_end: OnEnd

    def __init__(self, handler: Callable[[Any], object], group: str) -> None:
        self.cancel_s: float = CANCELLED_S
        self._handler, self._group = handler, group
        self._loop, self._contexts = asyncio.get_running_loop(), HandlerContexts(for_threads=False)
        self._context = self._contexts.make_context()  # of the callbacks
        self._tasks: dict[Entry, asyncio.Task[None]] = {}
        self._entries: dict[asyncio.Task[None], Entry] = {}
        self._cancelled: set[Entry] = set()
        self._is_async = inspect.iscoroutinefunction(handler)
        self._blocked_s = 0.0
        self._turn = asyncio.Lock()
        self._django = AsyncDjangoScope()

    def make_room(self) -> bool:
        return True

    def start(self, entry: Entry) -> None:
        task = self._tasks[entry] = self._loop.create_task(self._handle(entry), context=self._contexts.make_context())
        self._entries[task] = entry
        task.add_done_callback(self._on_task_done, context=self._context)

    async def _handle(self, entry: Entry) -> None:
        span = enter_handler(self._group, entry)
        try:
            with self._django, own_app_context():
                result = self._handler(entry.record) if self._is_async else await self._call_plain(entry)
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

    async def _call_plain(self, entry: Entry) -> object:
        """Calls that block take turns with the loop. Else each step of a commit would wait for all tasks' calls."""
        if not self._blocked_s:
            return self._call_timed(entry)
        async with self._turn:
            await asyncio.sleep(0)
            return self._call_timed(entry)

    def _call_timed(self, entry: Entry) -> object:
        began, result = clock.now(), None
        try:
            result = self._handler(entry.record)
            return result
        finally:
            if (call_s := clock.now() - began) >= BLOCKS_S and not inspect.isawaitable(result):
                if self._blocked_s < WARN_S <= self._blocked_s + call_s:
                    log.warning(
                        "the handler of run() is a plain function, and its last call has blocked the event loop for "
                        "%.0f ms. So only one record runs at a time. Make it `async def`, and pass blocking calls to "
                        "asyncio.to_thread. Or use logeion.connect(), whose run() has threads",
                        call_s * 1000,
                    )
                self._blocked_s += call_s

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        entry = self._entries.pop(task)
        del self._tasks[entry]
        try:
            error = task.exception()
        except asyncio.CancelledError as cancellation:
            error = cancellation
        if error is None and entry in self._cancelled:
            error = asyncio.CancelledError()  # it has caught the cancellation, maybe in the middle of its work
        self.on_end(entry, error)

    def cancel(self, entry: Entry) -> None:
        if self._tasks[entry].cancel():
            self._cancelled.add(entry)

    async def close(self) -> None:
        await self._django.close()
