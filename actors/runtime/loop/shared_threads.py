"""Threads that the actors of a worker share, with a limit for each actor."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from typing import Any


class SharedThreads(Executor):
    """One actor's share of ``pool``: at most ``most`` of its calls run at a time, the others wait in order."""

    def __init__(self, pool: ThreadPoolExecutor, most: int) -> None:
        self._pool = pool
        self._most = most
        self._changed = threading.Condition()
        self._waiting: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._running = 0
        self._on_idle: Callable[[], object] | None = None

    def submit[T](self, work: Callable[..., T], /, *arguments: Any, **named: Any) -> Future[T]:
        """Run this call in a thread."""
        future: Future[T] = Future()
        with self._changed:
            self._waiting.append((future, partial(work, *arguments, **named)))
            if self._running == self._most:
                return future
            self._running += 1
        self._pool.submit(self._run_next_call)
        return future

    def _run_next_call(self) -> None:
        """Do one call, and leave the next one to whichever thread is free: other actors have their turn between."""
        with self._changed:
            future, work = self._waiting.popleft() if self._waiting else (None, None)
        if future is not None and work is not None and future.set_running_or_notify_cancel():
            try:
                result = work()
            except BaseException as error:
                future.set_exception(error)
            else:
                future.set_result(result)
        with self._changed:
            if self._waiting:
                self._pool.submit(self._run_next_call)
                return
            self._running -= 1
            self._changed.notify_all()
            on_idle = self._on_idle if self._running == 0 else None
        if on_idle is not None:
            on_idle()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Wait for the calls that were submitted, or (``cancel_futures``) only for those that run."""
        with self._changed:
            if cancel_futures:
                self._cancel_waiting()
            while wait and self._running:
                self._changed.wait()

    def cancel_and_notify_when_idle(self, on_idle: Callable[[], object]) -> bool:
        """Begin no further call. True if no call runs; otherwise a thread calls ``on_idle`` after the last call."""
        with self._changed:
            self._cancel_waiting()
            if not self._running:
                return True
            self._on_idle = on_idle
            return False

    def _cancel_waiting(self) -> None:
        for future, _ in self._waiting:
            future.cancel()
        self._waiting.clear()
