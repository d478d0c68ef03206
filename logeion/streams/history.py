"""A ``table_of`` that gives each key's value at the time of the record at hand. Pure.

Format 1 of ``<processor>-history-of-<topic>-changelog``: a row's key is ``_version_key_prefix`` of the table's key, and
then the time in eight big-endian bytes. Its value begins with DELETED or PRESENT. A later format must change the
state's shape, which the checkpoint keeps: "a history" stands for format 1.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any, cast

from sortedcontainers import SortedSet

from logeion.client.topics import Topic

from .draft import Draft, Record, Task, current_draft_and_rows
from .state.rows import NEVER, Rows
from .state.store import Row, Store
from .tables import State, TableOf

# A version's row begins with one of these. The value follows, as the table stores it.
DELETED, PRESENT = b"\0", b"\1"


def _version_key_prefix(key: bytes) -> bytes:
    """What the rows of a key's versions begin with; their time follows. Stems sort as keys, and none begins another."""
    return key.replace(b"\0", b"\0\xff") + b"\0\0"


def _version_timestamp(row_key: bytes) -> int:
    return int.from_bytes(row_key[-8:])


class VersionRows(Rows):
    """Rows that can be searched by time. ``horizons`` is that of the task's checkpoint."""

    def __init__(self, topic: str, store: Store, horizons: dict[str, int]) -> None:
        super().__init__(topic, store)
        self.horizons: dict[str, int] = horizons
        self._keys: Any = SortedSet()  # of the changed rows

    def put(self, key: bytes, row: Row) -> Row | None:
        """See ``Rows.put``."""
        self._keys.add(key)
        return super().put(key, row)

    def on_committed(self) -> None:
        """See ``Rows.on_committed``."""
        self._keys.clear()
        super().on_committed()

    def adjacent_version_key(self, row_key: bytes, *, later: bool) -> bytes | None:
        """The row of the same key's next version, or of its previous one."""
        end = row_key[:-8] + (b"\xff" if later else b"")
        stored = self._store.nearest_key_between(self._topic, row_key, end)
        while stored is not None and self.get(stored)[0] is None:
            stored = self._store.nearest_key_between(self._topic, stored, end)
        changed = self._keys.irange(*sorted((row_key, stored or end)), inclusive=(False, False), reverse=not later)
        return next((key for key in changed if self.get(key)[0] is not None), stored)


class Versions(State[Any, Any]):
    """One row for each key and time. It is due when it has been outdated for ``history_ms`` of stream time."""

    def __init__(self, name: str, topic: Topic[Any, Any], history_ms: int) -> None:
        super().__init__(name, topic, "a history")
        self._history_ms = history_ms

    def add_version(self, key: bytes, value: bytes | None) -> None:
        """Adds a version with the time of the record at hand. Versions may come in any order."""
        draft, rows = cast(tuple[Draft, VersionRows], current_draft_and_rows(self))
        if draft.time_ms < 0:
            raise ValueError("the record has no timestamp: give table_of a function time=")
        row_key, due_ms = _version_key_prefix(key) + draft.time_ms.to_bytes(8), self._expiry_time_ms(draft.time_ms)
        if earlier := rows.adjacent_version_key(row_key, later=False):
            draft.put_row(rows, earlier, rows.get(earlier)[0], due_ms)
        row = DELETED if value is None else PRESENT + value
        if later := rows.adjacent_version_key(row_key, later=True):
            draft.put_row(rows, row_key, row, self._expiry_time_ms(_version_timestamp(later)))
        else:
            draft.put_row(rows, row_key, row, due_ms if value is None else None)

    def parts(self, key: bytes, value: bytes) -> tuple[bytes, list[bytes]]:
        """See ``State.parts``."""
        return key[:-10].replace(b"\0\xff", b"\0"), [] if value == DELETED else [value[1:]]

    def _expiry_time_ms(self, outdated_ms: int) -> int:
        return min(outdated_ms + self._history_ms, NEVER - 1)

    def expire(self, draft: Draft, rows: Rows, key: bytes) -> None:
        """Deletes a version. A last tombstone takes along the earlier ones that a longer history has left."""
        assert isinstance(rows, VersionRows)
        later = rows.adjacent_version_key(key, later=True)
        outdated_ms = _version_timestamp(later or key)
        rows.horizons[self.topic.name] = max(rows.horizons[self.topic.name], outdated_ms)
        draft.put_row(rows, key, None)
        while later is None and (earlier := rows.adjacent_version_key(key, later=False)):
            draft.put_row(rows, key := earlier, None)

    def get(self, key: bytes) -> bytes | None:
        """The key's value at the time of the call. Raises ValueError."""
        rows, time_ms = self._rows_and_event_time()
        found = rows.adjacent_version_key(_version_key_prefix(key) + (time_ms + 1).to_bytes(8), later=False)
        row = None if found is None else rows.get(found)[0]
        return None if row is None or row == DELETED else row[1:]

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """All keys and values at the time of the call. Raises ValueError."""
        rows, time_ms = self._rows_and_event_time()
        reached = ((key[:-10], row) for key, row in rows.items() if _version_timestamp(key) <= time_ms)
        for key, versions in itertools.groupby(reached, lambda version: version[0]):
            if (row := dict(versions)[key]) != DELETED:
                yield key.replace(b"\0\xff", b"\0"), row[1:]

    def _rows_and_event_time(self) -> tuple[VersionRows, int]:
        draft, rows = cast(tuple[Draft, VersionRows], current_draft_and_rows(self))
        if draft.time_ms < (horizon_ms := rows.horizons[self.topic.name]):
            raise ValueError(
                f"{self.name} goes back to the time {horizon_ms}, but the look-up is for {draft.time_ms}: "
                f"such late records need more than history={self._history_ms}"
            )
        return rows, draft.time_ms


class HistoryOf[K, V](TableOf[K, V]):
    """Its own rows have the last value of each key, for views. Look-ups go to ``versions``."""

    def __init__(self, name: str, topic: Topic[K, V], origin: Topic[Any, Any], versions: Versions) -> None:
        super().__init__(name, topic, origin)
        versions.copy_of = name
        self.versions: Versions = versions

    def on_record(self, record: Record[K, V | None], task: Task) -> None:
        """The handler of the input."""
        super().on_record(record, task)
        key = self.encoded_key(record.key)
        self.versions.add_version(key, super()._get_stored_bytes(key))

    def _get_stored_bytes(self, key: bytes) -> bytes | None:
        return self.versions.get(key)

    def _stored_items(self) -> Iterator[tuple[bytes, bytes]]:
        return self.versions.items()
