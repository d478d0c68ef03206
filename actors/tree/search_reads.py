"""Keeps the cold reads of background searches out of a worker's loop."""

from __future__ import annotations

import os
from functools import partial

from logeion.log.disk.segment import Segment
from logeion.wire.buffers import FileRange

from ..runtime.system import System
from ..storage.cold import ColdReads

# The files that are loaded at a time. Each needs a descriptor.
LOADS_MAX = 32


class SearchReads:
    """A search that may not read goes on at the next sample."""

    def __init__(self, system: System) -> None:
        self._files = system.files
        self._cold = ColdReads(system)
        self._loading: set[Segment] = set()

    def check_cached_or_prefetch(self, segment: Segment, suffix: str, position: int, size: int) -> bool:
        """Whether these bytes are in the page cache. If not, a thread loads them. Raises ``StorageError``."""
        if not size:
            return True
        with segment.open_for_reading(suffix) as fd:
            if self._files.is_in_page_cache(fd, position, size):
                return True
        if segment not in self._loading and len(self._loading) < LOADS_MAX:
            # The descriptor is the worker's, because an actor that ends closes all of its own.
            try:
                fd = self._files.open(segment.store.file_path(segment.name + suffix), os.O_RDONLY)
            except OSError:
                return False  # the next sample tries again
            self._loading.add(segment)
            self._cold.load_into_page_cache([FileRange(fd, position, size)], partial(self._on_loaded, segment, fd))
        return False

    def _on_loaded(self, segment: Segment, fd: int) -> None:
        self._loading.remove(segment)
        self._files.close(fd)
