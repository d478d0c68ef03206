"""A log's files as they will be once the journal is applied, for ``at_rest``."""

from __future__ import annotations

import os
from collections import defaultdict

from logeion.wire.errors import StorageError

from ..disk.files import Entry as Listed
from ..disk.files import Files
from ..disk.journal import Entry
from ..disk.redo import Journals, list_journal_links, merge_adjacent_entries, read_or_zeros
from ..disk.segment import Segment
from ..disk.store import Store, wrap_os_error
from ..formats import names


class AsApplied(Files):
    """The files of one log, for reading only. Raises ``StorageError``.

    ``lacking`` is the number of entries that the segments do not have, ``damaged`` names the links with bad entries.
    ``end`` is the offset after the last entry.
    """

    def __init__(self, store: Store, journals: Journals) -> None:
        self.end: int = 0
        self.lacking: int = 0
        self.damaged: list[str] = []
        self._files = store.files
        self._patches: defaultdict[str, list[tuple[int, bytearray]]] = defaultdict(list)
        self._paths: dict[int, str] = {}
        for link in list_journal_links(store):
            try:
                self._overlay_journal_entries(store, link, journals.read_entries(store, link))
            except StorageError as error:
                # A broker that runs removes links and segments.
                if not isinstance(error.__cause__, FileNotFoundError):
                    raise

    def _overlay_journal_entries(self, store: Store, link: names.Link, found: list[Entry | None]) -> None:
        if None in found[:-1]:
            self.damaged.append(link.file_name)
        name = names.segment_stem(link.segment) + names.LOG
        segment = Segment(store, link.segment)
        entries = [entry for entry in found if entry]
        with segment.open_for_reading() as fd:
            try:
                lacking = [
                    entry
                    for entry in entries
                    if read_or_zeros(self._files, fd, len(entry.data), entry.position) != entry.data
                ]
            except OSError as error:
                raise wrap_os_error(error, "read", store.file_path(name)) from error
        self.end = max([self.end, *(entry.end for entry in entries)])
        self.lacking += len(lacking)
        self._patches[store.file_path(name)] += merge_adjacent_entries(lacking)

    def open(self, path: str, flags: int, mode: int = 0o644) -> int:
        fd = self._files.open(path, os.O_RDONLY)
        self._paths[fd] = path
        return fd

    def close(self, fd: int) -> None:
        self._files.close(fd)

    def exists(self, path: str) -> bool:
        return self._files.exists(path)

    def device_and_inode_at(self, path: str) -> tuple[int, int]:
        return self._files.device_and_inode_at(path)

    def boot_id(self) -> str:
        return self._files.boot_id()

    def mount_id(self, path: str) -> str:
        return self._files.mount_id(path)

    def size(self, fd: int) -> int:
        return self._size_with_journal_applied(self._paths[fd], self._files.size(fd))

    def _size_with_journal_applied(self, path: str, size: int) -> int:
        return max([size, *(position + len(data) for position, data in self._patches[path])])

    def pread(self, fd: int, size: int, at: int) -> bytes:
        found, patches = self._files.read_exactly(fd, size, at), self._patches[self._paths[fd]]
        if not patches:
            return found
        whole = bytearray(found.ljust(min(size, self.size(fd) - at), b"\0"))
        for position, data in patches:
            begin, end = max(position, at), min(position + len(data), at + size)
            if begin < end:
                whole[begin - at : end - at] = data[begin - position : end - position]
        return bytes(whole)

    def list(self, path: str) -> list[Listed]:
        return [
            entry._replace(size=self._size_with_journal_applied(f"{path}/{entry.name}", entry.size))
            for entry in self._files.list(path)
        ]
