"""The events that a group has applied: the table ``logeion_applied``."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from ..positions import TopicPartition
from .outbox import HEADER
from .sql import Sql, hash_parts, placeholders

EVENT = re.compile(rb"([0-9a-f]{32}):(\d{1,18}):(.*)")


class Event(NamedTuple):
    """A record that a relay has published. Its id is different for each group."""

    id: str
    offset: int
    deadline_ms: int


class Applied:
    """The rows of one group in one partition."""

    def __init__(self, sql: Sql, group: str, tp: TopicPartition) -> None:
        self._sql, self._group, self._topic, self._reader = sql, group, tp.topic.encode(), hash_parts(group, *tp)

    def event_from_headers(self, offset: int, headers: Iterable[tuple[str, bytes | None]]) -> Event | None:
        """The record's event, or None if it does not come from an outbox."""
        found = EVENT.fullmatch(dict(headers).get(HEADER) or b"")
        if found is None or found[3] != self._topic:  # a program may have copied the headers
            return None
        return Event(hash_parts(self._group, found[1]), offset, int(found[2]))

    def add_if_new(self, event: Event) -> bool:
        """Remembers the event. Returns False if it is a repeat."""
        self._sql.insert_or_lock(
            "logeion_applied", "event_id",
            event_id=event.id, reader=self._reader, record_offset=event.offset, deadline_ms=event.deadline_ms,
        )  # fmt: skip
        # The first copy is also applied after an operator has set the stored offset back.
        first = self._sql.execute("SELECT reader, record_offset FROM logeion_applied WHERE event_id = ?", event.id)
        return first == [(self._reader, event.offset)]

    def delete_expired(self, published_ms: int, limit: int) -> None:
        """Deletes events whose deadline had passed when a relay published a record. No repeat of them follows it."""
        past = "SELECT event_id FROM logeion_applied WHERE reader = ? AND deadline_ms < ? LIMIT ?"
        self._sql.delete_by_event_ids(
            "logeion_applied", [row[0] for row in self._sql.execute(past, self._reader, published_ms, limit)]
        )

    def newest_event(self) -> Event | None:
        """The event with the latest deadline."""
        select = "SELECT event_id, record_offset, deadline_ms FROM logeion_applied WHERE reader = ?"
        rows = self._sql.execute(f"{select} ORDER BY deadline_ms DESC LIMIT 1", self._reader)
        return Event(*rows[0]) if rows else None

    def unapplied_events(self, events: list[Event]) -> list[Event]:
        """Those of the events that the table does not have."""
        ids = ["", *(event.id for event in events)]
        known = set(
            self._sql.execute(f"SELECT event_id FROM logeion_applied WHERE event_id IN ({placeholders(ids)})", *ids)
        )
        return [event for event in events if (event.id,) not in known]
