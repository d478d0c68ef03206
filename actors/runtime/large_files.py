"""Files whose space a thread gives back: the kernel may take half a second to free a segment of one gigabyte."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Iterator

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
    large = False
    with contextlib.suppress(OSError):
        found = os.fstat(fd)
        large = not found.st_nlink and found.st_size >= LARGE_BYTES
    if not (large and _places.acquire(blocking=False)):
        os.close(fd)
        return
    try:
        threading.Thread(target=_free, args=(fd,), name="free", daemon=True).start()
    except RuntimeError:  # the host allows no further thread
        _free(fd)


@contextlib.contextmanager
def _held_open(path: str) -> Iterator[None]:
    """Keep a large file open while it loses its name."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            if os.stat(path).st_size >= LARGE_BYTES:
                stack.callback(_close, os.open(path, os.O_RDONLY))
        yield


class LargeFiles(Files):
    """The real disk for an event loop. The kernel frees a file when its last name and its last descriptor are gone."""

    def close(self, fd: int) -> None:
        _close(fd)

    def unlink(self, path: str) -> None:
        with _held_open(path):
            super().unlink(path)
