"""The fetched jobs that wait for the program, and the count of those that run. Pure."""

from __future__ import annotations

from collections import deque

from .locks import Lock


class WaitingJobs:
    """Any thread may call ``take_job`` and ``next_is_first_attempt``. Only the client's loop calls the other methods.

    There is no mutex: a signal handler could interrupt its holder, and then wait for the loop. Instead a job leaves
    ``_ready`` in one atomic call, so it is either taken or withdrawn.
    """

    def __init__(self, max_jobs: int) -> None:
        self._max_jobs = max_jobs
        self._ready: deque[Lock] = deque()
        self._surplus: deque[Lock] = deque()  # a broker's late answer can bring more than ``max_jobs``
        self.room: int = max_jobs  # ``max_jobs`` less the jobs that are ready or run

    def __len__(self) -> int:
        return len(self._ready) + len(self._surplus)

    @property
    def running_count(self) -> int:
        """The number of jobs that are taken, and have not ended."""
        return self._max_jobs - self.room - len(self._ready)

    def add(self, lock: Lock) -> None:
        """Adds a fetched job."""
        if self.room:
            self.room -= 1
            self._ready.append(lock)
        else:
            self._surplus.append(lock)

    def next_is_first_attempt(self) -> bool:
        """Whether ``take_job`` has a job, and it is that job's first attempt."""
        try:
            return self._ready[0].delivery_count == 1
        except IndexError:
            return False

    def take_job(self) -> Lock | None:
        """The oldest job, unless ``max_jobs`` jobs run."""
        try:
            return self._ready.popleft()
        except IndexError:
            return None

    def on_job_ended(self) -> None:
        """Frees the room of one job."""
        self.room += 1
        if self._surplus:
            self.add(self._surplus.popleft())

    def remove(self, lock: Lock) -> bool:
        """Removes a job. Returns False if the program has taken it."""
        try:
            self._ready.remove(lock)
        except ValueError:
            if lock not in self._surplus:
                return False
            self._surplus.remove(lock)
        else:
            self.on_job_ended()
        return True

    def remove_all(self) -> list[Lock]:
        """Removes and returns the jobs that the program has not taken."""
        ready, surplus = list(iter(self.take_job, None)), list(self._surplus)
        self._surplus.clear()
        self.room += len(ready)
        return ready + surplus
