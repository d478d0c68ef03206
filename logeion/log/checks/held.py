"""The note that a replica has had records: the empty file ``<topic id>-<partition>.held`` in the data directory.

Without the note, a log whose directory was deleted would look like a new log (docs/internals/replication.md, D8).
All functions block, and raise ``StorageError``.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable

from ..config import LogConfig
from ..disk.store import Store, wrap_os_error
from ..formats import names
from .survey import Survey

GONE = "this replica has had records, but its files are gone"
_NAME = re.compile(r"([0-9a-f]{32})-(\d{1,9})\.held", re.ASCII)


def _held_file_name(key: tuple[str, int]) -> str:
    return f"{key[0]}-{key[1]}.held"


def write_held_file(store: Store, key: tuple[str, int]) -> None:
    """Write the note beside this log, without a sync. ``key`` is the topic id and the partition."""
    path = f"{store.parent_directory}/{_held_file_name(key)}"
    try:
        store.files.close(store.files.open(path, os.O_WRONLY | os.O_CREAT))
    except OSError as error:
        raise wrap_os_error(error, "make", path) from error


def is_log_lost(store: Store, key: tuple[str, int]) -> bool:
    """Whether this log has had records, and too little is left of it to tell which records are missing."""
    if not store.files.exists(f"{store.parent_directory}/{_held_file_name(key)}"):
        return False
    left = {entry.name for entry in store.list_entries()} if store.files.exists(store.directory) else set()
    if left.isdisjoint((names.STATE, names.METADATA)):
        return True  # also with segments: a writer may have gone on in the emptied directory
    # A log that begins anew has no segment for a moment, but it has written its log start before.
    if names.LOG_START in left or any(name.endswith(names.LOG) for name in left):
        return False
    survey = Survey(store, LogConfig())
    return not survey.certain and not (survey.tier is not None and survey.tier.resetting)


def list_held_partitions(data: Store) -> list[tuple[str, int]]:
    """The partitions that have a note in this data directory."""
    return [(match[1], int(match[2])) for entry in data.list_entries() if (match := _NAME.fullmatch(entry.name))]


def remove_held_files(data: Store, keys: Iterable[tuple[str, int]]) -> None:
    """Remove the notes of these partitions from this data directory, with one sync."""
    for key in keys:
        data.unlink(_held_file_name(key))
    if data.names_dirty:
        data.sync_directory()
