"""Takes SIGTERM while the main thread is in a ``run`` or a loop, stops those of all threads, and keeps the deadlines.

It does so only if the program has left SIGTERM at its default. The reasons are in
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
import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from . import clock
from .forks import is_gevent_patched, skips_exit_handlers, stand_still_in_child_of
from .process_end import EXIT_CODE, die_after_main_thread, die_now

log: logging.Logger = logging.getLogger("logeion.client")
Owner = threading.Thread | asyncio.Task[Any]

# How long after the signal the handlers and the bodies of loops may run.
HANDLERS_S = 20.0
# How long after the signal the process ends in any case. ``logeion run`` and Kubernetes kill it after 30 s.
PROCESS_S = 28.0
# How long after the main thread the threads of stopped consumers may clean up.
THREADS_S = 5.0
# Signals this close together count as one: a wrapper may pass on what its whole process group has received.
SAME_SIGNAL_S = 0.2
LOOK_S = 0.02
POOL_WORKER = "concurrent.futures.thread", "_worker"


@dataclass(eq=False, slots=True, weakref_slot=True)
class Stoppable:
    """A ``run`` or a loop. Without ``abandon``, SystemExit interrupts the main thread after ``HANDLERS_S``."""

    stop: Callable[[], object] = lambda: None
    abandon: Callable[[], object] | None = None
    is_loop: bool = False
    is_closed: Callable[[], bool] = lambda: False
    owner: Callable[[], Owner | None] = lambda: None
    loop: asyncio.AbstractEventLoop | None = None
    is_in_main_thread: bool = False
    stops_last: bool = False

    @property
    def is_open(self) -> bool:
        """A program may keep the iterator of a closed consumer."""
        return not self.is_closed()

    @property
    def goes_on(self) -> bool:
        return self.is_open and (not self.is_loop or _is_running(self.owner()))

    @property
    def may_be_needed(self) -> bool:
        """Whether the record of some other work may still wait for this one."""
        return self.stops_last and any(not work.stops_last and work.goes_on for work in stoppables.copy())

    def stop_unless_needed(self) -> None:
        if not self.may_be_needed:
            self.stop()


class Watch:
    """Has SIGTERM while the main thread has work. After a signal it keeps it until the process ends.

    Python calls a signal handler only between two instructions of the main thread, which may hang in a database's
    driver. So a thread keeps the deadlines, and learns of signals through Python's wakeup descriptor if that is free.
    """

    def __init__(self) -> None:
        self.has_signal: bool = False
        self.is_overdue: bool = False  # nobody waits for work any more
        self.is_main_exiting: bool = False
        self.leaving: list[Owner] = []  # their work has stopped, and their ``with`` blocks end
        self._replaced: Any = signal.SIG_DFL
        self._is_default_restored = False
        self._first_at: dict[str, float] = {}  # by who has seen the signal
        self._is_interrupt_due = self._is_own_signal_unread = False
        self._pid = os.getpid()
        self._reader, self._writer = socket.socketpair()
        self._writer.setblocking(False)
        self.thread: threading.Thread = threading.Thread(
            target=self._keep_deadlines, name="logeion-sigterm", daemon=True
        )

    @property
    def is_signalled(self) -> bool:
        return bool(self._first_at)

    def take_signal(self) -> None:
        if (other := signal.set_wakeup_fd(self._writer.fileno(), warn_on_full_buffer=False)) != -1:
            signal.set_wakeup_fd(other)
        if (replaced := signal.signal(signal.SIGTERM, _on_sigterm)) is not _on_sigterm:
            self._replaced = replaced
        self.has_signal, self._is_default_restored = True, False

    def give_signal_back(self) -> None:
        """Leaves in place what the program has set meanwhile."""
        if not self.has_signal:
            return
        self.has_signal = False
        if signal.getsignal(signal.SIGTERM) is _on_sigterm:
            self._is_default_restored = True
            signal.signal(signal.SIGTERM, self._replaced)
        if (other := signal.set_wakeup_fd(-1)) != self._writer.fileno():
            signal.set_wakeup_fd(other)

    def end_thread(self) -> None:
        self._writer.shutdown(socket.SHUT_WR)
        self.thread.join()

    def close_sockets(self) -> None:
        self._reader.close()
        self._writer.close()

    def on_signal_in_main_thread(self) -> None:
        if self._is_interrupt_due:
            self._is_interrupt_due = False
            if not self.is_main_exiting:
                self.is_main_exiting = True
                raise SystemExit(EXIT_CODE)
            return
        self._count_signal("main thread")
        with contextlib.suppress(OSError):
            self._writer.send(b"\0")
        for work in stoppables.copy():
            if work.is_loop and not work.stops_last:
                work.stop()  # the watching thread may come some records later

    def _count_signal(self, witness: str) -> None:
        if not self.is_signalled:
            if not any(work.is_in_main_thread and work.is_open for work in stoppables.copy()):
                die_now()
            try:
                die_after_main_thread(self._wait_for_threads)
            except RuntimeError:  # the program has ended, and has kept an iterator
                die_now()
        now = clock.now()
        if now - self._first_at.setdefault(witness, now) > SAME_SIGNAL_S:
            die_now()

    def _read_signals(self, timeout_s: float | None) -> bool:
        """Returns False after ``end_thread``."""
        try:
            self._reader.settimeout(timeout_s)
            numbers = self._reader.recv(256)
        except TimeoutError:
            return True
        except OSError:  # the sockets are closed, as in a forked child
            stand_still_in_child_of(self._pid)
            sys.exit()
        for number in numbers:
            if number == signal.SIGINT and self.is_signalled:
                die_now()
            elif number == signal.SIGTERM and self._is_own_signal_unread:
                self._is_own_signal_unread = False
            # Python drops a signal that comes just as its handler is removed.
            elif number == signal.SIGTERM and (self._is_default_restored or has_sigterm()):
                self._count_signal("watching thread")
        return bool(numbers)

    def _read_signals_until(self, until: float) -> None:
        while (left_s := until - clock.now()) > 0:
            self._read_signals(min(left_s, LOOK_S))
            for work in stoppables.copy():
                if work.stops_last:
                    work.stop_unless_needed()

    def _keep_deadlines(self) -> None:
        while not self.is_signalled:
            if not self._read_signals(None):
                return
        began = clock.now()
        for work in stoppables.copy():
            work.stop_unless_needed()
        self._read_signals_until(began + HANDLERS_S)
        self._abandon_work()
        self._read_signals_until(began + PROCESS_S)
        _warn("the process still runs %g s after SIGTERM, and ends now without further clean-up", PROCESS_S)
        die_now()

    def _abandon_work(self) -> None:
        if works := [work for work in stoppables.copy() if work.is_open]:
            _warn("handlers still run %g s after SIGTERM. The process exits, and their work is repeated", HANDLERS_S)
        self.is_overdue = True
        for work in works:
            if work.abandon is not None:
                work.abandon()
        if self.is_main_exiting or any(work.is_in_main_thread and work.abandon for work in works):
            return
        if is_gevent_patched():
            gevent = sys.modules["gevent"]  # a signal's handler would run in this greenlet
            gevent.kill(gevent.get_hub().parent, SystemExit(EXIT_CODE))
        elif has_sigterm():
            self._is_interrupt_due = self._is_own_signal_unread = True
            os.kill(os.getpid(), signal.SIGTERM)

    def begin_leaving(self, owner: Owner) -> None:
        """Notes that this thread or task ends. So do its outer loops, whose current records stay unfinished."""
        self.leaving.append(owner)
        self.is_main_exiting |= is_main_thread()
        stoppables.difference_update([work for work in stoppables.copy() if work.owner() is owner])

    def must_wait(self, loop: asyncio.AbstractEventLoop | None = None) -> bool:
        """Whether other work goes on, which may need the clients that the caller's ``with`` blocks would close.

        Nobody else waits for the main thread: its work may itself wait for the caller.
        """
        return not self.is_overdue and any(
            work.goes_on
            for work in stoppables.copy()
            if not work.is_in_main_thread or (loop is not None and work.loop is loop)
        )

    def wait_for_other_work(self) -> None:
        self.begin_leaving(threading.current_thread())
        while self.must_wait():
            time.sleep(LOOK_S)

    def _wait_for_threads(self) -> None:
        self.wait_for_other_work()
        until, this = clock.now() + THREADS_S, threading.current_thread()
        while clock.now() < until and any(owner is not this and _is_running(owner) for owner in self.leaving):
            time.sleep(LOOK_S)


_watch: Watch | None = None
stoppables: set[Stoppable] = set()  # of all threads
_this_thread = threading.local()


def _warn(text: str, seconds: float) -> None:
    """Logs in another thread, because a handler that hangs may hold the log's lock."""
    with contextlib.suppress(RuntimeError):  # no thread can be started at the interpreter's exit
        thread = threading.Thread(target=log.warning, args=(text, seconds), daemon=True)
        thread.start()
        thread.join(0.5)


