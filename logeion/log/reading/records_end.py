"""Where the records of a log end. Markers and aborted records take offsets, but no consumer has to read them."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice, takewhile

from logeion.wire.errors import StorageError

from ..disk.segment import Segment
from ..formats.index import OFFSET_ENTRY
from ..formats.names import INDEX, LOG
from ..log import Log

# The special timestamp by which a Gateway asks a leader for this offset.
RECORDS_END = -101
# One call of ``search_backwards`` ends after about this many batch headers.
HEADERS = 1_000
# What one step reads lies within these bytes, with the default limit of a batch's size.
STEP_BYTES = 1_310_720

# Whether a segment's file with this suffix may be read now, at this position and for this size.
MayRead = Callable[[Segment, str, int, int], bool]


class RecordsEnd:
    """Searches backwards from the high watermark. The log must not be cut meanwhile, so it must be a leader's.

    A search that cannot go on ends where it is: a lag is then too large, but never too small.
    """

    __slots__ = ("_aborted", "_below_open", "_found", "_from", "_log", "_offset", "_stable", "searched_at")

    def __init__(self, log: Log, *, stable: bool = False) -> None:
        self._log, self._stable = log, stable
        self._below_open: RecordsEnd | None = None
        self._from = self._offset = 0
        self._found = True
        # Whether each producer's next marker above ``_offset`` aborts.
        self._aborted: dict[int, bool] = {}
        self.searched_at: float = 0.0

    @property
    def read_committed_search(self) -> RecordsEnd:
        """The same search, but from the last stable offset instead of the high watermark."""
        self._below_open = self._below_open or RecordsEnd(self._log, stable=True)
        return self._below_open

    @property
    def _upper_bound(self) -> int:
        return self._log.last_stable_offset if self._stable else self._log.high_watermark

    @property
    def offset(self) -> int:
        """No record lies between this offset and the high watermark. Records of open transactions count."""
        return self._offset if self._from == self._upper_bound else self._upper_bound

    @property
    def is_exact(self) -> bool:
        """Whether no further search would lower ``offset``."""
        return self._found and self._from == self._upper_bound

    def search_backwards(self, now: float, may_read: MayRead = lambda *_: True) -> int:
        """Read a bounded part of the log; returns ``offset``. The next call goes on from there."""
        self._log.segment_files.ownership.check_current_thread()
        left, self.searched_at = HEADERS, now
        if self._from != self._upper_bound:
            self._from = self._offset = self._upper_bound
            self._found, self._aborted = False, {}
        try:
            while left > 0 and not self._found:
                # Opening the files for a step costs as much as some headers do.
                left -= self._scan_previous_interval(may_read) + 10
        except StorageError:
            self._found = True  # readers and the scrubber report damage
        return self._offset

    def _scan_previous_interval(self, may_read: MayRead) -> int:
        """Go back to the index entry before ``_offset``. Returns the number of headers read; ``HEADERS`` to pause."""
        log, end = self._log, self._offset
        number = log.segments.bisect_left(end) - 1
        if end <= log.start_offset or number < 0:
            self._found = True
            return 0
        segment = log.segments.peekitem(number)[1]
        if not may_read(segment, INDEX, 0, segment.index_count * OFFSET_ENTRY.size):
            return HEADERS
        start = segment.index_floor_position(end - 1)
        if not may_read(segment, LOG, start, min(STEP_BYTES, segment.size - start)):
            return HEADERS
        batches = list(islice(takewhile(lambda item: item[1].base_offset < end, segment.walk_batches(start)), HEADERS))
        if len(batches) == HEADERS or (start and not batches):
            self._found = True  # the index is too sparse, or wrong
            return len(batches)
        for position, header in reversed(batches):
            if header.is_control:
                marker = segment.read_marker_at(position, header)
                self._aborted[header.producer_id] = marker is not None and not marker.commit
            elif header.count and not (header.is_transactional and self._aborted.get(header.producer_id)):
                self._offset, self._found = min(header.next_offset, end), True
                break
        else:
            self._offset = batches[0][1].base_offset if start else segment.base
        return len(batches)
