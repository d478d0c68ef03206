"""Chooses the data directory of the container image. See docs/reference/containers.md#defaults."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from logeion import host
from logeion.volumes import KAFKA_DIRS, SUBFOLDER, log_dirs_from_environment

from ..settings.kafka_variables import select_variables
from ..settings.loading import Loaded
from .claim import is_of_another_broker
from .own_files import META, NODES, TREE_LOCK

# The Dockerfile's user.
IMAGE_UID = 9092
_DATA_DIR = "node.data_dir"


def lacks_directory(loaded: Loaded) -> bool:
    """Whether the command names no data directory, and cannot use the default one."""
    is_default = loaded.origins[_DATA_DIR] == "default"
    return is_default and not os.path.lexists(loaded.config.node.data_dir) and not os.access(".", os.W_OK)


def choose_directory(loaded: Loaded, environment: Mapping[str, str], volume: str, *, is_alone: bool) -> Loaded:
    """The settings with the image's choice of the data directory. That of a flag or a file stays."""
    origin, named = loaded.origins[_DATA_DIR], loaded.config.node.data_dir
    used, reason = named, ""
    if origin == "default":
        used = _choose_default_directory(environment, volume, is_alone=is_alone)
    elif origin.startswith("environment"):
        used, reason = _choose_for_variable(named, volume)
    if reason:
        warning = f"{origin} names {named}, but the data is in {used}, because {reason}"
        loaded = replace(loaded, origins=loaded.origins | {_DATA_DIR: "default"}, warnings=[*loaded.warnings, warning])
    return replace(loaded, config=replace(loaded.config, node=replace(loaded.config.node, data_dir=used)))


def directory_warnings(
    loaded: Loaded, environment: Mapping[str, str], volume: str, *, image_command: bool
) -> list[str]:
    """Warnings about data that may not outlast the container."""
    used, warnings = loaded.config.node.data_dir, []
    is_in_volume = _is_within(used, volume) or _find_mount(used) is not None
    if (image_command or loaded.origins[_DATA_DIR] == "default") and not is_in_volume:
        warnings.append(
            f"the data is in {os.path.abspath(used)}, which is deleted with the container: mount a volume there"
        )
    return warnings + _unused_volume_warnings(environment, volume, used)


def _choose_for_variable(named: str, volume: str) -> tuple[str, str]:
    """The data directory of the image's command, and the reason if that is not the variable's.

    Earlier releases wrote into the volume despite the variable. Such a container keeps its data.
    """
    if os.path.exists(named) and os.path.exists(volume) and os.path.samefile(named, volume):
        return named, ""
    if os.path.exists(os.path.join(volume, META)):
        return volume, "that directory holds a node's data: stop the node, and move all its files"
    if _has_node_data(named):
        return named, ""
    subfolder = os.path.join(named, SUBFOLDER)
    if _has_node_data(subfolder):
        return subfolder, "that folder holds a node's data"
    if os.path.exists(os.path.join(named, META)):
        return subfolder, f"{named} has Kafka's files"
    return (named, "") if named else (volume, "the variable is empty")


def _choose_default_directory(environment: Mapping[str, str], volume: str, *, is_alone: bool) -> str:
    """The directory that has a node's data. Otherwise Kafka's volume for a lone node, or else the image's volume."""
    if any(os.path.exists(os.path.join(volume, name)) for name in (META, NODES)):
        return volume
    mounts = _find_kafka_mounts(environment, volume)
    for directory in mounts:
        if _has_node_data(subfolder := os.path.join(directory, SUBFOLDER)):
            return subfolder
    # The variable that wins comes first. The other's volume is still better than none.
    named = log_dirs_from_environment(select_variables(environment)) + log_dirs_from_environment(environment)
    for directory in named or KAFKA_DIRS:
        if is_alone and directory in mounts and not _unwritable_reason(subfolder := os.path.join(directory, SUBFOLDER)):
            return subfolder
    return volume


def _unused_volume_warnings(environment: Mapping[str, str], volume: str, used: str) -> list[str]:
    """A warning for each volume of Kafka's that does not hold the directory ``used``."""
    warnings: dict[str, str] = {}
    for directory, mount in _find_kafka_mounts(environment, volume).items():
        if not _is_within(used, mount):
            cause = f", and {obstacle}" if (obstacle := _unwritable_reason(directory)) else ""
            warnings[mount] = (
                f"Kafka's volume at {mount} is not used{cause}: the data is in {used}. Keep that directory in a named "
                "volume, or the next container may start without data"
            )
    return list(warnings.values())


def _unwritable_reason(directory: str) -> str:
    """Why this user cannot create or write the directory. Empty if it can."""
    path = Path(directory).absolute()
    nearest = next(parent for parent in (path, *path.parents) if os.path.lexists(parent))
    if os.path.isdir(nearest) and all(os.access(nearest, mode) for mode in (os.R_OK, os.W_OK, os.X_OK)):
        return ""
    is_closed = os.path.isdir(nearest) and not os.access(nearest, os.X_OK)
    return f"uid {os.geteuid()} cannot write {nearest}" + (" or see whether it holds data" if is_closed else "")


def _has_node_data(directory: str) -> bool:
    """Whether there is a sign of a node's data. No empty directory may then take this one's place."""
    path = Path(directory)
    try:
        with open(path / META, "rb") as file:
            head = file.read(4096)
    except FileNotFoundError, NotADirectoryError:
        return False
    except PermissionError:
        # Kafka's own volume may be unreadable too, and must not prevent the start.
        with contextlib.suppress(OSError):
            return path.stat().st_uid == IMAGE_UID or path.name == SUBFOLDER or (path / TREE_LOCK).exists()
        return False
    except OSError:
        return True
    return not is_of_another_broker(head)


def _find_kafka_mounts(environment: Mapping[str, str], volume: str) -> dict[str, str]:
    """The mount point of each directory of Kafka's that is in a volume. Wurstmeister's image has /kafka."""
    return {
        directory: mount
        for directory in (*log_dirs_from_environment(environment), *KAFKA_DIRS, "/kafka")
        if (mount := _find_mount(directory)) and mount != _find_mount(volume)
    }


def _find_mount(directory: str) -> str | None:
    """The mount point of the volume that holds this directory. None if the container itself holds it."""
    # ``ismount`` misses a volume on the container's own file system, as with the storage driver vfs.
    path, listed = Path(os.path.realpath(directory)), host.read_mount_points()
    mount = next(parent for parent in map(str, (path, *path.parents)) if parent in listed or os.path.ismount(parent))
    # An engine may give a container its own file systems at these paths.
    return None if mount in ("/", "/tmp", "/var/tmp", "/run", "/dev/shm") else mount


def _is_within(directory: str, parent: str) -> bool:
    return Path(os.path.realpath(directory)).is_relative_to(os.path.realpath(parent))
