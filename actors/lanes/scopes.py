"""How the code of a process calls one of its actors. In a worker, each call runs in the scope of its actor."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final


class Scope:
    """Calls an actor that has its process for itself. ``runtime.loop.actor_scope`` is for an actor in a worker.

    There is a method for each number of arguments that the hot path has, because ``*arguments`` is slow.
    """

    __slots__ = ("held",)

    def __init__(self) -> None:
        # The callbacks that wait while the actor is paused or suspended; otherwise None.
        self.held: deque[tuple[Callable[..., object], tuple[Any, ...]]] | None = None

    def waits_for_disk(self) -> bool:
        """Whether the actor is suspended for a disk job, and so must not be killed as hung."""
        return False

    def call0(self, callback: Callable[[], object]) -> None:
        callback()

    def call_with_four_args(
        self, callback: Callable[..., object], first: Any, second: Any, third: Any, fourth: Any
    ) -> None:
        callback(first, second, third, fourth)


ALONE: Final = Scope()


def scope_of(loop: asyncio.AbstractEventLoop) -> Scope:
    """The scope of the actor that owns this loop."""
    scope = getattr(loop, "scope", None)
    return scope if isinstance(scope, Scope) else ALONE


class Running:
    """The loop of the actor whose code runs now in a worker; None elsewhere."""

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None


running: Final = Running()
