"""The iterations and timers of a process's event loop, compiled (docs/design/event-loops.md#compiled-code)."""

from __future__ import annotations

import asyncio
import selectors
import sys
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from heapq import heapify, heappop, heappush
from time import monotonic
from typing import Any, Final, final

# ``_Turns`` uses private attributes of asyncio. `make matrix` has tried them up to this Python.
_NEWEST_PYTHON: Final = (3, 15)
_EPOLLIN: Final = 1
_EPOLLOUT: Final = 4
_WAIT_MAX_S: Final = 3600.0
# Cancelled timers are removed whenever there are twice as many timers as after the last time, and at least
# ``_SWEEP_MIN``.
_SWEEP_MIN: Final = 128


def new_loop() -> asyncio.AbstractEventLoop:
    """An event loop for a process of the tree."""
    selector = selectors.DefaultSelector()
    loop: Any = asyncio.SelectorEventLoop(selector)
    # A small request reads the clock ten times, so asyncio's Python wrapper is bypassed.
    loop.time = monotonic
    if type(selector).__name__ == "EpollSelector" and sys.version_info[:2] <= _NEWEST_PYTHON and not loop.get_debug():
        turns = _Turns(loop)
        loop._run_once, loop.call_soon = turns.run_once, turns.call_soon
        loop.call_at, loop.call_later = turns.call_at, turns.call_later
    made: asyncio.AbstractEventLoop = loop
    return made


@final
class _Handle:
    """In place of ``asyncio.Handle`` and ``asyncio.TimerHandle``, and with their private names."""

    def __init__(self, callback: Any, arguments: Any, context: Context | None, when: float = 0.0) -> None:
        self._cancelled = False
        self._callback = callback
        self._args = arguments
        self._context = copy_context() if context is None else context
        self._when = when

    def cancel(self) -> None:
        self._cancelled, self._callback, self._args = True, None, None

    def cancelled(self) -> bool:
        return self._cancelled

    def when(self) -> float:
        return self._when


def _run_callback(loop: Any, callback: Callable[..., object], arguments: Any, context: Context) -> None:
    try:
        if arguments:
            context.run(callback, *arguments)
        else:
            context.run(callback)
    except SystemExit, KeyboardInterrupt:
        raise
    except BaseException as error:
        loop.call_exception_handler({"message": f"Exception in callback {callback!r}", "exception": error})


@final
class _Turns:
    def __init__(self, loop: Any) -> None:
        self._loop = loop
        self._ready = loop._ready
        self._poll: Callable[[float, int], list[tuple[int, int]]] = loop._selector._selector.poll
        self._keys: dict[int, Any] = loop._selector._fd_to_key
        # The time and the number of each timer, as a heap.
        self._timers: list[tuple[float, int, _Handle]] = []
        # See ``lanes.turn_ends``.
        self._last: deque[Callable[[], object]] = deque()
        loop.last_calls = self._last
        self._context = copy_context()
        self._number = 0
        self._sweep_at = _SWEEP_MIN

    def call_soon(self, callback: Callable[..., object], *arguments: Any, context: Context | None = None) -> _Handle:
        handle = _Handle(callback, arguments, context)
        self._ready.append(handle)
        return handle

    def call_later(
        self, delay: float, callback: Callable[..., object], *arguments: Any, context: Context | None = None
    ) -> _Handle:
        return self._add_timer(_Handle(callback, arguments, context, monotonic() + delay))

    def call_at(
        self, when: float, callback: Callable[..., object], *arguments: Any, context: Context | None = None
    ) -> _Handle:
        return self._add_timer(_Handle(callback, arguments, context, when))

    def _add_timer(self, timer: _Handle) -> _Handle:
        if len(self._timers) >= self._sweep_at:
            self._timers = [entry for entry in self._timers if not entry[2]._cancelled]
            heapify(self._timers)
            self._sweep_at = max(_SWEEP_MIN, 2 * len(self._timers))
        self._number += 1
        heappush(self._timers, (timer._when, self._number, timer))
        return timer

    def run_once(self) -> None:
        ready, loop = self._ready, self._loop
        wait_s = 0.0 if ready or self._last or loop._stopping else self._seconds_to_next_timer()
        for descriptor, events in self._poll(wait_s, len(self._keys)):
            if (key := self._keys.get(descriptor)) is not None:
                reader, writer = key.data
                if reader is not None and events & ~_EPOLLOUT:
                    ready.append(reader)
                if writer is not None and events & ~_EPOLLIN:
                    ready.append(writer)
        if self._timers:
            now: float = monotonic()
            # As in asyncio, a time that is not a number is due. It would otherwise hold up all other timers.
            while self._timers and not self._timers[0][0] > now:
                ready.append(heappop(self._timers)[2])
        for _ in range(len(ready)):
            handle = ready.popleft()
            if isinstance(handle, _Handle):
                if not handle._cancelled:
                    _run_callback(loop, handle._callback, handle._args, handle._context)
            elif not handle._cancelled:
                _run_callback(loop, handle._callback, handle._args, handle._context)
        # The appends of a turn bring messages, which leave in the second round.
        for _ in range(2):
            for _ in range(len(self._last)):
                _run_callback(loop, self._last.popleft(), None, self._context)

    def _seconds_to_next_timer(self) -> float:
        """How long no timer is due; -1 without timers."""
        timers = self._timers
        while timers and timers[0][2]._cancelled:
            heappop(timers)
        return max(0.0, min(timers[0][0] - monotonic(), _WAIT_MAX_S)) if timers else -1.0
