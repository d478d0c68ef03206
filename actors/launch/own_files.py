"""The files that a node makes in its data directory, their modes and their removal. A user's may lie beside them.

A name that is missing here survives ``--fresh``. See docs/reference/disks.md#other-files-in-the-data-directory.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import stat
from pathlib import Path

from logeion.log.disk.files import Files
from logeion.log.formats import names
from logeion.volumes import list_non_system_entries

META = "meta.properties"
# The file that takes META's place in a directory that holds the directories of several nodes.
NODES = "nodes.json"
# The lock file that the command alone holds, and the one that every process of its tree holds.
LOCK, TREE_LOCK = ".lock", ".tree"
RUN = "run"
# The secret that the nodes of one command share. That of a single node is the operator's.
SECRET = "cluster.secret"

_NODE_FILE = re.compile(
    r"(meta\.properties|quorum-(history|voters)|generation|clean-shutdown)(\.tmp)?|(admin|read)\.token"
    r"|reserve\.space|obey-kafka-variables|joined|[0-9a-f]{32}-\d+\.held(\.tmp)?"
)
_LOG_FOLDER = re.compile(r"[\w.-]+-\d+(\.(cut|stray|failed|deleted))?|metadata\.(before\.\d+|copying)", re.ASCII)
_NODE_FOLDER = re.compile(r"node-\d+")
# The notes of a node and of a runner, with the suffixes that they have while they are written.
_NOTE = re.compile(
    r"\.?(admin-url|(admin|kafka)-port|failure|paused|disk-probe|bell|link-trial|over|note-\d+|host-[0-9a-f]{16})"
    r"(\.(tmp|new|\d+))*"
)
_RUN_FOLDER = re.compile(r"tiering-cache|mirror-keys-\w{8}", re.ASCII)
# A kill can leave this folder, with which a node tests for free space.
_SPACE_TRIAL = "reserve.space.trial"


def remove_world_permissions(directory: Path) -> None:
    """Keep the host's other users from the records. The group stays: a container may return as another user.

    A directory that others need, such as /tmp, keeps its mode, and only its owner can change that of a mounted volume.
    Then the folders of the logs are closed instead. Raises ``OSError``.
    """
    mode, files = directory.stat().st_mode, Files()
    if not mode & stat.S_IRWXO:
        return
    folders = [entry for entry in list_non_system_entries(directory) if os.path.isdir(entry) and entry.name != RUN]
    own = [folder for folder in folders if _LOG_FOLDER.fullmatch(folder.name)]
    if own == folders and not mode & stat.S_ISVTX:
        with contextlib.suppress(OSError):
            files.remove_world_permissions(str(directory))
            return
    for folder in own:
        with contextlib.suppress(OSError):
            if _is_log_folder(folder):
                files.remove_world_permissions(str(folder))


def erase_own_files(directory: Path) -> list[Path]:
    """Erase what nodes have made here, but for the locks and ``run/``. Returns the other entries, which stay.

    Raises ``OSError``.
    """
    holds_nodes = is_parent_of_nodes(directory)
    kept: list[Path] = []
    # The file that marks the directory as Logeion's is erased last, so that an interrupted erasure can be repeated.
    for entry in sorted(list_non_system_entries(directory), key=lambda entry: (entry.name in (META, NODES), entry)):
        name = entry.name
        if name in (LOCK, TREE_LOCK, RUN):
            continue
        if not entry.is_dir():
            if _NODE_FILE.fullmatch(name) or (holds_nodes and name in (NODES, SECRET)):
                entry.unlink()
            else:
                kept.append(entry)
        elif name == _SPACE_TRIAL:
            shutil.rmtree(entry)
        elif holds_nodes and _NODE_FOLDER.fullmatch(name):
            kept += _erase_node_folder(entry)
        elif _LOG_FOLDER.fullmatch(name) and _is_log_folder(entry):
            kept += _erase_log_folder(entry)
        else:
            kept.append(entry)
    return kept


def is_parent_of_nodes(directory: Path) -> bool:
    """Whether NODES is the file of ``up -n``. A project may have a file of that name too."""
    try:
        with open(directory / NODES, "rb") as file:
            return b'"cluster_ports"' in file.read(4096) or (directory / "node-1" / TREE_LOCK).exists()
    except FileNotFoundError, NotADirectoryError, IsADirectoryError:
        return False


def _erase_node_folder(folder: Path) -> list[Path]:
    if folder.is_symlink():
        folder.unlink()
        return []
    erase_own_files(folder)
    with contextlib.suppress(FileNotFoundError):
        clear_run_dir(folder / RUN)
        _remove_if_empty(folder / RUN)
    for name in (LOCK, TREE_LOCK):
        (folder / name).unlink(missing_ok=True)
    return _remove_if_empty(folder)


def _is_log_folder(folder: Path) -> bool:
    """Some of a log's files have everyday names, so one of those among other files proves nothing."""
    found = os.listdir(folder)
    return names.METADATA in found or any(map(names.parse_segment_name, found)) or all(map(_is_log_file, found))


def _is_log_file(name: str) -> bool:
    stem = name.removesuffix(names.TEMPORARY)
    return names.parse_segment_name(name) is not None or names.is_known_file(stem) or name == names.UNCOMPARED


def _erase_log_folder(folder: Path) -> list[Path]:
    if folder.is_symlink():
        folder.unlink()
        return []
    # The topic's id is erased last, so that an interrupted erasure still knows the folder.
    for entry in sorted(folder.iterdir(), key=lambda entry: entry.name == names.METADATA):
        if not entry.is_dir():
            if _is_log_file(entry.name):
                entry.unlink()
        elif entry.name.isdecimal() and folder.suffix == names.CUT and _is_log_folder(entry):
            _erase_log_folder(entry)
    return _remove_if_empty(folder)


def _remove_if_empty(folder: Path) -> list[Path]:
    """Returns the entries that keep the folder."""
    if not (left := sorted(folder.iterdir())):
        folder.rmdir()
    return left


def clear_run_dir(run_dir: Path) -> None:
    """Remove the sockets, pipes, notes, keys and the cache of a tree that is gone. Raises ``OSError``."""
    for entry in list(os.scandir(run_dir)):
        with contextlib.suppress(FileNotFoundError):
            mode = entry.stat(follow_symlinks=False).st_mode
            if stat.S_ISDIR(mode):
                if _RUN_FOLDER.fullmatch(entry.name):
                    shutil.rmtree(entry)
            elif _is_run_file(entry.name, mode):
                os.unlink(entry)


def _is_run_file(name: str, mode: int) -> bool:
    if stat.S_ISREG(mode):
        return _NOTE.fullmatch(name) is not None
    if stat.S_ISFIFO(mode):
        return name.startswith("progress-")
    if stat.S_ISLNK(mode):
        return name.endswith((".sock", ".link"))
    return stat.S_ISSOCK(mode)
