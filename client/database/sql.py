"""One way to run SQL on a connection of Django, SQLAlchemy or a DB-API driver. None of them is a dependency."""

from __future__ import annotations

import contextlib
import hashlib
import importlib
import itertools
import logging
import re
import threading
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Any

from logeion.wire.errors import ConfigError, KafkaError

from .. import clock
from ..errors import ArgumentError, ClientError, ConnectError, ConnectionLostError, DeadlineError, TransactionError

# The dialect by the name of a driver's package, of Django's vendor, or of SQLAlchemy's dialect.
DIALECTS = {
    **dict.fromkeys(("sqlite", "sqlite3"), "sqlite"),
    **dict.fromkeys(("postgresql", "psycopg", "psycopg2"), "postgresql"),
    **dict.fromkeys(("mysql", "mariadb", "pymysql", "MySQLdb"), "mysql"),
}
OUTAGE_S, RECOVERED_S = 60.0, 5.0
log: logging.Logger = logging.getLogger("logeion.database")


def digest(*parts: object) -> str:
    """32 hex digits that stand for these names, numbers and bytes."""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:32]


def _packages(thing: object) -> list[str]:
    return [kind.__module__.partition(".")[0] for kind in type(thing).__mro__]


class Sql:
    """A connection of a DB-API driver. Statements have ``?`` for each parameter."""

    def __init__(self, connection: Any, names: Sequence[str]) -> None:
        self.connection: Any = connection
        known = [DIALECTS[name] for name in names if name in DIALECTS]
        if not known:
            raise ArgumentError(
                f"{type(connection).__name__} is no connection to SQLite, PostgreSQL or MariaDB: pass Django's "
                "connection, SQLAlchemy's Connection or Session, or a connection of sqlite3, psycopg or PyMySQL"
            )
        self.dialect: str = known[0]
        self._mark = "?" if self.dialect == "sqlite" else "%s"

    def run(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Runs the statement, and returns its rows."""
        with contextlib.closing(self.connection.cursor()) as cursor:
            cursor.execute(statement.replace("?", self._mark), values)
            rows = cursor.fetchall() if cursor.description else ()
            return [tuple(row.values() if isinstance(row, Mapping) else row) for row in rows]

    def insert(self, table: str, key: str = "", /, **row: object) -> None:
        """Inserts a row. If a row has the same values in the columns ``key``, locks that row instead."""
        statement = f"INSERT INTO {table} ({', '.join(row)}) VALUES ({marks(row)})"
        if column := key.partition(",")[0]:
            conflict = "ON DUPLICATE KEY UPDATE" if self.dialect == "mysql" else f"ON CONFLICT ({key}) DO UPDATE SET"
            statement += f" {conflict} {column} = {table}.{column}"
        self.run(statement, *row.values())

    def delete(self, table: str, ids: Sequence[str]) -> None:
        """Deletes the rows with these values in the unique column ``event_id``."""
        if ids:
            # InnoDB would scan a small table, and wait for each row that an open transaction has inserted.
            rows = f"{table} FROM {table} FORCE INDEX (event_id)" if self.dialect == "mysql" else f"FROM {table}"
            self.run(f"DELETE {rows} WHERE event_id IN ({marks(ids)})", *ids)

    def in_transaction(self) -> bool:
        """Whether the next write waits for a commit."""
        driver = self._driver()
        if self.dialect == "sqlite":
            begins = driver.isolation_level is not None and getattr(driver, "autocommit", None) is not True
            return bool(driver.in_transaction or begins)
        if self.dialect == "postgresql":
            return bool(not driver.autocommit or driver.info.transaction_status)
        return not driver.get_autocommit() or bool(getattr(driver, "server_status", 0) & 1)

    def _driver(self) -> Any:
        return self.connection

    def set_autocommit(self, on: bool) -> None:
        """Says whether each statement commits by itself."""
        self.connection.commit()
        if self.dialect == "sqlite":
            if hasattr(self.connection, "autocommit"):
                self.connection.autocommit = -1  # lets ``isolation_level`` decide, as before Python 3.12
            self.connection.isolation_level = None if on else "IMMEDIATE"
        elif self.dialect == "postgresql":
            self.connection.autocommit = on
        else:
            self.connection.autocommit(on)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Commits at the end of the block. After an exception, closing the connection rolls back."""
        yield
        self.connection.commit()

    @contextlib.contextmanager
    def kept_open(self) -> Iterator[None]:
        """A block of the application's code. Raises ClientError if that code has ended the transaction."""
        self.run("SAVEPOINT logeion")
        yield
        try:
            self.run("RELEASE SAVEPOINT logeion")
        except Exception as error:
            if re.search("no such savepoint|does not exist", str(error)):
                hint = "do not commit in the handler, and let the database's errors pass"
                raise ClientError("the handler has committed or rolled back the transaction", hint) from error
            raise


class DjangoSql(Sql):
    """A connection of Django."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection, [connection.vendor])
        self._mark = "%s"

    def in_transaction(self) -> bool:
        return not self.connection.get_autocommit()

    def set_autocommit(self, on: bool) -> None:
        """Django commits each statement outside of ``atomic``."""

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        with importlib.import_module("django.db.transaction").atomic(self.connection.alias):
            yield


class AlchemySql(Sql):
    """A Connection of SQLAlchemy."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection, [connection.dialect.name])
        self._autocommit = False

    def run(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        numbers = itertools.count()
        text = importlib.import_module("sqlalchemy").text(re.sub(r"\?", lambda _: f":p{next(numbers)}", statement))
        result = self.connection.execute(text, {f"p{number}": value for number, value in enumerate(values)})
        rows = [tuple(row) for row in result] if result.returns_rows else []
        if self._autocommit:
            self.connection.commit()  # a listener may have sent BEGIN, as is usual for SQLite
        return rows

    def _driver(self) -> Any:
        if not self.connection.in_transaction():
            self.connection.begin()  # as the next statement would; a listener may send BEGIN
        return self.connection.connection.driver_connection

    def set_autocommit(self, on: bool) -> None:
        level = "AUTOCOMMIT" if on else self.connection.default_isolation_level
        self.connection.execution_options(isolation_level=level)
        self._autocommit = on

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        with self.connection.begin():
            yield


# Work on one connection. It yields after each step whether the step had anything to do.
Steps = Callable[[Sql], Generator[bool, None, None]]


def marks(values: Sequence[object] | Mapping[str, object]) -> str:
    """A ``?`` for each value."""
    return ", ".join("?" * len(values))


def sql_of(connection: Any) -> Sql:
    """The adapter for a connection of the application. Raises ArgumentError."""
    packages = _packages(connection)
    if "django" in packages and hasattr(connection, "vendor"):
        return DjangoSql(connection)
    if "sqlalchemy" in packages and not hasattr(connection, "run_sync"):
        if hasattr(connection, "exec_driver_sql"):
            return AlchemySql(connection)
        if hasattr(connection, "get_bind"):
            return AlchemySql(connection.connection())
    is_blocking = hasattr(connection, "commit") and not hasattr(connection, "__aenter__")
    return Sql(connection, packages if is_blocking else ())


def _connect(database: Any) -> Sql:
    packages = _packages(database)
    if "django" in packages:
        if (sql := sql_of(database)).in_transaction():
            raise ConfigError("the relay and the consumer commit by themselves: call them outside of atomic()")
        return sql
    if "sqlalchemy" in packages and hasattr(database, "dispose") and not hasattr(database, "sync_engine"):
        return sql_of(database.connect())
    if callable(database) and "sqlalchemy" not in packages and not hasattr(database, "cursor"):
        return sql_of(database())
    raise ArgumentError(
        "database must be Django's connection, SQLAlchemy's Engine, or a function that opens a connection, "
        f"not {type(database).__name__}"
    )


def _is_temporary(error: Exception) -> bool:
    """Drivers, Django and SQLAlchemy use DB-API's names for lost connections, deadlocks and lock timeouts."""
    if isinstance(error, KafkaError | TransactionError | ConnectError | ConnectionLostError | DeadlineError):
        return True
    return any(kind.__name__ in ("OperationalError", "InterfaceError") for kind in type(error).__mro__)


def keep_running(what: str, database: Any, table: str, steps: Steps, stop: threading.Event | None) -> None:
    """Runs ``steps`` to their end or until ``stop``. After a temporary error they begin again on a new connection.

    Raises the error once no step has succeeded for ``OUTAGE_S``.
    """
    stop = stop or threading.Event()
    failing_since: float | None = None
    while not stop.is_set():
        try:
            with contextlib.closing((sql := _connect(database)).connection):
                sql.set_autocommit(True)
                _require(sql, table)
                began = clock.now()
                with contextlib.closing(steps(sql)) as running:
                    for has_worked in running:
                        if has_worked or clock.now() - began > RECOVERED_S:
                            failing_since = None
                        if stop.is_set():
                            break
            return
        except Exception as error:
            failing_since = failing_since or clock.now()
            failing_s = clock.now() - failing_since
            if not _is_temporary(error) or failing_s > OUTAGE_S:
                raise
            log.warning("%s tries again after %s: %s", what, type(error).__name__, error)
            stop.wait(min(0.1 + failing_s, 2.0))


def _require(sql: Sql, table: str) -> None:
    try:
        sql.run(f"SELECT 1 FROM {table} WHERE 1 = 0")
    except Exception as error:
        if re.search("no such table|does not exist|doesn't exist", str(error)):
            raise ConfigError(f"the database has no table {table}: call create_tables() once, and commit") from error
        raise
