"""The reserve file of a data directory: space that no other program can take.

A start, a deletion and a decision of the Controller each write a few blocks. If the disk has none, the writer cuts a
piece off this file. The pieces are small, because the program that has filled the disk takes what is left of each.
The file begins with its full size. The rest is random, so that no file system compresses it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator

from logeion.log.files import Files

NAME = "reserve.space"
# The file's full size: a base, and a part for each entry of the data directory.
BASE, EACH = 2 * 1024 * 1024, 16 * 1024
PIECE = 64 * 1024
# How often a running node fills the file up, and by how much at most.
FILL_S, FILL_MAX = 5.0, 4 * 1024 * 1024
HEAD = 8


def headroom(setting: int, disk_bytes: int) -> int:
    """The free space that producers must leave: ``storage.reserve_bytes``, or less on a small disk."""
    return min(setting, disk_bytes // 16)


@contextlib.contextmanager
def _locked(data_dir: str, flags: int = 0) -> Iterator[int]:
    fd = os.open(f"{data_dir}/{NAME}", os.O_RDWR | os.O_NOFOLLOW | flags, 0o644)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield fd
    finally:
        os.close(fd)


def fill(data_dir: str, setting: int) -> None:
    """Bring the file nearer to its full size, if the disk has room. After an error the next call tries again."""
    with contextlib.suppress(OSError), _locked(data_dir, os.O_CREAT) as fd:
        free, disk_bytes = Files().space(data_dir)
        half = headroom(setting, disk_bytes) // 2
        full = min(BASE + EACH * len(os.listdir(data_dir)), half) // PIECE * PIECE
        size = os.fstat(fd).st_size
        more = min(full - size, FILL_MAX, free - half)
        if size > full:
            os.ftruncate(fd, full)
        elif more > 0:
            os.pwrite(fd, os.urandom(more), size)
        else:
            return
        if full:
            os.pwrite(fd, full.to_bytes(HEAD), 0)


def draw(data_dir: str, needed: int = 0) -> bool:
    """Free space for a write of this size. Returns False if the write would take more than half of what is left."""
    with contextlib.suppress(OSError), _locked(data_dir) as fd:
        size = os.fstat(fd).st_size
        if 2 * needed < size:
            os.ftruncate(fd, max(size - max(needed, PIECE), 0))
            return True
    return False


def draw_for_start(data_dir: str) -> None:
    """On a full disk, free space for the folders, sockets and notes that a start makes."""
    with contextlib.suppress(OSError):
        if Files().space(data_dir)[0] < PIECE:
            draw(data_dir, 2 * PIECE) or draw(data_dir)


def above_half(data_dir: str, files: Files) -> int:
    """By how many bytes the file is larger than half of its full size; negative if it is smaller."""
    with contextlib.suppress(OSError):
        fd = files.open(f"{data_dir}/{NAME}", os.O_RDONLY)
        try:
            return files.size(fd) - int.from_bytes(files.pread(fd, HEAD, 0)) // 2
        finally:
            files.close(fd)
    return 0
