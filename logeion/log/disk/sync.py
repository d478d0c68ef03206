"""One group commit, separate from the log so that it can run in another thread."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from logeion.wire.errors import StorageError

from .files import Files
from .segment import Segment
from .store import wrap_os_error


@dataclass
class SyncHandle:
    """Syncs what a log had written when the handle was made.

    ``run`` touches nothing of the log: it may run in a worker thread while the log appends, rolls or closes. Then the
    log's own thread calls ``Log.on_synced(handle)``, or ``Log.on_sync_failed(error)`` with what ``run`` raised. If
    several logs are synced together, ``start_writeback`` comes before all their ``run``, or ``check_writeback_errors``
    takes its place.
    """

    end: int
    generation: int
    sealed: int
    directory: str
    # The directories whose names are not on the device yet: the log's own, and that of a new log's directory.
    names: Sequence[str]
    _files: Files
    _descriptors: list[tuple[int, str]] = field(default_factory=list)
    # The paths that only the next recovery point needs. If one cannot be synced, the log is as good as before.
    _for_point: set[str] = field(default_factory=set)
    point_error: StorageError | None = None

    def add_segment(self, segment: Segment, suffixes: Sequence[str]) -> None:
        """Include these files of the segment. Raises ``StorageError`` if a file cannot be opened."""
        kept = (segment.fd, segment.index_fd, segment.time_fd)
        for suffix, fd in zip(suffixes, kept, strict=False):
            self.add_file(segment.store.file_path(segment.name + suffix), fd)

    def add_file(self, path: str, fd: int = -1) -> None:
        """Include this file, which may be open as ``fd``. Raises ``StorageError`` if the file cannot be opened."""
        try:
            own = self._files.duplicate_descriptor(fd) if fd >= 0 else self._files.open(path, os.O_RDONLY)
        except OSError as error:
            raise wrap_os_error(error, "open", path) from error
        self._descriptors.append((own, path))

    def add_recovery_point_file(self, path: str) -> None:
        """``add_file`` for a file whose failed sync only sets ``point_error``."""
        self.add_file(path)
        self._for_point.add(path)

    def start_writeback(self) -> None:
        """Let the kernel begin to write, so that ``run`` takes less time."""
        for fd, _path in self._descriptors:
            self._files.begin_writing(fd)

    def run(self) -> None:
        """Wait for the device. Raises ``StorageError``, which is final for the log."""
        try:
            self._for_each_descriptor(self._files.fdatasync)
            for directory in self.names:
                try:
                    self._files.sync_dir(directory)
                except OSError as error:
                    raise wrap_os_error(error, "sync", directory) from error
        finally:
            self.close_without_sync()

    def check_writeback_errors(self) -> None:
        """Take note that the whole file system was synced since the handle was made. Raises the ``StorageError`` that
        ``run`` would have raised.

        The caller then calls ``close_without_sync`` in the log's own thread: each system call of another thread stops
        the loop.
        """
        self._for_each_descriptor(self._files.check_writeback_error)

    def _for_each_descriptor(self, call: Callable[[int], None]) -> None:
        for fd, path in self._descriptors:
            try:
                call(fd)
            except OSError as error:
                if path not in self._for_point:
                    raise wrap_os_error(error, "sync", path) from error
                self.point_error = wrap_os_error(error, "sync", path)

    def close_without_sync(self) -> None:
        """Close the descriptors without syncing."""
        while self._descriptors:
            self._files.close(self._descriptors.pop()[0])
