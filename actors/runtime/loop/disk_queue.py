"""The order in which the actors of a process get a thread for their disk jobs (``storage/disk_jobs.py``)."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import cache, partial
from typing import Any

from ...lanes.lane import run_as_actor

# The maximum number of jobs that run at a time, and of those among them for which no client waits.
THREADS, BACKGROUND = 8, 2


class DiskQueue:
    """The queue of disk jobs. An actor keeps running while it waits, with at most one entry for each kind of job."""

    def __init__(self, loop: asyncio.AbstractEventLoop, threads: Callable[[int, str], Executor]) -> None:
        self._loop = loop
        self._threads: Callable[[], Executor] = cache(partial(threads, THREADS, "disk-job"))
        self._urgent: deque[Callable[[], None]] = deque()
        self._background: deque[Callable[[], None]] = deque()
        # The jobs that run: whether they are urgent, and their callbacks.
        self._running: dict[Future[Any], tuple[bool, Callable[[Future[Any]], None]]] = {}
        self._scheduled = False

    @property
    def is_congested(self) -> bool:
        """Whether a further urgent job would have to wait for several others."""
        return len(self._urgent) >= THREADS

    def call_when_thread_free(
        self, loop: asyncio.AbstractEventLoop, begin: Callable[[], None], *, urgent: bool
    ) -> None:
        """Call ``begin`` as the actor of this loop once a thread is free, and never within other code of the actor."""
        (self._urgent if urgent else self._background).append(partial(run_as_actor, loop, begin))
        self._schedule_job_start()

    def start_job(self, work: Callable[[], object], done: Callable[[Future[Any]], None], *, urgent: bool) -> None:
        """Take the free thread. ``done`` is called in the loop of the process, also if the actor has ended."""
        future = self._threads().submit(work)
        self._running[future] = urgent, done
        future.add_done_callback(lambda ended: self._loop.call_soon_threadsafe(self._on_job_done, ended))

    def _on_job_done(self, future: Future[Any]) -> None:
        _, done = self._running.pop(future)
        self._schedule_job_start()
        done(future)

    def _next_queue(self) -> deque[Callable[[], None]] | None:
        if len(self._running) >= THREADS:
            return None
        if self._background and sum(not urgent for urgent, _ in self._running.values()) < BACKGROUND:
            return self._background
        return self._urgent or None

    def _schedule_job_start(self) -> None:
        if not self._scheduled and self._next_queue():
            self._scheduled = True
            self._loop.call_soon(self._start_jobs)

    def _start_jobs(self) -> None:
        for _ in range(THREADS):
            if waiting := self._next_queue():
                waiting.popleft()()
        self._scheduled = False
        self._schedule_job_start()
