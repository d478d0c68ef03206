"""A directory as an object store. Each object is a file, and several processes may share the directory.

A file is written and synced in ``~partial``, and then gets its name. To replace a version or to delete it, a process
locks that file. The root is never created, because it may be missing for want of a mount.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from fastcrc import crc64

from logeion import host

from .stores import ConflictError, Listed, MissingObjectError, Stored, StoreError
from .threaded import ThreadedStore

PARTIAL = "~partial"
# As in the data directory, other users cannot read the records.
FILE_MODE, FOLDER_MODE = 0o660, 0o770
# A partial file of this age was left by a process that died.
ABANDONED_S = 3600.0


class DirectoryStore(ThreadedStore):
    """The ``ObjectStore`` for ``file://``."""

    def __init__(self, root: Path, timeout_s: float = 30.0) -> None:
        super().__init__(f"file://{root}", timeout_s)
        self._root = root
        self._clean_at = 0.0

    def _call_translating_errors[T](self, call: Callable[[], T]) -> T:
        try:
            if not self._root.is_dir():
                raise StoreError(f"the directory {self._root} does not exist; create it, or mount it")
            return call()
        except OSError as error:
            raise StoreError(error.strerror or str(error)) from None

    def _get(self, key: str, bytes_max: int) -> Stored:
        path = self._root / key
        try:
            with path.open("rb") as file:
                self._check_size(os.fstat(file.fileno()).st_size, bytes_max)
                data = file.read()
        except FileNotFoundError:
            raise MissingObjectError("there is no such object") from None
        # The writer may not have synced the name yet, and a reader of a manifest deletes local records.
        _sync_directory(path.parent)
        return Stored(data, _version_tag(data))

    def _put(self, key: str, data: bytes) -> None:
        with self._write_temporary_file(data) as partial:
            self._move_into_place_and_sync(partial, key, os.replace)

    def _put_if_version(self, key: str, data: bytes, version: str | None) -> str:
        path = self._root / key
        with self._write_temporary_file(data) as partial:
            if version is None:
                try:
                    self._move_into_place_and_sync(partial, key, os.link)
                except FileExistsError:
                    raise ConflictError("the object exists") from None
            else:
                with self._open_locked(path) as file:
                    if file is None or _version_tag(file.read()) != version:
                        raise ConflictError("the object has changed")
                    os.replace(partial, path)
                _sync_directory(path.parent)
        return _version_tag(data)

    def _delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            with self._open_locked(self._root / key) as file:
                if file is not None:
                    os.unlink(self._root / key)
        for folder in sorted({folder for key in keys for folder in Path(key).parents[:-1]}, reverse=True):
            _sync_directory(self._root / folder)
            with contextlib.suppress(OSError):
                os.rmdir(self._root / folder)
        _sync_directory(self._root)

    def _list(self, prefix: str, after: str, limit: int) -> Sequence[Listed]:
        return tuple(islice(self._walk_objects(prefix, after), limit))

    def _walk_objects(self, prefix: str, after: str) -> Iterator[Listed]:
        try:
            with os.scandir(self._root / prefix) as entries:
                keys = sorted(prefix + entry.name + "/" * entry.is_dir(follow_symlinks=False) for entry in entries)
        except FileNotFoundError, NotADirectoryError:
            return
        for key in keys:
            if key.endswith("/"):
                if key not in (f"{PARTIAL}/", "lost+found/") and (key > after or after.startswith(key)):
                    yield from self._walk_objects(key, after)
            elif key > after:
                with contextlib.suppress(FileNotFoundError):
                    found = os.lstat(self._root / key)
                    yield Listed(key, found.st_size, found.st_mtime_ns // 1_000_000)

    @contextlib.contextmanager
    def _write_temporary_file(self, data: bytes) -> Iterator[Path]:
        """A synced file with this content, outside the keys."""
        path = self._root / PARTIAL / uuid.uuid4().hex
        path.parent.mkdir(FOLDER_MODE, exist_ok=True)
        self._remove_stale_temp_files()
        try:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, FILE_MODE), "wb") as file:
                file.write(data)
                file.flush()
                host.sync_data(file.fileno())
            yield path
        finally:
            path.unlink(missing_ok=True)

    def _remove_stale_temp_files(self) -> None:
        if time.monotonic() >= self._clean_at:
            self._clean_at = time.monotonic() + ABANDONED_S
            for path in (self._root / PARTIAL).iterdir():
                with contextlib.suppress(OSError):
                    if path.stat().st_mtime < time.time() - ABANDONED_S:
                        path.unlink()

    def _move_into_place_and_sync(self, partial: Path, key: str, name: Callable[[Path, Path], None]) -> None:
        folders = [self._root / folder for folder in reversed(Path(key).parents)]
        for _ in self._retry_until_timeout("its directory cannot be created"):
            # A deletion may remove an empty directory at any moment.
            with contextlib.suppress(FileNotFoundError):
                for folder in folders[1:]:
                    with contextlib.suppress(FileExistsError):
                        folder.mkdir(FOLDER_MODE)
                name(partial, self._root / key)
                break
        for folder in folders:
            _sync_directory(folder)

    @contextlib.contextmanager
    def _open_locked(self, path: Path) -> Iterator[BinaryIO | None]:
        """The file that has this name now, with its lock; None if there is none."""
        for _ in self._retry_until_timeout("another process holds the file's lock"):
            try:
                file = path.open("r+b")
            except FileNotFoundError:
                break
            with file:
                if _try_lock_file(file, path):
                    yield file
                    return
        yield None

    def _retry_until_timeout(self, failure: str) -> Iterator[None]:
        deadline = time.monotonic() + self._timeout_s
        while time.monotonic() < deadline:
            yield
            time.sleep(0.002)
        raise StoreError(failure)


def _try_lock_file(file: BinaryIO, path: Path) -> bool:
    """Try to lock the file. Its last holder may have replaced it."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return os.path.samestat(os.fstat(file.fileno()), os.stat(path))
    except BlockingIOError, FileNotFoundError:
        return False


def _version_tag(data: bytes) -> str:
    return f"{len(data)}-{crc64.xz(data):016x}"


def _sync_directory(folder: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            host.sync_directory(descriptor)
        except OSError as error:
            # Some network file systems cannot sync a directory, and need not.
            if error.errno != errno.EINVAL:
                raise
        finally:
            os.close(descriptor)
