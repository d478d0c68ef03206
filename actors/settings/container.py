"""The container image's defaults, which are the lowest layer of settings. See docs/operate/deploying.md#one-node."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from .loading import Loaded, load

# The Dockerfile sets this variable to the path of its volume.
VOLUME = "LOGEION_IMAGE_VOLUME"
DATA_DIR = "node.data_dir"
_META = "meta.properties"
_LISTENER = {"listeners.bind": ["0.0.0.0"], "listeners.advertise": "127.0.0.1"}
# Where Apache's, Confluent's, Bitnami's and Wurstmeister's images keep their data.
_KAFKA_DIRS = ("/tmp/kraft-combined-logs", "/tmp/kafka-logs", "/var/lib/kafka/data", "/bitnami/kafka/data", "/kafka")


def load_with_image(
    file: Path | None,
    environment: Mapping[str, str],
    flags: Mapping[str, object],
    defaults: Mapping[str, object],
    *,
    image_command: bool = False,
    opens_listener: bool = True,
) -> Loaded:
    """``load``, over the image's defaults if this is the image. Raises ``ConfigError``.

    ``image_command``: the user has not replaced the image's command. A user's command gets the defaults only if it has
    no data directory of its own. Any other starts without them, and an upgrade must not move its data or open its port.
    """
    loaded = load(file, environment, flags, defaults)
    volume = environment.get(VOLUME)
    if not volume:
        return loaded
    origin, named = loaded.origins[DATA_DIR], loaded.config.node.data_dir
    if image_command or (origin == "default" and not os.path.lexists(named) and not os.access(".", os.W_OK)):
        loaded = load(file, environment, flags, {DATA_DIR: volume, **(_LISTENER if opens_listener else {}), **defaults})
    if image_command and origin.startswith("environment"):
        chosen, reason = _choose_directory(named, volume)
        if reason:
            config = replace(loaded.config, node=replace(loaded.config.node, data_dir=chosen))
            loaded = replace(loaded, config=config, origins={**loaded.origins, DATA_DIR: "default"})
            loaded.warnings.append(f"{origin} names {named}, but the data is in {chosen}, because {reason}")
    used = loaded.config.node.data_dir
    if (image_command or origin == "default") and not _is_within(used, volume) and _mount_of(used) is None:
        loaded.warnings.append(
            f"the data is in {os.path.abspath(used)}, which is deleted with the container: mount a volume there"
        )
    loaded.warnings.extend(
        f"Kafka's volume at {mount} is not used: the data is in {used}. Mount a named volume there, or the next "
        "container may start without data"
        for mount in sorted(set(_kafka_mounts(environment)))
        if not _is_within(used, mount)
    )
    return loaded


def is_mounted_secret(name: str) -> bool:
    """Whether this is the image, and others can only read this file. Engines mount secrets with mode 0444."""
    try:
        return bool(os.environ.get(VOLUME)) and os.stat(name).st_mode & (stat.S_IROTH | stat.S_IWOTH) == stat.S_IROTH
    except OSError:
        return False


def _choose_directory(named: str, volume: str) -> tuple[str, str]:
    """The data directory of the image's command, and the reason if that is not the variable's.

    Up to 0.3.0 that command ignored the variable. Such a container must still start, and keep its data.
    """
    if os.path.exists(named) and os.path.exists(volume) and os.path.samefile(named, volume):
        return named, ""
    if os.path.exists(os.path.join(volume, _META)):
        return volume, "that directory holds a node's data: stop the node, and move all its files"
    if _may_hold_node(named):
        return named, ""
    chosen, reason = named, ""
    subfolder = os.path.join(named, "logeion")
    if _may_hold_node(subfolder):
        return subfolder, "that folder holds a node's data"
    if os.path.exists(os.path.join(named, _META)):
        chosen, reason = subfolder, f"{named} has Kafka's files"
    path = Path(chosen).absolute()
    nearest = next(parent for parent in (path, *path.parents) if os.path.lexists(parent))
    if not (os.path.isdir(nearest) and os.access(nearest, os.W_OK)):
        return volume, f"uid {os.geteuid()} cannot write {nearest}. The next container may start without data"
    return chosen, reason


def _may_hold_node(directory: str) -> bool:
    """Whether a node's data is here, or cannot be ruled out. No empty directory may take its place."""
    try:
        with open(os.path.join(directory, _META), "rb") as file:
            head = file.read(4096)
    except (FileNotFoundError, NotADirectoryError):
        return False
    except OSError:
        return True
    # A file that is neither ours nor Kafka's is damaged.
    return b"logeion.format" in head or b"version=" not in head


def _kafka_mounts(environment: Mapping[str, str]) -> Iterator[str]:
    named = ",".join(environment.get(name, "") for name in ("KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIRS"))
    for directory in (*_KAFKA_DIRS, *map(str.strip, named.split(","))):
        if directory and (mount := _mount_of(directory)):
            yield mount


def _mount_of(directory: str) -> str | None:
    """The mount point of the volume that holds this directory. None if the container itself holds it."""
    path = Path(os.path.realpath(directory))
    mount = next(str(parent) for parent in (path, *path.parents) if os.path.ismount(parent))
    return None if mount in ("/", "/tmp") else mount


def _is_within(directory: str, parent: str) -> bool:
    return Path(os.path.realpath(directory)).is_relative_to(os.path.realpath(parent))
