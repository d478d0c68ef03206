"""The root of a mounted volume as a folder of Logeion."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

# File systems and file servers keep these in a volume's root. At most root may remove them.
OF_THE_VOLUME = frozenset({"lost+found", ".snapshot", ".zfs"})
# Where Confluent's, Bitnami's and Apache's images keep their data. Our image uses a subfolder there.
KAFKA_DIRS = ("/var/lib/kafka/data", "/bitnami/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs")
LOG_DIR_VARIABLES = ("KAFKA_CFG_LOG_DIRS", "KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIR", "KAFKA_LOG_DIR")
SUBFOLDER = "logeion"


def list_non_system_entries(folder: Path) -> list[Path]:
    """The folder's entries without those of the volume itself. Raises ``OSError``."""
    return [entry for entry in folder.iterdir() if entry.name not in OF_THE_VOLUME]


def log_dirs_from_environment(environment: Mapping[str, str]) -> list[str]:
    """The data directories that Kafka's variables name."""
    return [path for name in LOG_DIR_VARIABLES for path in map(str.strip, environment.get(name, "").split(",")) if path]
