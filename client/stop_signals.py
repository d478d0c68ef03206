"""SIGTERM during a ``run``: the run stops, and the process then exits with 143 by way of its ``with`` blocks.

This applies only in the main thread, and only if the program has left SIGTERM at its default. The reasons are in
docs/design/supervision.md#sigterm-in-a-program.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Any, NoReturn, Protocol
from weakref import WeakKeyDictionary

from . import clock

log: logging.Logger = logging.getLogger("logeion.client")

EXIT_CODE = 128 + signal.SIGTERM
# How long after the signal a run waits for its handlers.
HANDLERS_S = 20.0
# How long after the signal the process ends in any case. ``logeion run`` and Kubernetes kill it after 30 s.
PROCESS_S = 28.0
# How long the exit waits for the records of asyncio producers.
FLUSH_S = 5.0
# Signals this close together count as one: a wrapper may pass on what its whole process group has received.
SAME_SIGNAL_S = 0.2
LOOK_S = 0.02


class AsyncProducer(Protocol):
    """An asyncio producer. The end of its ``with`` does not flush after SystemExit or a cancellation."""

    async def settle(self) -> None: ...


@dataclass(eq=False)
class _Run:
    """The watching thread calls both functions. Without ``abandon``, SystemExit interrupts the main thread."""

    stop: Callable[[], object]
    abandon: Callable[[], object] | None
    loop: asyncio.AbstractEventLoop | None = None


class _Watch:
    """Has SIGTERM while there are runs. After a signal it stays until the process ends.

    Python calls a signal handler only between two instructions of the main thread, which may hang in a database's
    driver. So a thread keeps the deadlines, and learns of signals through Python's wakeup descriptor if that is free.
    """

    def __init__(self) -> None:
        self.runs: list[_Run] = []
        self._replaced = signal.getsignal(signal.SIGTERM)
        self.is_exit_arranged = False  # of an asyncio program
        self._first_at: dict[str, float] = {}  # by who has seen the signal
        self._is_interrupt_due = self._is_own_signal_unread = False
        self._reader, self._writer = socket.socketpair()
        self._writer.setblocking(False)
        self._thread = threading.Thread(target=self._keep_deadlines, name="logeion-sigterm", daemon=True)

    @property
    def is_signalled(self) -> bool:
        return bool(self._first_at)

    def start(self) -> None:
        """Raises RuntimeError if no thread can be started."""
        self._thread.start()
        if (other := signal.set_wakeup_fd(self._writer.fileno(), warn_on_full_buffer=False)) != -1:
            signal.set_wakeup_fd(other)
        signal.signal(signal.SIGTERM, _on_sigterm)

    def give_signal_back(self) -> None:
        """Leaves in place what the program has set meanwhile."""
        if signal.getsignal(signal.SIGTERM) is _on_sigterm:
            signal.signal(signal.SIGTERM, signal.SIG_DFL if self._replaced is _on_sigterm else self._replaced)
        if (other := signal.set_wakeup_fd(-1)) != self._writer.fileno():
            signal.set_wakeup_fd(other)

    def end_thread(self) -> None:
        self._writer.shutdown(socket.SHUT_WR)
        self._thread.join()

    def close_sockets(self) -> None:
        self._reader.close()
        self._writer.close()

    def on_signal_in_main_thread(self) -> None:
        if self._is_interrupt_due:
            self._is_interrupt_due = False
            if self.runs:
                raise SystemExit(EXIT_CODE)
            return
        self._count_signal("main thread")
        with contextlib.suppress(OSError):
            self._writer.send(b"\0")

    def _count_signal(self, witness: str) -> None:
        now = clock.now()
        if now - self._first_at.setdefault(witness, now) > SAME_SIGNAL_S:
            os._exit(EXIT_CODE)

    def _read_signals(self, timeout_s: float | None) -> bool:
        """Returns False after ``end_thread``."""
        try:
            self._reader.settimeout(timeout_s)
            numbers = self._reader.recv(256)
        except TimeoutError:
            return True
        except OSError:  # a forked child has closed the sockets, and under gevent it has this thread too
            sys.exit()
        for number in numbers:
            if number == signal.SIGINT and self.is_signalled:
                os._exit(EXIT_CODE)
            elif number == signal.SIGTERM and self._is_own_signal_unread:
                self._is_own_signal_unread = False
            elif number == signal.SIGTERM and signal.getsignal(signal.SIGTERM) is _on_sigterm:
                self._count_signal("watching thread")
        return bool(numbers)

    def _read_signals_until(self, until: float) -> None:
        while (left_s := until - clock.now()) > 0:
            self._read_signals(left_s)

    def _keep_deadlines(self) -> None:
        while not self.is_signalled:
            if not self._read_signals(None):
                return
        began = clock.now()
        for run in self.runs.copy():
            run.stop()
        self._read_signals_until(began + HANDLERS_S)
        if runs := self.runs.copy():
            _warn("handlers still run %g s after SIGTERM. The process exits, and their work is repeated", HANDLERS_S)
            self._abandon_handlers(runs)
        self._read_signals_until(began + PROCESS_S)
        _warn("the process still runs %g s after SIGTERM, and ends now without further clean-up", PROCESS_S)
        os._exit(EXIT_CODE)

    def _abandon_handlers(self, runs: list[_Run]) -> None:
        for run in runs:
            if run.abandon is not None:
                run.abandon()
        if all(run.abandon is not None for run in runs):
            return
        if (monkey := sys.modules.get("gevent.monkey")) is not None and monkey.is_module_patched("threading"):
            gevent = sys.modules["gevent"]  # a signal's handler would run in this greenlet
            gevent.kill(gevent.get_hub().parent, SystemExit(EXIT_CODE))
        elif signal.getsignal(signal.SIGTERM) is _on_sigterm:
            self._is_interrupt_due = self._is_own_signal_unread = True
            os.kill(os.getpid(), signal.SIGTERM)


_watch: _Watch | None = None
_producers: WeakKeyDictionary[AsyncProducer, asyncio.AbstractEventLoop] = WeakKeyDictionary()
_forking = threading.local()


def _warn(text: str, seconds: float) -> None:
    """Logs in another thread, because a handler that hangs may hold the log's lock."""
    with contextlib.suppress(RuntimeError):  # no thread can be started at the interpreter's exit
        thread = threading.Thread(target=log.warning, args=(text, seconds), daemon=True)
        thread.start()
        thread.join(0.5)


