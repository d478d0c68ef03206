"""Files that know which descriptors are open, so that those of a crashed actor can be closed."""

from __future__ import annotations

import errno
import os

from .large_files import LargeFiles

PAGE = 4_096


class OwnFiles(LargeFiles):
    """The real disk for one actor of a worker.

    After ``close_all`` nothing can be opened, closed or removed. Objects of the actor may be thrown away much later,
    and Python then runs the ``finally`` blocks of their generators. Those would close files of other actors, which have
    got the same numbers, and remove files of the actor's successor.
    """

    def __init__(self) -> None:
        self._open: dict[int, None] = {}
        self._released = False

    def open(self, path: str, flags: int, mode: int = 0o644) -> int:
        self._check_not_released()
        fd = super().open(path, flags, mode)
        self._open[fd] = None
        return fd

    def duplicate_descriptor(self, fd: int) -> int:
        self._check_not_released()
        copy = super().duplicate_descriptor(fd)
        self._open[copy] = None
        return copy

    def acquire_file_lock(self, path: str) -> int:
        self._check_not_released()
        fd = super().acquire_file_lock(path)
        self._open[fd] = None
        return fd

    def close(self, fd: int) -> None:
        if self._released:
            return
        # First forgotten, then closed: from then on the number may belong to another actor's file.
        self._open.pop(fd, None)
        super().close(fd)

    def read_file(self, path: str, limit: int) -> bytes:
        # Opening a log reads ten small files. Their descriptors do not outlive this call, so they are not noted.
        self._check_not_released()
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            data = os.read(fd, min(limit, PAGE))
            whole = not os.read(fd, 1)
        finally:
            os.close(fd)
        return data if whole else super().read_file(path, limit)

    def unlink(self, path: str) -> None:
        if not self._released:
            super().unlink(path)

    def close_all(self) -> None:
        """Close all that is open, for good. No thread may use these files any more."""
        self._released = True
        while self._open:
            super().close(self._open.popitem()[0])

    def _check_not_released(self) -> None:
        if self._released:
            raise OSError(errno.EBADF, "the actor of these files has ended")
