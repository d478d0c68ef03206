"""What one compaction knows of transactions. Pure.

The records of an aborted transaction are dropped, and hide no older record of their key. A marker stays as long as a
batch of its transaction does, and then for ``delete.retention.ms``, like a tombstone. It also stays while
a replica is out of sync: that replica may have the transaction's records without the marker.
"""

from __future__ import annotations

from bisect import bisect_right

from logeion.wire.batch import BatchHeader

from ..formats.txn_index import Ended


class CompactedTransactions:
    """``add_aborted`` gets all aborted transactions that the log still has records of, in marker order."""

    def __init__(self) -> None:
        # By producer: the first offset and the marker's offset of each aborted transaction, in one ascending list.
        self._bounds: dict[int, list[int]] = {}
        self._open: set[int] = set()

    def add_aborted(self, aborted: Ended) -> None:
        """Note the next aborted transaction."""
        self._bounds.setdefault(aborted.producer_id, []).extend((aborted.first_offset, aborted.last_offset))

    def is_aborted(self, header: BatchHeader) -> bool:
        """Whether this batch of records belongs to an aborted transaction."""
        return bisect_right(self._bounds.get(header.producer_id, ()), header.base_offset) % 2 == 1

    def on_data_batch(self, header: BatchHeader) -> None:
        """The compaction has come to this batch of records, and may keep it or not."""
        if header.is_transactional:
            self._open.add(header.producer_id)

    def end_transaction_if_seen(self, marker: BatchHeader) -> bool:
        """The compaction has come to this marker. Returns whether it has seen a batch of the marker's transaction."""
        seen = marker.producer_id in self._open
        self._open.discard(marker.producer_id)
        return seen
