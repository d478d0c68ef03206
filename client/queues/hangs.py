"""Tells ``logeion run`` of jobs that run past their timeout. A thread does that, because a job may block the loop."""

from __future__ import annotations

import threading

from .. import clock, instance
from ..crashes import GRACE_S, LOOK_S
from .machine import WorkerMachine

# A restart interrupts healthy jobs too. So a worker that still runs them gets more time than ``GRACE_S``.
WORKING_GRACE_S = 300.0


def report_hangs(machine: WorkerMachine, group: str, closed: threading.Event) -> None:
    """Reports the oldest hanging job until ``closed`` is set. The job's end withdraws the report."""
    reports: dict[str, instance.Progress] = {}
    while not closed.wait(LOOK_S):
        lock, is_stuck = machine.find_hanging_job(clock.now())
        limits: dict[str, float] = {}
        if lock is not None:
            text = f"queue {group}: attempt {lock.delivery_count} of {lock} runs past job_timeout_ms"
            limits[text] = WORKING_GRACE_S
            if is_stuck:
                limits[f"{text}, and blocks its worker"] = GRACE_S
        for text in reports.keys() - limits.keys():
            reports.pop(text).close()
        for text in limits.keys() - reports.keys():
            reports[text] = instance.Progress(text, limits[text])
            reports[text].alive()
    for report in reports.values():
        report.close()
