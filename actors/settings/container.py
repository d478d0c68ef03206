"""What a running node needs to know of the container image. Its settings come from ``tree/image_settings.py``."""

from __future__ import annotations

import os
import stat

from .config import Config
from .kafka_variables import find_security

# The Dockerfile sets this variable to the path of its volume.
VOLUME = "LOGEION_IMAGE_VOLUME"


def is_mounted_secret(name: str) -> bool:
    """Whether this is the image, and others can only read this file. Engines mount secrets with mode 0444."""
    try:
        return bool(os.environ.get(VOLUME)) and os.stat(name).st_mode & (stat.S_IROTH | stat.S_IWOTH) == stat.S_IROTH
    except OSError:
        return False


def list_security_warnings(config: Config) -> list[str]:
    """A warning for the log and for health, if Kafka's variables ask for security and the node is open."""
    names = find_security(os.environ) if os.environ.get(VOLUME) else []
    ports = [str(each.port) for each in config.listeners.all() if not each.uses_sasl and each.client_auth != "required"]
    if not names or not ports or (config.acls.enabled and not config.acls.allow_if_no_acl):
        return []
    return [
        f"node {config.node.id} admits everybody at port {', '.join(ports)}: the image cannot translate the security "
        f"of {', '.join(names)}. Use Logeion's own settings for it (docs/operate/authentication.md)"
    ]
