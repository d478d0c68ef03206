"""Files whose space a thread gives back: the kernel may take half a second to free a segment of one gigabyte."""

from __future__ import annotations

import contextlib
import os
import threading

from logeion.log.files import Files

LARGE_BYTES = 8 * 1024 * 1024
# So many files are freed at a time. The caller itself waits for any further file.
_places = threading.Semaphore(32)


def _free(fd: int) -> None:
    try:
        os.close(fd)
    finally:
        _places.release()


def _close(fd: int) -> None:
    with contextlib.suppress(OSError):
        found = os.fstat(fd)
        if not found.st_nlink and found.st_size >= LARGE_BYTES and _places.acquire(blocking=False):
            threading.Thread(target=_free, args=(fd,), name="free", daemon=True).start()
            return
    os.close(fd)


class LargeFiles(Files):
    """The real disk for an event loop. The kernel frees a file when its last name and its last descriptor are gone."""

    def close(self, fd: int) -> None:
        _close(fd)

    def unlink(self, path: str) -> None:
        last = None
        with contextlib.suppress(OSError):
            if os.stat(path).st_size >= LARGE_BYTES:
                last = os.open(path, os.O_RDONLY)
        try:
            super().unlink(path)
        finally:
            if last is not None:
                _close(last)
