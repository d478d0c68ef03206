"""One way to run SQL on a connection of Django, SQLAlchemy or a DB-API driver. None of them is a dependency."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import importlib
import itertools
import logging
import re
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from logeion.wire.errors import ConfigError

from .. import clock, troubles
from ..errors import ArgumentError, ClientError
from ..handlers.django_connections import release_connections
from .failures import database_error_codes, is_temporary

# The dialect by the name of a driver's package, of Django's vendor, or of SQLAlchemy's dialect.
DIALECTS = {
    **dict.fromkeys(("sqlite", "sqlite3"), "sqlite"),
    **dict.fromkeys(("postgresql", "psycopg", "psycopg2"), "postgresql"),
    **dict.fromkeys(("mysql", "mariadb", "pymysql", "MySQLdb"), "mysql"),
}
OUTAGE_S, RECOVERED_S = 60.0, 5.0
PARAMETERS_MAX = 500  # SQLite before 3.32 takes 999
# Error codes, in PostgreSQL and in MySQL.
NO_TABLE: set[str | int] = {"42P01", 1146}
NO_SAVEPOINT: set[str | int] = {"3B001", 1305}
# For a join with a list of keys, which sql_safe_updates takes for a scan. The comments are MariaDB's and MySQL's.
MYSQL_DELETE = "/*M! SET STATEMENT sql_safe_updates = 0 FOR */ DELETE /*+ SET_VAR(sql_safe_updates = 0) */"
OWN_PREPARED = "SELECT 1 FROM pg_prepared_statements WHERE from_sql"
# psycopg has no call that drops its prepared statements, but it does that after any rollback.
DROP_PREPARED = "SAVEPOINT logeion_prepared; ROLLBACK TO SAVEPOINT logeion_prepared"
log: logging.Logger = logging.getLogger("logeion.database")


def hash_parts(*parts: object) -> str:
    """32 hex digits that stand for these names, numbers and bytes."""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:32]


def _class_package_names(thing: object) -> list[str]:
    """The packages of its classes. A tracer's proxy has the class of its connection in ``__class__``."""
    return [kind.__module__.partition(".")[0] for kind in thing.__class__.__mro__]


class TransactionEndedError(ClientError):
    """The application's code has committed or rolled back a transaction that was not its own."""


