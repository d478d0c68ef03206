"""Where a log may lack offsets. Compaction leaves gaps; any other gap means that records are lost.

The file ``gaps-end`` has an offset above all gaps. It is synced before a gap is made, or copied from a leader.
"""

from __future__ import annotations

from ..config import LONG_MAX
from ..formats import checkpoints, names
from .store import Store


def read_saved_end(store: Store) -> int | None:
    """The offset in the file; None without a sound file. Raises ``StorageError``."""
    return store.read_decoded(names.GAPS_END, checkpoints.decode_synced_end)


def gapless_from_offset(store: Store, *, compact: bool) -> int:
    """The offset from which on the log has no gap. An older release, or Kafka, has not written it down."""
    known = read_saved_end(store)
    if known is None:
        signs = (store.files.exists(store.file_path(name)) for name in (names.CLEANER, names.GAPS_END))
        return LONG_MAX if compact or any(signs) else 0
    return max(known, store.read_decoded(names.CLEANER, checkpoints.decode_offset_checkpoint) or 0)


def allow_gaps_below(store: Store, below: int, log_end: int) -> None:
    """Allow gaps below this offset. The first call allows those that the log may have already."""
    known = read_saved_end(store)
    if known is None or known < below:
        _write_gaps_end(store, max(below, log_end) if known is None else below)


def lower_gaps_end(store: Store, log_end: int) -> None:
    """After a truncation: a gap among the next records is a loss again, unless ``allow_gaps_below`` is called."""
    if (read_saved_end(store) or 0) > log_end:
        store.sync_directory()  # no power cut may bring the removed segments back, with their gaps
        _write_gaps_end(store, log_end)


def _write_gaps_end(store: Store, offset: int) -> None:
    store.replace_file(names.GAPS_END, checkpoints.encode_synced_end(offset), durable=True)
    store.sync_directory()
