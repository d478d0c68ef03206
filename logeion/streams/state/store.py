"""The SQLite file of a task: a copy of partitions of topics, with the offset up to which each is copied."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from logeion.client.positions import TopicPartition

from ..errors import DamagedError, StoreError

# (value, when the row is due in ms). A row without a value is deleted; most rows are never due.
Row = tuple[bytes | None, int | None]
ABSENT: Row = (None, None)
PAGE_ROWS = 1000


class Place(NamedTuple):
    """How much of a partition the file has: all before ``offset``. At ``complete_ms`` it lacked no tombstone."""

    topic_id: str
    offset: int
    complete_ms: int


class Store:
    """Rows by topic and key. All methods raise StoreError.

    ``path`` is a file, ":memory:", or "" for a file that SQLite deletes at the end.
    """

    def __init__(self, path: Path | str, topics: Iterable[str]) -> None:
        self.path: Path | str = path
        self._topics = list(topics)
        try:
            self._open()
        except DamagedError:
            self._open()

    def _open(self) -> None:
        script = [
            "pragma locking_mode=exclusive; pragma journal_mode=wal; pragma synchronous=normal",
            "pragma journal_size_limit=67108864; begin",
            'create table if not exists "(places)"'
            "(topic, number, topic_id, next_offset, complete_ms, primary key(topic, number)) without rowid",
        ]
        for topic in self._topics:
            script += [
                f'create table if not exists "({topic})rows"(key primary key, value, due) without rowid',
                f'create index if not exists "({topic})due" on "({topic})rows"(due, key) where due is not null',
            ]
        try:
            self._db = sqlite3.connect(self.path, check_same_thread=False)
            self._db.executescript(";".join([*script, "commit"]))
        except sqlite3.Error as cause:
            raise self._handle_sqlite_error(cause) from cause

    def get(self, topic: str, key: bytes) -> Row:
        """The row of this key, or ABSENT."""
        found = self._run_query(f'select value, due from "({topic})rows" where key = ?', key)
        return found[0] if found else ABSENT

    def read_page(self, topic: str, first: bytes) -> list[tuple[bytes, bytes]]:
        """(key, value) of the next rows from the key ``first`` on."""
        return self._run_query(
            f'select key, value from "({topic})rows" where key >= ? order by key limit ?', first, PAGE_ROWS
        )

    def items(self, topic: str) -> Iterator[tuple[bytes, bytes]]:
        """(key, value) of all rows, in order of the keys."""
        return iter_paged_rows(self.read_page, topic)

    def nearest_key_between(self, topic: str, key: bytes, end: bytes) -> bytes | None:
        """Of the keys between these two, the nearest to ``key``. ``end`` may be the lower one."""
        query = f'select key from "({topic})rows" where key > ? and key < ? order by key'
        found = self._run_query(f"{query} {'asc' if key < end else 'desc'} limit 1", *sorted((key, end)))
        return found[0][0] if found else None

    def rows_due_after(self, topic: str, due_ms: int, key: bytes) -> list[tuple[int, bytes]]:
        """(due, key) of the next rows that are ever due, in that order."""
        query = f'select due, key from "({topic})rows" where due is not null and (due, key) > (?, ?)'
        return self._run_query(f"{query} order by due, key limit ?", due_ms, key, PAGE_ROWS)

    def read_partition_positions(self) -> dict[TopicPartition, Place]:
        """The place of each partition that was ever written."""
        return {TopicPartition(*row[:2]): Place(*row[2:]) for row in self._run_query('select * from "(places)"')}

    def write_rows_and_offsets(
        self, rows: Mapping[str, Mapping[bytes, Row]], places: Mapping[TopicPartition, Place]
    ) -> None:
        """Writes all of this, or nothing."""
        try:
            with self._db as db:
                for topic, changed in rows.items():
                    kept = sorted([(key, value, due) for key, (value, due) in changed.items() if value is not None])
                    db.executemany(f'replace into "({topic})rows" values(?, ?, ?)', kept)
                    if len(kept) < len(changed):
                        gone = sorted([(key,) for key, row in changed.items() if row[0] is None])
                        db.executemany(f'delete from "({topic})rows" where key = ?', gone)
                db.executemany(
                    'replace into "(places)" values(?, ?, ?, ?, ?)', [(*tp, *place) for tp, place in places.items()]
                )
        except sqlite3.Error as cause:
            raise self._handle_sqlite_error(cause) from cause

    def clear(self) -> None:
        """Begins again with a new file."""
        self._delete_files()
        self._open()

    def close(self) -> None:
        """Closes the file."""
        self._db.close()

    def _run_query(self, query: str, *arguments: object) -> list[Any]:
        try:
            return self._db.execute(query, arguments).fetchall()
        except sqlite3.Error as cause:
            raise self._handle_sqlite_error(cause) from cause

    def _delete_files(self) -> None:
        self._db.close()
        if isinstance(self.path, Path):
            Path(f"{self.path}-wal").unlink(missing_ok=True)
            self.path.unlink(missing_ok=True)

    def _handle_sqlite_error(self, cause: sqlite3.Error) -> StoreError:
        if type(cause) is sqlite3.DatabaseError:  # its subclasses stand for a full disk, a lock and the like
            self._delete_files()
            return DamagedError(f"{self.path} was damaged: {cause}")
        return StoreError(f"{self.path or 'a temporary file'}: {cause}", "check the free space and the folder's owner")


def iter_paged_rows(
    page: Callable[[str, bytes], list[tuple[bytes, bytes]]], topic: str
) -> Iterator[tuple[bytes, bytes]]:
    """All rows that a function like ``Store.read_page`` gives."""
    first = b""
    while rows := page(topic, first):
        yield from rows
        first = rows[-1][0] + b"\0"
