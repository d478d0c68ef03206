"""Detects a lost page cache where the mount id does not: ext4 can commit a file's size without its last bytes."""

from __future__ import annotations

from msgspec.structs import replace

from ..checks.survey import Hole, Survey
from ..config import LONG_MAX, LogConfig
from ..disk.files import Entry
from ..disk.segment import Segment
from ..disk.store import Store
from ..formats import checkpoints, names

# Most sound batches end in one or two zeros.
_ZEROS = bytes(4)


def has_zeroed_tail(store: Store, config: LogConfig, listed: list[Entry]) -> bool:
    """Whether the log ends in zeros that have replaced only unacknowledged records. Raises ``StorageError``."""
    last = next((entry for entry in reversed(listed) if entry.name.endswith(names.LOG) and entry.size), None)
    if last is None or last.size < len(_ZEROS) or (parts := names.parse_segment_name(last.name)) is None:
        return False
    if Segment(store, parts.base).read(last.size - len(_ZEROS), len(_ZEROS)) != _ZEROS:
        return False
    survey = Survey(store, config)
    if survey.crashed or names.CLEAN_SHUTDOWN in survey.sizes:
        return False
    hole = next((found for found in survey.walk_batches_and_holes(LONG_MAX) if isinstance(found, Hole)), None)
    return hole is not None and hole.stop == last.size and hole.start >= max(survey.certain, survey.recovery_point)


def force_power_loss_recovery(store: Store) -> None:
    """Make every start recover as after a power cut, until one has succeeded. Raises ``StorageError``."""
    if (point := store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point)) is not None:
        marked = replace(point, mount_id=checkpoints.LOST_MOUNT)
        store.replace_file(names.RECOVERY_POINT, checkpoints.encode_json(marked), durable=True)
