"""The background thread with the event loop that all blocking clients of a process share."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import contextvars
import functools
import logging
import os
import queue
import sys
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Protocol, runtime_checkable

from .. import clock
from ..errors import CallbackWaitError, ClosedError
from ..forks import (
    is_gevent_patched,
    not_picklable_error,
    register_for_fork,
    skips_exit_handlers,
    used_after_fork_error,
    warn_close_after_fork,
)
from ..net.cluster import Cluster, build_standalone_cluster
from . import greenlets
from .log_relay import LOGGERS, LogRelay
from .waiting import wait_interruptibly

log: logging.Logger = logging.getLogger("logeion.client")

# How long the interpreter's exit waits for each producer's unacknowledged records.
EXIT_S = 10.0
# In a child of Celery the producers share that time. Each gets this much after others have used it up.
EXIT_LEAST_S = 1.0
# How long it then waits for the handlers of the log.
EXIT_LOG_S = 2.0


def exit_flush_timeout_s(kind: object) -> float | None:
    """How long the end of a ``with`` may wait for unacknowledged records (None: no limit).

    The limit applies after KeyboardInterrupt, SystemExit and the like: a program that is told to exit must not hang.
    """
    return None if kind is None or (isinstance(kind, type) and issubclass(kind, Exception)) else EXIT_S


class Closable(Protocol):
    """A producer or consumer that must be closed when the interpreter exits."""

    def close_at_exit(self, timeout_s: float) -> None: ...


@runtime_checkable
class Flushable(Protocol):
    """A producer, whose records must be sent before a child of Celery exits."""

    def _flush_at_exit(self, timeout_s: float) -> None: ...


class _Job[T]:
    """Work for another thread. Calling the job never raises: ``done`` gets the result or the error."""

    def __init__(self, work: Callable[[], T]) -> None:
        self._work = work
        self.done: Future[T] = Future()

    def __call__(self) -> None:
        with self:
            self.done.set_result(self._work())

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if error is not None:
            self.done.set_exception(error)
        return True


class _Call[T]:
    """A coroutine on the loop that another thread waits for.

    The end of the coroutine releases a plain lock. A signal handler may interrupt the waiting thread anywhere and then
    wait for the loop itself. So the loop must not need anything that the interrupted thread holds, such as the
    condition of a ``Future``.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T]) -> None:
        self._loop = loop
        self._work = work
        self._task: asyncio.Task[T] | None = None
        self._ended = threading.Lock()
        self._ended.acquire()
        self.when_done: Callable[[], object] = self._ended.release

    def begin(self) -> None:
        self._loop.call_soon_threadsafe(self._create_task)

    def _create_task(self) -> None:
        self._task = self._loop.create_task(self._work)
        self._task.add_done_callback(self._on_task_done)

    def _on_task_done(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # marks it as retrieved: the waiting thread may have been interrupted
        self.when_done()

    @property
    def done(self) -> bool:
        return self._task is not None and self._task.done()

    def wait(self, timeout_s: float | None) -> None:
        """Raises TimeoutError, and what a signal handler raises."""
        if not wait_interruptibly(lambda seconds: self._ended.acquire(timeout=seconds), timeout_s):
            raise TimeoutError

    def result(self) -> T:
        assert self._task is not None
        return self._task.result()

    def cancel(self) -> None:
        self._loop.call_soon_threadsafe(lambda: self._task is not None and self._task.cancel())


def _new_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    # At each wake-up asyncio reads its own socket until a read fails. That costs a twentieth of a call that waits.
    if isinstance(loop, asyncio.SelectorEventLoop) and (wakeups := getattr(loop, "_ssock", None)) is not None:
        loop.add_reader(wakeups, wakeups.recv, 4096)
    return loop


class Background:
    """An event loop in a daemon thread. It runs until the process ends."""

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop = greenlets.new_loop() if is_gevent_patched() else _new_loop()
        clock.use_unfrozen_clock(self.loop)
        self.pid: int = os.getpid()
        self.thread: threading.Thread = threading.Thread(
            target=self._run_event_loop, name="logeion-client", daemon=True
        )
        self.logs: LogRelay = LogRelay()
        # At the interpreter's exit no thread can be started, so the thread that waits for the loop runs these jobs.
        self._jobs: queue.SimpleQueue[Callable[[], object]] | None = None
        self._last_thread = 0
        self._is_stopped = False
        register_for_fork(self)

    def start(self) -> None:
        """Starts the thread. Work that was given to the loop before waits until then."""
        self.thread.start()
        if skips_exit_handlers():
            threading.Thread(target=self._shut_down_after_last_thread, name="logeion-exit", daemon=True).start()

    @property
    def is_in_forked_child(self) -> bool:
        """Whether the loop runs in the parent of this forked process: work given to it here would never run."""
        return os.getpid() != self.pid

    def check_may_wait(self) -> None:
        """Raises ClosedError in a forked child, and CallbackWaitError on the loop's own thread."""
        if self.is_in_forked_child:
            raise used_after_fork_error()
        if self._is_stopped:
            raise ClosedError("the client was closed, because its process ends", "use it in a thread that is no daemon")
        if threading.current_thread() is self.thread:
            raise CallbackWaitError(
                "a callback of the client cannot wait for the client",
                "use add_callback or logeion.aio, or wait in another thread",
            )

    def forked(self) -> None:
        """Has nothing to undo. The loop is registered so that a forked child does not garbage collect it."""

    def __reduce__(self) -> tuple[Any, ...]:
        raise not_picklable_error()

    def on_interpreter_exit(self) -> None:
        """Makes ``run_and_wait`` do the work of ``run_in_thread`` in the calling thread, while that thread waits."""
        self._last_thread = threading.get_ident()
        self._jobs = queue.SimpleQueue()

    async def run_in_thread[T](self, work: Callable[[], T]) -> T:
        """Runs ``work`` in another thread, where it may wait for this loop."""
        until = clock.now() + EXIT_S
        while (jobs := self._jobs) is None:
            try:
                running = self.loop.run_in_executor(None, contextvars.copy_context().run, work)
            except RuntimeError as error:
                # Python shuts the executors down a moment before it calls the exit handlers.
                if "shutdown" not in str(error) or clock.now() >= until:
                    raise
                await clock.sleep(0.01)
            else:
                return await running
        job = _Job(work)
        jobs.put(job)
        return await asyncio.wrap_future(job.done)

    def _shut_down_after_last_thread(self) -> None:
        """Waits for the threads that Python's exit would wait for, then closes all clients and stops the loop.

        Only if ``skips_exit_handlers``: Python calls no exit handlers there, and this loop's thread would keep it
        alive.
        """
        threading.main_thread().join()
        while others := [
            thread
            for thread in threading.enumerate()
            if not thread.daemon and thread is not threading.main_thread() and thread.is_alive()
        ]:
            others[0].join()
        try:
            _close_clients_at_exit()
        finally:
            self._is_stopped = True
            self.loop.call_soon_threadsafe(self.loop.stop)
            self.thread.join(EXIT_S)
            if not self.loop.is_running():
                self.loop.close()  # ends the idle threads of its executor

    def _run_event_loop(self) -> None:
        if is_gevent_patched():
            greenlets.isolate_loop_in_greenlet()
        while True:
            try:
                self.loop.run_forever()
                return
            except (
                SystemExit,
                KeyboardInterrupt,
            ):  # such an error ends asyncio's loop, and all clients of the process would wait for ever
                log.exception("a callback tried to exit the program on the client's own thread, which continues")

    def run_and_wait[T](self, work: Coroutine[Any, Any, T], timeout_s: float | None = None) -> T:
        """Runs ``work`` on the loop and waits for its result. If the wait is interrupted, ``work`` is cancelled.

        Raises what ``work`` raises, TimeoutError, and what ``check_may_wait`` raises.
        """
        try:
            self.check_may_wait()
        except ClosedError, CallbackWaitError:
            work.close()
            raise
        call = _Call(self.loop, work)
        # Only the exiting thread runs jobs. Other threads are daemons, which may wait until the process ends.
        jobs = self._jobs if threading.get_ident() == self._last_thread else None
        if jobs is not None:
            call.when_done = lambda: jobs.put(lambda: None)
        try:
            call.begin()
            if jobs is None:
                call.wait(timeout_s)
            else:
                until = clock.now() + (EXIT_S if timeout_s is None else timeout_s)
                while not call.done:
                    try:
                        jobs.get(timeout=max(until - clock.now(), 0.0))()
                    except queue.Empty:
                        raise TimeoutError(f"not done within {EXIT_S:g} s of the interpreter's exit") from None
            self.logs.wait_until_handled()
            return call.result()
        except asyncio.CancelledError:
            raise ClosedError("the client was closed while this call waited") from None
        finally:
            if not call.done:
                call.cancel()

    def run_close_unless_forked(self, work: Coroutine[Any, Any, object], timeout_s: float | None = None) -> None:
        """Runs ``work``, which closes a client, and waits. Does nothing in a forked child: the parent owns it."""
        if self.is_in_forked_child:
            work.close()
            warn_close_after_fork()
        else:
            self.run_and_wait(work, timeout_s)


_lock = threading.Lock()
_current: Background | None = None
_open: dict[int, Closable] = {}


def _replace_lock_in_child() -> None:
    """Another thread of the parent may have held the lock, also while it made the first loop."""
    global _lock
    _lock = threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_replace_lock_in_child)


