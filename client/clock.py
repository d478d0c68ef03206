"""The client's clock and timers. They go on while a test has frozen Python's clocks.

freezegun replaces ``time.monotonic``, and with it the clock of asyncio's loops: their timers then never fire, or all at
once. It does not replace ``time.clock_gettime``, which is used here.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import threading
import time
from collections.abc import Callable, Iterable
from types import BuiltinFunctionType, TracebackType
from typing import Any, Protocol

# Seconds since some moment in the past.
now: Callable[[], float]
if hasattr(time, "clock_gettime"):
    now = functools.partial(time.clock_gettime, time.CLOCK_MONOTONIC)
else:  # Windows
    now = functools.partial(time.monotonic)

# A timer may fire this much too early.
EARLY_S = 0.001


def use_unfrozen_clock(loop: asyncio.AbstractEventLoop) -> None:
    """Makes all timers of this loop follow ``now``. Only for the client's own loop."""
    loop.time = now  # type: ignore[method-assign]


def _is_loop_clock_frozen(loop: asyncio.AbstractEventLoop) -> bool:
    return type(time.monotonic) is not BuiltinFunctionType and loop.time is not now


class _Cancellable(Protocol):
    def cancel(self) -> object: ...


class Timer:
    """Calls back once, in the running loop, when ``now()`` is ``when``."""

    __slots__ = ("_args", "_callback", "_handle", "_loop", "when")

    def __init__(self, when: float, callback: Callable[..., object], *args: Any) -> None:
        self.when: float = when
        self._callback: Callable[..., object] | None = callback
        self._args = args
        self._loop = asyncio.get_running_loop()
        self._schedule()

    def cancel(self) -> None:
        """Stops the timer: the callback is not called any more."""
        self._callback = None
        self._args = ()
        self._handle.cancel()

    def hasten(self, when: float) -> bool:
        """Has the callback come at ``when``, unless it is due earlier. False if it has come, or is cancelled."""
        if self._callback is None:
            return False
        # A loop whose clock was frozen since the last call would not call back.
        if when < self.when or _is_loop_clock_frozen(self._loop):
            self.when = min(self.when, when)
            self._handle.cancel()
            self._schedule()
        return True

    def _schedule(self) -> None:
        left_s = max(self.when - now(), 0.0)
        self._handle: _Cancellable
        if _is_loop_clock_frozen(self._loop):
            self._handle = thread = threading.Timer(left_s, self._fire_from_thread)
            thread.daemon = True
            thread.start()
        else:
            self._handle = self._loop.call_later(left_s, self._fire)

    def _fire_from_thread(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile
            self._loop.call_soon_threadsafe(self._fire)

    def _fire(self) -> None:
        callback = self._callback
        if callback is None:
            return
        if self.when - now() > EARLY_S:  # the loop's clock was moved
            self._schedule()
            return
        self._callback = None
        callback(*self._args)


def call_later(delay_s: float, callback: Callable[..., object], *args: Any) -> Timer:
    """Calls ``callback`` in the running loop after ``delay_s`` seconds."""
    return Timer(now() + delay_s, callback, *args)


def call_by(when: float, callback: Callable[[], object], earlier: Timer | None) -> Timer:
    """A timer that calls back at ``when`` or before. ``earlier`` is the last call's result, whose time holds too.

    So a deadline that moves with each request costs no timer for each. The callback must look whether anything is due.
    """
    return earlier if earlier is not None and earlier.hasten(when) else Timer(when, callback)


async def sleep(delay_s: float) -> None:
    """``asyncio.sleep``, by the clock of ``now``."""
    over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    # The future may be done already: the sleeping task may be cancelled in the same turn of the loop.
    timer = call_later(delay_s, lambda: None if over.done() else over.set_result(None))
    try:
        await over
    finally:
        timer.cancel()


class timeout_at:
    """``asyncio.timeout_at``, by the clock of ``now``. None: no limit."""

    def __init__(self, when: float | None) -> None:
        self._when = when
        self._timer: Timer | None = None
        self._inner = asyncio.timeout(None)

    async def __aenter__(self) -> None:
        await self._inner.__aenter__()
        if self._when is not None:
            self._timer = Timer(self._when, self._inner.reschedule, 0.0)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
        await self._inner.__aexit__(kind, error, traceback)


def timeout(delay_s: float | None) -> timeout_at:
    """``asyncio.timeout``, by the clock of ``now``. None: no limit."""
    return timeout_at(None if delay_s is None else now() + delay_s)


async def wait_first_done[F: asyncio.Future[Any]](tasks: Iterable[F], timeout_s: float | None) -> tuple[set[F], set[F]]:
    """(done tasks, other tasks), once one task is done or ``timeout_s`` seconds have passed."""
    waited = set(tasks)
    try:
        async with timeout(timeout_s):
            return await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
    except TimeoutError:
        return set(), waited
