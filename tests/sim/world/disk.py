"""The faults of a simulated host's disk, chosen by chance, and what the judges need to know of that disk.

``HostDisk`` is the device. ``ProcessFiles`` is one process's view, and can be killed in the middle of any change.
"""

from __future__ import annotations

import errno
import math
import random
from collections.abc import Callable, Sequence
from functools import cache, partial

from logeion.actors.storage import bell
from logeion.log.disk.files import Data
from logeion.log.formats.names import LEADER_STATE, LOCK, STATE
from tests.harness.disk import ROOT, SECTOR, Change, Crash, Device, Inode, MemoryFiles, Names, apply, os_error, torn

_STATE = f"/{STATE}"
# Memory that processes of a host share, rather than storage: no start reads it, and no disk stands in its way.
_SHARED = (f"/{LEADER_STATE}", f"/run/{bell.NAME}")
# The changes after which a directory may name other inodes.
NAMING = frozenset(("create", "rename", "link", "unlink", "sync_dir", "mkdir"))


class Killed(Crash, SystemExit):
    """The process was killed in the middle of a change. As a ``SystemExit``, it is kept by no Task."""

    def __init__(self, then: Callable[[], None] = lambda: None) -> None:
        super().__init__()
        self.then = then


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
        # A disk with a size tells instead what the segments of topics and the files of other programs leave free.
        self.size = self.other_bytes = 0
        # The world's time, and when the disk last told that it is over half full. One that has failed a write may be.
        self.time: Callable[[], float] = float
        self.crowded_at = -math.inf
        # Grows with every change of a name, also of a durable one: whoever has looked need not look again.
        self.changes = 0
        # Paths whose reads, writes or syncs fail: (kind, part of the path).
        self.broken: set[tuple[str, str]] = set()
        # Whether a sync has ever failed. A log may then refuse to open.
        self.has_failed = False
        # Directories whose watermark could not be written, and the processes that could not: the next knows less.
        self.unwritten: dict[str, set[ProcessFiles]] = {}
        # The high watermark that was last written to each directory's state file.
        self.watermarks: dict[str, int] = {}
        # Told of a directory that is about to go, or to be called otherwise.
        self.gone: Callable[[str], None] = lambda path: None
        # Directories that were made, renamed or removed since the last sync of the root, and how to undo that.
        self._undo: list[tuple[str, Callable[[], None]]] = []

    def used_bytes(self) -> int:
        """Of a disk with a size."""
        topics = (names for path, names in self.names.items() if "__" not in path)
        files = (inode for names in topics for name, inode in names.items() if name.endswith((".log", ".log.deleted")))
        return self.other_bytes + sum(len(inode.data) for inode in files)

    def copy_of(self, path: str, chance: random.Random) -> HostDisk:
        """Another disk with this directory as it is, synced or not."""
        twin = cache(Inode.copy)

        def twins(names: Names) -> Names:
            return {name: inode and twin(inode) for name, inode in names.items()}

        copy = HostDisk(chance, self.now_ms)
        copy.boot, copy.inodes, copy.is_remote = self.boot, self.inodes, self.is_remote
        copy.make(ROOT)
        copy.names[path], copy.durable[path] = twins(self.names[path]), twins(self.durable.get(path, {}))
        copy.pending[path] = [twins(change) for change in self.pending.get(path, ())]
        if any(changed == path for changed, _ in self._undo):
            copy.made(path)
        return copy

    def lose_power(self) -> None:
        """All processes must have been killed."""
        self.changes += 1
        undo, self._undo = self._undo, []
        for _, step in reversed(undo[self._kept_of(len(undo)) :]):
            step()
        self.cut_power({path: self._names_left(path) for path in self.names}, self._arrived)

    def _kept_of(self, changes: int) -> int:
        """A directory's changes reach the device in their order, as on ext4 and XFS: none, the first ones, or all."""
        return self.chance.choice((0, self.chance.randint(0, changes), changes)) if changes else 0

    def _names_left(self, path: str) -> Names:
        names, changes = dict(self.durable.get(path, {})), self.pending.get(path, [])
        for change in changes[: self._kept_of(len(changes))]:
            names.update(change)
        return {name: inode for name, inode in names.items() if inode is not None}

    def _arrived(self, inode: Inode) -> Sequence[Change]:
        """Nothing, any beginning, a torn write, zeroes where blocks never came, some sectors, or all."""
        what, pending = self.chance.random(), inode.pending
        if what < 0.2:
            return pending[: self.chance.randint(0, len(pending))]
        if what < 0.35:
            return torn(pending[: self.chance.randint(1, len(pending))])
        if what < 0.45 and len(inode.data) > len(inode.synced):
            return [(len(inode.data), None)]
        if what < 0.6:
            sectors = [at for at in range(0, len(inode.data), SECTOR) if self.chance.random() < 0.5]
            cuts = [change for change in pending if change[1] is None]
            return [*cuts, *((at, bytes(inode.data[at : at + SECTOR])) for at in sectors)]
        return pending if what < 0.7 else []

    def sync_names(self, path: str) -> None:
        super().sync_names(path)
        if path == ROOT:
            self._undo.clear()

    def made(self, path: str) -> None:
        """A process has made this directory."""
        self._undo.append((path, partial(self._move, path, None)))

    def move(self, source: str, target: str | None) -> None:
        """A process renames a directory, or (None) removes it."""
        self.gone(source)
        if target is None:
            removed = [(tree, tree[source]) for tree in (self.names, self.durable, self.pending) if source in tree]
            self._undo.append((source, lambda: [tree.update({source: content}) for tree, content in removed]))
        else:
            self._undo.append((source, partial(self._move, target, source)))
        self._move(source, target)

    def _move(self, source: str, target: str | None) -> None:
        self.changes += 1
        for tree in (self.names, self.durable, self.pending):
            content = tree.pop(source, None)
            if content is not None and target is not None:
                tree[target] = content

    def knows_less(self, path: str) -> bool:
        """Whether the process that has this directory's lock begins with an older watermark than its predecessor had,
        which could not write it. To be asked once: what this process writes counts from now on."""
        unable, holder = self.unwritten.get(path), self.locks.get(f"{path}/{LOCK}")
        if unable is None or holder is None or unable == {holder}:
            return False
        unable &= {holder}
        if not unable:
            del self.unwritten[path]
        return True

    def remove(self, path: str) -> None:
        """A fault removes a directory with all in it, for good."""
        self._undo = [step for step in self._undo if step[0] != path and path != ROOT]
        self._move(path, None)


