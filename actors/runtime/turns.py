"""The usual turn of a process's event loop, in a module that is compiled (docs/design/event-loops.md#compiled-code).

A turn in which no timer needs attention only polls the sockets and runs the callbacks. All other turns stay asyncio's.
"""

from __future__ import annotations

import asyncio
import selectors
import sys
from collections.abc import Callable
from contextvars import Context, copy_context
from time import monotonic
from typing import Any, Final, final

# ``_Turns`` uses private attributes of asyncio. `make matrix` has tried them up to this Python.
_NEWEST_PYTHON: Final = (3, 14)
_EPOLLIN: Final = 1
_EPOLLOUT: Final = 4
_WAIT_MAX_S: Final = 3600.0
# asyncio removes cancelled timers once there are more than these, and they are the majority.
_CANCELLED_MAX: Final = 100


def new_loop() -> asyncio.AbstractEventLoop:
    """An event loop for a process of the tree."""
    selector = selectors.DefaultSelector()
    loop: Any = asyncio.SelectorEventLoop(selector)
    # A small request reads the clock ten times: without a call in Python around it.
    loop.time = monotonic
    if type(selector).__name__ == "EpollSelector" and sys.version_info[:2] <= _NEWEST_PYTHON and not loop.get_debug():
        turns = _Turns(loop)
        loop._run_once, loop.call_soon = turns.turn, turns.call_soon
    made: asyncio.AbstractEventLoop = loop
    return made


@final
class _Soon:
    """The result of ``call_soon``, in place of ``asyncio.Handle`` and with its private names."""

    def __init__(self, loop: Any, callback: Callable[..., object], arguments: Any, context: Context) -> None:
        self._cancelled = False
        self._loop = loop
        self._callback = callback
        self._args = arguments
        self._context = context

    def cancel(self) -> None:
        self._cancelled = True

    def cancelled(self) -> bool:
        return self._cancelled

    def _run(self) -> None:
        _run(self._loop, self._callback, self._args, self._context)


def _run(loop: Any, callback: Callable[..., object], arguments: Any, context: Context) -> None:
    try:
        if arguments:
            context.run(callback, *arguments)
        else:
            context.run(callback)
    except (SystemExit, KeyboardInterrupt):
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
        self._full_turn = loop._run_once

    def call_soon(self, callback: Callable[..., object], *arguments: Any, context: Context | None = None) -> _Soon:
        soon = _Soon(self._loop, callback, arguments, copy_context() if context is None else context)
        self._ready.append(soon)
        return soon

    def turn(self) -> None:
        ready, wait_s = self._ready, self._until_timers_s()
        if wait_s == 0.0 or self._loop._stopping:
            self._full_turn()
            return
        for descriptor, events in self._poll(0.0 if ready else wait_s, len(self._keys)):
            if (key := self._keys.get(descriptor)) is not None:
                reader, writer = key.data
                if reader is not None and events & ~_EPOLLOUT:
                    ready.append(reader)
                if writer is not None and events & ~_EPOLLIN:
                    ready.append(writer)
        for _ in range(len(ready)):
            handle = ready.popleft()
            if isinstance(handle, _Soon):
                if not handle._cancelled:
                    handle._run()
            elif not handle._cancelled:
                _run(self._loop, handle._callback, handle._args, handle._context)

    def _until_timers_s(self) -> float:
        """How long no timer is due or has to be removed; -1 without timers."""
        timers: list[Any] = self._loop._scheduled
        if not timers:
            return -1.0
        cancelled: int = self._loop._timer_cancelled_count
        if timers[0]._cancelled or cancelled > max(_CANCELLED_MAX, len(timers) // 2):
            return 0.0
        when: float = timers[0]._when
        return max(0.0, min(when - monotonic(), _WAIT_MAX_S))
