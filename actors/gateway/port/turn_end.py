"""What a gateway does once after each turn of the loop: it tries the woken fetches again, then writes to its clients.

A write wakes the client, which may take the gateway's core. Writes between the requests of a turn would make each
request find the processor's caches cold.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Callable

from ...lanes.turn_ends import make_end_of_turn_scheduler


class Responder:
    """A connection. It is a base class, not a protocol, so that compiled code calls ``flush_responses`` directly."""

    @abstractmethod
    def flush_responses(self) -> None:
        """Send the responses that are ready."""


class TurnEnd:
    """The fetches and connections that wait for the end of this turn."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._plan_run = make_end_of_turn_scheduler(loop, self._retry_fetches_and_flush)
        self._planned = False
        self._woken: list[Callable[[], None]] = []
        self._answered: dict[Responder, None] = {}

    def schedule_fetch_retry(self, attempt: Callable[[], None]) -> None:
        """Make this attempt of a woken fetch. The rest of the turn may bring further records for it."""
        self._woken.append(attempt)
        if not self._planned:
            self._schedule_run()

    def schedule_flush(self, connection: Responder) -> None:
        """Have this connection send its responses."""
        self._answered[connection] = None
        if not self._planned:
            self._schedule_run()

    def close(self) -> None:
        """Forget all that waits."""
        self._woken.clear()
        self._answered.clear()

    def _schedule_run(self) -> None:
        self._planned = True
        self._plan_run()

    def _retry_fetches_and_flush(self) -> None:
        woken, self._woken = self._woken, []
        for attempt in woken:
            attempt()
        answered, self._answered, self._planned = self._answered, {}, False
        if self._woken:
            self._schedule_run()
        for connection in answered:
            connection.flush_responses()
