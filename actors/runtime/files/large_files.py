"""How the files of actors get space and give it back.

On a full disk the space comes from the node's reserve file. A thread gives back the space of large files: the kernel
may take half a second to free a segment of one gigabyte.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from logeion import host
from logeion.log.disk.files import Data, Files

from . import reserve

LARGE_BYTES = 8 * 1024 * 1024
# The maximum number of files that are freed at a time. The caller itself waits for any further file.
_thread_slots = threading.Semaphore(32)


def _close_and_free_slot(fd: int) -> None:
    try:
        os.close(fd)
    finally:
        _thread_slots.release()


def _close_in_thread_if_large(fd: int) -> None:
    large = False
    with contextlib.suppress(OSError):
        found = os.fstat(fd)
        large = not found.st_nlink and found.st_size >= LARGE_BYTES
    if not (large and _thread_slots.acquire(blocking=False)):
        os.close(fd)
        return
    try:
        threading.Thread(target=_close_and_free_slot, args=(fd,), name="free", daemon=True).start()
    except RuntimeError:  # the host allows no further thread
        _close_and_free_slot(fd)


@contextlib.contextmanager
def _hold_open_if_large(path: str) -> Iterator[None]:
    """Keep a large file open while it is unlinked, so that a thread can free its blocks."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            if os.stat(path).st_size >= LARGE_BYTES:
                stack.callback(_close_in_thread_if_large, os.open(path, os.O_RDONLY))
        yield


class LargeFiles(Files):
    """The real disk for an event loop. The kernel frees a file when its last name and its last descriptor are gone."""

    # The data directory whose reserve file these files may use.
    data_dir: str | None = None
    write_directly: Callable[[int, Data, int], int] | None = os.pwrite

    def _retry_with_reserve[T](
        self, operation: Callable[..., T], *arguments: object, buffers: Sequence[Data] = ()
    ) -> T:
        return reserve.retry_on_full_disk(self.data_dir, partial(operation, *arguments), sum(map(len, buffers)))

    def open(self, path: str, flags: int, mode: int = 0o644) -> int:
        try:
            return Files.open(self, path, flags, mode)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
        return self._retry_with_reserve(super().open, path, flags, mode)

    def pwritev(self, fd: int, buffers: Sequence[Data], at: int) -> int:
        try:
            return host.write_buffers(fd, buffers, at)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
        return self._retry_with_reserve(super().pwritev, fd, buffers, at, buffers=buffers)

    def mkdir(self, path: str) -> None:
        self._retry_with_reserve(super().mkdir, path)

    def rename(self, source: str, target: str) -> None:
        self._retry_with_reserve(super().rename, source, target)

    def link(self, source: str, target: str) -> None:
        self._retry_with_reserve(super().link, source, target)

    def acquire_file_lock(self, path: str) -> int:
        return self._retry_with_reserve(super().acquire_file_lock, path)

    def close(self, fd: int) -> None:
        _close_in_thread_if_large(fd)

    def unlink(self, path: str) -> None:
        with _hold_open_if_large(path):
            super().unlink(path)
