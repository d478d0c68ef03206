"""Tells the first copy of an event from its repeats. See docs/design/databases.md#repeats."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ..positions import TopicPartition
from .applied import Applied, Event, forget_events, note_events
from .outbox import HEADER
from .reading import StoredRecord
from .sql import Sql, log

# How many records are noted at once. Each rejected record rolls as many rows back, however large its batch is.
# A row takes four parameters, which must stay within PARAMETERS_MAX.
NOTED_AHEAD = 100


class RepeatFilter:
    """For one transaction, which has locked the ``stored`` offsets of its partitions."""

    def __init__(
        self, sql: Sql, group: str, records: Sequence[StoredRecord], stored: Mapping[TopicPartition, int]
    ) -> None:
        self._sql, self._group, self._records, self._stored = sql, group, records, stored
        self._applied = {tp: Applied(sql, group, tp) for tp in stored}
        self._noted_until = 0
        self._events: dict[int, Event] = {}  # by the index of their records
        self._unreached: dict[Event, bool] = {}  # first copies that await the handler, and whether their rows are new
        self._published_ms: dict[TopicPartition, int] = {}
        self._dropped: dict[TopicPartition, list[int]] = {}

    def admit_record(self, index: int, timestamp_ms: int, *, is_last: bool) -> bool:
        """Whether the handler must get this record. ``is_last``: the transaction then takes no further one."""
        if index >= self._noted_until:
            self._note_records(index, index + (1 if is_last else NOTED_AHEAD))
        if (event := self._events.get(index)) is None:
            return True
        tp = self._records[index].tp
        self._published_ms[tp] = timestamp_ms
        if event in self._unreached:
            del self._unreached[event]
            return True
        self._dropped.setdefault(tp, []).append(event.offset)
        return False

    def _note_records(self, start: int, end: int) -> None:
        self._noted_until = end
        self._events = {
            index: event
            for index, record in enumerate(self._records[start:end], start)
            if record.offset >= self._stored[record.tp]
            and (event := self._applied[record.tp].event_from_headers(record.offset, record.fetched.headers))
        }
        self._unreached = note_events(self._sql, self._events.values())

    def delete_unneeded_rows(self, expired_max: int) -> None:
        """Call this before the commit. A batch that was cut short has noted events that it has not applied."""
        forget_events(self._sql, [event for event, is_new in self._unreached.items() if is_new])
        for tp, published_ms in self._published_ms.items():
            self._applied[tp].delete_expired(published_ms, expired_max)

    def warn_of_repeats(self) -> None:
        """Call this after the commit."""
        for tp, offsets in self._dropped.items():
            log.warning(
                "group %r has dropped %d repeats of applied events in %s[%d], at offsets %d to %d. That is expected "
                "after a relay's crash. A program that sends an event again must leave out the header %s",
                self._group, len(offsets), *tp, offsets[0], offsets[-1], HEADER,
            )  # fmt: skip
