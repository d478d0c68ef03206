"""Producer snapshots and leader epochs of a tiered log, whose first records cannot be read again from the disk.

All functions block, and raise ``StorageError``.
"""

from __future__ import annotations

from sortedcontainers import SortedDict

from logeion.wire.errors import MalformedError, StorageError

from ..disk import tier_file
from ..disk.segment import Segment
from ..disk.store import Store
from ..formats import names, producer_snapshot
from ..formats.epochs import EpochCache
from ..formats.tier_state import LIMIT, TierState
from ..transactions.producers import ProducerStates
from .replay import advance_producer_state


def read_valid_snapshot(store: Store, offset: int) -> bytes:
    """The snapshot file of this offset; empty if it is missing or damaged."""
    data = store.read_small_file(names.segment_stem(offset) + names.SNAPSHOT, LIMIT) or b""
    try:
        producer_snapshot.check_integrity(data)
    except MalformedError:
        return b""
    return data


def producer_snapshot_at(store: Store, base: int, now_ms: int) -> bytes:
    """The producer snapshot at the base of a segment. Takes no lock and changes no file.

    A snapshot that is missing or torn is made again from an earlier one and the batch headers.
    """
    if data := read_valid_snapshot(store, base):
        return data
    segments = SortedDict(
        {at: Segment(store, at, size=size) for at, size in store.sizes_by_base_offset(names.LOG).items()}
    )
    if base not in segments:
        raise StorageError(f"no segment begins at offset {base} in {store.directory} any more", store.directory)
    tier, start = tier_file.read_tier_state(store) or TierState(), base
    for start in segments.irange(maximum=base, reverse=True):
        if data := read_valid_snapshot(store, start) or (tier.snapshot if tier.floor == start else b""):
            break
    producers = ProducerStates.decode_snapshot(data) if data else ProducerStates()
    advance_producer_state(producers, segments, start, base, now_ms)
    return producers.encode_snapshot()


def restore_producer_snapshot(store: Store, tier: TierState, first: int, snapshots: list[int]) -> None:
    """Before a replay: let the ``first`` segment have its snapshot, on disk and among these offsets."""
    if tier.snapshot and tier.floor == first and not read_valid_snapshot(store, first):
        store.replace_file(names.segment_stem(first) + names.SNAPSHOT, tier.snapshot, durable=False)
        snapshots[:] = sorted({first, *snapshots})


def with_remote_epochs(found: EpochCache, tier: TierState, log_start: int) -> EpochCache:
    """The epochs from the log start on. Those that were ``found`` may have been read from the local batches."""
    if log_start >= tier.floor or not tier.epochs:
        return found
    epochs = EpochCache(tier.epochs)
    for epoch, start in found.entries:
        if epoch > epochs.latest_epoch:
            epochs.record_epoch_start(epoch, max(start, tier.floor))
    epochs.truncate_start(log_start)
    return epochs