def _on_sigterm(number: int, frame: object) -> None:
    if _watch is not None:
        _watch.on_signal_in_main_thread()
    else:  # a web server has replaced this handler during a run, and has put it back after the run's end
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)


def _is_default_handler(handler: Any) -> bool:
    """ddtrace's handlers count as the default, unless they wrap the program's. Its traces are also sent at an exit."""
    while inspect.isfunction(handler) and handler.__module__ == "ddtrace.internal.utils.signals":
        if handler.__name__ == "_raise_default":
            return True
        handler = inspect.getclosurevars(handler).nonlocals.get("old_signal")
    return handler in (signal.SIG_DFL, _on_sigterm)


def _start_watch() -> _Watch | None:
    """The watch that a run of the calling thread joins. None if SIGTERM is not ours."""
    global _watch
    if threading.current_thread() is not threading.main_thread() or not hasattr(signal, "pthread_sigmask"):
        return None
    if _watch is None and _is_default_handler(signal.getsignal(signal.SIGTERM)):
        _watch = watch = _Watch()
        try:
            watch.start()
        except (RuntimeError, ValueError):  # the limit of threads, or not the main interpreter
            _watch = None
            watch.close_sockets()
    return _watch


def _end_watch_if_idle(watch: _Watch) -> None:
    global _watch
    if watch is _watch and not watch.runs and not watch.is_signalled:
        watch.give_signal_back()
        _watch = None
        if not watch.is_signalled:  # one may have come just now
            watch.end_thread()
            watch.close_sockets()


