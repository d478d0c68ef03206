"""The one timer for all parked fetches and held batches of a gateway."""

from __future__ import annotations

import asyncio
from typing import Protocol

from ...runtime.cluster_view import ClusterView
from .parked_fetches import ParkedFetches
from .wait_lists import WaitingFetch


class Holder(Protocol):
    """A link that holds batches."""

    def expire(self, now_ms: int) -> None:
        """Fail the batches that are late, and call ``Timers.holds`` for the others."""


class Timers:
    """Wakes the gateway at the earliest deadline of its parked fetches and held batches."""

    def __init__(self, cluster: ClusterView, parked_fetches: ParkedFetches[WaitingFetch]) -> None:
        self._cluster = cluster
        self._parked_fetches = parked_fetches
        self._handle: asyncio.TimerHandle | None = None
        self._at = 0
        self._holding: dict[Holder, None] = {}

    def holds(self, link: Holder, deadline_ms: int) -> None:
        """This link holds a batch that expires at this time; 0 does nothing."""
        if deadline_ms:
            self._holding[link] = None
            self.arm(deadline_ms)

    def arm(self, deadline_ms: int) -> None:
        """Wake the gateway at this time, in milliseconds of ``ClusterView.now_ms``, or earlier; 0 does nothing."""
        if not deadline_ms:
            return
        if self._handle is not None:
            if self._at <= deadline_ms:
                return
            self._handle.cancel()
        self._at = deadline_ms
        # One millisecond later, so that rounding never wakes the gateway before the deadline.
        self._handle = self._cluster.loop.call_at(deadline_ms / 1000 + 0.001, self._fire)

    def _fire(self) -> None:
        self._handle = None
        now = self._cluster.now_ms()
        for call in self._parked_fetches.due(now):
            call.attempt(final=True)
        holding, self._holding = self._holding, {}
        for link in holding:
            link.expire(now)
        self.arm(self._parked_fetches.next_deadline or 0)

    def close(self) -> None:
        """Cancel the timer."""
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None
