"""The directories of partitions that are gone: put aside by a rename, deleted at leisure. Blocking: not for the loop.

A directory is touched only if its ``partition.metadata`` names the topic that is meant: a new topic of the same name
uses the same directory name. A directory to delete is first renamed to ``<topic id>-<partition>.deleted``. A failed
log, which may still help an operator, is renamed to ``<topic id>-<partition>.failed``. A stray, whose partition the
metadata does not know, is renamed to ``<topic>.<topic id>-<partition>.stray``.
"""

from __future__ import annotations

import logging
import re
from pathlib import Path
from typing import NamedTuple

from logeion.log.checks.at_rest import LogAtRest
from logeion.log.disk import redo
from logeion.log.disk.files import Files
from logeion.log.disk.store import Store
from logeion.log.formats.names import DELETED, FAILED_LOG, SET_ASIDE, STRAY, UNCOMPARED
from logeion.log.formats.names import FAILED as SYNC_FAILED
from logeion.log.restart.opening import read_topic_id
from logeion.wire.errors import StorageError

log: logging.Logger = logging.getLogger(__name__)

FAILED = FAILED_LOG
# In the name of a stray whose ``partition.metadata`` cannot be read.
UNKNOWN_ID = "0" * 32
_NAMED = re.compile(r"([0-9a-f]{32})-\d+\.(?:stray|failed)$")
# A user's folder may have the same suffix.
_DELETED = re.compile(r"[0-9a-f]{32}-\d+\.deleted")
# The maximum length of a topic's name within the name of a stray.
_TOPIC_MAX = 180
_PARTITION = re.compile(r"([a-zA-Z0-9._-]{1,249})-(\d{1,9})", re.ASCII)
_OURS = frozenset(("__cluster_metadata-0",))
DISK = Files()


class Found(NamedTuple):
    """A partition's directory."""

    path: Path
    topic_id: str
    partition: int

    @property
    def topic(self) -> str:
        return self.path.name.rpartition("-")[0]


def rename_partition_dir_aside(
    data_dir: Path, topic: str, topic_id: str, partition: int, suffix: str = DELETED, files: Files = DISK
) -> Path | None:
    """Rename a partition's directory; None if there is none of that topic. Raises ``OSError``."""
    path = data_dir / f"{topic}-{partition}"
    if not files.is_directory(str(path)) or (named := read_topic_id(files, str(path))) not in (topic_id, None):
        return None
    if suffix == DELETED and named is None and not _is_log_empty(path, files):
        # These records may belong to a newer topic of the same name.
        topic_id, suffix = UNKNOWN_ID, STRAY
    elif suffix == DELETED and files.exists(f"{path}/{UNCOMPARED}"):
        suffix = STRAY
    aside = data_dir / f"{topic_id}-{partition}{suffix}"
    if suffix == STRAY:
        aside = data_dir / f"{topic[:_TOPIC_MAX]}.{aside.name}"
        while files.exists(str(aside)):
            aside = data_dir / f"_{aside.name}"
    elif files.exists(str(aside)):
        delete_directory(aside, files)
    files.rename(str(path), str(aside))
    if suffix != DELETED and not files.exists(f"{aside}/{SYNC_FAILED}"):
        try:
            # The journal has records of other topics too, which must not outlast their deletion.
            redo.detach_from_journals(Store(files, str(aside)))
        except StorageError as error:
            log.warning("%s keeps its journal: %s", aside, error)
    return aside


def _is_log_empty(path: Path, files: Files) -> bool:
    try:
        return LogAtRest(path, files).is_empty
    except StorageError:
        return False


def delete_directory(path: Path, files: Files = DISK) -> None:
    """Delete a directory that was put aside; what cannot be deleted is logged, and tried again at the next start."""
    try:
        if files.exists(str(path)):
            files.remove_tree(str(path))
    except OSError as error:
        log.warning("%s: cannot be deleted: %s", path, error)


def list_pending_deletions(data_dir: Path, files: Files = DISK) -> list[Path]:
    """Directories that were put aside by a predecessor."""
    paths = [data_dir / name for name in _subdirectory_names(data_dir, files) if _DELETED.fullmatch(name)]
    return [path for path in paths if files.is_directory(str(path))]


def list_partition_dirs(data_dir: Path, files: Files = DISK) -> list[Found]:
    """All directories of partitions that name their topic's id."""
    return [
        Found(path, topic_id, partition)
        for path, partition in _scan_partition_dirs(data_dir, files)
        if (topic_id := read_topic_id(files, str(path))) is not None
    ]


def list_dirs_without_topic_id(data_dir: Path, files: Files = DISK) -> list[Path]:
    """The directories of partitions that may have records, and whose topic's id cannot be read."""
    paths = [path for path, _ in _scan_partition_dirs(data_dir, files)]
    return [path for path in paths if read_topic_id(files, str(path)) is None and not _is_log_empty(path, files)]


def _scan_partition_dirs(data_dir: Path, files: Files) -> list[tuple[Path, int]]:
    matches = [_PARTITION.fullmatch(name) for name in _subdirectory_names(data_dir, files) if name not in _OURS]
    return [(data_dir / match[0], int(match[2])) for match in matches if match]


def list_set_aside_dirs(data_dir: Path, files: Files = DISK) -> dict[Path, str | None]:
    """The directories that were set aside for an operator, each with its topic's id."""
    found = {}
    for name in _subdirectory_names(data_dir, files):
        if name.endswith(SET_ASIDE):
            named = _NAMED.search(name)
            found[data_dir / name] = named[1] if named else read_topic_id(files, str(data_dir / name))
    return found


def _subdirectory_names(data_dir: Path, files: Files) -> list[str]:
    return [entry.name for entry in files.list(str(data_dir)) if not entry.regular]
