"""The file ``first-copy``: which leader sent a compacted log its first records (docs/internals/replication.md, F11).

It says nothing once the log has reached its offset, so it is never removed. All functions raise ``StorageError``.
"""

from __future__ import annotations

from ..formats import names
from ..formats.epochs import EpochCache, FirstCopy
from .store import Store


def read_first_copy(store: Store) -> FirstCopy | None:
    """None without a sound file."""
    saved = store.read_decoded(names.FIRST_COPY, EpochCache.decode)
    return FirstCopy(*saved.entries[0]) if saved is not None and saved.entries else None


def write_first_copy(store: Store, copy: FirstCopy) -> None:
    """Write the file durably, in the format of ``leader-epoch-checkpoint``. To be called before the first append."""
    store.replace_file(names.FIRST_COPY, EpochCache([(copy.epoch, copy.end)]).encode(), durable=True)
    store.sync_directory()