def _relay_loop_thread_logs(record: logging.LogRecord) -> bool:
    """A logger's filter, which hands the records of the client's own thread to the ``LogRelay``."""
    current = _current
    if current is None or threading.current_thread() is not current.thread:
        return True
    current.logs.put(record)
    return False


for _name in LOGGERS:
    logging.getLogger(_name).filters.insert(0, _relay_loop_thread_logs)


def get_background_loop() -> Background:
    """This process's background loop, started at the first call."""
    global _current
    with _lock:
        if _current is not None and not _current.is_in_forked_child:
            return _current
        _open.clear()
        new = _current = Background()
        _register_worker_exit_hook()
    # Not under the lock: gevent runs other greenlets meanwhile, and the lock may be older than its patches.
    try:
        new.start()
    except RuntimeError:  # no thread can be started
        _current = None
        raise
    return new


def start_own_cluster(settings: dict[str, Any]) -> tuple[Background, Cluster]:
    """The background loop and a started cluster, for a producer, consumer or admin client with its own connection.

    Removes the cluster's own settings from ``settings``, which are already validated. Raises ConfigError,
    ConnectError.
    """
    loop = get_background_loop()
    cluster = build_standalone_cluster(settings)
    try:
        loop.run_and_wait(cluster.start())
    except BaseException:
        loop.run_and_wait(cluster.close())
        raise
    return loop, cluster


