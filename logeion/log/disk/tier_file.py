"""Reads a tiered log's two starts, and completes its reset. All functions raise ``StorageError``.

``remote.log.state`` and ``partition-state`` both have the two starts, so either file may be lost. A log start is never
taken from a segment's name or from a file without a CRC: if it were too high, remote records would be deleted.
"""

from __future__ import annotations

from msgspec.structs import replace

from ..formats import checkpoints, names, tier_state
from ..formats.epochs import EpochCache
from ..formats.tier_state import TierState
from .store import Store


def read_tier_state(store: Store) -> TierState | None:
    """What ``remote.log.state`` says; None if it is missing or damaged."""
    return store.read_decoded(names.TIER, tier_state.decode, tier_state.LIMIT)


def log_start_and_floor(tier: TierState | None, state: checkpoints.State | None) -> tuple[int, int] | None:
    """The log start and the floor; None unless one of the two files says that the log is tiered."""
    if tier is None:
        return (state.log_start, state.floor) if state is not None and state.floor >= 0 else None
    if state is None or tier.resetting:
        return tier.log_start, tier.floor
    return max(tier.log_start, state.log_start), max(tier.floor, state.floor)


def finish_tiered_log_reset(store: Store, tier: TierState | None) -> TierState | None:
    """If this state is ``resetting``, write the files of the empty log. Returns the state afterwards."""
    if tier is None or not tier.resetting:
        return tier
    for entry in store.list_entries():
        if (parts := names.parse_segment_name(entry.name)) is not None and parts.state != names.DELETED:
            store.unlink(entry.name)
    old, epochs = store.read_decoded(names.STATE, checkpoints.State.decode), EpochCache(tier.epochs)
    epoch, stem = max(old.epoch if old else -1, epochs.latest_epoch), names.segment_stem(tier.floor)
    store.replace_file(
        names.STATE, checkpoints.encode_partition_state(epoch, tier.floor, tier.log_start, tier.floor), durable=True
    )
    store.replace_file(names.LOG_START, checkpoints.encode_offset_checkpoint(tier.log_start), durable=True)
    store.replace_file(names.EPOCHS, epochs.encode(), durable=True)
    for suffix in names.SEGMENT_FILES:
        store.replace_file(stem + suffix, b"", durable=False)
    store.sync_directory()
    tier = replace(tier, resetting=False)
    store.replace_file(names.TIER, tier_state.encode(tier), durable=True)
    store.sync_directory()
    return tier
