"""Runs a callback as one actor of a worker. Each message and each timer of that actor passes here.

Only the actor's tasks and futures see its loop as asyncio's running loop. So code that is no coroutine must name
its loop.
"""

from __future__ import annotations

from asyncio import AbstractEventLoop, _get_running_loop, _set_running_loop
from collections.abc import Callable
from time import monotonic
from typing import Any

from ...lanes.scopes import Scope, running
from ...lanes.stream import Frame
from .actor_exit import ActorExit


class ActorScope(Scope):
    """``on_exit`` gets the status if the actor ends itself, and ``on_error`` an uncaught exception."""

    __slots__ = ("_loop", "_on_error", "_on_exit", "ended", "job_is_alive", "worked_before_s", "worked_s")

    def __init__(
        self, loop: AbstractEventLoop, on_exit: Callable[[int], object], on_error: Callable[[BaseException], object]
    ) -> None:
        super().__init__()
        self.ended: bool = False
        # How long the actor's code has run since the worker last measured its load, and how long before.
        self.worked_s: float = 0.0
        self.worked_before_s: float = 0.0
        # Set while the actor is suspended.
        self.job_is_alive: Callable[[], bool] | None = None
        self._loop: AbstractEventLoop | None = loop
        self._on_exit = on_exit
        self._on_error = on_error

    def enter(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Run the callback now, as the actor."""
        if self.ended:
            return
        if self.held is not None:
            for frame in frame_arguments(arguments):
                # The frame's bytes are borrowed: they are overwritten once this call returns.
                frame.retain()
            self.held.append((callback, arguments))
            return
        before, running.loop = running.loop, self._loop
        began = monotonic()
        try:
            callback(*arguments)
        except BaseException as error:
            self._on_exception(error)
        finally:
            self._leave_scope(before, began)

    def waits_for_disk(self) -> bool:
        return self.job_is_alive is not None and self.job_is_alive()

    def call0(self, callback: Callable[[], object]) -> None:
        if self.ended or self.held is not None:
            self.enter(callback)
            return
        before, running.loop = running.loop, self._loop
        began = monotonic()
        try:
            callback()
        except BaseException as error:
            self._on_exception(error)
        finally:
            self._leave_scope(before, began)

    def call_with_four_args(
        self, callback: Callable[..., object], first: Any, second: Any, third: Any, fourth: Any
    ) -> None:
        if self.ended or self.held is not None:
            self.enter(callback, first, second, third, fourth)
            return
        before, running.loop = running.loop, self._loop
        began = monotonic()
        try:
            callback(first, second, third, fourth)
        except BaseException as error:
            self._on_exception(error)
        finally:
            self._leave_scope(before, began)

    def _on_exception(self, error: BaseException) -> None:
        if isinstance(error, ActorExit):
            self._on_exit(error.status)
        else:
            # Also a CancelledError: the loop of the process would end the whole process for it.
            self.report_uncaught_error(error)

    def _leave_scope(self, before: AbstractEventLoop | None, began: float) -> None:
        running.loop = before
        self.worked_s += monotonic() - began

    def run_task_step(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Run a step of a task, or the callback of a future, within ``enter``."""
        before = _get_running_loop()
        _set_running_loop(self._loop)
        try:
            callback(*arguments)
        finally:
            _set_running_loop(before)

    def report_uncaught_error(self, error: BaseException) -> None:
        """Report an exception that the actor has not caught."""
        try:
            self._on_error(error)
        except ActorExit as exit:
            self._on_exit(exit.status)

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._loop = None
        self.job_is_alive = None
        self._on_exit = self._on_error = do_nothing


def do_nothing(*arguments: object) -> None:
    """Takes the place of an ended actor's callback (docs/design/event-loops.md#garbage-collection)."""


def frame_arguments(arguments: tuple[Any, ...]) -> list[Frame]:
    return [argument for argument in arguments if isinstance(argument, Frame)]