class ProcessFiles(MemoryFiles):
    """``kill_in`` counts changes down to the one in which the process is killed."""

    device: HostDisk
    kill_in: int | None = None
    counts_writes = True
    _released = False
    _has_written_state = False

    def before_change(self, kind: str, path: str) -> None:
        """A judge may look here."""

    def after_kill(self) -> None:
        """A fault may put a power cut here."""

    def _change(self, kind: str, path: str) -> None:
        if kind == "create" and path.endswith(_SHARED):
            return
        self.before_change(kind, path)
        if self.kill_in is not None and (self.counts_writes or kind != "write"):
            if not self.kill_in:
                self.counts_writes = True
                raise Killed(self.after_kill)
            self.kill_in -= 1
        self._check(kind, path)
        if kind in NAMING:
            self.device.changes += 1

    def _check(self, kind: str, path: str) -> None:
        for broken, part in self.device.broken:
            if broken == kind and part in path and not (kind == "read" and path.endswith(_SHARED)):
                self.device.has_failed |= kind == "sync"
                if kind == "read" and path.endswith(_STATE) and self._has_written_state:
                    # A log at rest reads this file before it writes it.
                    self.device.unwritten.setdefault(path.removesuffix(_STATE), set()).add(self)
                raise os_error(errno.EIO, path)

    def _torn_at(self, size: int) -> int:
        return self.device.chance.randrange(size)

    def _write(self, inode: Inode, path: str, data: bytes, at: int) -> int:
        if self.device.full and data and at + len(data) > len(inode.data):
            self.device.crowded_at = math.inf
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
            self.device.unwritten.setdefault(directory, set()).add(self)
            raise
        self._has_written_state = True
        self.device.watermarks[directory] = int.from_bytes(b"".join(buffers)[12:20], signed=True)
        if unable := self.device.unwritten.pop(directory, set()) - {self}:
            self.device.unwritten[directory] = unable
        return written

    def write_directly(self, fd: int, data: Data, at: int) -> int:  # type: ignore[override]
        """An append tries this first, as on a node."""
        return self.pwritev(fd, [data], at)

    def is_in_page_cache(self, fd: int, position: int, size: int) -> bool:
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

    def check_writeback_error(self, fd: int) -> None:
        self._check("sync", self.descriptors[fd][1])

    def release(self) -> None:
        self._released = True
        super().release()

    def unlink(self, path: str) -> None:
        """The ``finally`` of a dead process's generator may run at any later time, and must remove nothing."""
        if not self._released:
            super().unlink(path)

    def sync_dir(self, path: str) -> None:
        self.on_sync()
        super().sync_dir(path)

    def mkdir(self, path: str) -> None:
        is_new = path not in self.device.names
        super().mkdir(path)
        if is_new:
            self.device.made(path)

    def remove_tree(self, path: str) -> None:
        self._change("rmdir", path)
        self.device.move(path, None)

    def rename(self, source: str, target: str) -> None:
        if source not in self.device.names:
            super().rename(source, target)
            return
        self._change("rename", source)
        self.device.move(source, target)

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        disk = self.device
        if not disk.size:
            return disk.free, 1 << 40
        used = disk.used_bytes()
        if 2 * used > disk.size:
            disk.crowded_at = max(disk.crowded_at, disk.time())
        return max(disk.size - used, 0), disk.size
