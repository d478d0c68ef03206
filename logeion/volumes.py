"""The root of a mounted volume as a folder of Logeion."""

from __future__ import annotations

from pathlib import Path

# File systems and file servers keep these in a volume's root. At most root may remove them.
OF_THE_VOLUME = frozenset({"lost+found", ".snapshot", ".zfs"})


def contents(folder: Path) -> list[Path]:
    """The folder's entries without those of the volume itself. Raises ``OSError``."""
    return [entry for entry in folder.iterdir() if entry.name not in OF_THE_VOLUME]
