"""The blocks of each ``run`` and loop. At SIGTERM their work stops, and their end begins the program's exit.

``sigterm_watch`` takes the signal, ``asyncio_exit`` ends an event loop, and ``process_end`` the process.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from contextvars import ContextVar
from functools import partial
from typing import NamedTuple

from .asyncio_exit import Commit, EventLoopExit
from .errors import ClosedError
from .forks import is_gevent_patched
from .process_end import EXIT_CODE
from .sigterm_watch import (
    Owner,
    Stoppable,
    Watch,
    begin_work,
    end_work,
    is_main_thread,
    log,
    signalled_watch,
    stoppables,
)

_current_run: ContextVar[Stoppable | None] = ContextVar("logeion_run", default=None)
# A generator shares the context of its loop's body, and the body's tasks inherit it. It must keep no consumer alive.
_begun_loops: ContextVar[tuple[weakref.ref[Stoppable], ...]] = ContextVar("logeion_loops", default=())


class LoopSource(NamedTuple):
    """The consumer or queue that a loop reads."""

    # Ends the loop at its next step. Any thread or a signal handler calls it, with the source's event loop.
    stop: Callable[[asyncio.AbstractEventLoop], object]
    is_closed: Callable[[], bool]
    commit: Commit | None = None  # for asyncio, where no exit handler closes it
    is_lookup: bool = False  # the loop ends by itself, and has nothing to commit


def _watch_to_exit_by(work: Stoppable, error: BaseException | None) -> Watch | None:
    """After a signal the exit replaces the work's own error, which a program may catch and retry."""
    if (watch := signalled_watch()) is None or not (error is None or isinstance(error, Exception)):
        return None
    if work.may_be_needed and not watch.is_overdue:
        return None
    if error is not None and not isinstance(error, ClosedError):
        log.error("an error has followed SIGTERM", exc_info=error)
    return watch


def _keep_exit_in_greenlet() -> None:
    """gevent would raise the exit again in the main greenlet, which may still work on a record.

    A GreenletExit would not do: whoever waits for the greenlet would take that for its success.
    """
    if not is_gevent_patched() or is_main_thread():
        return
    hub = sys.modules["gevent"].get_hub()

    def handle_system_error(kind: object, error: BaseException, traceback: object = None) -> None:
        if not (isinstance(error, SystemExit) and error.code == EXIT_CODE):
            type(hub).handle_system_error(hub, kind, error, traceback)

    hub.handle_system_error = handle_system_error


class _Block:
    """The time of some work, for ``with`` or ``async with``. After SIGTERM its end begins the exit."""

    _is_finalizing = staticmethod(sys.is_finalizing)  # a kept iterator may outlive this module's names

    def __init__(self, work: Stoppable, commit: Commit | None = None) -> None:
        self._work, self._commit = work, commit
        self._is_watched = False

    def _begin(self, owner: Owner) -> None:
        self._is_watched = True
        begin_work(self._work, owner)

    def _end(self) -> None:
        if self._is_watched and not self._is_finalizing():
            end_work(self._work)

    def __enter__(self) -> None:
        self._begin(threading.current_thread())

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if (watch := self._leave(error)) is not None:
            watch.wait_for_other_work()
            _keep_exit_in_greenlet()
            raise SystemExit(EXIT_CODE) from None

    async def __aenter__(self) -> None:
        self._work.loop = asyncio.get_running_loop()
        self._begin(asyncio.current_task() or threading.current_thread())

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if (watch := self._leave(error, asyncio.current_task)) is not None:
            await EventLoopExit.join(watch, self._commit)

    def _leave(self, error: BaseException | None, find_task: Callable[[], Owner | None] = lambda: None) -> Watch | None:
        """Ends the work. Returns the watch if the caller must exit."""
        if not self._is_watched or self._is_finalizing():
            return None
        if signalled_watch() is None:
            self._end()
        if (watch := _watch_to_exit_by(self._work, error)) is not None:
            watch.begin_leaving(find_task() or threading.current_thread())
        stoppables.discard(self._work)
        return watch


class StoppableLoop(_Block):
    """The block of a loop's generator. After SIGTERM the loop ends at its next step, and the block exits.

    A loop that belongs to the work on another record is left alone, so that this record can finish. A lookup in
    another thread stops last, because such work may wait for it. ``home`` is the event loop of a blocking source.
    """

    def __init__(self, source: LoopSource, home: asyncio.AbstractEventLoop | None = None) -> None:
        super().__init__(Stoppable(is_loop=True, is_closed=source.is_closed), source.commit)
        self._source, self._home = source, home
        self._generator: object = None

    def _begin(self, owner: Owner) -> None:
        if _current_run.get() in stoppables:
            return
        outer_loops = [loop for ref in _begun_loops.get() if (loop := ref()) and loop in stoppables and loop.is_open]
        if self._source.is_lookup:
            is_clean_up = (watch := signalled_watch()) is not None and owner in watch.leaving
            if is_clean_up or outer_loops:
                return
            self._work.stops_last = not is_main_thread()
        _begun_loops.set(tuple(map(weakref.ref, [*outer_loops, self._work])))
        self._work.stop = partial(self._source.stop, self._home or asyncio.get_running_loop())
        super()._begin(owner)

    def end_with[T](self, generator: T) -> T:
        """Ends the loop when the program drops its asynchronous generator. asyncio closes that only later."""
        self._generator = weakref.ref(generator, self._on_generator_dropped)
        return generator

    def _on_generator_dropped(self, reference: object) -> None:
        self._generator = None
        self._end()


@contextlib.contextmanager
def _as_current_run(work: Stoppable) -> Iterator[_Block]:
    token = _current_run.set(work)
    try:
        yield _Block(work)
    finally:
        with contextlib.suppress(ValueError):  # a task that is garbage collected ends in another context
            _current_run.reset(token)


@contextlib.contextmanager
def stop_on_sigterm(stop: Callable[[], object], abandon: Callable[[], object] | None = None) -> Iterator[None]:
    """The block of a blocking ``run``. After SIGTERM another thread calls ``stop``, and the block raises SystemExit.

    If the block lasts ``HANDLERS_S`` longer, that thread calls ``abandon``. Without one, SystemExit interrupts it.
    """
    with _as_current_run(Stoppable(stop, abandon)) as block, block:
        yield


@contextlib.contextmanager
def return_on_sigterm(stop: Callable[[], object]) -> Iterator[None]:
    """``stop_on_sigterm``, but the main thread goes on after a block that the signal has ended in order."""
    may_return, has_ended = is_main_thread() and signalled_watch() is None, False
    try:
        with stop_on_sigterm(stop):
            yield
            has_ended = True
    except SystemExit:
        if not (may_return and has_ended):
            raise


@contextlib.asynccontextmanager
async def stop_task_on_sigterm(stop: Callable[[], object], abandon: Callable[[], object]) -> AsyncIterator[None]:
    """``stop_on_sigterm`` for an asyncio ``run``. Both functions are called on its loop."""
    loop = asyncio.get_running_loop()
    with _as_current_run(Stoppable(on_loop(loop, stop), on_loop(loop, abandon))) as block:
        async with block:
            yield


def on_loop(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> Callable[[], None]:
    """A function by which any thread has ``function`` called on this loop."""

    def call() -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(function)

    return call