def _on_sigterm(number: int, frame: object) -> None:
    if _watch is not None and (_watch.has_signal or _watch.is_signalled):
        _watch.on_signal_in_main_thread()
    else:  # a web server has replaced this handler during a run, and has put it back after the run's end
        die_now()


def has_sigterm() -> bool:
    """Whether this module handles SIGTERM now."""
    return signal.getsignal(signal.SIGTERM) is _on_sigterm


def _is_default_handler(handler: Any) -> bool:
    """ddtrace's handlers count as the default, unless they wrap the program's. Its traces are also sent at an exit."""
    while inspect.isfunction(handler) and handler.__module__ == "ddtrace.internal.utils.signals":
        if handler.__name__ == "_raise_default":
            return True
        handler = inspect.getclosurevars(handler).nonlocals.get("old_signal")
    return handler in (signal.SIG_DFL, _on_sigterm)


def is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


def _is_running(owner: Owner | None) -> bool:
    """A pool's thread that waits for its next call counts as ended."""
    if owner is None:
        return False
    if isinstance(owner, asyncio.Future):  # gevent replaces the class of threads
        return not owner.done() and owner.get_loop().is_running()
    frame = sys._current_frames().get(owner.ident or 0)
    is_idle = frame and (frame.f_globals.get("__name__"), frame.f_code.co_name) == POOL_WORKER
    return not is_idle and owner in threading.enumerate()


