"""The file ``cleaner-offset-checkpoint``: each record below its offset has removed the older records of its key.

That holds only for the records which the log had then. A tombstone that arrives there later would expire without
effect, and its key would return. All functions raise ``StorageError``.
"""

from __future__ import annotations

from ..formats import checkpoints, names
from . import gaps
from .store import Store


def read_cleaned_offset(store: Store) -> int:
    """The offset; 0 without a sound file. Everything is then compacted once more, which does no harm."""
    return store.read_decoded(names.CLEANER, checkpoints.decode_offset_checkpoint) or 0


def write_cleaned_offset(store: Store, offset: int) -> None:
    """Write the end of a round of compaction, without a sync."""
    store.replace_file(names.CLEANER, checkpoints.encode_offset_checkpoint(offset), durable=False)


def reset_if_above(store: Store, offset: int) -> None:
    """Set a checkpoint above ``offset`` to 0, durably. To be called before the log gets other records from there on.

    A checkpoint above the log's end may be left from an earlier release's reset, so no part of it is trusted.
    """
    checkpoint = store.read_decoded(names.CLEANER, checkpoints.decode_offset_checkpoint)
    if checkpoint == 0:
        store.sync_directory()  # an earlier process may have died before the last step below
    if checkpoint is None or checkpoint <= offset:
        return
    if gaps.read_saved_end(store) is not None:
        gaps.allow_gaps_below(
            store, checkpoint, checkpoint
        )  # an older release has noted its gaps only in the checkpoint
    store.replace_file(names.CLEANER, checkpoints.encode_offset_checkpoint(0), durable=True)
    store.sync_directory()
