"""The handlers of the blocking consumer's ``run``: threads that take one record at a time from the client's loop."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections import deque
from collections.abc import Callable
from typing import Any

from .. import clock
from ..handlers.checks import check_handler_result
from ..handlers.context import HandlerContexts, own_app_context
from ..handlers.dispatcher import OnEnd, enter_handler, log
from ..handlers.django_connections import DjangoScope, close_all_connections
from ..handlers.mailboxes import Entry

# How long the end of ``run`` waits for idle threads to close their connections.
JOIN_S = 5.0


class HandlerThreads:
    """Each call has its own context, made from the one in which this object was made.

    A thread is started only when all others are busy, because each may open a connection to a database. The threads
    are daemons, so that one that hangs does not keep the process alive.
    """

    on_end: OnEnd

    def __init__(self, handler: Callable[[Any], object], group: str, loop: asyncio.AbstractEventLoop) -> None:
        self.cancel_s: float = 0.0
        self._handler, self._group, self._loop = handler, group, loop
        self._contexts = HandlerContexts(for_threads=True)
        self._django = DjangoScope(has_own_context=True)
        self._threads: list[threading.Thread] = []
        self._busy = 0
        self._work: queue.SimpleQueue[Entry | None] = queue.SimpleQueue()
        self._ended: deque[tuple[Entry, BaseException | None]] = deque()
        self._is_report_due = self._has_warned = False

    def make_room(self) -> bool:
        if self._busy < len(self._threads):
            return True
        thread = threading.Thread(target=self._serve, name=f"logeion-handler-{self._busy + 1}", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:  # the system's limit of threads
            if not self._threads:
                raise
            if not self._has_warned:
                self._has_warned = True
                log.warning("run() goes on with %d threads, fewer than its concurrency: %s", self._busy, error)
            return False
        self._threads.append(thread)
        return True

    def start(self, entry: Entry) -> None:
        self._busy += 1
        self._work.put(entry)

    def _serve(self) -> None:
        while (entry := self._work.get()) is not None:
            self._ended.append((entry, self._contexts.make_context().run(self._handle, entry)))
            if not self._is_report_due:
                self._is_report_due = True
                self._loop.call_soon_threadsafe(self._report)
        close_all_connections()

    def _handle(self, entry: Entry) -> BaseException | None:
        span, failure = None, None
        try:
            span = enter_handler(self._group, entry)
            with self._django, own_app_context():
                result = self._handler(entry.record)
            if result is not None:
                check_handler_result(result, "consumer")
        except BaseException as error:
            failure = error
        if span is not None:
            span.end(failure)
        return failure

    def _report(self) -> None:
        self._is_report_due = False
        for _ in range(len(self._ended)):  # later ones get another report, so the loop has a turn between
            self._busy -= 1
            self.on_end(*self._ended.popleft())

    def cancel(self, entry: Entry) -> None:
        """A thread cannot be cancelled."""

    async def close(self) -> None:
        for _ in self._threads:
            self._work.put(None)

    def join(self) -> None:
        """In the program's thread, after ``close``: waits for the end of the threads, unless one hangs."""
        until = clock.now() + JOIN_S
        for thread in () if self._busy else self._threads:
            thread.join(max(until - clock.now(), 0.0))
