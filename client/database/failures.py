"""Which errors are worth a retry. Pure.

The database's error code decides. Drivers disagree about the classes: one's OperationalError is another's
InternalError, and some call a misspelled column an OperationalError.
"""

from __future__ import annotations

from collections.abc import Iterator

from logeion.wire import errors

from ..errors import ConnectError, ConnectionLostError, DeadlineError, OpenTransactionError, TransactionError

# A topic refuses this very record.
EVENT_REFUSALS = (
    errors.MessageTooLargeError,
    errors.RecordListTooLargeError,
    errors.InvalidRecordError,
    errors.InvalidTimestampError,
    errors.PolicyViolationError,
)
# Deadlocks and serialization failures, in PostgreSQL and in MySQL.
CONFLICTS: set[str | int] = {"40001", "40P01", 1020, 1213}
# Prefixes of SQLSTATEs.
POSTGRESQL = (
    *("08", "25P03", "25P04", "28", "57"),  # the connection is lost or refused, or a timeout has passed
    *("40", "55006", "55P03"),  # another transaction is in the way
    *("25006", "53", "58"),  # the server is a standby, or lacks resources
)
MYSQL = {
    *(1040, 1042, 1043, 1044, 1045, 1047, 1049, 1129, 1130, 1203, 1226, 3032),  # the connection is refused
    *(1053, *range(1152, 1162), 1184, 1927, 3169, 4031),  # the connection is lost
    *range(2000, 3000),  # from the client library
    *range(9000, 10_000),  # from a proxy
    *(1020, 1180, 1205, 1213, 1412, 1615, 3058, 3100, 3101, 3572),  # another transaction is in the way
    *(1317, 1969, 3024),  # the statement is interrupted
    *(1290, 1792, 1836),  # the server is read-only
    *(1021, 1030, 1037, 1041, 1114, 1135, 1206, 1637),  # the server lacks resources
}
SQLITE = tuple(
    f"SQLITE_{name}"
    for name in ("BUSY", "LOCKED", "READONLY", "INTERRUPT", "IOERR", "FULL", "CANTOPEN", "PROTOCOL", "SCHEMA")
)
# Prefixes of the SQLSTATEs with which a prepared statement fails if it is gone, or if it now meets other tables.
OUTDATED = ("0A", "22", "26", "42")
CHAIN_MAX = 10


def is_temporary(error: BaseException) -> bool:
    """Whether the same work may succeed later, on a new connection."""
    if isinstance(error, OpenTransactionError):
        return False  # the consumer has waited for its whole timeout already
    if isinstance(error, EVENT_REFUSALS):
        return False
    if isinstance(error, errors.KafkaError | TransactionError | ConnectError | ConnectionLostError | DeadlineError):
        return True
    for cause in _database_error_chain(error):
        code = _driver_error_code(cause)
        if code in MYSQL or (isinstance(code, str) and code.startswith(POSTGRESQL + SQLITE)):
            return True
        if getattr(cause, "connection_invalidated", False):  # SQLAlchemy knows more forms of a lost connection
            return True
        # An error without a code comes from the driver itself, unless it only wraps the driver's error.
        if (
            code is None
            and _has_base_class_named(cause, "OperationalError", "InterfaceError")
            and not database_error_codes(cause.__cause__)
        ):
            return True
    return False


def is_conflict(error: BaseException) -> bool:
    """Whether the database has rolled the transaction back in favour of another."""
    return not CONFLICTS.isdisjoint(database_error_codes(error))


def may_come_from_preparing(error: BaseException) -> bool:
    """Whether the same statement may succeed unprepared. A handler may have raised its own error for the database's."""
    codes = database_error_codes(error) or database_error_codes(error.__cause__ or error.__context__)
    return any(isinstance(code, str) and code.startswith(OUTDATED) for code in codes)


def database_error_codes(error: BaseException | None) -> list[str | int]:
    """The codes of a database's error, and of those that led to it."""
    return [code for code in map(_driver_error_code, _database_error_chain(error)) if code is not None]


def _database_error_chain(error: BaseException | None) -> Iterator[BaseException]:
    """Django and SQLAlchemy wrap the driver's error, and a failed rollback hides the error before it."""
    for _ in range(CHAIN_MAX):
        if error is None or not _has_base_class_named(
            error, "DatabaseError", "InterfaceError", "DBAPIError", "MySQLInterfaceError"
        ):
            return
        yield error
        error = error.__cause__ or error.__context__


def _has_base_class_named(error: BaseException, *names: str) -> bool:
    return any(kind.__name__ in names for kind in type(error).__mro__)


def _driver_error_code(error: BaseException) -> str | int | None:
    for number in (getattr(error, "errno", None), *error.args[:1]):
        if isinstance(number, int) and number > 0:
            return number
    return next(filter(None, (getattr(error, name, None) for name in ("sqlstate", "pgcode", "sqlite_errorname"))), None)
