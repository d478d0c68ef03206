"""A log at rest has no open file and no lock. Its next use takes the lock again, and checks that no other writer has
written meanwhile."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING

from logeion.wire.errors import MalformedError, StorageError

from . import names
from .checkpoints import State
from .opening import take_lock

if TYPE_CHECKING:
    from .log import Log

STATE_MAX = 1 << 16


def may_rest(log: Log) -> bool:
    """Whether nothing of the log waits for a sync: an error of the device is told to open files only."""
    if log.resting or log.failed is not None or log.unsynced or log.links.spent:
        return False
    return log.config.flush == "os" or log.synced_end == log.end_offset


def lock_again(log: Log) -> int:
    """The lock of a log that has rested. Raises ``StorageError`` if the log is in use elsewhere, or has changed."""
    lock_fd = take_lock(log.store)
    try:
        data = log.store.read(names.STATE, STATE_MAX)
        try:
            epoch = State.decode(data or b"").epoch
        except MalformedError:
            epoch = -1
        log.active.open_for_append()
        size = log.store.files.size(log.active.fd)
        if (epoch, size) != (log.epoch, log.active.size):
            log.active.close()
            raise StorageError(
                f"{log.store.directory} was changed by another process while its files were closed here",
                log.store.directory,
            ) from BlockingIOError(errno.EAGAIN, "it was changed meanwhile")
    except BaseException:
        log.store.files.close(lock_fd)
        raise
    return lock_fd