class _SignalledError(BaseException):
    """A run has ended after SIGTERM."""

    def __init__(self, watch: _Watch) -> None:
        self.watch = watch


@contextlib.contextmanager
def _watched(run: _Run) -> Iterator[None]:
    """Raises _SignalledError after a signal. That replaces the run's own error, which a program may catch and retry."""
    if (watch := _start_watch()) is None:
        yield
        return
    watch.runs.append(run)
    try:
        if watch.is_signalled:
            run.stop()
        yield
    except Exception:
        if not watch.is_signalled:
            raise
        log.exception("an error has followed SIGTERM")
    finally:
        watch.runs.remove(run)
        _end_watch_if_idle(watch)
    if watch.is_signalled:
        raise _SignalledError(watch)


@contextlib.contextmanager
def stop_on_sigterm(stop: Callable[[], object], abandon: Callable[[], object] | None = None) -> Iterator[None]:
    """The block of a blocking ``run``. After SIGTERM another thread calls ``stop``, and the block raises SystemExit.

    If the block lasts ``HANDLERS_S`` longer, that thread calls ``abandon``. Without one, SystemExit interrupts it.
    """
    try:
        with _watched(_Run(stop, abandon)):
            yield
    except _SignalledError:
        raise SystemExit(EXIT_CODE) from None


@contextlib.asynccontextmanager
async def stop_task_on_sigterm(stop: Callable[[], object], abandon: Callable[[], object]) -> AsyncIterator[None]:
    """``stop_on_sigterm`` for an asyncio ``run``. Both functions are called on its loop."""
    loop = asyncio.get_running_loop()

    def call_on_loop(function: Callable[[], object]) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(function)

    try:
        with _watched(_Run(lambda: call_on_loop(stop), lambda: call_on_loop(abandon), loop)):
            yield
        return
    except _SignalledError as signalled:
        watch = signalled.watch
    await _exit_from_loop(watch)


async def _exit_from_loop(watch: _Watch) -> NoReturn:
    """Ends an asyncio program once all of its runs have ended, and its producers are flushed.

    SystemExit stops the loop when it leaves a task, and ``asyncio.run`` then cancels the other tasks. If it reached a
    second task, as through ``gather``, it would stop their clean-up too. So only the main task raises it. Else a
    callback does, and the tasks leave their ``with`` blocks by that cancellation.
    """
    loop = asyncio.get_running_loop()
    is_main_task = "run_until_complete" in repr(asyncio.current_task())  # asyncio tells it only by this callback
    watch.is_exit_arranged |= is_main_task
    while any(run.loop is loop for run in watch.runs):
        await clock.sleep(LOOK_S)
    flushes = [producer.settle() for producer, home in list(_producers.items()) if home is loop]
    with contextlib.suppress(TimeoutError):
        async with clock.timeout(FLUSH_S):
            await asyncio.gather(*flushes)
    if is_main_task:
        raise SystemExit(EXIT_CODE)
    if not watch.is_exit_arranged:
        watch.is_exit_arranged = True
        loop.call_soon(sys.exit, EXIT_CODE)
    while True:
        await loop.create_future()


def flush_after_sigterm(producer: AsyncProducer) -> None:
    """Has this producer of the running loop flushed before the exit: finished handlers may have sent with it."""
    if threading.current_thread() is threading.main_thread():
        _producers[producer] = asyncio.get_running_loop()


def _before_fork() -> None:
    """A signal waits until the child has the default again. Python would drop it, and wake the parent's thread."""
    _forking.mask = None if _watch is None else signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])


def _restore_signal_mask() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    global _watch
    watch, _watch = _watch, None
    _producers.clear()
    try:
        if watch is not None:
            watch.give_signal_back()
            watch.close_sockets()
    finally:
        _restore_signal_mask()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_restore_signal_mask, after_in_child=_after_fork_in_child)
