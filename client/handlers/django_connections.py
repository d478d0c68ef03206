"""Does around each record and job what Django does only around a request: it looks after connections and caches."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import sys
from types import TracebackType
from typing import Any

from .. import clock
from .failure_log import log

# The codes of a write to something read-only, in PostgreSQL and in MySQL.
READ_ONLY_CODES = ("25006", 1290, 1792, 1836)
CAUSES_MAX = 20
# How long the end of ``run`` waits for Django's thread: after a failure, and otherwise.
LAST_CHECK_S, LAST_RELEASE_S = 5.0, 0.5
# These return a row if the whole server is read-only. A session or a transaction that is read-only does not count.
READ_ONLY_SERVER = {
    "postgresql": "SELECT 1 FROM pg_settings WHERE name = 'default_transaction_read_only' "
    "AND (pg_is_in_recovery() OR setting = 'on' AND source NOT IN ('session', 'client'))",
    "mysql": "SHOW GLOBAL VARIABLES WHERE Value <> 'OFF' "
    "AND Variable_name IN ('read_only', 'innodb_read_only', 'transaction_read_only', 'tx_read_only')",
}


def _find_used(module: str, name: str) -> Any:
    """Django's connections or caches, if the program has used them. Never imports or configures Django."""
    found = getattr(sys.modules.get(module), name, None)
    return found if found is not None and "settings" in vars(found) else None


def _find_connections() -> Any:
    return _find_used("django.db", "connections")


class DjangoScope:
    """A block around each call of a handler. One object serves all threads of a ``run``.

    Django keeps the backends of its caches in the context. A handler with a context of its own would make new ones,
    each with its connections. So it borrows those of a handler that has ended.
    """

    def __init__(self, *, has_own_context: bool) -> None:
        self._has_own_context = has_own_context
        self._idle_caches: list[dict[str, Any]] = []

    def __enter__(self) -> None:
        if self._idle_caches:
            with contextlib.suppress(IndexError):  # another thread has taken the last ones
                for alias, backend in self._idle_caches.pop().items():
                    _find_used("django.core.cache", "caches")[alias] = backend

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        if self._has_own_context and (caches := _find_used("django.core.cache", "caches")) is not None:
            # Django's public ``all`` does not tell the aliases, and ``caches[alias]`` would make the unused ones.
            self._idle_caches.append({alias: caches[alias] for alias in caches if hasattr(caches._connections, alias)})
        self.release_connections(error if isinstance(error, Exception) else None)

    def release_connections(self, failure: Exception | None = None) -> None:
        """Also call this before the first handler, if the program may have connected in the handlers' thread."""
        release_connections(failure)


def release_connections(failure: Exception | None = None, *, is_shared: bool = False) -> None:
    """Call this after a handler, in its thread, with its exception. Django connects again at the next query.

    A connection of a pool goes back, unless it ``is_shared`` with a handler that still runs. Any other one stays open
    while it is healthy, because its session may have settings, locks and temporary tables.
    """
    if (connections := _find_connections()) is None:
        return
    try:
        opened = [its for its in connections.all(initialized_only=True) if its.connection is not None]
    except TypeError, AttributeError:  # Django before 4.1, or a backend of another kind: no reason to fail a record
        return
    flagged = [connection for connection in opened if connection.errors_occurred]
    # A handler may catch the database's error. Other aliases may have lost the same server.
    is_in_doubt = failure is not None or bool(flagged)
    refusing = [] if failure is None else _find_refusing(failure, flagged, opened)
    for connection in opened:
        if connection.in_atomic_block:
            continue
        with contextlib.suppress(Exception):  # a lost connection may refuse to close, and Django drops it anyway
            if is_in_doubt:
                _close_if_broken(connection, has_refused=connection in refusing)
            if _is_between_transactions(connection):
                connection.health_check_done = False  # with CONN_HEALTH_CHECKS, the next query checks first
                if not is_shared and _may_return_to_pool(connection):
                    connection.close()


def _may_return_to_pool(connection: Any) -> bool:
    """Not after the program has turned autocommit off: the next connection would commit each statement at once."""
    is_as_configured = connection.autocommit == connection.settings_dict["AUTOCOMMIT"]
    return is_as_configured and getattr(connection, "pool", None) is not None


def _close_if_broken(connection: Any, *, has_refused: bool) -> None:
    connection.errors_occurred = False
    if not connection.is_usable():
        _close(connection, "it no longer works")
    elif has_refused and _is_standby(connection):
        if getattr(connection, "pool", None) is not None:
            connection.connection.close()  # or the pool would hand it out again
        _close(connection, "its server is read-only, as after a failover")


def _is_between_transactions(connection: Any) -> bool:
    """Without autocommit, a transaction may span several handlers. Only psycopg tells whether one is open."""
    info = getattr(connection.connection, "info", None)
    return bool(connection.autocommit) or getattr(info, "transaction_status", None) == 0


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


class AsyncDjangoScope(DjangoScope):
    """For handlers in tasks. Django runs the queries of all coroutines in one thread, so they share its connections."""

    def __init__(self) -> None:
        super().__init__(has_own_context=True)
        self._running = 0
        self._check: asyncio.Task[None] | None = None
        self._is_check_due = self._has_failed = False
        self._failure: Exception | None = None  # for the next check
        self.release_connections()

    def __enter__(self) -> None:
        self._running += 1
        super().__enter__()

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        self._running -= 1
        super().__exit__(kind, error, traceback)

    def release_connections(self, failure: Exception | None = None) -> None:
        """Queues one check at a time in that thread. No handler waits for it, because another one may hang there."""
        if _find_connections() is not None:
            self._failure, self._is_check_due = failure or self._failure, True
            self._has_failed |= failure is not None
            if self._check is None or self._check.done():
                self._check = asyncio.create_task(self._check_in_thread())

    async def _check_in_thread(self) -> None:
        def check(failure: Exception | None) -> None:
            release_connections(failure, is_shared=self._running > 0)

        # asgiref refuses if this loop itself runs in that thread. No handler can run a query there either.
        with contextlib.suppress(RuntimeError):
            while self._is_check_due:
                failure, self._failure, self._is_check_due = self._failure, None, False
                await importlib.import_module("asgiref.sync").sync_to_async(check)(failure)

    async def close(self) -> None:
        """Call this after the last handler. It waits for the last check, because the program may query next."""
        if self._check is not None and not self._check.done():
            try:
                await clock.wait_first_done([self._check], LAST_CHECK_S if self._has_failed else LAST_RELEASE_S)
            finally:
                self._check.cancel()
