"""The newest small batches of each partition that has readers, so that a fetch at the end needs no file. Pure.

A node's only gateway keeps the batches that it has passed to a leader, once that leader has answered with their
offsets. One of several gateways sees only a part of the batches, so it reads the new ones from the segment, once.
Within one leader epoch an offset never changes its content. Fetches still end at the high watermark.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from typing import Final

from logeion.wire.batch import read_header
from logeion.wire.errors import CorruptMessageError

# Larger batches and larger reads leave by ``sendfile``.
BATCH_MAX: Final = 32 * 1024
READ_MAX: Final = 256 * 1024
# The most bytes that are read from a segment into a tail at once.
REFILL_MAX = 64 * 1024
# A generation ends after this time, or at half of the tails' limit. All tails together hold two generations at most.
GENERATION_S = 1.0
# What a batch takes in memory besides its bytes.
OVERHEAD: Final = 100


class Tail:
    """Batches of one leader ``epoch`` that follow each other without a gap, up to the offset ``end``."""

    __slots__ = ("bases", "batches", "end", "epoch", "old")

    def __init__(self) -> None:
        self.epoch: int = -1
        self.end: int = -1
        self.bases: list[int] = []
        self.batches: list[bytes] = []
        # How many batches belong to the older generation.
        self.old: int = 0

    def read(self, epoch: int, offset: int, end: int, limit: int) -> bytes:
        """The batches from the one that holds ``offset`` up to ``end``; no bytes unless all are here, and fit."""
        bases = self.bases
        first = bisect_right(bases, offset) - 1
        if first < 0 or epoch != self.epoch or end > self.end or offset >= end:
            return b""
        found = self.batches[first:] if end == self.end else self.batches[first : bisect_left(bases, end)]
        size = 0
        for batch in found:
            size += len(batch)
        return b"".join(found) if size <= limit and size <= READ_MAX else b""

    def drop_oldest(self, count: int) -> None:
        """Forget the oldest batches."""
        del self.bases[:count], self.batches[:count]
        self.old = len(self.bases)


class Tails:
    """Keeps all tails of a gateway within ``limit`` bytes. ``later`` is ``Component.start_timer``."""

    def __init__(self, later: Callable[[float, Callable[[], None]], object], limit: int) -> None:
        self._generation_bytes = limit // 2
        self._later = later
        self._filled: dict[Tail, None] = {}
        self._young_bytes = 0
        self._planned = False

    def cache_batch(self, tail: Tail, epoch: int, base: int, end: int, batch: bytes) -> None:
        """The leader of this epoch has written exactly these bytes, with the offsets from ``base`` to below ``end``."""
        if base != tail.end or epoch != tail.epoch:
            tail.drop_oldest(len(tail.bases))
            tail.epoch = epoch
        tail.end = end
        tail.bases.append(base)
        tail.batches.append(batch)
        self._filled[tail] = None
        self._young_bytes += len(batch) + OVERHEAD
        if self._young_bytes >= self._generation_bytes:
            self._evict_old_batches()
        if not self._planned:
            self._schedule_eviction()

    def add_segment_bytes(self, tail: Tail, epoch: int, base: int, data: bytes) -> None:
        """Add the batches of these bytes of a segment, from the offset ``base`` up to the first gap or damage.

        An empty batch counts as a gap, because not every reader may get it.
        """
        at = 0
        while at < len(data):
            try:
                header = read_header(data, at)
            except CorruptMessageError:
                return
            following, end = at + header.size, base + header.last_offset_delta + 1
            if header.base_offset != base or end <= base or following > len(data) or not header.count:
                return
            self.cache_batch(tail, epoch, base, end, data[at:following])
            at, base = following, end

    def _evict_old_batches(self) -> None:
        for tail in self._filled:
            tail.drop_oldest(tail.old)
        self._filled = {tail: None for tail in self._filled if tail.bases}
        self._young_bytes = 0

    def _schedule_eviction(self) -> None:
        self._planned = bool(self._filled)
        if self._planned:
            self._later(GENERATION_S, self._on_eviction_timer)

    def _on_eviction_timer(self) -> None:
        self._evict_old_batches()
        self._schedule_eviction()
