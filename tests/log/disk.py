"""A disk in memory for one process, with the faults that a test asks for.

Every change is a numbered step. ``crash_at`` stops the run before a step (a write is torn in half first), then
``crash_process`` keeps the page cache and ``crash_host`` loses it in one of ``HOST_CRASHES``. ``fail`` makes the next
operations of a kind return an error, ``capacity`` fills the disk.
"""

from __future__ import annotations

import errno
import functools
from collections.abc import Callable, Hashable, Sequence

from tests.harness.disk import ROOT, Change, Crash, Device, Inode, MemoryFiles, Names, change_names, os_error, torn

# What a power cut leaves of the changes of a file that were not synced.
_ARRIVED: dict[str, Callable[[Inode], Sequence[Change]]] = {
    "lost": lambda inode: [],
    "kept": lambda inode: inode.pending,
    "torn": lambda inode: torn(inode.pending[: (len(inode.pending) + 1) // 2]),
    # The size was journalled, but the blocks never came.
    "zeroed": lambda inode: [(len(inode.data), None)],
    # Only the last write came: what lies before it is a hole.
    "reordered": lambda inode: inode.pending[-1:],
}
# (what happened to the bytes that were not synced, what to the names that were not)
HOST_CRASHES = [
    ("lost", "lost"),
    ("kept", "kept"),
    ("kept", "lost"),
    ("lost", "kept"),
    ("torn", "kept"),
    ("torn", "half"),
    ("zeroed", "kept"),
    ("reordered", "kept"),
]


class MemoryDisk(MemoryFiles):
    """A device of its own, and the view of its only process."""

    def __init__(self) -> None:
        super().__init__(Device())
        self.device.make(ROOT)
        # The time that writes leave in a file.
        self.now_ms = 0
        self.steps = 0
        self.trace: list[str] = []
        self.crash_at: int | None = None
        self.capacity: int | None = None
        self._rules: list[tuple[str, str, int, int]] = []

    @property
    def names(self) -> dict[str, Inode]:
        """All files by their paths."""
        return {f"{path}/{name}": inode for path, names in self.device.names.items() for name, inode in names.items()}

    def used(self) -> int:
        """The bytes of all files."""
        return sum(len(inode.data) for inode in {*self.names.values()})

    def fail(self, kind: str, path: str, error: int, times: int = 1) -> None:
        """The next ``times`` operations of ``kind`` on a path that contains ``path`` fail with this errno."""
        self._rules.append((kind, path, error, times))

    def heal(self) -> None:
        """No more failures and no limit."""
        self._rules.clear()
        self.capacity = None

    def crash_process(self) -> None:
        """Descriptors and locks are gone, the page cache stays."""
        self.release()
        self.crash_at = None

    def crash_host(self, content: str, names: str) -> None:
        """The power went: ``content`` and ``names`` as in HOST_CRASHES."""
        self.crash_process()
        device = self.device
        left = device.durable if names == "lost" else device.names
        if names == "half":
            left = {path: device.durable.get(path, {}) for path in device.names}
            for path, changes in device.pending.items():
                for change in changes[: (len(changes) + 1) // 2]:
                    change_names(left[path], change)
        device.cut_power(left, _ARRIVED[content])

    def fork(self) -> MemoryDisk:
        """An independent copy, to crash in another way."""
        twin = functools.cache(Inode.copy)

        def twins(names: Names) -> Names:
            return {name: inode and twin(inode) for name, inode in names.items()}

        forked = MemoryDisk()
        old, new = self.device, forked.device
        forked.now_ms, new.boot, new.inodes = self.now_ms, old.boot, old.inodes
        new.is_remote = old.is_remote
        new.names = {path: twins(names) for path, names in old.names.items()}
        new.durable = {path: twins(names) for path, names in old.durable.items()}
        new.pending = {path: [twins(change) for change in changes] for path, changes in old.pending.items()}
        return forked

    def image(self) -> Hashable:
        """All that a process can read. Crashes that leave equal images need only one recovery between them."""
        files = frozenset((path, bytes(inode.data), inode.modified_ms) for path, inode in self.names.items())
        return self.device.boot, frozenset(self.device.names), files

    def _change(self, kind: str, path: str) -> None:
        if self.crash_at is not None and self.steps >= self.crash_at:
            raise Crash
        self.steps += 1
        self.trace.append(f"{kind} {path}")
        self._check(kind, path)

    def _check(self, kind: str, path: str) -> None:
        for number, (rule_kind, part, error, times) in enumerate(self._rules):
            if rule_kind == kind and part in path:
                if times > 1:
                    self._rules[number] = (rule_kind, part, error, times - 1)
                else:
                    del self._rules[number]
                raise os_error(error, path)

    def _torn_at(self, size: int) -> int:
        return size // 2

    def _write(self, inode: Inode, path: str, data: bytes, at: int) -> int:
        if self.capacity is not None:
            room = max(self.capacity - self.used() + max(len(inode.data) - at, 0), 0)
            if not room and data:
                raise os_error(errno.ENOSPC, path)
            data = data[:room]
        inode.write(at, data)
        inode.modified_ms = self.now_ms
        return len(data)

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        return (1 << 40, 1 << 40) if self.capacity is None else (self.capacity - self.used(), self.capacity)


class DyingDisk(MemoryDisk):
    """The sync that would be step ``dies_at`` fails, and its process comes to nothing more."""

    dies_at: int | None = None

    def _check(self, kind: str, path: str) -> None:
        if kind == "sync" and self.steps - 1 == self.dies_at:
            self.crash_at = self.steps
            raise os_error(errno.EIO, path)
        super()._check(kind, path)
