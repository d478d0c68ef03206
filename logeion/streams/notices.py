"""The warnings about committed work, in a run and in a Driver."""

from __future__ import annotations

import logging
import math
from datetime import UTC, datetime, timedelta

from logeion.client import troubles

from .machine import Counts, Machine, Wait
from .processor import Processor

log: logging.Logger = logging.getLogger("logeion.streams")

LATE_WARNING_S = WAIT_WARNING_S = 60.0
ADVICE = "a longer grace= takes such records in"
IDLE_ADVICE = (
    "idle= had let the time run on while an input was silent, which closed their windows. Give the Processor, and "
    "one that feeds it, an idle= above your producers' longest pause, or idle=None"
)


def warn_of_overdue_timers(processor: Processor, machines: list[Machine], wall_ms: int) -> None:
    """Call it after a run to the end. To fire these timers would make the next run's records late."""
    for name in sorted({timer.name for machine in machines for timer in machine.overdue_timers(wall_ms)}):
        log.warning(
            'the timer %r of %r is overdue, but has not fired: with until="end" only newer records move stream time. '
            'A timer with clock="wall" fires in such a run',
            *(name, processor),
        )


def warn_of_open_windows(processor: Processor, machines: list[Machine]) -> None:
    """Call it after a run to the end, whose outputs lack the records in these windows."""
    by_task = [machine.open_windows for machine in machines]
    for name in sorted({name for windows in by_task for name in windows}):
        log.warning(
            '%r leaves windows of %r open, so their records are in no result yet: with until="end" only newer records '
            "move stream time. A later run emits the first of them when that time reaches %s",
            *(processor, name, _format_time(min(windows[name] for windows in by_task if name in windows))),
        )


def _format_time(time_ms: int) -> str:
    try:
        return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds")
    except OverflowError, ValueError:  # a record may have any time
        return f"{time_ms} ms"


def _format_letters_command(processor: Processor) -> str:
    command = f"logeion group letters {processor.name}"
    return f"{command} --from {processor.dead_letters}" if processor.dead_letters else command


class Notices:
    """Logs each failed call, each task that holds the time back once, and each cause of late records once a minute."""

    def __init__(self) -> None:
        self._laggards: set[str] = set()
        self._next_s: dict[str, float] = {}  # by advice
        self._next_wait_s = -math.inf
        self._waits: list[Wait] = []

    def log_waits(self, processor: Processor, machines: list[Machine], now_s: float) -> None:
        """Tells the runner of each wait after a RetryLaterError, and the log at most once a minute."""
        waits = [machine.wait for machine in machines if machine.wait is not None]
        for wait in waits:
            if wait not in self._waits:
                troubles.note_postponed(processor.name, wait.place, wait.error)
            if now_s >= self._next_wait_s:
                self._next_wait_s = now_s + WAIT_WARNING_S
                log.warning("%r waits for %g s at %s", processor, wait.for_ms / 1000, wait.text)
        self._waits = waits

    def log_commit_warnings(
        self, processor: Processor, machine: Machine, counts: Counts, now_s: float, *, has_letters: bool = True
    ) -> None:
        """Call it before ``Machine.on_committed``. ``has_letters``: the commit had the letters of late records."""
        for failure in machine.failures:
            log.warning("%r goes on after %s", processor, failure.text)
        while machine.keys is not None and machine.keys.warnings:
            log.warning("%s", machine.keys.warnings.pop())
        if (laggard := machine.lagging_upstream_task) is not None and laggard not in self._laggards:
            self._laggards.add(laggard)
            log.warning("the time of %r waits for %s", processor, laggard)
        if machine.stream_time_rewind_ms:
            log.warning(
                "%r sets the stream time of task %d back: it was ahead of the clock by %s. Windows and timers may have "
                "been due too early, and are not repeated. Check the clocks of the processor's hosts",
                *(processor, machine.partition, timedelta(seconds=machine.stream_time_rewind_ms // 1000)),
            )
        late, by_idle = machine.late_record_stats
        advice = IDLE_ADVICE if by_idle else ADVICE
        if late and now_s >= self._next_s.get(advice, now_s):
            self._next_s[advice] = now_s + LATE_WARNING_S
            log.warning(
                "%r leaves late records out of its windows, %d since its start: task %d is at the stream time %s; %s%s",
                processor,
                counts.late + late,
                machine.partition,
                _format_time(machine.stream_time_ms),
                advice,
                f". See them with `{_format_letters_command(processor)}`"
                if has_letters and machine.late_letters
                else "",
            )
