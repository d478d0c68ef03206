"""The batches of a Queue's partition, from the files of its log: their headers, and whole batches for dead letters."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Callable
from itertools import islice
from operator import attrgetter, itemgetter
from pathlib import Path

from msgspec.structs import replace

from logeion.log.disk.store import wrap_os_error
from logeion.log.disk.walk import Walk
from logeion.log.formats.txn_index import Ended
from logeion.log.reading.view import SWEEP_S, ByteRange, Descriptor, Descriptors, LogView
from logeion.wire.batch import CONTROL, LENGTH_OVERHEAD
from logeion.wire.errors import OffsetOutOfRangeError, StorageError

from ..component import Component
from ..lanes.alarm import Alarm
from ..messages import Advanced, FileSpan
from ..metadata.image import Key
from ..runtime.system import System
from ..storage.chunk_file import RemoteSlice
from ..storage.cold import ColdReads
from ..storage.leader_state import StateReader
from ..storage.remote_view import RemoteReadError, RemoteReads, RemoteView
from .machine import Batch

# The headers that are read together are a page. A page for a second attempt is small: few of its batches are needed.
PAGE_BYTES, RETRY_PAGE_BYTES, PAGE_BATCHES = 512 * 1024, 16 * 1024, 500
# The pages that are kept, and the pages that one acquisition may read.
PAGES_MAX, READS_MAX = 4, 4
# The maximum number of bytes between two spans that are sent as one.
BETWEEN_MAX = 16 * 1024
# Cutting does not pay for a batch up to the first size, nor for a response with up to the second size for each job.
# So 500 jobs from two batches of 1 MiB leave by ``sendfile``.
UNCUT_BATCH_MAX, UNCUT_JOB_MAX = 16 * 1024, 4200

_LAST = attrgetter("last")


class Batches(Component):
    """Never waits for the disk: while ``loading``, a thread reads, and then ``on_loaded`` is called.

    The same holds for a remote chunk while ``downloading``, which may take long.
    """

    def __init__(
        self, system: System, directory: str, run_dir: Path, key: Key, state: Advanced, on_loaded: Callable[[], None]
    ) -> None:
        super().__init__(system.loop)
        self.state: Advanced = state
        self.loading: bool = False
        self.downloading: bool = False
        # Why the last acquisition could not go on, and at which offset.
        self.damage: tuple[Exception, int] | None = None
        self._system = system
        self._on_loaded = on_loaded
        self._view = LogView(directory, descriptors=Descriptors(system.files, limit=8, later=self.start_timer))
        self._cold = ColdReads(system)
        self._remote_reads = RemoteReads(system, run_dir)
        self._remote = RemoteView(self._remote_reads, key, state.epoch, self._on_downloaded)
        self._downloaded = asyncio.Event()
        self._state_file = StateReader()
        self._state_file.open(system.files, directory)
        # Each page keeps its file open. Otherwise a compacted file could get the same inode, and so its identity.
        self._pages: deque[tuple[list[Batch], Descriptor | None]] = deque()
        # An open file keeps its space, so pages do not stay for long.
        self._expiry = Alarm(system.loop, self.clear_header_cache)
        self._committed = False
        self._reads = 0
        self._delivered_end = 0
        # The offset whose page a thread has just read. That page is not probed again, so that each read gets on.
        self._loaded = -1

    @property
    def readable_end(self) -> int:
        """The offset at which reading ends."""
        return self.state.last_stable if self._committed else self.state.high_watermark

    def update_log_state(self, state: Advanced) -> None:
        """Take a state of the log, unless a newer one is known."""
        known = self.state
        newer = state.high_watermark >= known.high_watermark and state.log_start >= known.log_start
        if newer and state.epoch == known.epoch and max(state.local_start, state.log_start) >= known.local_start:
            self.state = state

    def _on_downloaded(self) -> None:
        self.downloading = False
        self._downloaded.set()
        self._on_loaded()

    def refresh_log_state(self, *, read_committed: bool) -> None:
        """Learn all that is committed by now. If the leader's state file cannot tell, a watch will."""
        if read_committed != self._committed:
            self._committed = read_committed
            self.clear_header_cache()
        with contextlib.suppress(OSError):
            if not self._state_file.is_file_unchanged() and (state := self._state_file.read()) is not None:
                self.update_log_state(state)

    def clear_header_cache(self) -> None:
        """Drop the headers: compaction may have moved their batches."""
        self._trim_page_cache(0)

    def _trim_page_cache(self, count: int) -> None:
        while len(self._pages) > count:
            if (file := self._pages.pop()[1]) is not None:
                file.release()

    def _cache_header_page(self, page: list[Batch], file: Descriptor | None) -> Batch:
        if file is not None:
            file.retain()
        self._pages.appendleft((page, file))
        self._trim_page_cache(PAGES_MAX)
        self._expiry.set_if_earlier(self.loop.time() + SWEEP_S)
        return page[0]

    def close(self) -> None:
        """Close the log's files."""
        self.clear_header_cache()
        self._cold.close()
        self._remote_reads.close()
        self._state_file.close()
        self._view.close()

    def begin_acquisition(self, delivered_end: int) -> None:
        """An acquisition begins. The records below this offset were delivered before."""
        self._reads, self._delivered_end, self.damage = READS_MAX, delivered_end, None

    def batch_at(self, offset: int) -> Batch | None:
        """See ``BatchAt``."""
        if self.downloading:
            return None
        for page, _ in self._pages:
            if page[0].first <= offset <= page[-1].last:
                return page[bisect_left(page, offset, key=_LAST)]
        if self.loading or not self._reads or offset >= self.readable_end:
            return None
        self._reads -= 1
        try:
            size = PAGE_BYTES if offset >= self._delivered_end else RETRY_PAGE_BYTES
            return (self._load_remote_page if offset < self.state.local_start else self._load_local_page)(offset, size)
        except (StorageError, OffsetOutOfRangeError, RemoteReadError) as error:
            self.damage = error, offset
            return None

    def _load_remote_page(self, offset: int, size: int) -> Batch | None:
        found = None
        try:
            found = self._remote.read_slice(offset, self.readable_end, size, self._committed)
        finally:
            self.downloading = found is None and self._remote.has_pending_requests
        return None if found is None else self._load_header_page(found.piece, offset, found)

    def _load_local_page(self, offset: int, size: int) -> Batch | None:
        state = self.state
        held = self._committed and state.unstable_from >= 0
        segment, position = (state.stable_segment, state.stable_position) if held else (state.segment, state.position)
        piece = self._view.locate_batches(
            offset,
            size,
            end_offset=self.readable_end,
            end_segment=segment,
            end_position=position,
            log_start=state.log_start,
        )
        if piece is None:
            self._view.check_gap_is_from_compaction(offset, self.readable_end)
            return self._cache_header_page([Batch(offset, self.readable_end - 1)], None)
        return self._load_header_page(piece, offset, None)

    def _load_header_page(self, piece: ByteRange, offset: int, remote: RemoteSlice | None) -> Batch | None:
        def on_page_loaded() -> None:
            piece.release()
            self.loading, self._loaded = False, offset
            self._on_loaded()

        if offset != self._loaded and not self._cold.ensure_cached([piece], on_page_loaded):
            self.loading = True
            return None
        self._loaded = -1
        try:
            aborted = remote.aborted if remote else self._aborted_transactions(piece)
            page = [] if aborted is None else self._read_headers(piece, offset, aborted, remote.name if remote else "")
            return self._cache_header_page(page, piece.file) if page else None
        except OSError as error:
            raise wrap_os_error(error, "read a segment of", self._view.directory) from error
        finally:
            piece.release()

    def _aborted_transactions(self, piece: ByteRange) -> list[Ended] | None:
        """The aborted transactions that must be left out; None if the piece is outdated."""
        state = self.state
        if not self._committed or state.last_abort < piece.first_offset:
            return []
        return self._view.aborted_transactions(
            piece, last_stable=state.last_stable, last_abort=state.last_abort, end_segment=state.segment
        )

    def _read_headers(self, piece: ByteRange, offset: int, aborts: list[Ended], chunk: str) -> list[Batch]:
        aborted: dict[int, list[Ended]] = defaultdict(list)
        for transaction in aborts:
            aborted[transaction.producer_id].append(transaction)
        page: list[Batch] = []
        segment, identity, end = piece.segment, piece.file.identity, self.readable_end
        walk = Walk(self._system.files, piece.fd, piece.position, piece.position + piece.size, next_offset=segment)
        hole = None
        for position, header in islice(walk, PAGE_BATCHES):
            first = header.base_offset
            if first > offset:
                hole = Batch(offset, min(first, end) - 1)
                page.append(hole)
            last = first + header.last_offset_delta
            if last >= end:
                break
            offset, is_marker = last + 1, bool(header.attributes & CONTROL)
            void = not header.count
            if aborted and header.is_transactional and not is_marker:
                void = void or any(
                    abort.first_offset <= first <= abort.last_offset for abort in aborted[header.producer_id]
                )
            size = LENGTH_OVERHEAD + header.length
            span = None if void else FileSpan(segment, identity, position, size, first, chunk, offset - first)
            page.append(Batch(first, last, span, is_marker))
            if offset == end:
                break
        if hole is not None and not chunk:
            self._view.check_gap_is_from_compaction(hole.first, hole.last + 1)
        if walk.fault and not page:
            raise StorageError(f"{self._view.directory} is damaged at offset {offset}", self._view.directory)
        return page

    async def read_batch_bytes(self, offset: int) -> bytes:
        """The first batch that reaches this offset; no bytes if the log has none.

        Raises ``StorageError``, and ``KafkaError`` if the store fails, or the segment has just been deleted.
        """
        piece = await self._locate_batch_range(offset)
        if piece is None:
            return b""
        try:
            if not self._cold.ensure_cached([piece], (warm := asyncio.Event()).set):
                await warm.wait()
            return piece.read()
        except OSError as error:
            raise wrap_os_error(error, "read a segment of", self._view.directory) from error
        finally:
            piece.release()

    async def _locate_batch_range(self, offset: int) -> ByteRange | None:
        while (state := self.state).log_start <= offset:
            if offset >= state.local_start:
                return self._view.locate_batches(
                    offset, 1, end_offset=state.high_watermark, end_segment=state.segment, end_position=state.position
                )
            if found := self._remote.read_slice(offset, sys.maxsize, 1, False):
                return found.piece
            self._downloaded.clear()
            await self._downloaded.wait()
        return None


