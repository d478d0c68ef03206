"""Delays an event until SQLAlchemy's Session has flushed. See docs/design/databases.md#sqlalchemys-session."""

from __future__ import annotations

import importlib
from collections import deque
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .sql import AlchemySql, Sql

Write = Callable[[Sql], None]

# The delayed writes of each Connection that has our listeners. They belong to its innermost savepoint.
_writes: WeakKeyDictionary[Any, deque[Write]] = WeakKeyDictionary()
# The Connections of each Session that has our listener.
_connections: WeakKeyDictionary[Any, WeakSet[Any]] = WeakKeyDictionary()


def write_in_order(sql: Sql, write: Write, *, takes_lock: bool) -> None:
    """Calls ``write`` now, unless it must follow a Session's pending changes or an earlier delayed write."""
    if isinstance(sql, AlchemySql) and sql.dialect != "sqlite":
        connection, session = sql.connection, sql.session
        if _writes.get(connection) or (takes_lock and _has_changes(session)):
            _watch_connection(connection)
            if session is not None:
                _watch_session(session, connection)
            _writes[connection].append(write)
            return
    write(sql)


def _has_changes(session: Any) -> bool:
    return session is not None and bool(session.new or session.deleted or session.dirty)


def _listen(target: Any, listener: Callable[..., None], *events: str) -> None:
    for event in events:
        importlib.import_module("sqlalchemy.event").listen(target, event, listener)


def _watch_connection(connection: Any) -> None:
    if connection not in _writes:
        _writes[connection] = deque()
        _listen(connection, _run_writes, "savepoint")
        _listen(connection, _on_commit, "commit", "prepare_twophase", "commit_twophase")
        _listen(connection, _on_rollback, "rollback", "rollback_savepoint", "rollback_twophase")


def _watch_session(session: Any, connection: Any) -> None:
    if session not in _connections:
        if getattr(session, "_flushing", True) and session.dispatch.after_flush_postexec:
            return  # SQLAlchemy may be iterating over these listeners, so the write waits for the commit
        _connections[session] = WeakSet()
        _listen(session, _on_flush, "after_flush_postexec")
    _connections[session].add(connection)


def _run_writes(connection: Any, *_: object) -> None:
    writes = _writes[connection]
    while writes:
        writes[0](AlchemySql(connection))
        writes.popleft()  # only now: the application may catch an error, and still commit


def _on_flush(session: Any, _context: object) -> None:
    for connection in _connections[session]:
        _run_writes(connection)


def _on_commit(connection: Any, *_: object) -> None:
    try:
        _run_writes(connection)
    except BaseException:
        # SQLAlchemy sends no ROLLBACK after a failed commit. The connection's next user would commit without the event.
        _on_rollback(connection)
        connection.invalidate()
        raise


def _on_rollback(connection: Any, *_: object) -> None:
    _writes[connection].clear()
