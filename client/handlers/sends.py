"""The records of ``run`` whose handlers have returned, and whose sends are still on their way."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial

from ..work import SENDS_S, call_soon
from .mailboxes import Entry, Mailboxes


class HandlerSends:
    """Such a record keeps its key waiting, but takes no place of ``concurrency``. ``on_sent`` runs on the loop."""

    def __init__(self, boxes: Mailboxes, on_sent: Callable[[Entry], None]) -> None:
        self._boxes, self._on_sent = boxes, on_sent
        self._loop = asyncio.get_running_loop()
        self._sent: deque[Entry] = deque()
        self._is_report_due = False

    def add(self, entry: Entry, now: float) -> None:
        """Call this when the handler has returned."""
        self._boxes.sending[entry] = now
        entry.work.when_sent(partial(self._note_sent, entry))

    def _note_sent(self, entry: Entry) -> None:
        """Runs in the producer's thread. The report comes later, so the program's callbacks have seen the result."""
        self._sent.append(entry)
        if not self._is_report_due:
            self._is_report_due = True
            call_soon(self._loop, self._report)

    def _report(self) -> None:
        self._is_report_due = False
        for _ in range(len(self._sent)):
            if self._boxes.sending.pop(entry := self._sent.popleft(), None) is not None:
                self._on_sent(entry)

    def hurry_if_awaited(self, entry: Entry) -> None:
        """A batch may linger while there is other work."""
        boxes = self._boxes
        if not boxes.has_ready_records and (entry.following is not None or len(boxes.running) == len(boxes.sending)):
            entry.work.hurry()

    def look(self, now: float) -> None:
        """Call this about once a second. A partition that is given up does not wait out an outage of the producer."""
        for entry, since in list(self._boxes.sending.items()):
            if entry.window.is_closed and now >= since + SENDS_S:
                self.give_up(entry)
            else:
                entry.work.hurry()

    def give_up(self, entry: Entry) -> None:
        """Leaves the record unfinished."""
        entry.work.dismiss()
        self._boxes.fail(entry)
