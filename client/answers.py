"""One partition's batches in a fetch response. They are decoded a piece at a time."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections import deque
from collections.abc import Iterable
from typing import Any

from logeion.wire import records as wire
from logeion.wire.batch import CONTROL, BatchHeader, read_header, verify_crc
from logeion.wire.errors import LogeionError
from logeion.wire.markers import skip_to_last_marker
from logeion.wire.records import decode_batch_records, decode_next_records, decompress_batch_body

RECORDS_BYTES_MAX = 256 * 1024 * 1024
# A piece takes a few milliseconds. Smaller pieces cost more changes of threads, larger ones more garbage collection.
PIECE_RECORDS, PIECE_BYTES = 2000, 1024 * 1024
# A deferred record counts as this part of a decoded one. So the loop also gets a turn if the program never awaits.
DEFERRED_PER_RECORD = 4
# Batches are deferred if they have at least the minimum number of records on average, and none has more than the
# maximum.
DEFERRED_RECORDS_MIN, DEFERRED_RECORDS_MAX = 16, 16_384
# Loading the compiled decoder pays from this size of a response on.
COMPILED_FROM_BYTES = 16 * 1024
# Never released. A second thread could find the compiled module half initialised, so it decodes plain meanwhile.
_first_load = threading.Lock()


class Piece:
    """How many more records, and bytes after decompression, one read may decode."""

    __slots__ = ("records", "size")

    def __init__(self, *, bounded: bool = True) -> None:
        self.records: int = PIECE_RECORDS if bounded else sys.maxsize
        self.size: int = PIECE_BYTES if bounded else sys.maxsize

    @property
    def is_full(self) -> bool:
        return self.records <= 0 or self.size <= 0


class Deferred:
    """Checked batches with a record at each offset. The program's thread decodes them, a few records at a time.

    Those few are freed before the garbage collector looks at them, and need no change of threads.
    """

    __slots__ = ("_at", "_batches", "_done", "_form", "_index", "count", "end", "error", "offset")

    def __init__(self, form: wire.Form) -> None:
        self.count: int = 0  # records that are not decoded yet
        self.offset: int = -1  # of the first of them
        self.end: int = -1  # the offset after the last
        self.error: LogeionError | None = None  # why the next records cannot be decoded
        self._form = form
        self._batches: list[tuple[BatchHeader, bytes]] = []
        self._index = self._at = self._done = 0  # the next record's batch, byte, and number within that batch

    def __len__(self) -> int:
        return self.count

    def add_batch(self, header: BatchHeader, body: bytes) -> None:
        if not self._batches:
            self.offset = header.base_offset
        self._batches.append((header, body))
        self.count += header.count
        self.end = header.next_offset

    def decode_into(self, records: deque[Any], most: int) -> None:
        """Appends up to ``most`` records, or sets ``error``."""
        index, done = self._index, self._done
        header, body = self._batches[index]
        count = min(most, left := header.count - done)
        try:
            some, at, _ = decode_next_records(body, header, self._at, count, left, self._form)
        except LogeionError as error:
            self.error = error
            return
        done += count
        if count == left and count < self.count:
            index, at, done = index + 1, 0, 0
        # No call follows, so no KeyboardInterrupt can come between the records and the cursor.
        records += some
        self._index, self._at, self._done = index, at, done
        self.offset = self._batches[index][0].base_offset + done
        self.count -= count


class Answer:
    """Whole batches, fetched from the offset ``start``. ``after`` is the offset up to which they are decoded."""

    __slots__ = ("_aborted", "_at", "_open", "_view", "after", "can_defer", "is_done", "size", "start")

    def __init__(self, view: memoryview, start: int, aborted: list[tuple[int, int]], can_defer: bool = False) -> None:
        self.can_defer: bool = can_defer
        self.start: int = start
        self.after: int = start
        self.size: int = len(view)  # what counts as buffered: nothing once decoding has begun
        self.is_done: bool = False
        self._view = view
        self._aborted = Aborted(aborted) if aborted else None
        self._at = 0
        # The batch that is partly decoded: its header and body, the next record's byte, and how many records are left.
        self._open: tuple[BatchHeader, bytes, int, int] | None = None

    def decode_into(self, records: list[Any], piece: Piece, form: wire.Form, deferred: Deferred | None = None) -> None:
        """Appends the next records that a consumer sees. Raises CorruptMessageError, OversizedError.

        Markers and aborted batches right behind the records are passed too, so that a commit can include them.
        With ``deferred``, the batches go there instead, except one that begins before ``start``.
        """
        view, aborted, end = self._view, self._aborted, len(self._view)
        load_compiled_decoder_if_large(end)
        while (begin := self._at) < end:
            if self._open is not None:
                header, body, at, left = self._open
                self._open = None
            else:
                header, body, at, left = read_header(view, begin), b"", 0, 0
                batch = view[begin : begin + header.size]
                if not header.attributes & CONTROL if aborted is None else aborted.is_batch_visible(batch, header):
                    if piece.records <= 0 or piece.size <= 0 or (deferred is not None and records):
                        return
                    verify_crc(batch, header)
                    body, left = decompress_batch_body(batch, header, RECORDS_BYTES_MAX), header.count
                    piece.size -= len(body)
                elif aborted is None and (last_marker := skip_to_last_marker(view, begin)) > begin:
                    self._at = last_marker
                    continue
            if deferred is not None and left and not at and header.base_offset >= self.start:
                deferred.add_batch(header, body)
                piece.records -= left // DEFERRED_PER_RECORD + 1
            elif body:
                count = left if left < piece.records else piece.records
                some, at, _ = decode_next_records(body, header, at, count, left, form)
                records += some
                piece.records -= count
                if count < left:
                    self._open = header, body, at, left - count
                    self.after = min(some[-1].offset + 1, header.last_offset)
                    return
            self._at, self.after = begin + header.size, header.base_offset + header.last_offset_delta + 1
        self.is_done = True


def load_compiled_decoder_if_large(size: int) -> None:
    """Call this before ``size`` bytes are decoded. A program that reads little never looks for compiled code."""
    if size >= COMPILED_FROM_BYTES and _first_load.acquire(blocking=False):
        # The import can fail in any way: another release may have been installed meanwhile.
        with contextlib.suppress(Exception):
            _load_compiled_decoder()


def _load_compiled_decoder() -> None:
    from logeion import builds

    if (compiled := builds.load_for_client(builds.DECODER)) is not None:
        wire.install_compiled_decoder(compiled.decode)


class Aborted:
    """The aborted transactions of a run of batches, each as (producer id, first offset)."""

    def __init__(self, transactions: Iterable[tuple[int, int]]) -> None:
        self._coming = sorted(transactions, key=lambda item: -item[1])
        self._aborting: set[int] = set()

    def is_batch_visible(self, batch: memoryview, header: BatchHeader) -> bool:
        """Whether a consumer sees this batch. Call it for every batch, in order."""
        while self._coming and self._coming[-1][1] <= header.last_offset:
            self._aborting.add(self._coming.pop()[0])
        if header.is_control:
            if header.producer_id in self._aborting and is_abort_marker(batch, header):
                self._aborting.discard(header.producer_id)
            return False
        return not (header.producer_id in self._aborting and header.is_transactional)


def is_abort_marker(batch: memoryview, header: BatchHeader) -> bool:
    """Whether this control batch aborts its transaction. The marker's key is a version and a type, both i16."""
    (marker, *_) = decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX) or (None,)
    return marker is not None and marker.key is not None and marker.key[2:4] == b"\0\0"
