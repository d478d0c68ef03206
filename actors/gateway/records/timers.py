"""The one alarm for all parked fetches and held batches of a gateway."""

from __future__ import annotations

from typing import Protocol

from ...deadlines import Deadlines
from ...lanes.alarm import Alarm
from ...runtime.cluster.cluster_view import ClusterView
from .wait_lists import WaitingFetch


class Holder(Protocol):
    """A link that holds batches."""

    def expire_held_batches(self, now_ms: int) -> None:
        """Fail the batches that are late, and call ``Timers.schedule_batch_expiry`` for the others."""


class Timers:
    """Wakes the gateway at the earliest deadline of its parked fetches and held batches."""

    def __init__(self, cluster: ClusterView, parked_fetches: Deadlines[WaitingFetch]) -> None:
        self._cluster = cluster
        self._parked_fetches = parked_fetches
        self._alarm = Alarm(cluster.loop, self._on_timer)
        self._holding: dict[Holder, None] = {}

    def schedule_batch_expiry(self, link: Holder, deadline_ms: int) -> None:
        """This link holds a batch that expires at this time; 0 does nothing."""
        if deadline_ms:
            self._holding[link] = None
            self.schedule_wakeup(deadline_ms)

    def schedule_wakeup(self, deadline_ms: float) -> None:
        """Wake the gateway at this time, in milliseconds of ``ClusterView.monotonic_ms``, or earlier."""
        # One millisecond later, so that rounding never wakes the gateway before the deadline.
        self._alarm.set_if_earlier(deadline_ms / 1000 + 0.001)

    def _on_timer(self) -> None:
        now = self._cluster.monotonic_ms()
        for call in self._parked_fetches.pop_due(now):
            call.try_complete(final=True)
        holding, self._holding = self._holding, {}
        for link in holding:
            link.expire_held_batches(now)
        if (deadline_ms := self._parked_fetches.earliest) is not None:
            self.schedule_wakeup(deadline_ms)

    def close(self) -> None:
        """Cancel the timer."""
        self._alarm.cancel()
