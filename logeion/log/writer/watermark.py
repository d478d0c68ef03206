"""The high watermark and the last stable offset, and their positions in the files, up to which readers may read."""

from __future__ import annotations

from typing import Final

from ..disk.segment import Placed
from ..disk.segments import Segments
from ..restart.replay import ProducerStateManager

# The ends of at most this many batches are remembered, so that the high watermark's position needs no search.
_REMEMBERED_ENDS: Final = 65_536


class Watermark:
    """``offset`` is the high watermark. A position is a segment's base offset and a byte position in its file."""

    def __init__(self, segments: Segments, producer_state: ProducerStateManager, offset: int) -> None:
        self._segments = segments
        self._producer_state = producer_state
        self.offset: int = min(max(offset, segments.local_start_offset), segments.end)
        self._position: tuple[int, int] | None = None
        # The newest batches, which all lie in the segment ``_ends_base``.
        self._ends: list[Placed] = []
        self._ends_base = -1
        # Only a leader asks for the watermark's position, and only that question empties ``_ends``.
        self._ends_max = 0
        # A last stable offset, with its position.
        self._stable_at = (-1, (0, 0))

    def on_appended(self, batches: list[Placed]) -> None:
        """These batches were appended to the active segment."""
        if self._ends_base != self._segments.active.base:
            self._ends, self._ends_base = [], self._segments.active.base
        if len(self._ends) < self._ends_max:
            self._ends += batches

    def advance(self, offset: int) -> bool:
        """See ``Log.advance_high_watermark``."""
        if self._segments.ownership.thread:
            self._segments.ownership.check_current_thread()
        offset = min(offset, self._segments.end)
        if offset <= self.offset:
            return False
        position, producers = self._position, self._producer_state.producers
        if (
            position is not None
            and producers.first_open_txn_offset() == self.offset
            and position[0] == self._segments.active.base
        ):
            # The last stable offset stays here, so its position need not be searched in the files.
            self._stable_at = (self.offset, position)
        self.offset, self._position = offset, None
        return True

    def clamp_to_log_range(self) -> bool:
        """Come back between the log's start and end, after a truncation or a reset. Returns whether the offset fell."""
        return self.clamp_to_end(self._segments.end)

    def clamp_to_end(self, end: int) -> bool:
        """Like ``clamp_to_log_range``, for a log that is about to end at ``end``."""
        before, self.offset = self.offset, min(max(self.offset, self._segments.local_start_offset), end)
        self.clear_cached_positions()
        return self.offset < before

    def file_position(self) -> tuple[int, int]:
        """The position of the high watermark. Raises ``StorageError``."""
        if self._position is None:
            self._ends_max = _REMEMBERED_ENDS
            ends, passed = self._ends, 0
            while passed < len(ends) and ends[passed].last_offset < self.offset:
                passed += 1
            found = ends[passed - 1] if passed else None
            if passed == len(ends):
                ends.clear()
            else:
                del ends[:passed]
            if found is not None and found.last_offset + 1 == self.offset:
                self._position = (self._ends_base, found.position + found.size)
            else:
                self._position = self._segments.segment_and_position_of(self.offset)
        return self._position

    @property
    def last_stable_offset(self) -> int:
        """Where ``read_committed`` readers stop: at the oldest transaction without a marker below the watermark."""
        state = self._producer_state
        return max(
            state.stability.last_stable_offset(state.producers.first_open_txn_offset(), self.offset),
            self._segments.start,
        )

    def last_stable_file_position(self) -> tuple[int, int]:
        """The position of the last stable offset, or of the local start if that is higher. Raises ``StorageError``."""
        offset = max(self.last_stable_offset, self._segments.floor)
        if offset != self._stable_at[0]:
            self._stable_at = (offset, self._segments.segment_and_position_of(offset))
        return self._stable_at[1]

    def clear_cached_positions(self) -> None:
        """Forget the remembered positions, because segments were rewritten."""
        self._ends.clear()
        self._stable_at = (-1, (0, 0))
        self._position = None
