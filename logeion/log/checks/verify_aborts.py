"""The check of the indexes of aborted transactions against the markers in the log, for ``verify``. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from logeion.wire.batch import BatchHeader
from logeion.wire.markers import Marker

from ..formats.txn_index import ENTRY, Ended

REBUILD = "stop the node and delete the directory's .snapshot files: the next start writes this index again"


class AbortsCheck:
    """Is shown the transactional batches of one segment after another, each followed by the segment's index.

    ``open`` has the first record of each transaction without a marker, by producer.
    """

    def __init__(self) -> None:
        self.open: dict[int, int] = {}
        self._last_marker: dict[int, int] = {}
        # By the offset of each abort marker of the segment: its producer, and the offsets at which its transaction may
        # begin. Compaction and retention remove a transaction's first records.
        self._aborts: dict[int, tuple[int, range]] = {}

    def track_batch(self, header: BatchHeader, marker: Marker | None) -> None:
        """The next transactional batch, which may be a marker."""
        producer, offset = header.producer_id, header.base_offset
        if marker is not None:
            first = self.open.pop(producer, offset)
            if not marker.commit:
                self._aborts[offset] = (producer, range(self._last_marker.get(producer, -1) + 1, first + 1))
            self._last_marker[producer] = offset
        elif header.count and not header.is_control:
            self.open.setdefault(producer, offset)

    def find_index_problems(self, entries: list[Ended], end: int) -> Iterator[tuple[int, str]]:
        """Position and description of each fault in the index of a segment that was read up to offset ``end``."""
        aborts, self._aborts = self._aborts, {}
        for number, entry in enumerate(entries):
            producer, begins = aborts.pop(entry.last_offset, (-1, range(0)))
            if entry.last_offset < end and (entry.producer_id != producer or entry.first_offset not in begins):
                offsets = f"offsets {entry.first_offset} to {entry.last_offset}"
                yield number * ENTRY.size, f"producer {entry.producer_id} has not aborted {offsets}; {REBUILD}"
        for offset, (producer, begins) in aborts.items():
            if offset not in begins:
                yield -1, f"the transaction that producer {producer} aborted at offset {offset} is missing; {REBUILD}"
