"""The base of every actor: tasks, timers, and a table of handlers by message type.

A shell is a component, and so is each of its parts that has tasks, timers or messages of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from inspect import iscoroutinefunction
from typing import Any, ClassVar

from .lanes.alarm import Alarm
from .lanes.lane import Lane, refuse_unknown_message
from .lanes.stream import Frame
from .lanes.tasks import spawn
from .messages import AnyMessage, Message

Answer = Message | None


def handles[Handler: Callable[[Any, Lane, int, Any], Answer | Coroutine[Any, Any, Answer]]](
    *types: type[Message],
) -> Callable[[Handler], Handler]:
    """Mark a method ``(self, lane, request, message)`` as the handler of these message types.

    A message that the handler returns is the answer. A handler that returns None answers later, by ``lane.reply``, or
    its message needs no answer. An ``async`` handler runs as a task.
    """

    def mark_handler(handler: Handler) -> Handler:
        vars(handler)["handled_types"] = types
        return handler

    return mark_handler


class Component:
    """Runs on one actor's loop. Its tasks and timers end with the actor, and their exceptions end the actor."""

    # The name of the handler for each message type. A subclass can thus override a handler as any other method.
    handlers: ClassVar[dict[type[Message], str]] = {}
    _async_handlers: ClassVar[set[str]] = set()

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        cls.handlers = {
            handled: name
            for base in reversed(cls.__mro__)
            for name, member in vars(base).items()
            for handled in getattr(member, "handled_types", ())
        }
        cls._async_handlers = {name for name in cls.handlers.values() if iscoroutinefunction(getattr(cls, name))}

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop: asyncio.AbstractEventLoop = loop
        # The running tasks. The keys of a dict keep their order, so a simulation repeats exactly.
        self.tasks: dict[asyncio.Task[Any], None] = {}

    # Tasks and timers

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run the coroutine as a task."""
        task = spawn(self.loop, work)
        self.tasks[task] = None
        task.add_done_callback(self.tasks.pop)
        return task

    def cancel_tasks(self) -> None:
        """Cancel this component's tasks while the actor goes on."""
        for task in self.tasks:
            task.cancel()

    def start_timer(self, seconds: float, callback: Callable[..., object], *arguments: object) -> asyncio.TimerHandle:
        """Call back once, after this time. ``Alarm`` is for a deadline that moves."""
        return self.loop.call_later(seconds, callback, *arguments)

    def break_reference_cycles(self) -> None:
        """Break the ended actor's cycles of references, so that its memory is freed at once.

        See docs/design/event-loops.md#garbage-collection.
        """
        loop, attributes = self.loop, list(vars(self).values())
        self.tasks.clear()
        vars(self).clear()
        self.loop, self.tasks = loop, {}
        for part in attributes:
            if isinstance(part, Alarm):
                part.close()
            elif isinstance(part, Component) and part.loop is loop:
                part.break_reference_cycles()

    # Messages

    def accept_lane(self, lane: Lane) -> None:
        """Receive this lane's messages, and the news of its end."""
        lane.on_message, lane.on_closed = self.on_message, self.on_lane_closed

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        """An accepted lane has ended."""

    def on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        """Take a message. Override this only for the types that need the frame's payload, or the last microsecond."""
        self.dispatch(lane, request, message)

    def dispatch(self, lane: Lane, request: int, message: AnyMessage) -> None:
        """Give the message to its handler. A message without a handler is refused."""
        name = self.handlers.get(type(message))
        if name is None:
            refuse_unknown_message(lane, request, message)
        elif name in self._async_handlers:
            self.spawn(_await_handler_and_reply(getattr(self, name), lane, request, message))
        elif (answer := getattr(self, name)(lane, request, message)) is not None:
            lane.reply(request, answer)


async def _await_handler_and_reply(
    handler: Callable[..., Awaitable[Answer]], lane: Lane, request: int, message: Message
) -> None:
    if (answer := await handler(lane, request, message)) is not None:
        lane.reply(request, answer)
