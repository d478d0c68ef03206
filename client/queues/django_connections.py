"""Closes Django's broken connections between jobs. Django does that only between requests, and a worker has none."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import sys
from typing import Any


def _find_connections() -> Any:
    """Django's connections, if the program has used them. Never imports or configures Django."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    return connections if connections is not None and "settings" in vars(connections) else None


def close_broken_connections(has_failed: bool) -> None:
    """Call this after a job, in its thread. Django connects again at the next query."""
    if (connections := _find_connections()) is None:
        return
    with contextlib.suppress(Exception):  # a lost connection may refuse to close, and Django drops it anyway
        opened = [its for its in connections.all(initialized_only=True) if its.connection is not None]
        # A handler may catch the database's error. Other aliases may have lost the same server.
        if not has_failed and not any(connection.errors_occurred for connection in opened):
            return
        for connection in opened:
            if connection.in_atomic_block:
                continue
            # After a failover, the old server may still answer as a standby.
            is_suspect = has_failed and connection.errors_occurred and connection.autocommit
            connection.errors_occurred = False
            if is_suspect or not connection.is_usable():
                connection.close()


class AsyncConnections:
    """The connections of the thread in which Django runs the queries of coroutines."""

    def __init__(self) -> None:
        self._check: asyncio.Task[None] | None = None

    def close_broken(self, has_failed: bool) -> None:
        """Queues one check at a time in that thread. No job waits for it, because another job may hang there."""
        if _find_connections() is not None and (self._check is None or self._check.done()):
            in_thread = importlib.import_module("asgiref.sync").sync_to_async(close_broken_connections)
            self._check = asyncio.create_task(in_thread(has_failed))

    def cancel_check(self) -> None:
        """Call this after the last job."""
        if self._check is not None:
            self._check.cancel()
