"""Which thread may use a log. The log has no locks, so a disk job must be its only user."""

from __future__ import annotations

from collections.abc import Callable
from threading import get_ident
from typing import Final

from . import loop_guard

# In place of a thread's id: no disk job has the log; a job has it, but its work does not run.
ANY_THREAD: Final = 0
NO_THREAD: Final = -1


class Ownership:
    """From ``lend_to_disk_job`` to ``reclaim_from_disk_job``, only the work in ``run_as_owner`` passes
    ``check_current_thread``.

    That needs no real race, so it also holds in the simulator, which has one thread.
    """

    def __init__(self, directory: str) -> None:
        self._directory = directory
        # The code for each batch saves the call of ``check_current_thread`` while this is 0.
        self.thread: int = ANY_THREAD

    def lend_to_disk_job(self) -> None:
        """A disk job begins."""
        self.thread = NO_THREAD

    def run_as_owner(self, work: Callable[[], object]) -> object:
        """Do the job's work in the calling thread."""
        self.thread = get_ident()
        try:
            return work()
        finally:
            self.thread = NO_THREAD

    def reclaim_from_disk_job(self) -> None:
        """The disk job has ended."""
        self.thread = ANY_THREAD

    def check_current_thread(self) -> None:
        """The caller is about to change the log, or to search its segments."""
        if self.thread != ANY_THREAD and self.thread != get_ident():
            loop_guard.report_concurrent_log_use(self._directory)
