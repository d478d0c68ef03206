"""The locks that keep a key's events in the order of their commits. See docs/design/databases.md#locks."""

from __future__ import annotations

from .failures import database_error_codes, is_temporary
from .sql import Sql, log

TABLE = "logeion_outbox_locks"
SHARED = 65_536  # while the table's id is an INTEGER, all keys share the ids below this
KEPT, SWEEP_ROWS = 1000, 4000  # a sweep follows each batch of the relay, and must outrun it
MYSQL_BIGINT = 8
# This locks the row and leaves it unchanged. A change would fail the next waiter under REPEATABLE READ.
OR_LOCK = "ON CONFLICT (id) DO UPDATE SET id = EXCLUDED.id WHERE false"
HAS_SNAPSHOT = "current_setting('transaction_isolation') IN ('repeatable read', 'serializable')"
# At those levels, the statement fails if the relay deletes the row meanwhile. The second try inserts it again.
# A DO block takes no parameters, so the id is in a setting of the transaction.
_LOCK = f"INSERT INTO {TABLE} VALUES (CAST(current_setting('logeion.lock_id') AS BIGINT)) {OR_LOCK}"
LOCK_WITH_RETRY = f"DO $$ BEGIN {_LOCK}; EXCEPTION WHEN serialization_failure THEN {_LOCK}; END $$"
MAY_RETRY = "EXISTS (SELECT 1 FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))"


def lock_key(sql: Sql, key_hash: str) -> None:
    """Locks the key until the transaction ends.

    The type of the column says which row stands for the key. Reading it keeps an ALTER TABLE waiting until the
    transaction ends, so all open transactions agree.
    """
    if sql.dialect == "sqlite":
        return  # it has one writer at a time
    number = int(key_hash, 16)
    own, shared = SHARED + number % 2**62, number % SHARED
    if sql.dialect == "mysql":
        is_wide = sql.first_column_type_code(f"SELECT id FROM {TABLE} WHERE 1 = 0 FOR UPDATE") == MYSQL_BIGINT
        sql.insert_or_lock(TABLE, "id", id=own if is_wide else shared)
        return
    kind = f"CAST(pg_typeof((CAST(NULL AS {TABLE})).id) AS TEXT)"
    row = f"CASE {kind} WHEN 'bigint' THEN CAST(? AS BIGINT) ELSE CAST(? AS BIGINT) END"
    lock = f"INSERT INTO {TABLE} SELECT {row} WHERE NOT {HAS_SNAPSHOT} {OR_LOCK}"
    set_id = f"SELECT set_config('logeion.lock_id', CAST({row} AS TEXT), true), {MAY_RETRY} WHERE {HAS_SNAPSHOT}"
    for _, may_retry in sql.execute(f"WITH locked AS ({lock}) {set_id}", own, shared, own, shared):
        sql.execute(LOCK_WITH_RETRY if may_retry else _LOCK)


class Sweeper:
    """Deletes unlocked rows while the table has more than ``KEPT``. A key's next event inserts its row again.

    Only in PostgreSQL: in InnoDB, the savers of a deleted row can deadlock.
    """

    def __init__(self, sql: Sql) -> None:
        self._sql = sql
        self._next = SHARED
        self._is_on = sql.dialect == "postgresql"

    def sweep_next_range(self) -> bool:
        """Sweeps the next range of ids, and waits for no transaction. Returns whether another range follows."""
        try:
            return self._is_on and self._delete_unlocked_rows()
        except Exception as error:
            if is_temporary(error) or not database_error_codes(error):
                raise
            self._is_on = False  # a missing permission must not stop the events
            log.warning("the relay cannot delete unused rows of %s: %s", TABLE, error)
            return False

    def _delete_unlocked_rows(self) -> bool:
        sql, first = self._sql, self._next
        ids = f"SELECT id FROM {TABLE} WHERE id >= ? ORDER BY id LIMIT 1 OFFSET ?"
        if not sql.execute(ids, SHARED, KEPT):
            return False
        following = sql.execute(ids, first, SWEEP_ROWS)
        end = following[0][0] if following else SHARED + 2**62
        free = f"SELECT id FROM {TABLE} WHERE id >= ? AND id < ? LIMIT {SWEEP_ROWS} FOR UPDATE SKIP LOCKED"
        # One statement, so that a frozen relay holds no lock.
        sql.execute(f"DELETE FROM {TABLE} WHERE id = ANY(ARRAY({free}))", first, end)
        self._next = end if following else SHARED
        return bool(following)
