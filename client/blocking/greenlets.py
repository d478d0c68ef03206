"""The client's event loop under gevent, where its thread is a greenlet in the program's own thread.

asyncio keeps the running loop for each real thread. So all other greenlets would see the client's loop as theirs:
Django would refuse their queries, and ``asyncio.run`` would refuse to start.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
from typing import Any

from ..forks import stand_still_in_child_of


def new_loop() -> asyncio.AbstractEventLoop:
    """A loop that waits by gevent's selector, and stands still in a forked child."""
    pid = os.getpid()

    class Selector(selectors.DefaultSelector):
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            events = super().select(timeout)
            stand_still_in_child_of(pid)
            return events

    return asyncio.SelectorEventLoop(Selector())


def isolate_loop_in_greenlet() -> None:
    """Gives the calling greenlet a running loop of its own, which no other greenlet sees."""
    greenlet = sys.modules["greenlet"]
    own, earlier = greenlet.getcurrent(), greenlet.gettrace()
    hidden: asyncio.AbstractEventLoop | None = None

    def swap_running_loop() -> None:
        nonlocal hidden
        shown, hidden = hidden, asyncio._get_running_loop()
        asyncio._set_running_loop(shown)

    def on_greenlet_switch(event: str, greenlets: tuple[Any, Any]) -> None:
        if own in greenlets:
            swap_running_loop()
        if earlier is not None:
            earlier(event, greenlets)

    swap_running_loop()
    greenlet.settrace(on_greenlet_switch)
