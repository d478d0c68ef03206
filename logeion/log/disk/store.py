"""File operations in one directory, by file name; their errors say which file and which operation failed."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain, count

from logeion.wire.errors import MalformedError, StorageError

from ..formats.checkpoints import LOST_MOUNT, RecoveryPoint
from ..formats.names import METADATA, parse_segment_name
from .files import Data, Entry, Files

FULL = frozenset((errno.ENOSPC, errno.EDQUOT))


class DamageError(StorageError):
    """The disk works, but a file does not hold what was written to it."""


class SyncNeededError(Exception):
    """The call would have to sync, which its caller has forbidden. Nothing has changed."""


def is_disk_full(error: StorageError) -> bool:
    """Whether a write failed only for lack of room: the disk is not broken, and an operator can make room."""
    cause = error.__cause__
    return isinstance(cause, OSError) and cause.errno in FULL


def is_out_of_descriptors(error: StorageError) -> bool:
    """Whether a file could not be opened for lack of descriptors: the device was not even asked."""
    cause = error.__cause__
    return isinstance(cause, OSError) and cause.errno in (errno.EMFILE, errno.ENFILE)


def wrap_os_error(error: OSError, doing: str, path: str) -> StorageError:
    """The typed error for a failed system call."""
    reason = error.strerror or str(error)
    hint = ""
    if error.errno == 28:
        hint = "; free space on this volume, then appends continue automatically"
    elif error.errno == 24:
        hint = "; raise the limit of open files (ulimit -n)"
    failure = StorageError(f"cannot {doing} {path}: {reason}{hint}", path)
    failure.__cause__ = error
    return failure


class Store:
    """A partition's directory. ``names_dirty``: a name was added, changed or removed since the last directory sync.
    ``is_new``: the directory's own name was not synced yet. ``is_blank``: no file was here when the log was opened, so
    that recovery need not look for each.

    ``id_dirty``: the topic id must be synced with the first record. After a power cut, Node would take a directory
    without an id for that of a deleted topic of the same name.
    """

    def __init__(self, files: Files, directory: str) -> None:
        self.files = files
        self.directory = directory
        self.names_dirty: bool = False
        self.is_new: bool = False
        self.id_dirty: bool = False
        self.is_blank: bool = False
        self.warnings: list[str] = []

    def record_warning(self, message: str) -> None:
        """Remember a warning about a fault that could be tolerated; the last twenty are kept."""
        if message not in self.warnings:
            self.warnings[:] = [*self.warnings[-19:], message]

    def file_path(self, name: str) -> str:
        """The full path of a file in this directory."""
        return f"{self.directory}/{name}"

    @property
    def parent_directory(self) -> str:
        """The directory that has this one."""
        return self.directory.rpartition("/")[0] or "."

    def mount_id(self) -> str:
        """See ``Files.mount_id``."""
        return self.files.mount_id(self.directory)

    def has_lost_page_cache(self, point: RecoveryPoint | None) -> bool:
        """Whether the host was rebooted, or the volume mounted again, since this point. True without a point."""
        if point is None or point.boot_id != self.files.boot_id() or point.mount_id == LOST_MOUNT:
            return True
        return bool(point.mount_id) and self.mount_id() not in ("", point.mount_id)

    def list_entries(self) -> list[Entry]:
        """The directory's entries, sorted by name."""
        if self.is_blank:
            return []
        try:
            return sorted(self.files.list(self.directory))
        except OSError as error:
            raise wrap_os_error(error, "list", self.directory) from error

    def sizes_by_base_offset(self, kind: str) -> dict[int, int]:
        """The sizes of the segments' files of one kind, such as ``.log``, by ascending base offset."""
        found: dict[int, int] = {}
        for entry in self.list_entries():
            if (parts := parse_segment_name(entry.name)) is not None and parts.kind == kind and not parts.state:
                found[parts.base] = entry.size
        return found

    def open_read(self, name: str) -> int:
        """A descriptor for reading."""
        try:
            return self.files.open(self.file_path(name), os.O_RDONLY)
        except OSError as error:
            raise wrap_os_error(error, "open", self.file_path(name)) from error

    @contextmanager
    def open_for_reading(self, name: str) -> Iterator[int]:
        """A descriptor for reading, until the ``with`` block ends or its generator is dropped.

        This must stay interpreted: a compiled generator that is dropped does not run its ``finally``.
        """
        fd = self.open_read(name)
        try:
            yield fd
        finally:
            self.files.close(fd)

    def open_write(self, name: str, *, create: bool = False, empty: bool = False) -> int:
        """A descriptor for reading and writing; ``empty`` truncates the file."""
        flags = os.O_RDWR | (os.O_CREAT if create else 0) | (os.O_TRUNC if empty else 0)
        try:
            fd = self.files.open(self.file_path(name), flags)
        except OSError as error:
            raise wrap_os_error(error, "open", self.file_path(name)) from error
        if create:
            self.names_dirty = True
        return fd

    def read_small_file(self, name: str, limit: int) -> bytes | None:
        """A small file's bytes; None when there is none."""
        if self.is_blank:
            return None
        try:
            return self.files.read_file(self.file_path(name), limit)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise wrap_os_error(error, "read", self.file_path(name)) from error

    def read_decoded[T](self, name: str, decode: Callable[[bytes], T], limit: int = 1 << 20) -> T | None:
        """What a small file says; None when there is none, or when it is malformed."""
        data = self.read_small_file(name, limit)
        try:
            return None if data is None else decode(data)
        except MalformedError:
            return None

    def replace_file(self, name: str, data: bytes, *, durable: bool) -> None:
        """Put a small file in place of the old one, in one step."""
        try:
            self.files.replace_file(self.file_path(name), data, durable=durable)
        except OSError as error:
            raise wrap_os_error(error, "write", self.file_path(name)) from error
        self.names_dirty = True

    def rename(self, name: str, new_name: str) -> None:
        """Rename a file; one that already has the new name is replaced."""
        try:
            self.files.rename(self.file_path(name), self.file_path(new_name))
        except OSError as error:
            raise wrap_os_error(error, "rename", self.file_path(name)) from error
        self.names_dirty = True

    def rename_with_suffix(self, name: str, suffix: str) -> bool:
        """Rename by adding a suffix; False when there was no such file."""
        try:
            self.files.rename(self.file_path(name), self.file_path(name + suffix))
        except FileNotFoundError:
            return False
        except OSError as error:
            raise wrap_os_error(error, "rename", self.file_path(name)) from error
        self.names_dirty = True
        return True

    def link(self, name: str, new_name: str) -> None:
        """A second name for the same file."""
        try:
            self.files.link(self.file_path(name), self.file_path(new_name))
        except OSError as error:
            raise wrap_os_error(error, "link", self.file_path(name)) from error
        self.names_dirty = True

    def hard_link_into(self, names: Sequence[str], directory: str) -> None:
        """Give these files second names in another directory. No byte is copied.

        If another file has such a name there, all go into its first free subdirectory ``2``, ``3`` and so on.
        The topic's id goes along, so that the files are removed with their topic.
        """
        try:
            files = self.files
            kept = [name for name in (METADATA, *names) if files.exists(self.file_path(name))]
            places = chain([directory], (f"{directory}/{number}" for number in count(2)))
            place = next(place for place in places if not any(self._is_name_taken(place, name) for name in kept))
            files.mkdir(place)
            for name in kept:
                if not files.exists(f"{place}/{name}"):
                    files.link(self.file_path(name), f"{place}/{name}")
            for changed in dict.fromkeys((place, directory, self.parent_directory)):
                files.sync_dir(changed)
        except OSError as error:
            raise wrap_os_error(error, "keep files in", directory) from error

    def _is_name_taken(self, directory: str, name: str) -> bool:
        files, there = self.files, f"{directory}/{name}"
        return files.exists(there) and files.device_and_inode_at(there) != files.device_and_inode_at(
            self.file_path(name)
        )

    def unlink(self, name: str) -> None:
        """Remove a name; one that is gone already is fine."""
        try:
            self.files.unlink(self.file_path(name))
        except FileNotFoundError:
            return
        except OSError as error:
            raise wrap_os_error(error, "remove", self.file_path(name)) from error
        self.names_dirty = True

    def sync_directory(self) -> None:
        """Sync the directory, so that files stay created, renamed and removed after a host crash."""
        for directory in (self.directory, self.parent_directory) if self.is_new else (self.directory,):
            try:
                self.files.sync_dir(directory)
            except OSError as error:
                raise wrap_os_error(error, "sync", directory) from error
        self.names_dirty = self.is_new = False

    def write(self, fd: int, name: str, buffers: Sequence[Data], at: int) -> int:
        """Write to an open file at position ``at``; returns the bytes written."""
        try:
            return self.files.write_all(fd, buffers, at)
        except OSError as error:
            raise wrap_os_error(error, "write", self.file_path(name)) from error

    def truncate(self, fd: int, name: str, size: int) -> None:
        """Shorten an open file."""
        try:
            self.files.ftruncate(fd, size)
        except OSError as error:
            raise wrap_os_error(error, "cut", self.file_path(name)) from error

    def sync(self, fd: int, name: str) -> None:
        """Sync an open file. If this fails for log data, the caller must fence the log."""
        try:
            self.files.fdatasync(fd)
        except OSError as error:
            raise wrap_os_error(error, "sync", self.file_path(name)) from error
