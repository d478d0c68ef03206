"""Reads of data that is not in the page cache, kept out of the event loop.

``sendfile`` of such a range blocks the caller for as long as the disk takes. So the range is probed first
(``Files.is_in_page_cache``). A few threads read what is missing, a bounded piece at a time. That leaves it in the page
cache for the ``sendfile`` that follows.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Executor

from logeion.log.reading.view import ByteRange
from logeion.wire.buffers import FileRange

from ..runtime.system import System

# How much a thread reads for one reader before the next reader's turn. The disk never has more than one piece for each
# thread to read, because the sync of an append queues behind them: 8 MB that the kernel read ahead cost 50 ms of the
# p99.
PIECE = 524_288

THREADS = 2


class ColdReads:
    """The threads for cold reads, shared by all readers of a process. Each ``load_into_page_cache`` has one piece under
    way at a time, so that the readers take turns."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._files = system.files
        self._threads: Executor | None = None

    def ensure_cached(self, slices: Sequence[ByteRange | FileRange], done: Callable[[], None]) -> bool:
        """Whether all of these slices can be sent now; if not, ``done`` is called in the loop once they can."""
        if missing := self.uncached_slices(slices):
            self.load_into_page_cache(missing, done)
        return not missing

    def uncached_slices[Range: ByteRange | FileRange](self, slices: Sequence[Range]) -> list[Range]:
        """The slices that are not wholly in the page cache."""
        is_cached = self._files.is_in_page_cache
        return [piece for piece in slices if not is_cached(piece.fd, piece.position, piece.size)]

    def load_into_page_cache(self, slices: Sequence[ByteRange | FileRange], done: Callable[[], None]) -> None:
        """Bring these slices into the page cache, and then call ``done`` in the loop."""
        if self._threads is None:
            self._threads = self._system.create_executor(THREADS, "cold")
        pieces = [
            (piece.fd, at, min(PIECE, piece.position + piece.size - at))
            for piece in slices
            for at in range(piece.position, piece.position + piece.size, PIECE)
        ]
        pieces.reverse()
        self._load_next_piece(pieces, done)

    def _load_next_piece(self, pieces: list[tuple[int, int, int]], done: Callable[[], None]) -> None:
        threads = self._threads
        if not pieces or threads is None:
            done()
            return
        fd, at, size = pieces.pop()
        loop = self._system.loop
        if self._files.is_in_page_cache(fd, at, size):
            loop.call_soon(self._load_next_piece, pieces, done)
            return
        future = threads.submit(self._files.load, fd, at, size)
        future.add_done_callback(lambda _: loop.call_soon_threadsafe(self._load_next_piece, pieces, done))

    def close(self) -> None:
        """Read nothing more. Reads that are under way come to their end."""
        threads, self._threads = self._threads, None
        if threads is not None:
            threads.shutdown(wait=False, cancel_futures=True)
