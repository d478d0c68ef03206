"""The disk in memory. It keeps what a device would hold apart from what the page cache would.

A ``Device`` survives its processes and, minus what was not synced, its power. ``MemoryFiles`` is one process's view:
its descriptors and locks go with it. After a failed sync the pages count as clean, as they do on Linux: a later sync
that succeeds has not written them. Subclasses choose the faults: by a script in ``tests/log/disk.py``, by chance in
``tests/sim/world/disk.py``.
"""

from __future__ import annotations

import abc
import errno
import os
from collections.abc import Callable, Sequence

from logeion.log.disk.files import Data, Entry, Files

SECTOR = 512
# The only directory that has others.
ROOT = "/data"

# Bytes written at a position, or (None) a cut to that size.
Change = tuple[int, bytes | None]


class Crash(BaseException):
    """The process is gone. Not an Exception: nothing may catch it on the way out."""


def os_error(number: int, path: str) -> OSError:
    """The error of a system call with this errno."""
    return OSError(number, os.strerror(number), path)


class Inode:
    """``data`` is what a reader sees, ``synced`` what the device has, ``pending`` the changes in between.

    ``shape`` (of the device: ``synced_shape``) grows when bytes that were there have changed: whoever has read up to
    some place must read again.
    """

    __slots__ = ("data", "modified_ms", "number", "pending", "shape", "synced", "synced_shape")

    def __init__(self, number: int) -> None:
        self.number = number
        self.data = bytearray()
        self.synced = bytearray()
        self.pending: list[Change] = []
        self.shape = self.synced_shape = 0
        self.modified_ms = 0

    def copy(self) -> Inode:
        """The same file on another device."""
        twin = Inode(self.number)
        twin.data, twin.synced, twin.pending = self.data.copy(), self.synced.copy(), self.pending.copy()
        twin.modified_ms = self.modified_ms
        return twin

    def write(self, at: int, data: bytes) -> None:
        self.shape += apply(self.data, at, data)
        self.pending.append((at, data))

    def cut(self, size: int) -> None:
        self.shape += apply(self.data, size, None)
        self.pending.append((size, None))

    def sync(self) -> None:
        for at, data in self.pending:
            self.synced_shape += apply(self.synced, at, data)
        self.pending.clear()

    def lose_power(self, arrived: Sequence[Change]) -> None:
        """Only these changes have reached the device. Pages that a failed sync had marked as clean are gone, too."""
        if self.pending or self.data != self.synced:
            self.pending = list(arrived)
            self.sync()
            self.data = bytearray(self.synced)
            self.shape += 1
            self.synced_shape += 1


def apply(into: bytearray, at: int, data: bytes | None) -> bool:
    """Make a ``Change``. Returns whether bytes that were there may have changed."""
    size = len(into)
    if at > size:
        into += bytes(at - size)
    if data is None:
        del into[at:]
        return True
    into[at : at + len(data)] = data
    return at < size


