"""The events that a group has applied: the table ``logeion_applied``."""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

from ..positions import TopicPartition
from .outbox import HEADER
from .sql import Sql, format_array, hash_parts

EVENT = re.compile(rb"([0-9a-f]{32}):(\d{1,18}):(.*)")
COLUMNS = "event_id, reader, record_offset, deadline_ms"
# Marks a row that was there before an INSERT, and a second run restores it. MySQL does not tell which rows are new, and
# a SELECT before the INSERT would lock the gaps between the rows under SERIALIZABLE.
FLIP = "record_offset = -1 - logeion_applied.record_offset"


class Event(NamedTuple):
    """A record that a relay has published, as a row. Its id is different for each group."""

    id: str
    reader: str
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
        return Event(hash_parts(self._group, found[1]), self._reader, offset, int(found[2]))

    def delete_expired(self, published_ms: int, limit: int) -> None:
        """Deletes events whose deadline had passed when a relay published a record. No repeat of them follows it."""
        past = "SELECT event_id FROM logeion_applied WHERE reader = ? AND deadline_ms < ? LIMIT ?"
        self._sql.delete_by_event_ids(
            "logeion_applied", [row[0] for row in self._sql.execute(past, self._reader, published_ms, limit)]
        )

    def newest_event(self) -> Event | None:
        """The event with the latest deadline."""
        select = f"SELECT {COLUMNS} FROM logeion_applied WHERE reader = ?"
        rows = self._sql.execute(f"{select} ORDER BY deadline_ms DESC LIMIT 1", self._reader)
        return Event(*rows[0]) if rows else None

    def unapplied_events(self, events: list[Event]) -> list[Event]:
        """Those of the events that the table does not have."""
        select = "SELECT event_id FROM logeion_applied WHERE"
        known = set(self._sql.execute_for_event_ids(select, [event.id for event in events]))
        return [event for event in events if (event.id,) not in known]


def note_events(sql: Sql, events: Collection[Event]) -> dict[Event, bool]:
    """Gives each event a locked row. Returns those that are no repeats, each with whether its row is new.

    A row names the first copy of its event. That copy is also applied after an operator has set the stored offset back.
    """
    firsts: dict[str, Event] = {}
    for event in events:
        firsts.setdefault(event.id, event)
    rows = _insert_or_flip_rows(sql, sorted(firsts.values())) if firsts else []  # all members lock in one order
    if not (old := {event_id: (reader, -1 - offset) for event_id, reader, offset in rows}):
        return dict.fromkeys(firsts.values(), True)
    sql.execute_for_event_ids(f"UPDATE {sql.table_with_event_id_hint('logeion_applied')} SET {FLIP} WHERE", [*old])
    replayed = {event: False for event in events if old.get(event.id) == (event.reader, event.offset)}
    return replayed | {event: True for event in firsts.values() if event.id not in old}


def forget_events(sql: Sql, events: Iterable[Event]) -> None:
    """Deletes the rows of these events."""
    sql.delete_by_event_ids("logeion_applied", [event.id for event in events])


def _insert_or_flip_rows(sql: Sql, events: Sequence[Event]) -> list[tuple[Any, ...]]:
    """Returns (id, reader, flipped offset) of the rows that were there before. The ids must differ."""
    insert, or_flip = f"INSERT INTO logeion_applied ({COLUMNS})", sql.or_update_clause("event_id", FLIP)
    place = "event_id, reader, record_offset"
    if sql.dialect == "postgresql":
        arrays = "CAST(? AS TEXT[]), CAST(? AS TEXT[]), CAST(? AS BIGINT[]), CAST(? AS BIGINT[])"
        columns = map(format_array, zip(*events, strict=True))
        noted = f"{insert} SELECT * FROM unnest({arrays}) {or_flip} RETURNING {place}"
        return sql.execute(f"WITH noted AS ({noted}) SELECT * FROM noted WHERE record_offset < 0", *columns)
    sql.execute(f"{insert} VALUES {', '.join(['(?, ?, ?, ?)'] * len(events))} {or_flip}", *itertools.chain(*events))
    select = f"SELECT {place} FROM {sql.table_with_event_id_hint('logeion_applied')} WHERE record_offset < 0 AND"
    return sql.execute_for_event_ids(select, [event.id for event in events])
