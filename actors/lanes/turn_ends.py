"""How the work of one turn of the event loop is done together."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from .scopes import scope_of


def make_end_of_turn_scheduler(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> Callable[[], object]:
    """A function whose each call has the callback run after the others of that turn, as this loop's actor.

    The loop of a node's process needs no further poll of its sockets for that. Any other loop takes the next turn.
    """
    last = getattr(loop, "last_calls", None)
    if last is None:
        return partial(loop.call_soon, callback)
    return partial(last.append, partial(scope_of(loop).call0, callback))
