"""The reserve file of a data directory: space that no other program can take.

A start, a deletion and a decision of the Controller each write a few blocks. If the disk has none, the writer truncates
this file a little. The steps are small, because the program that has filled the disk takes what is left of each.
A start after a crash also copies the journals into the segments, so the file has a part for each worker's journals.
The file begins with its full size without these parts. The rest is allocated, or else random, so that no file system
compresses it.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import shutil
from collections.abc import Callable, Iterator
from functools import cache

from logeion import host
from logeion.log.disk import journal
from logeion.log.disk.files import Files

from ...settings.config import Config

NAME = "reserve.space"
# The file's full size: a base, and a part for each entry of the data directory.
BASE, EACH = 2 * 1024 * 1024, 16 * 1024
PIECE = 64 * 1024
# How often a running node fills the file up, and how much it writes at most.
FILL_S, FILL_MAX = 5.0, 4 * 1024 * 1024
HEAD = 8
# How many pieces one operation may take. Another program may be quicker to use a piece, and XFS wants several free
# pieces before it makes a file or a socket.
DRAWS = 12
# Below this free space, a start tests whether it can create files. XFS reports free blocks that it does not allocate.
DOUBTFUL = 16 * 1024 * 1024

_allowance = cache(host.cpu_and_memory_limits)


def max_worker_count(config: Config) -> int:
    """The most workers that the node has on this host."""
    return config.max_workers(*_allowance())


def headroom_bytes(setting: int, disk_bytes: int) -> int:
    """The free space that producers must leave: ``storage.reserve_bytes``, or less on a small disk."""
    return min(setting, disk_bytes // 16)


def journal_budget_bytes(config: Config, disk_bytes: int) -> int:
    """The most that a worker's two journals hold together. All workers get up to three quarters of the largest file."""
    if not config.storage.reserve_bytes:
        return 2 * journal.FULL_BYTES
    share = headroom_bytes(config.storage.reserve_bytes, disk_bytes) * 3 // 8 // max_worker_count(config)
    return min(share, 2 * journal.FULL_BYTES) // journal.STEP_BYTES * journal.STEP_BYTES


@contextlib.contextmanager
def _open_locked(data_dir: str, flags: int = 0) -> Iterator[int]:
    fd = os.open(f"{data_dir}/{NAME}", os.O_RDWR | os.O_NOFOLLOW | flags, 0o644)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield fd
    finally:
        os.close(fd)


def refill_reserve(data_dir: str, config: Config) -> None:
    """Bring the file nearer to its full size, if the disk has room. After an error the next call tries again."""
    with contextlib.suppress(OSError), _open_locked(data_dir, os.O_CREAT) as fd:
        files = Files()
        free, disk_bytes = files.free_and_total_bytes(data_dir)
        half = headroom_bytes(config.storage.reserve_bytes, disk_bytes) // 2
        base = min(BASE + EACH * len(os.listdir(data_dir)), half) // PIECE * PIECE
        full = min(base + max_worker_count(config) * journal_budget_bytes(config, disk_bytes), half) // PIECE * PIECE
        status = os.fstat(fd)
        # ``cp`` makes holes of the allocated blocks. ZFS counts written blocks late, but they are no zeros.
        sparse = status.st_blocks * 512 < status.st_size // 2 and not any(os.pread(fd, HEAD, status.st_size // 2))
        size = 0 if sparse else status.st_size
        end = min(full, size + free - half) // PIECE * PIECE
        if size > full:
            os.ftruncate(fd, full)
        elif end > size:
            os.ftruncate(fd, size)
            _grow_file(fd, size, end)
        else:
            return
        if full:
            os.pwrite(fd, base.to_bytes(HEAD), 0)
        fcntl.flock(fd, fcntl.LOCK_UN)  # a writer that needs space must not wait for the device
        files.fdatasync(fd)
        files.sync_dir(data_dir)


def _grow_file(fd: int, size: int, end: int) -> None:
    # Piece by piece: btrfs frees only whole extents.
    while size < end and host.allocate_blocks(fd, size, min(PIECE, end - size)):
        size += PIECE
    if size < end:
        os.pwrite(fd, os.urandom(min(end - size, FILL_MAX)), size)


def release_space(data_dir: str, needed: int = 0) -> bool:
    """Free space for a write of this size. Returns False if the write would take more than half of what is left."""
    with contextlib.suppress(OSError), _open_locked(data_dir) as fd:
        size = os.fstat(fd).st_size
        if 2 * needed < size:
            os.ftruncate(fd, max(size - max(needed, PIECE), 0) // PIECE * PIECE)
            return True
    return False


def retry_on_full_disk[T](data_dir: str | None, operation: Callable[[], T], needed: int = 0) -> T:
    """The result of an operation that can be repeated. Each time that it finds no space, it gets a further piece."""
    for _ in range(DRAWS):
        try:
            return operation()
        except OSError as error:
            if error.errno != errno.ENOSPC or data_dir is None or not release_space(data_dir, needed):
                raise
    return operation()


def release_space_for_start(data_dir: str) -> None:
    """On a full disk, free space for the folders, sockets and notes that a start makes."""
    with contextlib.suppress(OSError):
        size = os.stat(f"{data_dir}/{NAME}").st_size
        if Files().free_and_total_bytes(data_dir)[0] >= DOUBTFUL:
            return
        for _ in range(4):
            if _has_free_space(data_dir) or not (
                release_space(data_dir, min(max(size // 16, 2 * PIECE), BASE)) or release_space(data_dir)
            ):
                return


def _has_free_space(data_dir: str) -> bool:
    trial = f"{data_dir}/{NAME}.trial"
    try:
        os.makedirs(trial, exist_ok=True)
        with open(f"{trial}/piece", "wb") as file:
            file.write(bytes(PIECE))
        os.mkdir(f"{trial}/folder")
    except OSError as error:
        return error.errno != errno.ENOSPC
    finally:
        shutil.rmtree(trial, ignore_errors=True)
    return True


def bytes_above_half(data_dir: str, files: Files) -> int:
    """The file's size minus half of the base size in its header; may be negative."""
    with contextlib.suppress(OSError):
        fd = files.open(f"{data_dir}/{NAME}", os.O_RDONLY)
        try:
            return files.size(fd) - int.from_bytes(files.pread(fd, HEAD, 0)) // 2
        finally:
            files.close(fd)
    return 0
