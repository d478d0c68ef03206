"""The end of a compaction's swap, which a start or a repair may have to repeat."""

from __future__ import annotations

from logeion.wire.errors import CorruptMessageError

from ..formats import names
from .store import DamageError, Store
from .walk import Walk


def finish_segment_swap(store: Store, base: int, last: int | None = None) -> None:
    """Steps 2 and 3 of a swap (see ``compaction``), safe to repeat. Raises ``StorageError``.

    ``last`` is the new segment's last offset; a start, which does not know it, reads it from the file.
    """
    name = names.segment_stem(base)
    swap = name + names.LOG + names.SWAP
    if last is None:
        last = _last_offset_in_swap_file(store, base, swap)
    store.unlink(name + names.LOG + names.CLEANED)
    store.link(swap, name + names.LOG + names.CLEANED)
    store.rename(name + names.LOG + names.CLEANED, name + names.LOG)
    for suffix in (names.INDEX, names.TIME_INDEX):
        if store.files.exists(store.file_path(name + suffix + names.SWAP)):
            store.rename(name + suffix + names.SWAP, name + suffix)
    # An index of aborted transactions goes after its records, for readers' sake: see ``LogView.aborted_transactions``.
    store.unlink(name + names.TXN_INDEX)
    remove_replaced_segments(store, base, last)
    store.unlink(swap)


def remove_replaced_segments(store: Store, base: int, last: int) -> None:
    """Remove the old segments that begin within this new one, for good. Raises ``StorageError``."""
    for entry in store.list_entries():
        parts = names.parse_segment_name(entry.name)
        if (
            parts is not None
            and not parts.state
            and base < parts.base <= last
            and parts.kind in names.ALL_SEGMENT_FILES
        ):
            store.unlink(entry.name)
    store.sync_directory()


def _last_offset_in_swap_file(store: Store, base: int, swap: str) -> int:
    fd = store.open_read(swap)
    try:
        walk = Walk(store.files, fd, 0, store.files.size(fd), next_offset=base)
        last = base
        for _position, header in walk:
            last = header.last_offset
        if walk.fault:
            raise CorruptMessageError(walk.fault)
        return last
    except (OSError, CorruptMessageError) as error:
        path = store.file_path(swap)
        raise DamageError(f"cannot read {path}: {error}", path) from error
    finally:
        store.files.close(fd)
