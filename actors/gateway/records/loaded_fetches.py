"""A limit on the bytes that fetches have read from the disk into the page cache, and have not sent yet.

Without it the kernel would evict a response's pages before they are sent, and ``sendfile`` would wait for the disk in
the event loop.

Responses shrink as the memory fills, so that many readers fit into it. Slow readers always leave a part to the
others. See docs/design/reads.md#where-the-bytes-come-from.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from logeion.log.reading.view import ByteRange

from ...runtime.cluster.cluster_view import ClusterView
from ...settings.memory import MIB, SETTING
from ...storage.cold import ColdReads
from ..port.connection import Connection, Exchange

# A loaded response counts for this long at most, so that a client that does not read cannot block the others.
SEND_S = 2.0
# A reader is slow if its last loaded response took this long to leave. Slow readers fill only this part of the memory.
SLOW_S, SLOW_PART = 0.1, 3 / 4
# A response gets this part of the free memory, but does not shrink below this size.
FREE_PART, SHRUNK_MIN = 1 / 4, MIB


class _Waiting(NamedTuple):
    exchange: Exchange
    slices: Sequence[ByteRange]
    send: Callable[[], None]


class LoadedFetches:
    """Loads responses while less than ``limit`` bytes are loaded. The connections that wait take turns."""

    def __init__(self, cluster: ClusterView, cold: ColdReads) -> None:
        self.limit: int = cluster.config.memory_budget().loaded_fetch_bytes
        self.bytes: int = 0
        # The most bytes of records in the next response, whatever the client asks for.
        self.response_max: int = cluster.config.memory_budget().fetch_response_bytes
        self._response_ceiling = self.response_max
        self._cluster = cluster
        self._cold = cold
        # The bytes of each response, and whether they are part of ``_slow_bytes``.
        self._sizes: dict[Exchange, tuple[int, bool]] = {}
        self._slow_bytes = 0
        # When each response was loaded, and the timer that ends its reservation.
        self._sending: dict[Exchange, tuple[float, asyncio.TimerHandle]] = {}
        # By whether the readers are slow.
        self._waiting: dict[bool, dict[Connection, deque[_Waiting]]] = {False: {}, True: {}}

    def load_then_send(
        self, exchange: Exchange, slices: Sequence[ByteRange], missing: Sequence[ByteRange], send: Callable[[], None]
    ) -> None:
        """Call ``send`` once the slices are in the page cache, which lacks those in ``missing``.
        ``release_response_memory`` must follow."""
        slow = exchange.connection.reads_slowly
        if self._has_free_memory(slow):
            self._start_page_cache_load(exchange, missing, send)
            return
        # The other slices may be evicted during the wait.
        self._waiting[slow].setdefault(exchange.connection, deque()).append(_Waiting(exchange, slices, send))
        self._cluster.limit_reports.begin_wait(exchange, SETTING, "the memory for fetches from the disk is in use")

    def release_response_memory(self, exchange: Exchange) -> None:
        """Stop counting this response, if it was loaded."""
        if exchange not in self._sending:
            return
        loaded_at, timer = self._sending.pop(exchange)
        timer.cancel()
        exchange.connection.reads_slowly = self._cluster.loop.time() - loaded_at >= SLOW_S
        size, was_slow = self._sizes.pop(exchange)
        self._adjust_loaded_bytes(-size, was_slow)
        # Slow readers come first, or quick ones could keep them out for ever.
        for slow in True, False:
            while self._waiting[slow] and self._has_free_memory(slow):
                self._start_next_load(self._waiting[slow])

    def _has_free_memory(self, slow: bool) -> bool:
        return self.bytes < self.limit and not (slow and self._slow_bytes >= self.limit * SLOW_PART)

    def _adjust_loaded_bytes(self, size: int, slow: bool) -> None:
        self.bytes += size
        if slow:
            self._slow_bytes += size
        self.response_max = min(max(int((self.limit - self.bytes) * FREE_PART), SHRUNK_MIN), self._response_ceiling)

    def _start_next_load(self, waiting: dict[Connection, deque[_Waiting]]) -> None:
        connection = next(iter(waiting))
        queue = waiting.pop(connection)
        exchange, slices, send = queue.popleft()
        if queue:
            waiting[connection] = queue
        self._cluster.limit_reports.end_wait(exchange)
        if exchange.closed:
            send()
        else:
            self._start_page_cache_load(exchange, slices, send)

    def _start_page_cache_load(self, exchange: Exchange, slices: Sequence[ByteRange], send: Callable[[], None]) -> None:
        size, slow = self._sizes[exchange] = sum(piece.size for piece in slices), exchange.connection.reads_slowly
        self._adjust_loaded_bytes(size, slow)
        self._cold.load_into_page_cache(slices, partial(self._on_loaded, exchange, send))

    def _on_loaded(self, exchange: Exchange, send: Callable[[], None]) -> None:
        self._sending[exchange] = (
            self._cluster.loop.time(),
            self._cluster.start_timer(SEND_S, partial(self.release_response_memory, exchange)),
        )
        send()