class Sql:
    """A connection of a DB-API driver. Statements have ``?`` for each parameter."""

    def __init__(self, connection: Any, names: Sequence[str]) -> None:
        self.connection: Any = connection
        known = [DIALECTS[name] for name in names if name in DIALECTS]
        if not known:
            raise ArgumentError(
                f"{type(connection).__name__} is no connection to SQLite, PostgreSQL, MySQL or MariaDB: pass Django's "
                "connection, SQLAlchemy's Connection or Session, or a blocking connection of a DB-API driver"
            )
        self.dialect: str = known[0]
        self.prepare_threshold: int | None = None  # see docs/design/databases.md#prepared-statements
        self._mark = "?" if self.dialect == "sqlite" else "%s"
        self._needs_session = False  # a new connection would lack a setting of this one

    def execute(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        """Runs the statement, and returns its rows."""
        with contextlib.closing(self.connection.cursor()) as cursor:
            cursor.execute(statement.replace("?", self._mark), values)
            rows = cursor.fetchall() if cursor.description else ()
            return list(map(tuple, (row.values() for row in rows) if rows and isinstance(rows[0], Mapping) else rows))

    def execute_for_event_ids(self, statement: str, ids: Sequence[str], *values: object) -> list[tuple[Any, ...]]:
        """Runs a statement that ends with WHERE or AND, on the rows with these values in the column ``event_id``."""
        if self.dialect == "postgresql" and ids:
            return self.execute(f"{statement} event_id = ANY(CAST(? AS TEXT[]))", *values, format_array(ids))
        return [
            row
            for some in itertools.batched(ids, PARAMETERS_MAX, strict=False)
            for row in self.execute(f"{statement} event_id IN ({placeholders(some)})", *values, *some)
        ]

    def first_column_type_code(self, select: str) -> object:
        """The driver's code for the type of the statement's first column."""
        with contextlib.closing(self.connection.cursor()) as cursor:
            cursor.execute(select)
            code = cursor.description[0][1]
            cursor.fetchall()
            return code

    def require_table(self, table: str) -> None:
        """Raises ConfigError if the table is missing."""
        try:
            self.execute(f"SELECT 1 FROM {table} WHERE 1 = 0")
        except Exception as error:
            if NO_TABLE.intersection(database_error_codes(error)) or re.search(
                "no such table|does not exist", str(error)
            ):
                raise ConfigError(
                    f"the database has no table {table}: call create_tables() once, and commit"
                ) from error
            raise

    def insert_or_lock(self, table: str, key: str = "", /, **row: object) -> None:
        """Inserts a row. If a row has the same values in the columns ``key``, locks that row instead."""
        places = dict.fromkeys(row, "?")
        for name, value in row.items():
            if self.dialect == "mysql" and isinstance(value, bytes | bytearray | memoryview):
                # MySQL converts a literal without `_binary` as text. Some drivers add that prefix; two are an error.
                places[name], row[name] = "FROM_BASE64(?)", base64.b64encode(value).decode()
        statement = f"INSERT INTO {table} ({', '.join(row)}) VALUES ({', '.join(places.values())})"
        if column := key.partition(",")[0]:
            statement += " " + self.or_update_clause(key, f"{column} = {table}.{column}")
        self.execute(statement, *row.values())

    def or_update_clause(self, key: str, change: str) -> str:
        """The end of an INSERT that changes the rows which have the same values in the columns ``key``."""
        conflict = "ON DUPLICATE KEY UPDATE" if self.dialect == "mysql" else f"ON CONFLICT ({key}) DO UPDATE SET"
        return f"{conflict} {change}"

    def delete_by_event_ids(self, table: str, ids: Sequence[str], within: str = "1 = 1") -> None:
        """Deletes the rows with these values in the unique column ``event_id``.

        ``within`` is a condition that they all meet, and that another index finds faster.
        """
        if self.dialect != "mysql":
            self.execute_for_event_ids(f"DELETE FROM {table} WHERE {within} AND", ids)
            return
        # For a long list after IN, MariaDB's DELETE ignores FORCE INDEX.
        for some in itertools.batched(ids, PARAMETERS_MAX, strict=False):
            wanted = " UNION ALL ".join(["SELECT ? AS wanted"] * len(some))
            rows = f"({wanted}) ids STRAIGHT_JOIN {self.table_with_event_id_hint(table)} ON event_id = wanted"
            self.execute(f"{MYSQL_DELETE} {table} FROM {rows}", *some)

    def table_with_event_id_hint(self, table: str) -> str:
        """The table, for a statement that locks rows by their ``event_id``."""
        # InnoDB would scan a small table, and wait for each row that an open transaction has inserted.
        return f"{table} FORCE INDEX (event_id)" if self.dialect == "mysql" else table

    def collect_hook_errors(self) -> list[Exception]:
        """Lets all hooks of the coming commit run, also if some fail. Their errors then appear in the returned list."""
        return []

    def in_transaction(self) -> bool:
        """Whether the next write waits for a commit."""
        driver = self._driver_connection()
        if self.dialect == "sqlite":
            begins = driver.isolation_level is not None and getattr(driver, "autocommit", None) is not True
            return bool(driver.in_transaction or begins)
        if not self._is_autocommit(driver):
            return True
        if self.dialect == "postgresql":
            self.execute("SELECT 1")  # psycopg2's `with connection` sends BEGIN only with the first statement
            return bool(driver.info.transaction_status if hasattr(driver, "info") else driver.is_in_transaction())
        try:
            with self.guard_open_transaction():  # mysqlclient does not tell whether BEGIN was sent
                return True
        except TransactionEndedError:
            return False

    def _is_autocommit(self, driver: Any) -> bool:
        return bool(driver.get_autocommit() if hasattr(driver, "get_autocommit") else driver.autocommit)

    def _driver_connection(self) -> Any:
        return self.connection

    def set_autocommit(self, on: bool) -> None:
        """Says whether each statement commits by itself."""
        self.connection.commit()
        if self.dialect == "sqlite":
            self.connection.autocommit = -1  # sqlite3.LEGACY_TRANSACTION_CONTROL: ``isolation_level`` decides
            self.connection.isolation_level = None if on else "IMMEDIATE"
        elif callable(self.connection.autocommit):
            self.connection.autocommit(on)
        else:
            self.connection.autocommit = on

    @contextlib.contextmanager
    def without_prepared_statements(self) -> Iterator[None]:
        """A block in which psycopg prepares nothing by itself. Finds out whether ``with_prepared_statements`` may."""
        driver = self._driver_connection()
        if (given := getattr(driver, "prepare_threshold", None)) is None:
            yield
            return
        driver.prepare_threshold = None
        try:
            # A pooler makes up the process id that it tells. And the application's own PREPARE must last.
            [(pid, has_own)] = self.execute(f"SELECT pg_backend_pid(), EXISTS ({OWN_PREPARED})")
            self.prepare_threshold = given if pid == driver.info.backend_pid and not has_own else None
            yield
        finally:
            driver.prepare_threshold = given

    @contextlib.contextmanager
    def with_prepared_statements(self) -> Iterator[None]:
        """A block in a transaction. Its prepared statements end with it, or with the rollback after its error."""
        if self.prepare_threshold is None:
            yield
            return
        driver = self._driver_connection()
        driver.prepare_threshold = self.prepare_threshold
        try:
            yield
            driver.prepare_threshold = 1  # with None psycopg overlooks the rollback, and with 0 it would prepare it
            self.execute(DROP_PREPARED)
        finally:
            driver.prepare_threshold = None

    def discard_connection(self) -> None:
        """Makes the next attempt connect again, also if the library keeps connections. The server may have changed."""

    def end_step(self) -> None:
        """Call this between transactions."""

    @contextlib.contextmanager
    def read_committed_isolation(self) -> Iterator[None]:
        """A block that sees no uncommitted rows. PostgreSQL never shows any."""
        levels = "SHOW SESSION VARIABLES WHERE Variable_name IN ('tx_isolation', 'transaction_isolation')"
        if self.dialect == "mysql" and "UNCOMMITTED" in str(self.execute(levels)):
            change, during, after = "SET SESSION TRANSACTION ISOLATION LEVEL READ", "COMMITTED", "UNCOMMITTED"
        elif self.dialect == "sqlite" and self.execute("PRAGMA read_uncommitted") == [(1,)]:
            change, during, after = "PRAGMA read_uncommitted =", "0", "1"
        else:
            yield
            return
        self.execute(f"{change} {during}")
        self._needs_session = True
        try:
            yield
        finally:
            self._needs_session = False
            with contextlib.suppress(Exception):  # the connection is lost, or else may go back to a pool
                self.execute(f"{change} {after}")

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Commits at the end of the block, or rolls back after an exception."""
        try:
            yield
            self.connection.commit()
        except Exception:
            with contextlib.suppress(Exception):  # the connection is lost, and the first error says why
                self.connection.rollback()
            raise

    @contextlib.contextmanager
    def guard_open_transaction(self) -> Iterator[None]:
        """A block of the application's code. Raises TransactionEndedError."""
        self.execute("SAVEPOINT logeion")
        yield
        try:
            self.execute("RELEASE SAVEPOINT logeion")
        except Exception as error:
            if NO_SAVEPOINT.intersection(database_error_codes(error)) or re.search(
                "no such savepoint|does not exist", str(error)
            ):
                hint = "do not commit in the handler, and let the database's errors pass"
                raise TransactionEndedError("the handler has committed or rolled back the transaction", hint) from error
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

    def collect_hook_errors(self) -> list[Exception]:
        errors: list[Exception] = []

        def run_hook(hook: Callable[[], object]) -> None:
            try:
                hook()
            except Exception as error:
                log.exception("the on_commit hook %r has failed", hook)
                errors.append(error)

        # Django drops the hooks after a failed one, but here those belong to other records. ``robust`` came with 4.2.
        self.connection.run_on_commit = [
            (savepoints, hook if any(robust) else partial(run_hook, hook), *robust)
            for savepoints, hook, *robust in self.connection.run_on_commit
        ]
        return errors

    def end_step(self) -> None:
        if not self._needs_session:
            release_connections()

    def discard_connection(self) -> None:
        for connection in importlib.import_module("django.db").connections.all():  # a handler may use any alias
            if not connection.in_atomic_block:
                with contextlib.suppress(Exception):
                    connection.close()

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        with importlib.import_module("django.db.transaction").atomic(self.connection.alias):
            yield


class AlchemySql(Sql):
    """A Connection of SQLAlchemy, and the Session that it belongs to, if any."""

    def __init__(self, connection: Any, session: Any = None) -> None:
        super().__init__(connection, [connection.dialect.name])
        self.session: Any = session
        self._autocommit = False

    def execute(self, statement: str, *values: object) -> list[tuple[Any, ...]]:
        numbers = itertools.count()
        text = importlib.import_module("sqlalchemy").text(re.sub(r"\?", lambda _: f":p{next(numbers)}", statement))
        result = self.connection.execute(text, {f"p{number}": value for number, value in enumerate(values)})
        rows = [tuple(row) for row in result] if result.returns_rows else []
        if self._autocommit:
            self.connection.commit()  # a listener may have sent BEGIN, as is usual for SQLite
        return rows

    def first_column_type_code(self, select: str) -> object:
        with contextlib.closing(self.connection.exec_driver_sql(select)) as result:
            code = result.cursor.description[0][1]
            result.fetchall()
            return code

    def in_transaction(self) -> bool:
        if not self.connection.in_transaction():
            self.connection.begin()  # as the next statement would; a listener may send BEGIN
        return super().in_transaction()

    def _is_autocommit(self, driver: Any) -> bool:
        # asyncpg has no such setting, but SQLAlchemy's adapter of it has.
        adapter = self.connection.connection.dbapi_connection
        return super()._is_autocommit(driver if hasattr(driver, "autocommit") else adapter)

    def _driver_connection(self) -> Any:
        return self.connection.connection.driver_connection

    def discard_connection(self) -> None:
        if self.dialect != "sqlite" and not self.connection.closed:  # a database in memory would be lost
            self.connection.invalidate()

    def set_autocommit(self, on: bool) -> None:
        keeps_level = not on and self.in_transaction()  # the level that the application has set
        self.connection.commit()
        if not keeps_level:
            level = "AUTOCOMMIT" if on else self.connection.default_isolation_level
            self.connection.execution_options(isolation_level=level)
        self._autocommit = on

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        try:
            with self.connection.begin():
                yield
        except Exception:
            with contextlib.suppress(Exception):  # SQLite keeps a transaction open whose COMMIT has failed
                self.connection.rollback()
                self._driver_connection().rollback()
            raise


# Work on one connection. It yields after each step whether the step had anything to do.
Steps = Callable[[Sql], Generator[bool]]


def placeholders(values: Sequence[object] | Mapping[str, object]) -> str:
    """A ``?`` for each value."""
    return ", ".join("?" * len(values))


def format_array(values: Iterable[str | int]) -> str:
    """An array of PostgreSQL as text. Drivers take one text much faster than a list, or a parameter for each value."""
    quoted = "\0".join(map(str, values)).replace("\\", "\\\\").replace('"', '\\"')  # no text of PostgreSQL has a NUL
    return '{"' + quoted.replace("\0", '","') + '"}'


def adapt_connection(connection: Any) -> Sql:
    """The adapter for a connection of the application. Raises ArgumentError."""
    packages = _class_package_names(connection)
    if "django" in packages and hasattr(connection, "vendor"):
        return DjangoSql(connection)
    if "sqlalchemy" in packages:
        if hasattr(connection, "session_factory"):
            connection = connection()  # a scoped session
        if hasattr(connection, "run_sync"):
            raise ArgumentError(
                f"{type(connection).__name__} is for asyncio: call `await session.run_sync(save_event, topic, …)`, "
                "and likewise create_tables. The relay and the consumer need a blocking Engine"
            )
        if hasattr(connection, "exec_driver_sql"):
            return AlchemySql(connection)
        if hasattr(connection, "get_bind"):
            return AlchemySql(connection.connection(), connection)
    is_blocking = hasattr(connection, "commit") and not hasattr(connection.__class__, "__aenter__")
    return Sql(connection, packages if is_blocking else ())


def _connect(database: Any) -> Sql:
    packages = _class_package_names(database)
    if "django" in packages:
        if (sql := adapt_connection(database)).in_transaction():
            raise ConfigError("the relay and the consumer commit by themselves: call them outside of atomic()")
        return sql
    if "sqlalchemy" in packages and hasattr(database, "dispose") and not hasattr(database, "sync_engine"):
        return adapt_connection(database.connect())
    if callable(database) and "sqlalchemy" not in packages and not hasattr(database, "cursor"):
        return adapt_connection(database())
    raise ArgumentError(
        "database must be Django's connection, SQLAlchemy's blocking Engine, or a function that opens a connection, "
        f"not {type(database).__name__}"
    )


@contextlib.contextmanager
def _managed_connection(database: Any) -> Iterator[Sql]:
    sql = _connect(database)
    try:
        with sql.without_prepared_statements():
            yield sql
    except Exception as error:
        if is_temporary(error):
            sql.discard_connection()
        raise
    finally:
        with contextlib.suppress(Exception):  # some drivers refuse to close a lost connection
            sql.connection.close()


def run_with_reconnects(what: str, database: Any, steps: Steps, stop: threading.Event | None, group: str = "") -> None:
    """Runs ``steps`` to their end or until ``stop``. After a temporary error they begin again on a new connection.

    Raises the error once no step has succeeded for ``OUTAGE_S``.
    """
    stop = stop or threading.Event()
    with troubles.watch_wait("outage_s") as outage:
        while not stop.is_set():
            try:
                with _managed_connection(database) as sql:
                    began = clock.now()
                    with contextlib.closing(steps(sql)) as running:
                        for has_worked in running:
                            sql.end_step()
                            troubles.has_succeeded |= has_worked
                            if has_worked or clock.now() - began > RECOVERED_S:
                                outage.since = None
                            if stop.is_set():
                                break
                return
            except Exception as error:
                outage.since = outage.since or clock.now()
                failing_s = clock.now() - outage.since
                if not is_temporary(error) or failing_s > OUTAGE_S:
                    raise
                troubles.note_error(group, error)
                log.warning("%s tries again after %s: %s", what, type(error).__name__, error)
                stop.wait(min(0.1 + failing_s, 2.0))
