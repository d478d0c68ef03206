"""Events as log lines. A failover makes thousands of events, so their lines are written a few at a time."""

from __future__ import annotations

import asyncio
import logging
from collections import deque

from logeion.admin_api.shapes import Event

from ....component import Component

log: logging.Logger = logging.getLogger("logeion.actors.node.events")

# The number of lines written in each period, the period, and the maximum number of waiting events.
LINES, PERIOD_S, WAITING_MAX = 20, 0.05, 4_000
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}


class EventLog(Component):
    """Writes each event with the time at which it happened."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop)
        self._soon: deque[Event] = deque()
        self._waiting: deque[Event] = deque()
        self._period = self._written = self._dropped = 0

    def write(self, event: Event) -> None:
        """Write the event now or soon. An event about a whole node never waits."""
        if not log.isEnabledFor(_LEVELS[event.level]):
            return
        period = int(self.loop.time() / PERIOD_S)
        self._period, self._written = period, (self._written + 1 if period == self._period else 1)
        if event.kind.startswith(("node.", "quorum.")):
            self._flush()
            _log_event(event)
        elif self._written <= LINES and not self._waiting:
            # Node first acts on the event: clients may wait for that.
            self._soon.append(event)
            self.loop.call_soon(self._flush)
        elif len(self._waiting) >= WAITING_MAX:
            self._dropped += 1
        else:
            if not self._waiting:
                self.start_timer(PERIOD_S, self._on_timer)
            self._waiting.append(event)

    def _flush(self) -> None:
        while self._soon:
            _log_event(self._soon.popleft())

    def _on_timer(self) -> None:
        self._write_next_batch()
        if self._waiting:
            self.start_timer(PERIOD_S, self._on_timer)
        else:
            self.close()

    def _write_next_batch(self) -> None:
        for _ in range(min(LINES, len(self._waiting))):
            _log_event(self._waiting.popleft())

    def close(self) -> None:
        """Write a last few lines, and say how many events have no line."""
        self._flush()
        self._write_next_batch()
        missing, self._dropped = self._dropped + len(self._waiting), 0
        self._waiting.clear()
        if missing:
            log.info("%d events have no log line, because too many came at once", missing)


def _log_event(event: Event) -> None:
    extra = {"structure": {"kind": event.kind, "fields": event.fields}}
    record = log.makeRecord(log.name, _LEVELS[event.level], __file__, 0, event.text, (), None, extra=extra)
    record.created, record.msecs = event.at_ms / 1000, event.at_ms % 1000
    log.handle(record)