def register_open_client(client: Closable) -> None:
    """Keeps a producer or consumer alive until ``unregister_client``, so that the interpreter's exit can close it."""
    _open[id(client)] = client


def unregister_client(client: Closable) -> None:
    """Removes a closed producer or consumer from those that the interpreter's exit closes."""
    _open.pop(id(client), None)


def _register_worker_exit_hook() -> None:
    """Registers exit handlers with ``multiprocessing`` and Celery, whose forked workers do not call Python's own."""
    process, util = sys.modules.get("multiprocessing.process"), sys.modules.get("multiprocessing.util")
    if process is not None and util is not None:
        finalize = functools.partial(util.Finalize, None, _close_clients_at_exit, exitpriority=0)
        if process.parent_process() is not None:
            finalize()
        else:  # a child of the fork server imports the program first, and then drops all finalizers
            util.register_after_fork(_current, lambda loop: loop.is_in_forked_child or finalize())
    if (signal := getattr(sys.modules.get("celery.signals"), "worker_process_shutdown", None)) is not None:
        # A child inherits its parent's receivers. Ours moves behind them, because they may send records.
        signal.disconnect(_flush_producers_at_exit)
        signal.connect(_flush_producers_at_exit)


def _time_left_s(until: float) -> float:
    """A producer whose cluster answers must not lose its records because another one's does not."""
    return max(until - clock.now(), min(EXIT_LEAST_S, EXIT_S))


def _flush_producers_at_exit(**_: object) -> None:
    """Closes nothing, because a later receiver of Celery's signal may still use its client."""
    if _current is None or _current.is_in_forked_child:
        return
    until = clock.now() + EXIT_S
    for client in reversed(list(_open.values())):
        if isinstance(client, Flushable):
            client._flush_at_exit(_time_left_s(until))
    _current.logs.wait_until_handled(EXIT_LOG_S)


@atexit.register
def _close_clients_at_exit() -> None:
    """The one closer of a process's clients. Each producer gets ``EXIT_S``, however long the others took.

    The ending thread calls it, through ``atexit`` or as a finalizer of ``multiprocessing``. Only where neither runs
    does a thread of ours. Two threads must not call it: each would take the other's jobs, or stop its loop.
    """
    if _current is None or _current.is_in_forked_child:
        return
    _current.on_interpreter_exit()
    _current.logs.wait_until_handled()  # a handler's producer is still open
    limit_s = EXIT_S

    def close_client(client: Closable) -> None:
        nonlocal limit_s
        try:
            client.close_at_exit(limit_s)
        except KeyboardInterrupt:  # the user does not want to wait: other producers only log their unsent records
            limit_s = 0.0

    # In reverse order, and each even if another one raises: the others may still have records to send.
    with contextlib.ExitStack() as ends:
        ends.callback(_current.logs.wait_until_handled, EXIT_LOG_S)
        for client in list(_open.values()):
            ends.callback(close_client, client)
