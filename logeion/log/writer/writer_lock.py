"""The lock by which a log has one writer. A log at rest has no open file and no lock. Its next use takes the lock
again, and checks that no other writer has written meanwhile."""

from __future__ import annotations

import errno
from collections.abc import Callable

from logeion.wire.errors import StorageError

from ..disk.segments import Segments
from ..formats import names
from ..formats.checkpoints import State
from ..restart.durability import Durability
from ..restart.opening import lock_directory

STATE_MAX = 1 << 16


class WriterLock:
    """``resting``: all files are closed until the next use. ``on_wake`` is called when they are open again."""

    def __init__(self, fd: int, segments: Segments, durability: Durability) -> None:
        self._fd = fd
        self._store = segments.store
        self._segments = segments
        self._durability = durability
        self.resting: bool = False
        self.on_wake: Callable[[], object] | None = None
        self._used = True
        # The leader epoch with which the log went to rest.
        self._epoch = -1

    def ensure_log_open(self) -> None:
        """Open the log's files if it has rested. Raises the ``StorageError`` that fenced the log, or that of a file."""
        if self._segments.ownership.thread:
            self._segments.ownership.check_current_thread()
        if self._durability.failed is not None:
            raise self._durability.failed
        self._used = True
        if self.resting:
            self._fd = self._reacquire()
            self.resting = False
            if self.on_wake is not None:
                self.on_wake()

    @property
    def was_used(self) -> bool:
        """Whether the log was used since the last ``test_and_clear_used``."""
        return self._used

    def test_and_clear_used(self) -> bool:
        """Whether the log was used since the last call."""
        self._segments.ownership.check_current_thread()
        used, self._used = self._used, False
        return used

    def release_until_next_use(self, epoch: int) -> None:
        """Give up the lock until the next use."""
        self.release()
        self.resting, self._epoch = True, epoch

    def release(self) -> None:
        """Give up the lock."""
        if self._fd >= 0:
            self._store.files.close(self._fd)
        self._fd = -1

    def _reacquire(self) -> int:
        """Raises ``StorageError`` if the log is in use elsewhere, or has changed."""
        store, active = self._store, self._segments.active
        fd = lock_directory(store)
        try:
            state = store.read_decoded(names.STATE, State.decode, STATE_MAX)
            active.open_for_append()
            if (state.epoch if state else -1, store.files.size(active.fd)) != (self._epoch, active.size):
                active.close()
                raise StorageError(
                    f"{store.directory} was changed by another process while its files were closed here",
                    store.directory,
                ) from BlockingIOError(errno.EAGAIN, "it was changed meanwhile")
        except BaseException:
            store.files.close(fd)
            raise
        return fd
