"""Tells the log and ``logeion run`` of the handlers of ``run`` that take long."""

from __future__ import annotations

import math
from collections.abc import Iterator

from .. import instance
from ..crashes import GRACE_S
from ..positions import TopicPartition
from .failure_log import log
from .mailboxes import Entry, Mailboxes

REPORT_AFTER_S = 1.0
# A warning names a record that has run this long in front of a full window, or ``WARN_EVERY_S`` in front of any record.
HOLD_UP_S = 5.0
WARN_EVERY_S = 60.0


class SlowCalls:
    """``limit_s`` is ``max_poll_interval_ms``."""

    def __init__(self, boxes: Mailboxes, limit_s: float) -> None:
        self._boxes, self._limit_s = boxes, limit_s
        self._warned: dict[TopicPartition, tuple[Entry, float]] = {}
        self._oldest: tuple[Entry, instance.Progress] | None = None

    def report_oldest_handler(self, now: float) -> None:
        """The member looks alive to ``logeion run`` throughout, so ``--hung-after`` applies to this report."""
        entry, began = next(self.iter_calls(), (None, now))
        if self._oldest is not None and self._oldest[0] is not entry:
            self._oldest[1].close()
            self._oldest = None
        if self._oldest is None and entry is not None and now - began >= REPORT_AFTER_S:
            self._oldest = entry, instance.Progress(f"the handler of {entry}", self._limit_s + GRACE_S)
            self._oldest[1].alive()

    def iter_calls(self) -> Iterator[tuple[Entry, float]]:
        """The handlers that have not returned, and when each began: the oldest first."""
        return (row for row in self._boxes.running.items() if row[0] not in self._boxes.sending)

    def warn_of_held_up_partitions(self, now: float) -> None:
        boxes = self._boxes
        for entry, began in boxes.running.items():
            if now - began < HOLD_UP_S:
                break
            tp, is_passed = entry.window.tp, entry.window.progress.handed > entry.offset + 1
            holds_up = tp in boxes.blocked or (is_passed and now - began >= WARN_EVERY_S)
            named, warned_at = self._warned.get(tp, (None, -math.inf))
            if (
                holds_up
                and entry.window.oldest == entry.offset
                and named is not entry
                and now - warned_at >= WARN_EVERY_S
            ):
                self._warned[tp] = entry, now
                log.warning(
                    "the handler of %s has %s for %.0f s, and holds up its partition: no commit passes it%s",
                    *(entry, "waited for its sends" if entry in boxes.sending else "run", now - began),
                    ", and no more records are read" if tp in boxes.blocked else "",
                )

    def forget_partition(self, tp: TopicPartition) -> None:
        self._warned.pop(tp, None)
