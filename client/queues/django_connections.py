"""Closes Django's broken connections between jobs. Django does that only between requests, and a worker has none."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import sys
from typing import Any

from .. import clock
from .member import log

# The codes of a write to something read-only, in PostgreSQL and in MySQL.
READ_ONLY_CODES = ("25006", 1290, 1792, 1836)
CAUSES_MAX = 20
LAST_CHECK_S = 5.0
# These return a row if the whole server is read-only. A session or a transaction that is read-only does not count.
READ_ONLY_SERVER = {
    "postgresql": "SELECT 1 FROM pg_settings WHERE name = 'default_transaction_read_only' "
    "AND (pg_is_in_recovery() OR setting = 'on' AND source NOT IN ('session', 'client'))",
    "mysql": "SHOW GLOBAL VARIABLES WHERE Value <> 'OFF' "
    "AND Variable_name IN ('read_only', 'innodb_read_only', 'transaction_read_only', 'tx_read_only')",
}


def _find_connections() -> Any:
    """Django's connections, if the program has used them. Never imports or configures Django."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    return connections if connections is not None and "settings" in vars(connections) else None


def close_broken_connections(failure: Exception | None) -> None:
    """Call this after a job, in its thread, with the handler's exception. Django connects again at the next query.

    A healthy connection stays open, because its session may have settings, locks and temporary tables.
    """
    if (connections := _find_connections()) is None:
        return
    with contextlib.suppress(Exception):  # a lost connection may refuse to close, and Django drops it anyway
        opened = [its for its in connections.all(initialized_only=True) if its.connection is not None]
        flagged = [connection for connection in opened if connection.errors_occurred]
        # A handler may catch the database's error. Other aliases may have lost the same server.
        if failure is None and not flagged:
            return
        refusing = [] if failure is None else _find_refusing(failure, flagged, opened)
        for connection in opened:
            if connection.in_atomic_block:
                continue
            connection.errors_occurred = False
            if not connection.is_usable():
                _close(connection, "it no longer works")
            elif connection in refusing and _is_standby(connection):
                _close(connection, "its server is read-only, as after a failover")


def close_all_connections() -> None:
    """Call this at the end of a thread that has run handlers."""
    if (connections := _find_connections()) is not None:
        with contextlib.suppress(sys.modules["django.db"].Error):
            connections.close_all()


def _close(connection: Any, reason: str) -> None:
    log.warning(
        "closing Django's connection %r, because %s: the next query gets a new session", connection.alias, reason
    )
    connection.close()


def _find_refusing(failure: Exception, flagged: list[Any], opened: list[Any]) -> list[Any]:
    """The connections that may have refused a write."""
    causes = _list_causes(failure)
    if any(_is_refused_write(error) for error in causes):
        return flagged or opened  # the flag tells the alias, unless a rollback has cleared it
    # If the handler has dropped the database's error, nothing tells what that was.
    return [] if any(isinstance(error, sys.modules["django.db"].Error) for error in causes) else flagged


def _list_causes(error: BaseException | None) -> list[BaseException]:
    """The error and its causes: Django wraps the driver's error, and the handler may wrap Django's."""
    causes: list[BaseException] = []
    while error is not None and len(causes) < CAUSES_MAX:
        causes.append(error)
        error = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__ or error.__context__
    return causes


def _is_refused_write(error: BaseException) -> bool:
    codes = (getattr(error, "sqlstate", None), getattr(error, "pgcode", None), *error.args[:1])
    return any(isinstance(code, str | int) and code in READ_ONLY_CODES for code in codes)


def _is_standby(connection: Any) -> bool:
    if not connection.autocommit or connection.vendor not in READ_ONLY_SERVER:
        return False
    with connection.cursor() as cursor:
        cursor.execute(READ_ONLY_SERVER[connection.vendor])
        return cursor.fetchone() is not None


class AsyncConnections:
    """The connections of the thread in which Django runs the queries of coroutines."""

    def __init__(self) -> None:
        self._check: asyncio.Task[None] | None = None

    def close_broken(self, failure: Exception | None) -> None:
        """Queues one check at a time in that thread. No job waits for it, because another job may hang there."""
        if _find_connections() is not None and (self._check is None or self._check.done()):
            self._check = asyncio.create_task(self._close_in_thread(failure))

    async def _close_in_thread(self, failure: Exception | None) -> None:
        # asgiref refuses if this loop itself runs in that thread. No job can run a query there either.
        with contextlib.suppress(RuntimeError):
            await importlib.import_module("asgiref.sync").sync_to_async(close_broken_connections)(failure)

    async def close_broken_at_end(self, failure: Exception | None) -> None:
        """Call this after the last handler, if a failure ends the work: the program may begin it again."""
        self.cancel_check()
        if failure is not None and _find_connections() is not None:
            with contextlib.suppress(TimeoutError):
                async with clock.timeout(LAST_CHECK_S):
                    await self._close_in_thread(failure)

    def cancel_check(self) -> None:
        """Call this after the last job."""
        if self._check is not None:
            self._check.cancel()
