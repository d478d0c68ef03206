"""Tells ``logeion run`` of jobs that run too long. A thread does that, because a job may block the loop."""

from __future__ import annotations

import os
import threading

from .. import clock, instance, telemetry, troubles
from ..crashes import GRACE_S, LOOK_S
from ..forks import stand_still_in_child_of
from .machine import WorkerMachine

# A restart interrupts healthy jobs too. So a worker that still runs them gets more time than ``GRACE_S``.
WORKING_GRACE_S = 300.0
# A job is unusual if it runs this many times as long as any before, and so many have ended.
UNUSUAL_FACTOR, USUAL_JOBS = 10, 10


class LongJobs:
    """Learns how long the jobs of one worker take, by looking at its oldest."""

    def __init__(self) -> None:
        self._began: float | None = None
        self._age_s, self._longest_s = 0.0, LOOK_S

    def find_unusual_start(self, began: float | None, ended_jobs: float, now: float) -> float | None:
        """When the oldest job ``began``, if it runs far longer than any before."""
        if began != self._began:
            self._longest_s = max(self._longest_s, self._age_s)
        self._began, self._age_s = began, 0.0 if began is None else now - began
        return began if ended_jobs >= USUAL_JOBS and self._age_s > UNUSUAL_FACTOR * self._longest_s else None


def report_hangs(machine: WorkerMachine, group: str, closed: threading.Event) -> None:
    """Reports the oldest hanging job until ``closed`` is set. The job's end withdraws the report."""
    reports: dict[str, instance.Progress] = {}
    long_jobs, pid = LongJobs(), os.getpid()
    with troubles.watch_wait("job_s") as wait:
        while not closed.wait(LOOK_S):
            stand_still_in_child_of(pid)
            ended = sum(count for labels, count in telemetry.JOBS.read_samples().items() if labels[0] == group)
            wait.since = long_jobs.find_unusual_start(machine.find_oldest_start(), ended, clock.now())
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