def torn(changes: Sequence[Change]) -> list[Change]:
    """These changes, with only half of the last one's bytes."""
    at, data = changes[-1]
    return [*changes[:-1], (at, data and data[: len(data) // 2])]


Names = dict[str, Inode]


class Device:
    """Directories of names of inodes. ``durable`` is what a power cut surely leaves of the names."""

    def __init__(self) -> None:
        self.boot = 1
        # Whether a power cut hits only the volume, which its host then mounts again.
        self.is_remote = False
        self.names: dict[str, Names] = {}
        self.durable: dict[str, Names] = {}
        # Each directory's changes since its last sync. A name that goes has None.
        self.pending: dict[str, list[dict[str, Inode | None]]] = {}
        self.locks: dict[str, MemoryFiles] = {}
        self.inodes = 0

    @property
    def boot_id(self) -> str:
        return f"boot-{1 if self.is_remote else self.boot}"

    @property
    def mount_id(self) -> str:
        return f"mount-{self.boot if self.is_remote else 1}"

    def make(self, path: str) -> None:
        """A directory that is there for good."""
        self.names.setdefault(path, {})
        self.durable.setdefault(path, {})

    def new_inode(self) -> Inode:
        self.inodes += 1
        return Inode(self.inodes)

    def sync_names(self, path: str) -> None:
        self.durable[path] = dict(self.names[path])
        self.pending.pop(path, None)

    def cut_power(self, left: dict[str, Names], arrived: Callable[[Inode], Sequence[Change]]) -> None:
        """Only these names are left. ``arrived`` chooses among a file's pending changes. No process may be left."""
        self.boot += 1
        self.names = {path: dict(names) for path, names in left.items()}
        self.durable = {path: dict(names) for path, names in left.items()}
        self.pending = {}
        for names in left.values():
            for inode in names.values():
                inode.lose_power(arrived(inode) if inode.pending else ())


def change_names(names: Names, change: dict[str, Inode | None]) -> None:
    """Make one change of a directory's names."""
    for name, inode in change.items():
        if inode is None:
            del names[name]
        else:
            names[name] = inode


class MemoryFiles(Files, abc.ABC):
    """All of ``Files`` for one process, without a file."""

    def __init__(self, device: Device) -> None:
        self.device = device
        self.descriptors: dict[int, tuple[Inode, str]] = {}
        self.on_sync: Callable[[], None] = lambda: None
        # The errors of a ``sync_all``, by the number of the inode, until the process asks for them.
        self._errors: dict[int, OSError] = {}
        self._held: dict[int, str] = {}
        self._next = 2

    @abc.abstractmethod
    def _check(self, kind: str, path: str) -> None:
        """Raise ``OSError`` if this operation is to fail."""

    @abc.abstractmethod
    def _change(self, kind: str, path: str) -> None:
        """The disk is about to change. Raise ``Crash`` if the process ends here, else ``_check``."""

    @abc.abstractmethod
    def _torn_at(self, size: int) -> int:
        """How much of a write arrives if the process ends in the middle."""

    @abc.abstractmethod
    def _write(self, inode: Inode, path: str, data: bytes, at: int) -> int:
        """Write as much as the disk has room for, and set the file's time."""

    def release(self) -> None:
        """The process is gone."""
        for path in self._held.values():
            self.device.locks.pop(path, None)
        self._held.clear()
        self.descriptors.clear()

    def _find(self, path: str) -> Inode | None:
        parent, _, name = path.rpartition("/")
        if parent not in self.device.names:
            raise os_error(errno.ENOENT, path)
        return self.device.names[parent].get(name)

    def _inode(self, path: str) -> Inode:
        if (inode := self._find(path)) is None:
            raise os_error(errno.ENOENT, path)
        return inode

    def _name(self, path: str, inode: Inode | None, old_path: str = "") -> None:
        """Let this path name the inode, or nothing. ``old_path``, in the same directory, goes in the same step."""
        parent, _, name = path.rpartition("/")
        change = {old_path.rpartition("/")[2]: None, name: inode} if old_path else {name: inode}
        change_names(self.device.names[parent], change)
        self.device.pending.setdefault(parent, []).append(change)

    def _descriptor(self, inode: Inode, path: str) -> int:
        self._next += 1
        self.descriptors[self._next] = (inode, path)
        return self._next

    def open(self, path: str, flags: int, mode: int = 0o644) -> int:
        self._check("open", path)
        inode = self._find(path) if flags & os.O_CREAT else self._inode(path)
        if inode is None:
            self._change("create", path)
            self._name(path, inode := self.device.new_inode())
        elif flags & os.O_TRUNC and inode.data:
            self._change("cut", path)
            inode.cut(0)
        return self._descriptor(inode, path)

    def close(self, fd: int) -> None:
        self.descriptors.pop(fd, None)
        path = self._held.pop(fd, None)
        if path is not None:
            self.device.locks.pop(path, None)

    def duplicate_descriptor(self, fd: int) -> int:
        return self._descriptor(*self.descriptors[fd])

    def pread(self, fd: int, size: int, at: int) -> bytes:
        inode, path = self.descriptors[fd]
        self._check("read", path)
        return bytes(inode.data[at : at + size])

    def pwritev(self, fd: int, buffers: Sequence[Data], at: int) -> int:
        inode, path = self.descriptors[fd]
        data = b"".join(buffers)
        try:
            self._change("write", path)
        except Crash:
            # An overwrite within one sector happens or does not: kernel and device do it in one go.
            if data and (at + len(data) > len(inode.data) or at // SECTOR != (at + len(data) - 1) // SECTOR):
                inode.write(at, data[: self._torn_at(len(data))])
            raise
        return self._write(inode, path, data, at)

    def load(self, fd: int, position: int, size: int) -> None:
        """It is in memory anyway."""

    def ftruncate(self, fd: int, size: int) -> None:
        inode, path = self.descriptors[fd]
        self._change("cut", path)
        inode.cut(size)

    def fdatasync(self, fd: int) -> None:
        inode, path = self.descriptors[fd]
        self.on_sync()
        if inode.number in self._errors:
            raise self._errors.pop(inode.number)
        try:
            self._change("sync", path)
        except OSError:
            inode.pending.clear()
            raise
        inode.sync()

    def begin_writing(self, fd: int) -> None:
        """Whether the kernel has begun makes no difference: it may write at any time."""

    def can_sync_all(self, path: str) -> bool:
        return True

    def dirty_page_cache_bytes(self) -> int:
        return 0

    def sync_all(self, path: str) -> None:
        self.on_sync()
        self._change("sync_all", path)
        for directory, names in self.device.names.items():
            for name, inode in names.items():
                try:
                    self._check("sync", f"{directory}/{name}")
                except OSError as error:
                    inode.pending.clear()
                    self._errors[inode.number] = error
                inode.sync()
            self.device.sync_names(directory)
        if self._errors:
            raise os_error(errno.EIO, path)

    def check_writeback_error(self, fd: int) -> None:
        if (error := self._errors.pop(self.descriptors[fd][0].number, None)) is not None:
            raise error

    def sync_dir(self, path: str) -> None:
        self._change("sync_dir", path)
        for other in self.device.names:
            if other == path:
                self.device.sync_names(path)
            elif other.startswith(path + "/"):
                self.device.durable.setdefault(other, {})

    def size(self, fd: int) -> int:
        return len(self.descriptors[fd][0].data)

    def modified_ms(self, fd: int) -> int:
        return self.descriptors[fd][0].modified_ms

    def set_modified_ms(self, fd: int, time_ms: int) -> None:
        self.descriptors[fd][0].modified_ms = time_ms

    def device_and_inode(self, fd: int) -> tuple[int, int]:
        return 1, self.descriptors[fd][0].number

    def device_and_inode_at(self, path: str) -> tuple[int, int]:
        return 1, self._inode(path).number

    def list(self, path: str) -> list[Entry]:
        if path not in self.device.names:
            raise os_error(errno.ENOENT, path)
        found = [Entry(name, len(inode.data), True) for name, inode in self.device.names[path].items()]
        if path == ROOT:
            found += [Entry(other.removeprefix(f"{ROOT}/"), 0, False) for other in self.device.names if other != ROOT]
        return found

    def is_directory(self, path: str) -> bool:
        return path in self.device.names

    def exists(self, path: str) -> bool:
        if path in self.device.names:
            return True
        parent, _, name = path.rpartition("/")
        return name in self.device.names.get(parent, ())

    def mkdir(self, path: str) -> None:
        self._change("mkdir", path)
        self.device.names.setdefault(path, {})

    def remove_world_permissions(self, path: str) -> None:
        """This disk has one user."""

    def rename(self, source: str, target: str) -> None:
        inode = self._inode(source)
        self._change("rename", source)
        self._name(target, inode, source)

    def link(self, source: str, target: str) -> None:
        inode = self._inode(source)
        if self._find(target) is not None:
            raise os_error(errno.EEXIST, target)
        self._change("link", source)
        self._name(target, inode)

    def unlink(self, path: str) -> None:
        self._inode(path)
        self._change("unlink", path)
        self._name(path, None)

    def copy_first_bytes(self, source: int, target: int, size: int) -> None:
        data = bytes(self.descriptors[source][0].data[:size])
        if len(data) != size:
            raise OSError(errno.EIO, "the source is shorter than the part to copy")
        self.write_all(target, [data], 0)

    def acquire_file_lock(self, path: str) -> int:
        fd = self.open(path, os.O_RDWR | os.O_CREAT)
        if path in self.device.locks:
            self.close(fd)
            raise BlockingIOError(errno.EAGAIN, "locked", path)
        self.device.locks[path] = self
        self._held[fd] = path
        return fd

    def withheld_bytes(self, path: str) -> int:
        return 0

    def boot_id(self) -> str:
        return self.device.boot_id

    def mount_id(self, path: str) -> str:
        return self.device.mount_id
