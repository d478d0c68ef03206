"""The rows of one changelog in one task: uncommitted changes and a cache, in front of the store. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Iterator

from .store import PAGE_ROWS, Row, Store

NEVER = 2**63 - 1
# What Python needs for a row or a record beside its key and value.
OVERHEAD_BYTES = 200


class Rows:
    """``changed`` has the rows that were written since the last commit. The store changes only at a commit."""

    def __init__(self, topic: str, store: Store) -> None:
        self.changed: dict[bytes, Row] = {}
        self.cached_bytes: int = 0
        self._topic = topic
        self._store = store
        self._cached: dict[bytes, Row] = {}
        # A heap of (due, key). It has all changed rows that are ever due, and the store's rows up to ``_loaded``.
        # An entry whose row has changed since is dropped when it comes up.
        self._agenda: list[tuple[int, bytes]] = []
        self._loaded = (-1, b"")

    def get(self, key: bytes) -> Row:
        """The row of this key."""
        return (
            self.changed.get(key) or self._cached.get(key) or self._add_to_cache(key, self._store.get(self._topic, key))
        )

    def put(self, key: bytes, row: Row) -> Row | None:
        """Changes a row. Returns what ``changed`` had for the key before."""
        before = self.changed.get(key)
        self.changed[key] = row
        if (due := row[1]) is not None:
            known = before or self._cached.get(key)
            if known is None or known[1] != due:
                heapq.heappush(self._agenda, (due, key))
        return before

    def next_due_time_and_key(self) -> tuple[int, bytes]:
        """(due, key) of the row that is due first. The time is NEVER if there is none."""
        agenda = self._agenda
        while True:
            if self._loaded[0] != NEVER and (not agenda or agenda[0] > self._loaded):
                self._load_next_due_page()
            elif not agenda:
                return NEVER, b""
            elif self.get(agenda[0][1])[1] == agenda[0][0]:
                return agenda[0]
            else:
                heapq.heappop(agenda)

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """(key, value) of all rows as they are at this call, in order of the keys."""
        changed = dict(self.changed)
        stored = (item for item in self._store.items(self._topic) if item[0] not in changed)
        return heapq.merge(stored, sorted((key, value) for key, (value, _) in changed.items() if value is not None))

    def on_committed(self) -> None:
        """Notes that the store has the changed rows now."""
        for key, row in self.changed.items():
            self._add_to_cache(key, row)
        self.changed = {}
        if len(self._agenda) > 4 * PAGE_ROWS:
            self._agenda, self._loaded = [], (-1, b"")

    def drop_cache(self) -> None:
        """Frees the memory of the rows that the store has too."""
        self._cached, self.cached_bytes = {}, 0

    def _add_to_cache(self, key: bytes, row: Row) -> Row:
        before = self._cached.get(key)
        self._cached[key] = row
        self.cached_bytes += len(row[0] or b"") + (
            OVERHEAD_BYTES + len(key) if before is None else -len(before[0] or b"")
        )
        return row

    def _load_next_due_page(self) -> None:
        page = self._store.rows_due_after(self._topic, *self._loaded)
        for entry in page:
            heapq.heappush(self._agenda, entry)
        self._loaded = page[-1] if len(page) == PAGE_ROWS else (NEVER, b"")
