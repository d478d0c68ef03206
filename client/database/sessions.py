"""Delays an event until SQLAlchemy's Session has flushed. See docs/design/databases.md#sqlalchemys-session."""

from __future__ import annotations

import importlib
import inspect
import re
import traceback
from collections import deque
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .sql import AlchemySql, Sql

Write = Callable[[Sql], None]

_FIRST_WORD = re.compile(r"(?:[\s(]|--[^\n]*\n|/\*.*?\*/)*(\w*)", re.DOTALL)
_ROW_STATEMENTS = {"SELECT", "INSERT", "UPDATE", "DELETE", "WITH", "MERGE", "REPLACE"}
# A second statement, a use of the outbox, or a change of the schema or the role.
_NEEDS_EVENTS = re.compile(r";\s*\S|logeion_outbox|set_config", re.IGNORECASE)

# The delayed writes of each Connection that has our listeners. They belong to its innermost savepoint.
_writes: WeakKeyDictionary[Any, deque[Write]] = WeakKeyDictionary()
# The Connections of each Session that has our listener.
_connections: WeakKeyDictionary[Any, WeakSet[Any]] = WeakKeyDictionary()


def write_now_or_after_flush(sql: Sql, write: Write, *, takes_lock: bool) -> None:
    """Calls ``write`` now, unless it must follow a Session's pending changes or an earlier delayed write."""
    if isinstance(sql, AlchemySql) and sql.dialect != "sqlite":
        connection, session = sql.connection, sql.session
        if _writes.get(connection) or (takes_lock and _has_changes(session) and not _is_committing(connection)):
            _watch_connection(connection)
            if session is not None:
                _watch_session(session, connection)
            _writes[connection].append(write)
            return
    write(sql)


def _has_changes(session: Any) -> bool:
    return session is not None and bool(session.new or session.deleted or session.dirty)


def _is_committing(connection: Any) -> bool:
    """Whether a listener of the Connection's commit calls us. SQLAlchemy has no public way to tell."""
    callers = (frame.f_code.co_name for frame, _ in traceback.walk_stack(inspect.currentframe()))
    return bool(connection.dispatch.commit) and "_commit_impl" in callers


def _add_event_listener(target: Any, listener: Callable[..., None], *events: str) -> None:
    for event in events:
        importlib.import_module("sqlalchemy.event").listen(target, event, listener)


def _watch_connection(connection: Any) -> None:
    if connection not in _writes:
        _writes[connection] = deque()
        _add_event_listener(connection, _on_statement, "before_cursor_execute")
        _add_event_listener(connection, _on_commit, "commit", "prepare_twophase", "commit_twophase")
        _add_event_listener(connection, _on_rollback, "rollback", "rollback_savepoint", "rollback_twophase")


def _watch_session(session: Any, connection: Any) -> None:
    if session not in _connections:
        if getattr(session, "_flushing", True) and session.dispatch.after_flush_postexec:
            return  # SQLAlchemy may be iterating over these listeners, so the write waits for the commit
        _connections[session] = WeakSet()
        _add_event_listener(session, _on_flush, "after_flush_postexec")
    _connections[session].add(connection)


def _run_delayed_writes(connection: Any) -> None:
    writes, _writes[connection] = _writes[connection], deque()  # our own statements reach ``_on_statement`` too
    try:
        while writes:
            writes[0](AlchemySql(connection))
            writes.popleft()
    finally:
        _writes[connection].extendleft(reversed(writes))  # the application may catch an error, and still commit


def _on_statement(connection: Any, _cursor: object, statement: str, *_: object) -> None:
    """Only statements on rows may overtake an event. Any other may set a savepoint or commit, as MySQL's DDL does."""
    if _writes[connection] and (match := _FIRST_WORD.match(statement)):
        if (word := match[1].upper()) in ("ROLLBACK", "ABORT"):
            _on_rollback(connection)
        elif word not in _ROW_STATEMENTS or _NEEDS_EVENTS.search(statement):
            _run_delayed_writes(connection)


def _on_flush(session: Any, _context: object) -> None:
    for connection in _connections[session]:
        _run_delayed_writes(connection)


def _on_commit(connection: Any, *_: object) -> None:
    try:
        _run_delayed_writes(connection)
    except BaseException:
        # SQLAlchemy sends no ROLLBACK after a failed commit. The connection's next user would commit without the event.
        _on_rollback(connection)
        connection.invalidate()
        raise


def _on_rollback(connection: Any, *_: object) -> None:
    _writes[connection].clear()
