"""The long work of all actors of a process, in turns between which the event loop serves its clients.

A *job* is a generator that yields after each short step. A *line* is one actor's queue of jobs. A *turn* is a time
slice. A *claim* is a lock that a job takes before it uses much memory.

The actors share one budget. With a budget each, a request for a thousand partitions would stop the loop for seconds.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from functools import cache, partial
from typing import Any

from logeion.log.steps import Aside, Claim, Steps, Wait, run_in_thread

from ...lanes.lane import run_as_actor
from .disk_queue import DiskQueue

# How long a turn may take, plus one step. New work has a budget of the same size, so that short work ends at once.
TURN_S = 0.002
# If the loop had more than ``IDLE_S`` of other work after a turn, background work pauses.
IDLE_S, PAUSE_S = 0.0001, 0.003
# At full urgency, background work does not pause, and its turn is longer by this factor.
URGENT_FACTOR = 4
# One thread may be busy with a large batch for seconds.
THREADS = 2
# See ``Line.add_with_backpressure``.
BEHIND_MAX = 1_000


class Pacer:
    """Gives turns to the lines of one process, round robin, and grants their claims in order."""

    def __init__(self, loop: asyncio.AbstractEventLoop, threads: Callable[[int, str], Executor]) -> None:
        self.turn_s = TURN_S
        self.threads: Callable[[], Executor] = cache(partial(threads, THREADS, "aside"))
        self.disk: DiskQueue = DiskQueue(loop, threads)
        self._loop = loop
        self._ready: deque[Line] = deque()
        # The first claim of each kind is granted.
        self._claims: dict[str, deque[tuple[Claim, Line]]] = {}
        # The time that new work has taken since the last turn.
        self._spent = 0.0
        self._planned = False
        self._pause: asyncio.TimerHandle | None = None
        self._urgencies: dict[Line, float] = {}

    @property
    def urgency(self) -> float:
        """The highest urgency of a line. It counts for all background work, whose claim that line may wait for."""
        return max((urgency for line, urgency in self._urgencies.items() if not line.is_closed_or_paused), default=0.0)

    def set_urgency(self, line: Line, urgency: float) -> None:
        """From 0 to 1: how far this background line is behind. Pauses shrink with it, and turns grow."""
        if urgency:
            self._urgencies[line] = urgency
        else:
            self._urgencies.pop(line, None)

    def run_or_enqueue(self, line: Line) -> None:
        """Let new work run at once, as far as the budget goes."""
        if self._spent >= self.turn_s:
            self.mark_ready(line)
            return
        began = self._loop.time()
        line.run_until(began + self.turn_s - self._spent)
        self._spent += self._loop.time() - began
        if self._spent >= self.turn_s / 2:
            self._schedule_time_slice()

    def mark_ready(self, line: Line) -> None:
        """This line waits for a turn."""
        self._ready.append(line)
        if self._pause is not None and not line.background:
            self._pause.cancel()
            self._pause, self._planned = None, False
        self._schedule_time_slice()

    def request_claim(self, claim: Claim, line: Line) -> bool:
        """Whether the claim is granted now. If not, the line gets a turn once the claim is granted."""
        waiting = self._claims.setdefault(claim.kind, deque())
        waiting.append((claim, line))
        return len(waiting) == 1

    def grant_next_claims(self) -> None:
        """Grant the next claim of each kind whose holder is done, has ended, or is paused."""
        for waiting in self._claims.values():
            while waiting and (waiting[0][0].over or waiting[0][1].is_closed_or_paused):
                waiting.popleft()
                if waiting:
                    self.mark_ready(waiting[0][1])

    def release_actor_claims(self, loop: asyncio.AbstractEventLoop) -> None:
        """The actor of this loop has ended: free the memory that it has claimed."""
        for line in [line for waiting in self._claims.values() for _, line in waiting if line.loop is loop]:
            line.close()

    def _schedule_time_slice(self) -> None:
        if not self._planned:
            self._planned = True
            # With one ``call_soon`` the turn would come before the sockets that are ready by then.
            self._loop.call_soon(self._loop.call_soon, self._run_or_pause, self._loop.time())

    def _run_or_pause(self, since: float) -> None:
        self._spent = 0.0
        if self._ready and self._loop.time() - since > IDLE_S and all(line.background for line in self._ready):
            self._pause = self._loop.call_later(PAUSE_S * (1 - self.urgency), self._run_time_slice)
        else:
            self._run_time_slice()

    def _run_time_slice(self) -> None:
        self._pause, until = None, self._loop.time() + self.turn_s
        while self._ready:
            line = self._ready.popleft()
            extra_s = self.turn_s * (URGENT_FACTOR - 1) * self.urgency if line.background else 0.0
            run_as_actor(line.loop, line.run_until, until + extra_s)
            if self._loop.time() >= until:
                break
        self._planned = False
        if self._ready:
            self._schedule_time_slice()


class Line:
    """Jobs of the actor that owns ``loop``, one after the other. A job's exception is the actor's."""

    def __init__(self, pacer: Pacer, loop: asyncio.AbstractEventLoop, *, background: bool = False) -> None:
        """``background``: no client waits for these jobs."""
        self.loop = loop
        self.background = background
        self.closed: bool = False
        self._pacer = pacer
        self._jobs: deque[Steps[None]] = deque()

    @property
    def job_count(self) -> int:
        """How many jobs have not ended. The line's owner sets the limit."""
        return len(self._jobs)

    @property
    def is_closed_or_paused(self) -> bool:
        """Whether the line is closed, or an operator has paused its actor."""
        return self.closed or getattr(self.loop, "paused", False)

    def add_job(self, job: Steps[None]) -> None:
        """Do this job after the others. It may end before this call returns."""
        self._jobs.append(job)
        if len(self._jobs) == 1:
            self._pacer.run_or_enqueue(self)

    def add_call(self, call: Callable[[], None]) -> None:
        """``add_job`` for a job of one step."""
        self.add_job(run_in_thread(call, long=False))

    def add_with_backpressure(self, job: Steps[None]) -> None:
        """``add_job`` for jobs that cannot be refused, and yield only None. A full line finishes its oldest job now."""
        self.add_job(job)
        while len(self._jobs) > BEHIND_MAX and not self.closed:
            self._run_next_step()

    async def run_job[T](self, job: Steps[T]) -> T:
        """The result of this job, or its exception."""
        result: asyncio.Future[T] = self.loop.create_future()

        def run_and_set_result() -> Steps[None]:
            try:
                value = yield from job
            except Exception as error:
                if result.done():
                    raise
                result.set_exception(error)
            else:
                if not result.done():
                    result.set_result(value)

        self.add_job(run_and_set_result())
        return await result

    def close(self) -> None:
        """Give up all jobs, for good. Their ``finally`` blocks run."""
        self.closed = True
        self._jobs.clear()
        self._pacer.set_urgency(self, 0.0)
        self._pacer.grant_next_claims()

    def run_until(self, until: float) -> None:
        """Take one step, and further steps until that time."""
        while self._jobs and not self.closed and self._run_next_step():
            if self._jobs and self.loop.time() >= until:
                self._pacer.mark_ready(self)
                break
        self._pacer.grant_next_claims()

    def _run_next_step(self) -> bool:
        """Returns False if the next step has to wait."""
        try:
            need = next(self._jobs[0])
        except StopIteration:
            if not self.closed:
                self._jobs.popleft()
            return True
        if isinstance(need, Aside):
            self.loop.run_in_executor(self._pacer.threads(), need.call).add_done_callback(
                partial(self._on_thread_done, need)
            )
            return False
        if isinstance(need, Wait):
            need.begin(partial(self._pacer.mark_ready, self))
            return False
        return not isinstance(need, Claim) or self._pacer.request_claim(need, self)

    def _on_thread_done(self, need: Aside, future: asyncio.Future[Any]) -> None:
        # A closed line never looks at the error, and asyncio would end the actor for that.
        future.exception()
        need.call = future.result
        self._pacer.mark_ready(self)
