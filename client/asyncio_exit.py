"""Ends an asyncio program after SIGTERM: flushes its producers, commits, and raises SystemExit in the right task."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, NoReturn, Protocol

from . import clock
from .process_end import EXIT_CODE
from .sigterm_watch import LOOK_S, Watch, is_main_thread

# How long the exit waits for the records of asyncio producers.
FLUSH_S = 5.0
Commit = Callable[[], Coroutine[Any, Any, None]]
_this_thread = threading.local()


class AsyncProducer(Protocol):
    """An asyncio producer. The end of its ``with`` does not flush after SystemExit or a cancellation."""

    async def settle(self) -> None: ...


def _is_main_task(task: asyncio.Task[Any] | None) -> bool:
    return "run_until_complete" in repr(task)  # asyncio tells it only by this callback


class EventLoopExit:
    """Ends the asyncio program of a thread once all work has ended, and its producers are flushed.

    SystemExit stops the loop when it leaves a task, and ``asyncio.run`` then cancels the other tasks. If it reached a
    second task, as through ``gather``, it would stop their clean-up too. So only the main task raises it. Else a
    callback does, and the tasks leave their ``with`` blocks by that cancellation. Another thread's endless loop goes
    on, because the main thread's clean-up may need it: only the stopped tasks are cancelled.
    """

    def __init__(self, watch: Watch) -> None:
        self._watch, self._loop = watch, asyncio.get_running_loop()
        self._waits: dict[asyncio.Future[None], bool] = {}  # whether it is the main task that waits
        self._commits: list[Commit] = []
        self._task = self._loop.create_task(self._exit())

    @classmethod
    async def join(cls, watch: Watch, commit: Commit | None) -> NoReturn:
        """Waits for the exit, which calls ``commit`` first."""
        self: EventLoopExit | None = getattr(_this_thread, "exit", None)
        if self is None or self._task.done() or self._loop is not asyncio.get_running_loop():
            self = _this_thread.exit = cls(watch)
        if commit is not None:
            self._commits.append(commit)
        wait = self._loop.create_future()
        self._waits[wait] = _is_main_task(asyncio.current_task())
        await wait
        raise SystemExit(EXIT_CODE) from None

    async def _exit(self) -> None:
        while self._watch.must_wait(self._loop):
            await clock.sleep(LOOK_S)
        flushes = [producer.settle() for producer, home in list(_producers().items()) if home is self._loop]
        with contextlib.suppress(TimeoutError):
            async with clock.timeout(FLUSH_S):
                await asyncio.gather(*flushes, *(commit() for commit in self._commits), return_exceptions=True)
        if not is_main_thread() and not any(map(_is_main_task, asyncio.all_tasks())):
            for wait in self._waits:
                wait.cancel()
            return
        self._watch.leaving.append(threading.current_thread())
        if main := next((wait for wait, is_main in self._waits.items() if is_main and not wait.done()), None):
            main.set_result(None)
        else:
            self._loop.call_soon(sys.exit, EXIT_CODE)


def _producers() -> weakref.WeakKeyDictionary[AsyncProducer, asyncio.AbstractEventLoop]:
    own: dict[str, weakref.WeakKeyDictionary[AsyncProducer, asyncio.AbstractEventLoop]] = vars(_this_thread)
    return own.setdefault("producers", weakref.WeakKeyDictionary())


def flush_after_sigterm(producer: AsyncProducer) -> None:
    """Has this producer of the running loop flushed before the exit: finished handlers may have sent with it."""
    _producers()[producer] = asyncio.get_running_loop()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _producers().clear())
