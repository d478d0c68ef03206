"""The records of ``run`` that begin again after a fixed delay."""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush

from .. import clock
from .mailboxes import Entry, Mailboxes


class Waits:
    """One timer serves all of them. ``on_due`` is called when some may begin."""

    def __init__(self, boxes: Mailboxes, on_due: Callable[[], None]) -> None:
        self._boxes, self._on_due = boxes, on_due
        self._heap: list[tuple[float, int, Entry]] = []
        self._timer: clock.Timer | None = None

    def add(self, entry: Entry, delay_s: float) -> None:
        heappush(self._heap, (clock.now() + delay_s, entry.number, entry))
        self._timer = clock.call_by(self._heap[0][0], self._on_timer, self._timer)

    def _on_timer(self) -> None:
        heap, now = self._heap, clock.now() + 2 * clock.EARLY_S
        while heap and heap[0][0] <= now:
            self._boxes.retry(heappop(heap)[2])
        self._timer = clock.Timer(heap[0][0], self._on_timer) if heap else None
        self._on_due()

    def forget_removed_records(self) -> None:
        """Call this after ``Mailboxes.remove``."""
        self._heap = [row for row in self._heap if row[2].record is not None]
        heapify(self._heap)
        if not self._heap and self._timer is not None:
            self._timer.cancel()
