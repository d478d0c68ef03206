"""The faults of a simulated host's disk, chosen by chance, and what the judges need to know of that disk.

``HostDisk`` is the device. ``ProcessFiles`` is one process's view, and can be killed in the middle of any change.
"""

from __future__ import annotations

import errno
import random
from collections.abc import Callable, Sequence

from logeion.actors.storage import bell
from logeion.log.disk.files import Data
from logeion.log.formats.names import LEADER_STATE, LOCK, STATE
from tests.harness.disk import Change, Crash, Device, Inode, MemoryFiles, apply, os_error, torn

_STATE = f"/{STATE}"
# Memory that processes of a host share, rather than storage: no start reads it, and no disk stands in its way.
_SHARED = (f"/{LEADER_STATE}", f"/run/{bell.NAME}")
# The changes after which a directory may name other inodes.
NAMING = frozenset(("create", "rename", "link", "unlink", "sync_dir", "mkdir"))


class Killed(Crash, SystemExit):
    """The process was killed in the middle of a change. As a ``SystemExit``, it is kept by no Task."""


class HostDisk(Device):
    """The disk of one host."""

    def __init__(self, chance: random.Random, now_ms: Callable[[], int]) -> None:
        super().__init__()
        self.chance = chance
        self.now_ms = now_ms
        self.full = False
        # A sync of the whole file system hides each sync that is missing, so only some disks offer it.
        self.has_syncfs = chance.random() < 0.5
        # No sync ends before this time of the world.
        self.hangs_until = 0.0
        # The free bytes that the disk tells of. A disk that is ``full`` fails without notice, as under a quota.
        self.free = 1 << 39
        # Grows with every change of a name, also of a durable one: whoever has looked need not look again.
        self.changes = 0
        # Paths whose reads, writes or syncs fail: (kind, part of the path).
        self.broken: set[tuple[str, str]] = set()
        # Directories whose watermark could not be written, and the process that could not: the next one knows less.
        self.unwritten: dict[str, ProcessFiles] = {}
        # The high watermark that was last written to each directory's state file.
        self.watermarks: dict[str, int] = {}
        # Told of a directory that is about to go, or to be called otherwise.
        self.gone: Callable[[str], None] = lambda path: None

    def lose_power(self) -> None:
        """All processes must have been killed."""
        self.changes += 1
        known = [path for path in self.names if path in self.durable]
        left = {path: self.names[path] if self.chance.random() < 0.3 else self.durable[path] for path in known}
        self.cut_power(left, self._arrived)

    def _arrived(self, inode: Inode) -> Sequence[Change]:
        """Mostly nothing; else any beginning, a torn write, zeroes where blocks never came, or all."""
        what = self.chance.random()
        if what < 0.25:
            return inode.pending[: self.chance.randint(0, len(inode.pending))]
        if what < 0.45:
            return torn(inode.pending[:1])
        if what < 0.55 and len(inode.data) > len(inode.synced):
            return [(len(inode.data), None)]
        return inode.pending if what < 0.65 else []

    def move(self, source: str, target: str) -> bool:
        """Rename a directory, for good; False when there is none."""
        if source not in self.names:
            return False
        self.changes += 1
        self.names[target] = self.names.pop(source)
        self.durable[target] = self.durable.pop(source, {})
        return True

    def knows_less(self, path: str) -> bool:
        """Whether the process that has this directory's lock begins with an older watermark than its predecessor had,
        which could not write it. To be asked once: what this process writes counts from now on."""
        unable, holder = self.unwritten.get(path), self.locks.get(f"{path}/{LOCK}")
        if unable is None or holder is None or holder is unable:
            return False
        del self.unwritten[path]
        return True

    def remove(self, path: str) -> None:
        """Remove a directory with all in it."""
        self.changes += 1
        self.names.pop(path, None)
        self.durable.pop(path, None)


class ProcessFiles(MemoryFiles):
    """``kill_in`` counts changes down to the one in which the process is killed."""

    device: HostDisk
    kill_in: int | None = None

    def _change(self, kind: str, path: str) -> None:
        if kind == "create" and path.endswith(_SHARED):
            return
        if self.kill_in is not None:
            if not self.kill_in:
                raise Killed
            self.kill_in -= 1
        self._check(kind, path)
        if kind in NAMING:
            self.device.changes += 1

    def _check(self, kind: str, path: str) -> None:
        for broken, part in self.device.broken:
            if broken == kind and part in path and not (kind == "read" and path.endswith(_SHARED)):
                raise os_error(errno.EIO, path)

    def _torn_at(self, size: int) -> int:
        return self.device.chance.randrange(size)

    def _write(self, inode: Inode, path: str, data: bytes, at: int) -> int:
        if self.device.full and data and at + len(data) > len(inode.data):
            raise os_error(errno.ENOSPC, path)
        inode.write(at, data)
        inode.modified_ms = self.device.now_ms()
        return len(data)

    def pwritev(self, fd: int, buffers: Sequence[Data], at: int) -> int:
        inode, path = self.descriptors[fd]
        if path.endswith(_SHARED):
            data = b"".join(buffers)
            apply(inode.data, at, data)
            return len(data)
        if not path.endswith(_STATE):
            return super().pwritev(fd, buffers, at)
        directory = path.removesuffix(_STATE)
        try:
            written = super().pwritev(fd, buffers, at)
        except OSError:
            self.device.unwritten[directory] = self
            raise
        self.device.watermarks[directory] = int.from_bytes(b"".join(buffers)[12:20], signed=True)
        if self.device.unwritten.get(directory) is self:
            del self.device.unwritten[directory]
        return written

    def write_directly(self, fd: int, data: Data, at: int) -> int:  # type: ignore[override]
        """An append tries this first, as on a node."""
        return self.pwritev(fd, [data], at)

    def is_cached(self, fd: int, position: int, size: int) -> bool:
        return self.device.chance.random() < 0.9

    def can_sync_all(self, path: str) -> bool:
        return self.device.has_syncfs

    def sync_all(self, path: str) -> None:
        """On a ``broken`` disk this fails, and leaves the pages dirty. Each file's own sync then tells its result."""
        self.on_sync()
        self._change("sync_all", path)
        device = self.device
        if any(kind == "sync" for kind, _ in device.broken):
            raise os_error(errno.EIO, path)
        for directory, names in device.names.items():
            for inode in names.values():
                if inode.pending:
                    inode.sync()
            if names != device.durable.get(directory):
                device.changes += 1
            device.sync_names(directory)

    def check_written(self, fd: int) -> None:
        self._check("sync", self.descriptors[fd][1])

    def remove_tree(self, path: str) -> None:
        self._change("rmdir", path)
        self.device.gone(path)
        self.device.remove(path)

    def rename(self, source: str, target: str) -> None:
        if source not in self.device.names:
            super().rename(source, target)
            return
        self._change("rename", source)
        self.device.gone(source)
        self.device.move(source, target)

    def space(self, path: str) -> tuple[int, int]:
        return self.device.free, 1 << 40
