"""The batches that stay without records, because a copy or a recovery reads leader epochs and producers from them.

See docs/design/compaction.md#batches-without-records.
"""

from __future__ import annotations

from logeion.wire.batch import BatchHeader

from ..formats.producer import BATCH
from ..log import Log
from ..steps import Steps


class NeededBatches:
    """Decides for one round of a compaction, which ends at ``stop``. It must get the batches in ascending order."""

    def __init__(self, log: Log, stop: int) -> None:
        self._log = log
        self._stop = stop
        # Two logs are compared by the ends of their epochs, so the log's first epoch needs no batch.
        self._epoch: int = log.leader_epoch_cache.epoch_at(log.start_offset)
        # The producers of which a batch stays.
        self._staying: set[int] = set()
        # The base offset of each producer's last batch in this round. It is read only when a decision needs it.
        self._last: dict[int, int] = {}

    def begins_epoch(self, header: BatchHeader) -> bool:
        """Whether this is the first batch of its leader epoch. To be called once for each batch."""
        begins = header.leader_epoch > self._epoch
        if begins:
            self._epoch = header.leader_epoch
        return begins

    def on_batch_kept(self, header: BatchHeader) -> None:
        """This batch of a producer stays, with or without records."""
        self._staying.add(header.producer_id)

    def is_needed_for_producer(self, header: BatchHeader) -> Steps[bool]:
        """Whether a copy needs this batch to check its producer's sequences. Raises ``StorageError``."""
        state = self._log.producer_states.get(header.producer_id)
        if state is None:
            # The producer has expired. From its earlier batches alone, a copy would learn an old sequence.
            if header.producer_id not in self._staying:
                return False
        elif not state.recent:
            return False
        else:
            remembered: list[int] = [fields[3] for fields in BATCH.iter_unpack(state.recent)]
            # A producer may retry each remembered batch, but none of a transaction that has ended.
            if header.last_offset in (remembered[-1:] if header.is_transactional else remembered):
                return True
            # A truncation makes this batch the last one again, unless a later one is committed.
            for offset in remembered:
                if header.last_offset < offset < self._log.high_watermark:
                    return False
        if not self._last:
            yield from self._find_last_batches(header.base_offset)
        return self._last[header.producer_id] == header.base_offset

    def _find_last_batches(self, offset: int) -> Steps[None]:
        segments = self._log.segments
        for segment in list(segments.values()[segments.bisect_right(offset) - 1 : segments.bisect_left(self._stop)]):
            for _position, header in segment.walk_batches(0):
                if header.producer_id >= 0 and not header.is_control:
                    self._last[header.producer_id] = header.base_offset
                yield None
