"""Tells ``logeion run`` the main metrics of this process, each second. Without a runner this module does nothing."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import threading
import time
from collections import deque
from typing import NamedTuple

from . import instance, telemetry, troubles
from .forks import stand_still_in_child_of

# The pause between two samples, and the number of pauses over which rates are averaged.
PAUSE_S, PAUSES = 1.0, 5
# An idle relay or ``run_consumer`` takes five seconds to trust its database again, also after one error.
OUTAGE_S = 8

_reporters: dict[int, Reporter] = {}


def start_reporting() -> None:
    """Begins the reports, once in each process. They have their own thread, because a handler may block its loop."""
    if instance.name() is None or not (pipe := os.environ.get(instance.PROGRESS)):
        return
    reporter = Reporter(pipe, time.monotonic())
    if _reporters.setdefault(os.getpid(), reporter) is reporter:
        # A process that is exiting can start no thread.
        with contextlib.suppress(RuntimeError):
            threading.Thread(target=reporter.run, name="logeion-figures", daemon=True).start()


@atexit.register
def _report_at_exit() -> None:
    """The failure that has ended the program counts too."""
    if (reporter := _reporters.get(os.getpid())) is not None:
        reporter.write_report(time.monotonic(), last=True)


class Totals(NamedTuple):
    """The counters at one time. ``handled`` has the records of the groups whose handlers are timed."""

    at: float
    consumed: float
    sent: float
    handled: float
    handler_s: float
    failed: float
    late: float
    retries: float
    dead_letters: float
    given_up: int


def _read_metric_totals(now: float) -> Totals:
    consumed, sent, timed = (
        telemetry.CONSUMED.read_samples(),
        telemetry.SENT.read_samples(),
        telemetry.HANDLER_TIME.read_samples(),
    )
    unsent = sum(count for (_, error), count in sent.items() if error)
    return Totals(
        at=now,
        consumed=sum(consumed.values()),
        sent=sum(sent.values()) - unsent,
        handled=sum(count for (group, _), count in consumed.items() if (group,) in timed),
        handler_s=sum(timed.values()),
        failed=sum(telemetry.FAILED.read_samples().values()) + unsent,
        late=sum(telemetry.LATE.read_samples().values()),
        retries=sum(telemetry.RETRIES.read_samples().values()),
        dead_letters=sum(telemetry.DEAD_LETTERS.read_samples().values()),
        given_up=troubles.given_up,
    )


class Reporter:
    """Writes the lines ``figures PID JSON``. In each, the counts are those since the line before."""

    def __init__(self, pipe: str, now: float) -> None:
        self._pipe = pipe
        self._earlier = deque([_read_metric_totals(now)], maxlen=PAUSES)
        self._lock = threading.Lock()

    def run(self) -> None:
        """Reports until the process ends."""
        pid = os.getpid()
        while True:
            time.sleep(PAUSE_S)
            stand_still_in_child_of(pid)
            self.write_report(time.monotonic())

    def write_report(self, now: float, *, last: bool = False) -> None:
        """Writes one line. The ``last`` one has no rates and no lag."""
        with self._lock:
            first, before, totals = self._earlier[0], self._earlier[-1], _read_metric_totals(now)
            self._earlier.append(totals)
        figures: dict[str, float] = {
            "failed": int(totals.failed - before.failed),
            "late": int(totals.late - before.late),
            "retries": int(totals.retries - before.retries),
            "dead_letters": int(totals.dead_letters - before.dead_letters),
            "given_up": totals.given_up - before.given_up,
        }
        if not last and now > first.at:
            figures["in_per_s"] = (totals.consumed - first.consumed) / (now - first.at)
            figures["out_per_s"] = (totals.sent - first.sent) / (now - first.at)
            figures["restoring"] = int(sum(telemetry.RESTORE_LEFT.read_samples().values()))
            figures |= {name: troubles.measure_longest_wait_s(name) for name in ("outage_s", "outbox_s", "job_s")}
            of_database = figures["outage_s"] if figures["outage_s"] >= OUTAGE_S else 0
            figures["outage_s"] = int(max([of_database, *telemetry.OUTAGE_TIME.read_samples().values()]))
            if (overdue_s := troubles.measure_overdue_s()) is not None:
                figures["overdue_s"] = overdue_s
            if lags := telemetry.LAG.read_samples():
                figures["lag"] = int(sum(lags.values()))
            if totals.handled > first.handled:
                figures["handler_ms"] = 1000 * (totals.handler_s - first.handler_s) / (totals.handled - first.handled)
        instance.write_progress_line(self._pipe, f"figures {os.getpid()} {json.dumps(figures)}\n")
        if lines := troubles.format_state_lines():
            instance.write_progress_line(self._pipe, lines)
