"""What a leader tells a follower beside the batches of a compacted log (docs/internals/replication.md, L18)."""

from __future__ import annotations

from logeion.wire.batch import BatchHeader

from ..disk import gaps
from ..formats.epochs import EpochCache
from ..log import Log


class GapNotes:
    """Collects the notes for the batches from ``offset`` on. ``epochs`` are the leader epochs of the gaps."""

    def __init__(self, log: Log, offset: int) -> None:
        self._log = log
        self._first = self._next = offset
        self._producers: set[int] = set()
        self.epochs: EpochCache = EpochCache()

    def add_batch(self, header: BatchHeader) -> None:
        """Take the next batch that is sent."""
        if header.base_offset > self._next:
            self.epochs.record_epochs_in_gap(
                self._log.leader_epoch_cache, self._next, header.base_offset, header.leader_epoch
            )
        self._next = header.next_offset
        if header.producer_id >= 0:
            self._producers.add(header.producer_id)

    def list_expired_producers(self, now_ms: int) -> list[int]:
        """The producers of these batches whose last batch may be compacted away. Raises ``StorageError``."""
        log = self._log
        before_ms = now_ms - log.config.producer_id_expiration_ms
        expired = [producer for producer in self._producers if log.producer_states.has_expired(producer, before_ms)]
        if expired and self._first < gaps.gapless_from_offset(log.store, compact=log.config.compact):
            return sorted(expired)
        return []
