"""The batches that go to disk in one write, and when they must begin a new segment."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING

from logeion.wire.batch import BatchHeader
from logeion.wire.markers import Marker

from . import index as indexes
from .files import Data
from .producers import Producer, ProducerStates
from .segment import Placed
from .txn_index import Ended

if TYPE_CHECKING:
    from .log import Log

# Relative offsets in the indexes are 31 bits wide.
MAX_RELATIVE = 2**31 - 1


class Run:
    """The batches of one write: their bytes, their places, and the producer states to restore if the write fails."""

    __slots__ = ("buffers", "ended", "next_offset", "placed", "position", "slots", "undo")

    def __init__(self, position: int, next_offset: int) -> None:
        self.buffers: list[Data] = []
        self.placed: list[Placed] = []
        self.undo: list[tuple[int, Producer | None]] = []
        self.ended: list[Ended] = []
        self.slots: list[int] = []
        self.position: int = position
        self.next_offset: int = next_offset

    def note_marker(
        self, producers: ProducerStates, header: BatchHeader, marker: Marker | None, offset: int, now_ms: int
    ) -> None:
        """Let a control batch of this run end its producer's transaction."""
        self.undo.append((header.producer_id, producers.get(header.producer_id)))
        ended = producers.note_marker(header, marker, offset, now_ms)
        if ended is not None:
            self.ended.append(ended)


def must_roll(log: Log, run: Run, header: BatchHeader, now_ms: int) -> bool:
    """Whether this batch, after those of the run, belongs into a new segment: size, age, or a full index."""
    segment, config = log.active, log.config
    if not segment.size and not run.placed:
        return False
    if run.position + header.size > config.segment_bytes:
        return True
    # A producer's batch has base offset 0; a batch from the leader already has its final offset.
    if max(run.next_offset, header.base_offset) + header.last_offset_delta - segment.base > MAX_RELATIVE:
        return True
    if (segment.index_count + len(run.placed) + 1) * indexes.OFFSET_ENTRY.size > config.segment_index_bytes:
        return True
    if segment.size:
        began = segment.first_timestamp()
        reached = max(header.max_timestamp, now_ms if config.log_append_time else -1)
        return began >= 0 and reached - began > _longest_ms(log)
    return False


def _longest_ms(log: Log) -> int:
    """How long the active segment may grow: ``segment.ms``, or ``max.compaction.lag.ms`` if a compacted topic has less.

    A part of ``segment.jitter.ms`` is subtracted, so that partitions with equal load do not all roll at once.
    """
    config = log.config
    longest = min(config.segment_ms, config.max_compaction_lag_ms) if config.compact else config.segment_ms
    if not config.segment_jitter_ms:
        return longest
    # The part is a hash of the segment's name: evenly spread like a random number, but the same after a restart.
    name = f"{log.store.directory.rpartition('/')[2]}/{log.active.base}".encode()
    share = int.from_bytes(blake2b(name, digest_size=8).digest(), "big")
    return longest - share % min(config.segment_jitter_ms, longest)
