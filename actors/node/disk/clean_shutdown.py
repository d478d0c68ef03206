"""Whether the last stop of this host was an orderly one, with all that was written on the disk. Blocking.

The file ``clean-shutdown`` is left by the last act of a stop and taken away, durably, by the next start, before
anything is written: a Node that finds the file knows that not even a power cut has cost this directory anything.

A log that is closed cleanly is synced and marked. What is left to sync here are the logs without that mark: logs at
rest, the small logs of a full worker, and logs of an actor that crashed shortly before the stop. Many of them share one
``syncfs``. A few are synced file by file, because the rest of the file system may have gigabytes to write.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from pathlib import Path

from logeion.log.disk.files import Files
from logeion.log.formats.names import CLEAN_SHUTDOWN

from .directories import DISK, list_partition_dirs

log: logging.Logger = logging.getLogger(__name__)

NAME = "clean-shutdown"
_LIMIT = 4_096
FEW = 32


def consume_marker(data_dir: Path, directory_id: str, files: Files = DISK) -> bool:
    """Whether the stop before this start was clean. The call removes the mark, so a second call returns False."""
    path = data_dir / NAME
    try:
        found = files.read_file(str(path), _LIMIT).decode("ascii", "replace").strip()
        files.unlink(str(path))
        files.sync_dir(str(data_dir))
    except FileNotFoundError:
        return False
    except OSError as error:
        log.warning("%s: cannot be taken away: %s", path, error)
        return False
    return found == directory_id


def sync_and_write_marker(data_dir: Path, directory_id: str, files: Files = DISK) -> None:
    """Sync the logs that no actor has synced, and write the mark. All actors must have ended well."""
    path = data_dir / NAME
    try:
        logs = [
            partition.path
            for partition in list_partition_dirs(data_dir, files)
            if not files.exists(f"{partition.path}/{CLEAN_SHUTDOWN}")
        ]
        device = _sync_file_system(files, str(data_dir)) if len(logs) > FEW else None
        for directory in map(str, logs):
            if device is not None and files.device_and_inode_at(directory)[0] == device:
                # An earlier syncfs may have taken the report of an error. Each file still has its own.
                _for_each_file(files, directory, files.check_writeback_error)
            else:
                _for_each_file(files, directory, files.fdatasync)
                files.sync_dir(directory)
        files.replace_file(str(path), f"{directory_id}\n".encode(), durable=True)
        files.sync_dir(str(data_dir))
    except OSError as error:
        log.warning("%s: cannot be written: %s", path, error)


def _sync_file_system(files: Files, directory: str) -> int | None:
    """Sync the file system of this directory. Returns its device; None if each file needs a sync of its own."""
    try:
        if files.can_sync_all(directory):
            files.sync_all(directory)
            return files.device_and_inode_at(directory)[0]
    except OSError as error:
        log.warning("%s: its file system cannot be synced as a whole: %s", directory, error)
    return None


def _for_each_file(files: Files, directory: str, call: Callable[[int], None]) -> None:
    """Call this for every file of a log."""
    for entry in files.list(directory):
        if entry.regular:
            descriptor = files.open(f"{directory}/{entry.name}", os.O_RDONLY)
            try:
                call(descriptor)
            finally:
                files.close(descriptor)
