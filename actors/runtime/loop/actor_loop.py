"""The event loop of one actor in a worker: a wrapper around the loop of the worker's process.

Each callback runs as the actor that has scheduled it. Log lines carry the actor's name, lanes carry the actor's
``Hello``, and an exception ends only that actor. After an actor's end none of its code runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import warnings
from asyncio import Handle, TimerHandle, events
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from typing import Any

from ...lanes.scopes import running
from ...messages import Hello, Work
from .actor_exit import ActorExit
from .actor_scope import ActorScope, frame_arguments

# The least number of timers at which the cancelled ones are removed.
TIMERS_MIN = 64


class ActorLoop(asyncio.AbstractEventLoop):
    """One actor's loop. ``on_exit`` gets the status if the actor ends itself, ``on_error`` an uncaught exception."""

    def __init__(
        self,
        process: asyncio.AbstractEventLoop,
        hello: Hello,
        *,
        on_exit: Callable[[int], None],
        on_error: Callable[[BaseException], None],
    ) -> None:
        # The loop of the process, which no actor can end.
        self.process: asyncio.AbstractEventLoop = process
        self.hello: Hello = hello
        self.scope: ActorScope = ActorScope(self, on_exit, on_error)
        self.enter: Callable[..., None] = self.scope.enter
        self.time: Callable[[], float] = process.time
        # See ``lanes.turn_ends``.
        self.last_calls: deque[Callable[[], object]] | None = getattr(process, "last_calls", None)
        # Whether the actor waits for ``resume``, and whether it waits for a disk job.
        self.paused: bool = False
        self.suspended: bool = False
        # By number: a timer among its own arguments would be a cycle for the garbage collector.
        self._timers: dict[int, TimerHandle] = {}
        self._timers_made = 0
        self._prune_at = TIMERS_MIN
        self._tasks: dict[asyncio.Task[Any], Coroutine[Any, Any, Any]] = {}
        self._readers: dict[int, tuple[Callable[..., object], tuple[Any, ...]]] = {}
        self._writers: dict[int, tuple[Callable[..., object], tuple[Any, ...]]] = {}

    @property
    def ended(self) -> bool:
        return self.scope.ended

    def end(self) -> None:
        """Run nothing of the actor from here on."""
        if self.ended:
            return
        self.scope.ended, self.scope.held, self.paused = True, None, False
        for timer in self._timers.values():
            timer.cancel()
        for descriptor in self._readers:
            self.process.remove_reader(descriptor)
        for descriptor in self._writers:
            self.process.remove_writer(descriptor)
        tasks, self._tasks = self._tasks, {}
        with warnings.catch_warnings():
            # Some coroutines have not begun, and Python would warn of them.
            warnings.simplefilter("ignore", RuntimeWarning)
            for coroutine in tasks.values():
                # The coroutine in which the actor ends cannot be closed from within.
                with contextlib.suppress(Exception, ActorExit):
                    coroutine.close()
        self._timers.clear()
        self._readers.clear()
        self._writers.clear()

    def work_metrics(self) -> Work:
        """The actor's metrics."""
        held = sum(1 for _, arguments in self.scope.held or () if frame_arguments(arguments))
        return Work(self.scope.worked_before_s + self.scope.worked_s, held, self.paused)

    def pause(self) -> None:
        """Let the actor do nothing until ``resume``, as SIGSTOP does with a process."""
        self.paused = not self.ended
        self._hold_callbacks()

    def resume(self) -> None:
        """Let the actor go on: it gets what has come meanwhile, in order."""
        self.paused = False
        self._run_held_callbacks()

    def suspend(self, job_is_alive: Callable[[], bool]) -> None:
        """See ``System.suspend``. It is independent of an operator's ``pause``."""
        self.suspended, self.scope.job_is_alive = True, job_is_alive
        self._hold_callbacks()

    def end_suspension(self, first: Callable[[], object]) -> None:
        """See ``System.resume``."""
        self.suspended, self.scope.job_is_alive = False, None
        if self.scope.held is not None:
            self.scope.held.appendleft((first, ()))
        self._run_held_callbacks()

    def _hold_callbacks(self) -> None:
        if self.scope.held is None and not self.ended:
            self.scope.held = deque()
            for descriptor in self._readers:
                self.process.remove_reader(descriptor)
            for descriptor in self._writers:
                self.process.remove_writer(descriptor)

    def _run_held_callbacks(self) -> None:
        if self.paused or self.suspended:
            return
        held, self.scope.held = self.scope.held, None
        if held is None or self.ended:
            return
        for descriptor, (callback, arguments) in self._readers.items():
            self.process.add_reader(descriptor, self.enter, callback, *arguments)
        for descriptor, (callback, arguments) in self._writers.items():
            self.process.add_writer(descriptor, self.enter, callback, *arguments)
        # The held callbacks run at once, so that later frames of the same connection cannot overtake them.
        for callback, arguments in held:
            self.enter(callback, *arguments)
            for frame in frame_arguments(arguments):
                frame.release()

    # What asyncio asks of a loop

    def is_running(self) -> bool:
        return not self.ended

    def is_closed(self) -> bool:
        return self.ended

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.ended:
            self.scope.report_uncaught_error(context.get("exception") or RuntimeError(str(context.get("message"))))

    def call_soon(self, callback: Any, *arguments: Any, context: Any = None) -> Handle:  # type: ignore[override]
        if context is None:
            return self.process.call_soon(self.enter, callback, *arguments)
        # Only tasks and futures give a context.
        return self.process.call_soon(self.enter, self.scope.run_task_step, callback, *arguments, context=context)

    def call_soon_threadsafe(self, callback: Any, *arguments: Any, context: Any = None) -> Handle:  # type: ignore[override]
        return self.process.call_soon_threadsafe(self.enter, callback, *arguments, context=context)

    def call_later(self, delay: float, callback: Any, *arguments: Any, context: Any = None) -> TimerHandle:  # type: ignore[override]
        return self.call_at(self.time() + delay, callback, *arguments, context=context)

    def call_at(self, when: float, callback: Any, *arguments: Any, context: Any = None) -> TimerHandle:  # type: ignore[override]
        number = self._timers_made = self._timers_made + 1
        timers = self._timers
        timer = timers[number] = self.process.call_at(
            when, self.enter, self._fire_timer, number, callback, *arguments, context=context
        )
        if len(timers) >= self._prune_at:
            self._timers = timers = {key: kept for key, kept in timers.items() if not kept.cancelled()}
            self._prune_at = max(TIMERS_MIN, 2 * len(timers))
        return timer

    def _fire_timer(self, number: int, callback: Callable[..., object], *arguments: Any) -> None:
        """If this call was held, an earlier callback may have cancelled the timer since."""
        timer = self._timers.pop(number, None)
        if timer is not None and not timer.cancelled():
            callback(*arguments)

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(
        self, coroutine: Any, *, name: Any = None, context: Any = None, eager_start: bool | None = None
    ) -> asyncio.Task[Any]:
        assert not eager_start, "an eager task would begin without its actor's loop as the running one"
        made: Coroutine[Any, Any, Any] = coroutine
        task = asyncio.Task(made, loop=self, name=name, context=context)
        # A pending task is thrown away with its actor, which is no reason for a warning.
        task._log_destroy_pending = False  # type: ignore[attr-defined]
        self._tasks[task] = made
        task.add_done_callback(self._remove_task)
        return task

    def _remove_task(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)

    def run_in_executor(self, executor: Executor | None, work: Callable[..., Any], *arguments: Any) -> Any:  # type: ignore[override]
        assert executor is not None, "an actor's threads come from its System"
        return asyncio.wrap_future(executor.submit(work, *arguments), loop=self)

    # What the loop of the process does for an actor, in tasks of its own

    async def sock_connect(self, sock: Any, address: Any) -> None:
        await self._run_in_process_loop(self.process.sock_connect(sock, address), sock)

    async def sock_recv(self, sock: Any, nbytes: int) -> bytes:
        received: bytes = await self._run_in_process_loop(self.process.sock_recv(sock, nbytes), sock)
        return received

    async def sock_sendall(self, sock: Any, data: Any) -> None:
        await self._run_in_process_loop(self.process.sock_sendall(sock, data), sock)

    async def getaddrinfo(self, host: Any, port: Any, **named: Any) -> Any:
        return await self._run_in_process_loop(self.process.getaddrinfo(host, port, **named))

    async def _run_in_process_loop(self, coroutine: Coroutine[Any, Any, Any], sock: Any = None) -> Any:
        """The result of this coroutine, which the loop of the process runs."""
        task = self.process.create_task(coroutine)
        done = self.create_future()

        def wake() -> None:
            if not done.done():
                done.set_result(None)

        def on_task_done(task: asyncio.Task[Any]) -> None:
            # The actor may give up or end before it reads the error. asyncio would end the whole process for that.
            if not task.cancelled():
                task.exception()
            self.enter(wake)

        task.add_done_callback(on_task_done)
        try:
            await done
        finally:
            if not task.done():
                task.cancel()
                if sock is not None:
                    # The actor closes the socket next, and another socket may get its number before the task has ended.
                    self.process.remove_reader(sock)
                    self.process.remove_writer(sock)
        return task.result()

    def add_reader(self, fd: Any, callback: Callable[..., Any], *args: Any) -> None:  # type: ignore[override]
        self._readers[fd] = (callback, args)
        if self.scope.held is None:
            self.process.add_reader(fd, self.enter, callback, *args)

    def remove_reader(self, fd: Any) -> bool:
        self._readers.pop(fd, None)
        return self.process.remove_reader(fd)

    def add_writer(self, fd: Any, callback: Callable[..., Any], *args: Any) -> None:  # type: ignore[override]
        self._writers[fd] = (callback, args)
        if self.scope.held is None:
            self.process.add_writer(fd, self.enter, callback, *args)

    def remove_writer(self, fd: Any) -> bool:
        self._writers.pop(fd, None)
        return self.process.remove_writer(fd)


def current_actor() -> Hello | None:
    """The actor whose code runs now, in a worker; None elsewhere."""
    loop = running.loop
    # Another thread has no running loop.
    return loop.hello if isinstance(loop, ActorLoop) and events._get_running_loop() is not None else None