def signalled_watch() -> Watch | None:
    """None until SIGTERM has come."""
    watch = _watch
    return watch if watch is not None and watch.is_signalled else None


def begin_work(work: Stoppable, owner: Owner) -> None:
    """Has this work stopped at SIGTERM, or at once if that has come."""
    work.owner, work.is_in_main_thread = weakref.ref(owner), is_main_thread()
    stoppables.add(work)
    if work.is_in_main_thread and hasattr(signal, "pthread_sigmask"):
        _take_signal_if_default()
    if signalled_watch():
        work.stop_unless_needed()


def _take_signal_if_default() -> None:
    global _watch
    if not _is_default_handler(signal.getsignal(signal.SIGTERM)):
        return
    if _watch is None:
        watch = Watch()
        try:
            watch.thread.start()
        except RuntimeError:  # the limit of threads
            watch.close_sockets()
            return
        _watch = watch
    with contextlib.suppress(ValueError):  # not the main interpreter
        _watch.take_signal()


def end_work(work: Stoppable) -> None:
    """The watching thread outlives a loop, because a program may begin one for each record."""
    global _watch
    stoppables.discard(work)
    if (watch := _watch) is None or watch.is_signalled or not is_main_thread():
        return
    if any(other.is_in_main_thread and other.is_open for other in stoppables.copy()):
        return
    watch.give_signal_back()
    if (not work.is_loop or skips_exit_handlers()) and not watch.is_signalled:  # one may have come just now
        _watch = None
        watch.end_thread()
        watch.close_sockets()


def _before_fork() -> None:
    """A signal waits until the child has the default again. Python would drop it, and wake the parent's thread."""
    _this_thread.mask = None if _watch is None else signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])


def _restore_signal_mask() -> None:
    if (mask := getattr(_this_thread, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    global _watch
    watch, _watch = _watch, None
    stoppables.clear()
    try:
        if watch is not None:
            watch.give_signal_back()
            watch.close_sockets()
    finally:
        _restore_signal_mask()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_restore_signal_mask, after_in_child=_after_fork_in_child)
