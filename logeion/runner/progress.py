"""The lines on an instance's progress pipe: whether the instance hangs, and its figures. Pure.

``alive [SECONDS [LOOP]]`` promises the same line again within ``SECONDS``. ``done [LOOP]`` takes that back.
A program that has promised nothing never counts as hung. ``figures PID JSON`` comes from ``client/figures.py``, and is
no sign of progress. Nor are the lines of ``client/troubles.py``: ``error JSON``, ``crash JSON`` and ``works``.
Other lines are ignored.
"""

from __future__ import annotations

import contextlib
import math
import re

import msgspec
from msgspec.structs import replace

from logeion.console.jobs import Figures, ProgramError, sum_process_metrics

DEFAULT_S = 300.0
LINE_MAX, LOOPS_MAX = 512, 1_000
_LINE = re.compile(rb"(?:alive(?: (\d{1,12}(?:\.\d+)?)(?: (.*))?)?|(done)(?: (.*))?)\r?")
SILENCE_MIN_S, SILENCE_STEP_S = 15, 5
# Handlers that have only failed for this long are in an outage.
ONLY_FAILURES_S = 5.0
_FIGURES = re.compile(rb"figures (\d+) (.*)")
_ERROR = re.compile(rb"(error|crash) (.*)")
# The time after which the rates and the lag of a silent process no longer count.
SILENT_S = 5.0
PROCESSES_MAX = 1_000


class Meter:
    """The figures of one instance, over all its processes and starts. ``shown`` changes seldom."""

    def __init__(self, earlier: Figures | None = None) -> None:
        self._counts = earlier and Figures(**earlier.counts())
        self.shown: Figures | None = self._counts
        # By pid: when it spoke last, and its figures without the counts.
        self._processes: dict[bytes, tuple[float, Figures]] = {}

    def on_progress_lines(self, lines: list[bytes], now: float) -> None:
        """Take in these lines."""
        for found in filter(None, map(_FIGURES.fullmatch, lines)):
            with contextlib.suppress(msgspec.DecodeError, UnicodeError):
                told = msgspec.json.decode(found[2], type=Figures)
                self._counts = sum_process_metrics([self._counts, Figures(**told.counts())])
                if found[1] in self._processes or len(self._processes) < PROCESSES_MAX:
                    self._processes[found[1]] = now, replace(told, **Figures().counts())

    def refresh_totals(self, now: float) -> None:
        """Bring ``shown`` up to date."""
        self._processes = {pid: last for pid, last in self._processes.items() if now - last[0] < SILENT_S}
        self.shown = sum_process_metrics([self._counts, *(figures for _, figures in self._processes.values())])

    def on_instance_exited(self) -> None:
        """The instance has no process now."""
        self._processes, self.shown = {}, self._counts


class Outcomes:
    """How the handlers of one start have done."""

    def __init__(self) -> None:
        self.succeeded_at: float | None = None
        self.runs_to_end: bool = False
        self.failures: int = 0
        self.has_outage: bool = False
        self.first_error_at: float | None = None
        self.error: ProgramError | None = None
        self.crash: ProgramError | None = None
        # When the failures last grew, or ``error`` last changed.
        self.failed_at: float = -math.inf

    @property
    def has_succeeded(self) -> bool:
        """Whether any call has."""
        return self.succeeded_at is not None

    def has_stopped_working(self, now: float) -> bool:
        """Whether the handlers have worked, and now only fail. The same code does both, so that is an outage."""
        is_failing = now - self.failed_at < 2 * ONLY_FAILURES_S
        return is_failing and self.succeeded_at is not None and self.failed_at - self.succeeded_at >= ONLY_FAILURES_S

    @property
    def has_had_work(self) -> bool:
        """Whether a handler has ended, in any way."""
        return self.has_succeeded or self.error is not None

    def on_progress_lines(self, lines: list[bytes], now: float) -> None:
        """Take in these lines."""
        for line in lines:
            self.runs_to_end |= line == b"ends"
            self.succeeded_at = now if line == b"works" else self.succeeded_at
            with contextlib.suppress(msgspec.DecodeError, UnicodeError):
                if found := _FIGURES.fullmatch(line):
                    told = msgspec.json.decode(found[2], type=Figures)
                    self.failures, self.has_outage = self.failures + told.failed, told.outage_s > 0
                    self.failed_at = now if told.failed else self.failed_at
                elif found := _ERROR.fullmatch(line):
                    self._on_error(found[1], msgspec.json.decode(found[2], type=ProgramError), now)

    def _on_error(self, kind: bytes, error: ProgramError, now: float) -> None:
        if kind == b"crash":
            self.crash = error
        elif error != self.error:
            self.error, self.failed_at = error, now
            self.first_error_at = now if self.first_error_at is None else self.first_error_at


class Watch:
    """The promises of one start. ``hung_s`` replaces their limits, unless it is None; 0 turns the watch off."""

    def __init__(self, hung_s: float | None) -> None:
        self.spoke: bool = False
        self._hung_s = hung_s
        self._rest = b""
        # By loop: when it spoke last, and its limit.
        self._loops: dict[bytes, tuple[float, float]] = {}

    def on_progress_data(self, data: bytes, now: float) -> list[bytes]:
        """Take in these bytes, which may end within a line. Returns the whole lines."""
        *lines, rest = (self._rest + data).split(b"\n")
        self._rest = rest[: LINE_MAX + 1]
        lines = [line for line in lines if len(line) <= LINE_MAX]
        for found in filter(None, map(_LINE.fullmatch, lines)):
            loop = found[2] or found[4] or b""
            if found[3]:
                self._loops.pop(loop, None)
            elif loop in self._loops or len(self._loops) < LOOPS_MAX:
                self.spoke = True
                self._loops[loop] = now, float(found[1] or DEFAULT_S) if self._hung_s is None else self._hung_s
        return lines

    def measure_silence_s(self, now: float) -> int:
        """How long the most silent loop has been so, in steps that keep the reports few; 0 for a short time."""
        silent_s = now - min((at for at, _ in self._loops.values()), default=now)
        return int(silent_s // SILENCE_STEP_S * SILENCE_STEP_S) if silent_s >= SILENCE_MIN_S else 0

    def hang_reason(self, now: float) -> str:
        """Why the instance counts as hung; empty if it does not."""
        for loop, (at, limit_s) in self._loops.items():
            if 0 < limit_s < now - at:
                return f"has made no progress for {limit_s:g} s" + (
                    f" ({loop.decode(errors='replace')})" if loop else ""
                )
        return ""
