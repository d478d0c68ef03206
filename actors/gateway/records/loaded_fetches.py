"""A limit on the bytes that fetches have read from the disk into the page cache, and have not sent yet.

Without it the kernel would evict a response's pages before they are sent, and ``sendfile`` would wait for the disk in
the event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from logeion.log.reading.view import ByteRange

from ...runtime.cluster.cluster_view import ClusterView
from ...settings.memory import SETTING
from ...storage.cold import ColdReads
from ..port.connection import Connection, Exchange

# A loaded response counts for this long at most, so that a client that does not read cannot block the others.
SEND_S = 2.0


class _Waiting(NamedTuple):
    exchange: Exchange
    slices: Sequence[ByteRange]
    send: Callable[[], None]


class LoadedFetches:
    """Loads responses while less than ``limit`` bytes are loaded. The connections that wait take turns."""

    def __init__(self, cluster: ClusterView, cold: ColdReads) -> None:
        self.limit: int = cluster.config.memory().loaded_fetches
        self.bytes: int = 0
        self._cluster = cluster
        self._cold = cold
        self._sizes: dict[Exchange, int] = {}
        self._timers: dict[Exchange, asyncio.TimerHandle] = {}
        self._waiting: dict[Connection, deque[_Waiting]] = {}

    def load(
        self, exchange: Exchange, slices: Sequence[ByteRange], missing: Sequence[ByteRange], send: Callable[[], None]
    ) -> None:
        """Call ``send`` once the slices are in the page cache, which lacks those in ``missing``. ``release`` must
        follow."""
        if self.bytes < self.limit:
            self._start(exchange, missing, send)
            return
        # The other slices may be evicted during the wait.
        self._waiting.setdefault(exchange.connection, deque()).append(_Waiting(exchange, slices, send))
        self._cluster.limit_reports.begin_wait(exchange, SETTING, "the memory for fetches from the disk is in use")

    def release(self, exchange: Exchange) -> None:
        """Stop counting this response, if it was loaded."""
        if exchange in self._timers:
            self.bytes -= self._sizes.pop(exchange)
            self._timers.pop(exchange).cancel()
            while self._waiting and self.bytes < self.limit:
                self._start_next()

    def _start_next(self) -> None:
        connection = next(iter(self._waiting))
        queue = self._waiting.pop(connection)
        exchange, slices, send = queue.popleft()
        if queue:
            self._waiting[connection] = queue
        self._cluster.limit_reports.end_wait(exchange)
        if exchange.closed:
            send()
        else:
            self._start(exchange, slices, send)

    def _start(self, exchange: Exchange, slices: Sequence[ByteRange], send: Callable[[], None]) -> None:
        size = self._sizes[exchange] = sum(piece.size for piece in slices)
        self.bytes += size
        self._cold.load(slices, partial(self._loaded, exchange, send))

    def _loaded(self, exchange: Exchange, send: Callable[[], None]) -> None:
        self._timers[exchange] = self._cluster.after(SEND_S, partial(self.release, exchange))
        send()