def mark_spans_worth_cutting(spans: list[FileSpan], ranges: list[tuple[int, int, int]]) -> list[FileSpan]:
    """These spans of single batches. Those that are worth cutting to the acquired ranges become ``sparse``."""
    large_bytes = sum([span.size for span in spans if span.size > UNCUT_BATCH_MAX])
    if not large_bytes or large_bytes <= UNCUT_JOB_MAX * sum([last - first + 1 for first, last, _ in ranges]):
        return spans
    return [replace(span, sparse=True) if _is_worth_cutting(span, ranges) else span for span in spans]


def _is_worth_cutting(span: FileSpan, ranges: list[tuple[int, int, int]]) -> bool:
    low, high = span.first_offset, span.first_offset + span.offsets - 1
    within = ranges[bisect_left(ranges, low, key=itemgetter(1)) : bisect_right(ranges, high, key=itemgetter(0))]
    acquired = sum([min(last, high) - max(first, low) + 1 for first, last, _ in within])
    return span.size > UNCUT_BATCH_MAX and 2 * acquired <= span.offsets


def merge_adjacent_spans(spans: list[FileSpan], max_bytes: int) -> list[FileSpan]:
    """These spans, with neighbours in one file joined. Batches between them are sent too, while there is room.

    Sparse spans stay apart.
    """
    spare = max_bytes - sum(span.size for span in spans)
    result: list[FileSpan] = []
    head, end = None, 0
    for span in spans:
        between = span.position - end
        same_file = head is not None and (head.segment, head.identity) == (span.segment, span.identity)
        if same_file and not span.sparse and (between == 0 or 0 < between <= min(spare, BETWEEN_MAX)):
            spare -= between
        else:
            if head is not None:
                result.append(_extend_span(head, end))
            if span.sparse:
                result.append(span)
            head = None if span.sparse else span
        end = span.position + span.size
    return result if head is None else [*result, _extend_span(head, end)]


def _extend_span(span: FileSpan, end: int) -> FileSpan:
    return FileSpan(span.segment, span.identity, span.position, end - span.position, span.first_offset, span.chunk)
