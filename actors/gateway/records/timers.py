"""The one alarm for all parked fetches and held batches of a gateway."""

from __future__ import annotations

from typing import Protocol

from ...deadlines import Deadlines
from ...lanes.alarm import Alarm
from ...runtime.cluster.cluster_view import ClusterView
from .wait_lists import WaitingFetch


class Holder(Protocol):
    """A link that holds batches."""

    def expire(self, now_ms: int) -> None:
        """Fail the batches that are late, and call ``Timers.holds`` for the others."""


class Timers:
    """Wakes the gateway at the earliest deadline of its parked fetches and held batches."""

    def __init__(self, cluster: ClusterView, parked_fetches: Deadlines[WaitingFetch]) -> None:
        self._cluster = cluster
        self._parked_fetches = parked_fetches
        self._alarm = Alarm(cluster.loop, self._fire)
        self._holding: dict[Holder, None] = {}

    def holds(self, link: Holder, deadline_ms: int) -> None:
        """This link holds a batch that expires at this time; 0 does nothing."""
        if deadline_ms:
            self._holding[link] = None
            self.arm(deadline_ms)

    def arm(self, deadline_ms: float) -> None:
        """Wake the gateway at this time, in milliseconds of ``ClusterView.now_ms``, or earlier."""
        # One millisecond later, so that rounding never wakes the gateway before the deadline.
        self._alarm.set(deadline_ms / 1000 + 0.001)

    def _fire(self) -> None:
        now = self._cluster.now_ms()
        for call in self._parked_fetches.due(now):
            call.attempt(final=True)
        holding, self._holding = self._holding, {}
        for link in holding:
            link.expire(now)
        if (deadline_ms := self._parked_fetches.next) is not None:
            self.arm(deadline_ms)

    def close(self) -> None:
        """Cancel the timer."""
        self._alarm.cancel()
