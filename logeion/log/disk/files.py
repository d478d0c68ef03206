"""All file operations of the log in one place, so that tests can replace the disk by a faulty one.

The log never calls ``os`` itself. ``Files`` is the real disk; ``tests/harness/disk.py`` has one that loses unsynced
bytes, tears writes, fills up and returns EIO. All methods raise ``OSError`` as the system call does; the log turns it
into a ``StorageError`` that names the path.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from logeion import host

from . import loop_guard

type Data = bytes | bytearray | memoryview

# The kernel takes at most this many pieces in one vectored write (IOV_MAX of Linux).
IOV_MAX = 1024


class Entry(NamedTuple):
    """One name in a directory; ``size`` in bytes, 0 if it is not a regular file."""

    name: str
    size: int
    regular: bool


class Files:
    """The real disk. Holds no state: one instance serves any number of logs and threads."""

    write_directly: Callable[[int, Data, int], int] | None = None
    """A write without Python code around it, which an append tries first. ``write_all`` follows if it fails."""

    def open(self, path: str, flags: int, mode: int = 0o644) -> int:
        """A descriptor that no child inherits; ``flags`` are ``os.O_*``."""
        return os.open(path, flags | os.O_CLOEXEC, mode)

    def close(self, fd: int) -> None:
        """Close the descriptor."""
        os.close(fd)

    def duplicate_descriptor(self, fd: int) -> int:
        """A second descriptor of the same open file, for a sync in another thread."""
        return os.dup(fd)

    def pread(self, fd: int, size: int, at: int) -> bytes:
        """At most ``size`` bytes from position ``at``; fewer only at the end of the file."""
        return os.pread(fd, size, at)

    def pwritev(self, fd: int, buffers: Sequence[Data], at: int) -> int:
        """Write the pieces at position ``at``; returns the bytes written, which may be fewer than asked."""
        return host.write_buffers(fd, buffers, at)

    def is_in_page_cache(self, fd: int, position: int, size: int) -> bool:
        """Whether these bytes are in the page cache; True where that cannot be told."""
        return host.is_in_page_cache(fd, position, size)

    def load(self, fd: int, position: int, size: int) -> None:
        """Bring these bytes into the page cache. An error is ignored here: it comes again when they are sent."""
        with contextlib.suppress(OSError):
            host.load_into_page_cache(fd, position, size)

    def ftruncate(self, fd: int, size: int) -> None:
        """Cut the file to ``size`` bytes."""
        os.ftruncate(fd, size)

    def fdatasync(self, fd: int) -> None:
        """Wait until the file's bytes and its size are on the device. A failure is final."""
        loop_guard.warn_if_sync_forbidden()
        host.sync_data(fd)

    def begin_writing(self, fd: int) -> None:
        """Let the kernel begin to write the file's bytes, so that a later ``fdatasync`` takes less time.

        This makes nothing durable and reports no error: ``fdatasync`` does.
        """
        host.begin_writing(fd)

    def can_sync_all(self, path: str) -> bool:
        """Whether ``sync_all`` can be relied on for the file system of this directory."""
        return host.can_sync_all(path)

    def sync_all(self, path: str) -> None:
        """Wait until all files and names of the file system that has this directory are on the device.

        An error may be that of any file. ``check_writeback_error`` tells it for each file.
        """
        loop_guard.warn_if_sync_forbidden()
        host.sync_all(path)

    def check_writeback_error(self, fd: int) -> None:
        """Raise the error with which the system could not write this file's bytes, if there was one since the file was
        opened or last synced."""
        host.check_writeback_error(fd)

    def dirty_page_cache_bytes(self) -> int:
        """How much the page cache has to write to devices, for all processes of the host."""
        return host.dirty_page_cache_bytes()

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        """The free bytes and the size of the file system that has this directory."""
        found = os.statvfs(path)
        return found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize

    def withheld_bytes(self, path: str) -> int:
        """The bytes of this file system that are neither used nor free, such as those that it keeps for root."""
        found = os.statvfs(path)
        return (found.f_bfree - found.f_bavail) * found.f_frsize

    def sync_dir(self, path: str) -> None:
        """Wait until the names in this directory are on the device."""
        loop_guard.warn_if_sync_forbidden()
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            host.sync_directory(fd)
        finally:
            os.close(fd)

    def size(self, fd: int) -> int:
        """The size of the open file in bytes."""
        return os.fstat(fd).st_size

    def modified_ms(self, fd: int) -> int:
        """When the open file was last written to, in milliseconds since 1970."""
        return os.fstat(fd).st_mtime_ns // 1_000_000

    def set_modified_ms(self, fd: int, time_ms: int) -> None:
        """Set the time at which the open file was last written to."""
        os.utime(fd, ns=(time_ms * 1_000_000, time_ms * 1_000_000))

    def device_and_inode(self, fd: int) -> tuple[int, int]:
        """Device and inode of the open file: two paths with equal identity are one file."""
        status = os.fstat(fd)
        return status.st_dev, status.st_ino

    def device_and_inode_at(self, path: str) -> tuple[int, int]:
        """Device and inode of the file that has this name now."""
        status = os.stat(path)
        return status.st_dev, status.st_ino

    def list(self, path: str) -> list[Entry]:
        """The directory's entries, in no order. Costs one ``stat`` for each name; no file is opened."""
        entries = []
        with os.scandir(path) as scan:
            for item in scan:
                try:
                    regular = item.is_file(follow_symlinks=False)
                    size = item.stat(follow_symlinks=False).st_size if regular else 0
                except FileNotFoundError:
                    continue  # the log's writer renamed or removed it during the scan
                entries.append(Entry(item.name, size, regular))
        return entries

    def is_directory(self, path: str) -> bool:
        """Whether a directory has this name."""
        return os.path.isdir(path)

    def remove_tree(self, path: str) -> None:
        """Remove a directory with all that is in it."""
        shutil.rmtree(path)

    def exists(self, path: str) -> bool:
        """Whether the name is there."""
        return os.path.lexists(path)

    def mkdir(self, path: str) -> None:
        """Make the directory, closed to other users, and those above it; one that exists is fine."""
        os.makedirs(path, mode=0o750, exist_ok=True)

    def remove_world_permissions(self, path: str) -> None:
        """Take all permissions from users who are neither the owner nor in the group."""
        mode = os.stat(path).st_mode
        if mode & 0o007:
            os.chmod(path, mode & 0o7770)

    def rename(self, source: str, target: str) -> None:
        """Rename within a directory, replacing ``target`` in one step."""
        os.rename(source, target)

    def link(self, source: str, target: str) -> None:
        """A second name for the same file."""
        os.link(source, target)

    def unlink(self, path: str) -> None:
        """Remove the name; the bytes live on while a descriptor is open."""
        os.unlink(path)

    def copy_first_bytes(self, source: int, target: int, size: int) -> None:
        """The first ``size`` bytes of one open file into an empty one, without passing through this process."""
        done = 0
        while done < size:
            copied = host.copy_file_range(source, target, size - done, done)
            if copied == 0:
                raise OSError(5, "the source is shorter than the part to copy")
            done += copied

    def acquire_file_lock(self, path: str) -> int:
        """Hold the file's exclusive lock for as long as the returned descriptor is open.

        Raises ``BlockingIOError`` at once when another process holds the lock. A forked child would keep it, so a
        process that holds the lock must not fork.
        """
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BaseException:
            os.close(fd)
            raise
        return fd

    def boot_id(self) -> str:
        """The id of this boot of the host. If it has changed, the page cache was lost."""
        return host.boot_id()

    def mount_id(self, path: str) -> str:
        """The id of the mount that has this directory; empty if unknown. If it has changed, the page cache was lost."""
        return host.mount_id(path)

    def is_case_insensitive(self, path: str) -> bool:
        """Whether two names in this directory are one file if they differ only in case."""
        return host.is_case_insensitive(Path(path))

    # Built from the above ----------------------------------------------------------------------------------------

    def write_all(self, fd: int, buffers: Sequence[Data], at: int) -> int:
        """Write all the pieces at ``at``, in as few calls as the kernel allows; returns their length in bytes.

        Goes on after a short write, so that the reason (a full disk, mostly) is raised as ``OSError``.
        """
        if len(buffers) <= IOV_MAX:
            # Nearly always one call writes everything. After a short write the loop writes all pieces again.
            size = len(buffers[0]) if len(buffers) == 1 else sum(map(len, buffers))
            if self.pwritev(fd, buffers, at) == size:
                return size
        begin = at
        for first in range(0, len(buffers), IOV_MAX):
            part: Sequence[Data] = buffers[first : first + IOV_MAX] if len(buffers) > IOV_MAX else buffers
            missing = sum(map(len, part))
            while True:
                written = self.pwritev(fd, part, at)
                at += written
                missing -= written
                if not missing:
                    break
                if written == 0:
                    raise OSError(28, "the disk wrote no bytes")
                rest: list[Data] = []
                for piece in part:
                    if written >= len(piece):
                        written -= len(piece)
                    else:
                        rest.append(memoryview(piece)[written:] if written else piece)
                        written = 0
                part = rest
        return at - begin

    def read_exactly(self, fd: int, size: int, at: int) -> bytes:
        """``size`` bytes from ``at``, fewer only at the end of the file: goes on after a short read."""
        data = self.pread(fd, size, at)
        if len(data) == size or not data:
            return data
        parts = [data]
        got = len(data)
        while got < size:
            data = self.pread(fd, size - got, at + got)
            if not data:
                break
            parts.append(data)
            got += len(data)
        return b"".join(parts)

    def read_file(self, path: str, limit: int) -> bytes:
        """A whole small file; one longer than ``limit`` bytes raises ``OSError`` (EFBIG) before it is read."""
        fd = self.open(path, os.O_RDONLY)
        try:
            size = self.size(fd)
            if size > limit:
                raise OSError(27, f"{size} bytes, expected at most {limit}", path)
            return self.read_exactly(fd, size, 0)
        finally:
            self.close(fd)

    def replace_file(self, path: str, data: bytes, *, durable: bool) -> None:
        """Put ``data`` at ``path`` by a new file and a rename: a reader sees the old file or the new one.

        ``durable`` syncs the bytes before the rename; the name is on disk only after the directory's next sync.
        """
        temporary = path + ".tmp"
        fd = self.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        try:
            self.write_all(fd, [data], 0)
            if durable:
                self.fdatasync(fd)
        finally:
            self.close(fd)
        self.rename(temporary, path)
