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
    elif origin == "default" and not _is_within(named, volume) and _mount_of(named) is None:
        loaded.warnings.append(
            f"the data is in {os.path.abspath(named)}, which is deleted with the container: add --data {volume}"
        )
    if image_command and origin.startswith("environment") and _holds_other_data(volume, named):
        # Up to 0.3.0, the image's command overrode the variable.
        config = replace(loaded.config, node=replace(loaded.config.node, data_dir=volume))
        loaded = replace(loaded, config=config, origins={**loaded.origins, DATA_DIR: "default"})
        loaded.warnings.append(
            f"{origin} has no effect, because {volume} holds a node's data: stop the node, and move it all to {named}"
        )
    used = loaded.config.node.data_dir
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


def _holds_other_data(volume: str, named: str) -> bool:
    has_data = os.path.exists(os.path.join(volume, "meta.properties"))
    return has_data and not (os.path.exists(named) and os.path.samefile(volume, named))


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
