"""What a running node needs to know of the container image. Its settings come from ``launch/image_settings.py``."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Mapping

from .config import Config
from .kafka_variables import (
    ANONYMOUS,
    RULES_VERSION,
    SUPER_USERS,
    find_security_variables,
    select_variables,
    variable_names_by_setting,
)

# The Dockerfile sets this variable to the path of its volume.
VOLUME = "LOGEION_IMAGE_VOLUME"
# Where users mount the settings of Kafka's images. Our image has no such file.
PROPERTIES_FILES = [
    f"{folder}/{name}"
    for folder in (
        "/mnt/shared/config",
        "/opt/kafka/config",
        "/etc/kafka",
        "/bitnami/kafka/config",
        "/opt/bitnami/kafka/config",
    )
    for name in ("server.properties", "kraft/server.properties", "kafka.properties")
]
_PROPERTIES_BYTES_MAX = 1 << 20
# A new data directory gets this file, with the version of the rules for Kafka's variables. Empty means 1. So an upgrade
# opens no port, and no retention that was ignored deletes records.
MARK = "obey-kafka-variables"


def read_rules_version(directory: str | os.PathLike[str]) -> int:
    """The version of the rules for Kafka's variables in this data directory. 0 without the file."""
    path = os.path.join(directory, MARK)
    try:
        with open(path, "rb") as file:
            return min(max(int(file.read(20)), 1), RULES_VERSION)
    except OSError, ValueError:
        return int(os.path.exists(path))


def is_mounted_secret(name: str) -> bool:
    """Whether this is the image, and others can only read this file. Engines mount secrets with mode 0444."""
    try:
        return bool(os.environ.get(VOLUME)) and os.stat(name).st_mode & (stat.S_IROTH | stat.S_IWOTH) == stat.S_IROTH
    except OSError:
        return False


def find_properties_files() -> list[str]:
    """The mounted files with Kafka's settings."""
    return [path for path in PROPERTIES_FILES if os.path.isfile(path)]


def find_kafka_security_sources(environment: Mapping[str, str]) -> list[str]:
    """The variables that ask for security, or else the mounted files that do. An unreadable file counts."""
    return find_security_variables(environment) or [
        path for path in find_properties_files() if _file_requests_security(path, environment)
    ]


def _file_requests_security(path: str, environment: Mapping[str, str]) -> bool:
    try:
        with open(path, encoding="latin-1") as file:
            text = re.sub(r"\\\n[ \t]*", "", file.read(_PROPERTIES_BYTES_MAX))
    except OSError:
        return True
    pairs = re.findall(r"^[ \t]*([\w.-]+)[ \t=:]+(.*)", text.replace("\\", ""), re.MULTILINE)
    pairs = [pair for pair in pairs if pair[0] != SUPER_USERS]  # only those of the variables are obeyed
    pairs += [(setting, environment[name]) for setting, name in variable_names_by_setting(environment).items()]
    return bool(find_security_variables({f"KAFKA_{setting}": value for setting, value in pairs}))


def list_security_warnings(config: Config) -> list[str]:
    """A warning for the log and for health, if Kafka's settings ask for security and the node is open."""
    if not os.environ.get(VOLUME):
        return []
    names = find_kafka_security_sources(select_variables(os.environ, read_rules_version(config.node.data_dir)))
    ports = [
        str(each.port)
        for each in config.listeners.all_listeners()
        if not each.uses_sasl and each.client_auth != "required"
    ]
    acls = config.acls
    if not names or not ports or (acls.enabled and not acls.allow_if_no_acl and ANONYMOUS not in acls.super_users):
        return []
    return [
        f"node {config.node.id} admits everybody at port {', '.join(ports)}: the image cannot translate the security "
        f"of {', '.join(names)}. Use Logeion's own settings for it (docs/operate/authentication.md)"
    ]
