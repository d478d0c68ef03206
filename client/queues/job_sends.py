"""The sends of a queue's jobs. A job is accepted once they have succeeded.

A send in ``with job:`` is that job's. Any other send of the program counts for all the jobs that it has at that moment,
and has neither entered nor ended. So a job has a run of *steps*: each has the sends between two changes of those jobs.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from .. import clock
from ..errors import ClosedError
from ..handlers.failure_log import PERIOD_S, FailureLog
from ..work import Hold, LoopWork, Send, Sender, Work
from .failed_jobs import FailedJobs
from .locks import Lock

# After this many steps, those that have succeeded are unlinked. A job that never ends would keep them all.
PRUNE_STEPS = 1000


class Step(Work):
    """Sends that count for the same jobs."""

    __slots__ = ("_owner", "following", "is_used")

    def __init__(self, owner: QueueSends) -> None:
        super().__init__()
        self._owner = owner
        self.following: Step | None = None
        self.is_used: bool = False

    @property
    def owner(self) -> Work:
        return self._owner

    def is_to_blame(self, hold: Hold) -> bool:
        return self._owner.is_to_blame(hold)


class QueueSends(LoopWork):
    """Any thread may call these methods."""

    __slots__ = ("_count_timer", "_failed_jobs", "_first_steps", "_group", "_log", "_step", "_steps", "awaited")

    def __init__(self, group: str, failed_jobs: FailedJobs) -> None:
        super().__init__()
        self._group, self._failed_jobs = group, failed_jobs
        self._log = FailureLog(logging.ERROR, f"jobs of queue {group!r} have failed by their sends")
        self._count_timer: clock.Timer | None = None
        self._step, self._steps = Step(self), 0
        self._first_steps: dict[Lock, Step] = {}
        self.awaited: dict[Lock, Callable[[BaseException], None]] = {}  # how to fail each job that waits for its sends

    def hold(self, sender: Sender, send: Send | None, is_own: bool) -> Hold | None:
        if not self._first_steps:
            return None
        step = self._step
        step.is_used = True
        return step.hold(sender, send, is_own)

    def _end_step(self) -> Step:
        if (step := self._step).is_used:
            following = Step(self)
            step.following = following = step.following or following  # another thread may have been first
            self._step = following
            self._steps += 1
            if self._steps % PRUNE_STEPS == 0:
                self._unlink_succeeded_steps()
        return self._step

    def _unlink_succeeded_steps(self) -> None:
        visited: set[Step] = set()
        for step in self._first_steps.copy().values():
            while step not in visited and (following := step.following) is not None:
                if following.pending or following.failed or following.following is None:
                    visited.add(step)
                    step = following
                else:
                    step.following = following.following

    def on_job_handed_out(self, lock: Lock) -> None:
        self._first_steps[lock] = self._end_step() if self._step.is_used else self._step

    def take_steps(self, lock: Lock) -> list[Work]:
        """Call this when the program enters or ends a job. Returns those of its steps that may still fail it."""
        steps: list[Work] = []
        if (step := self._first_steps.pop(lock, None)) is not None and step.is_used:
            end = self._end_step()
            while step is not None and step is not end:
                if step.pending or step.failed:
                    steps.append(step)
                step = step.following
        return steps

    def on_job_failed(self, lock: Lock, error: BaseException) -> None:
        """Reports a job that is released because of a send. Call it on the queue's loop."""
        self._log.add(
            f"queue {self._group!r}: {lock} is released, because a record that it has sent is not stored", error
        )
        self._count_timer = self._count_timer or clock.call_later(PERIOD_S, self._log_count)
        if isinstance(error, Exception):
            self._failed_jobs.add((*lock.source.tp, lock.first), error)

    def _log_count(self) -> None:
        if self._count_timer is not None:
            self._count_timer.cancel()
            self._count_timer = None
        self._log.flush()

    def close(self) -> None:
        """Releases the jobs that still wait. Call it on the queue's loop."""
        super().close()
        for fail in list(self.awaited.values()):
            fail(ClosedError("the queue was closed before the job's sends were acknowledged"))
        self._log_count()


def when_all_sent(works: Sequence[Work], callback: Callable[[], object]) -> None:
    """``Work.when_sent`` for several works, which take no more sends."""
    if (waited := next((work for work in works if work.pending), None)) is None:
        callback()
    else:
        waited.when_sent(lambda: when_all_sent(works, callback))
        waited.hurry()
