"""The fetched records of a task, and which of them comes next. Pure."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from logeion.client.positions import TopicPartition
from logeion.client.producer.record_bytes import validate_timestamp
from logeion.client.registry.readers import Read, SchemaNeededError
from logeion.wire.records import Record as RawRecord

from ..processor import ProcessorInput
from ..state.rows import NEVER
from ..state.stream_time import AHEAD_MS, MARK_HEADER, Mark, StreamTime
from .keys import FIRST_CALLS

# This number of records behind one from a fast clock is searched for a true time.
LOOK_AHEAD = 100


class Fetched(NamedTuple):
    """News of a partition: its next records, if any, and the offset behind them.

    ``lag`` counts the offsets behind that one, as far as is known. ``fresh``: the leader has answered just now.
    """

    records: list[RawRecord]
    offset: int
    lag: int
    fresh: bool


class Input:
    """One partition of an input. ``head`` is its decoded next record, or a Mark, or what the decoding has raised."""

    def __init__(self, source: ProcessorInput, where: TopicPartition, read: Read, offset: int) -> None:
        self.source: ProcessorInput = source
        self.where: TopicPartition = where
        self.records: deque[RawRecord] = deque()
        self.head: Any = None
        self.time_ms: int = -1  # the head's event time
        self.turn_ms: int = -1  # the head's place among the heads of all inputs
        self.lags: bool = True
        self.fresh: bool = False
        self.arrived_ms: int = 0  # when the head arrived, in a processor with a repartitioned input
        self.calls: int = -FIRST_CALLS  # since the last one whose keys were sampled
        self.processed: int = 0  # since the last commit
        self.read: Read = read
        self._fetched_offset = offset
        self._searched = (-1, NEVER)  # the offset at which the last search for a true time ended, and its result

    @property
    def resume_offset(self) -> int:
        """Where to go on after a restart."""
        return self.records[0].offset if self.records else self._fetched_offset

    @property
    def needs_records(self) -> bool:
        """Whether more records are needed."""
        return not self.records

    @property
    def at_end(self) -> bool:
        """Whether all is processed up to the known end."""
        return not self.records and not self.lags

    def on_fetched(self, fetched: Fetched) -> None:
        """Queues fetched records."""
        self.records.extend(fetched.records)
        self._fetched_offset, self.lags, self.fresh = fetched.offset, fetched.lag > 0, fetched.fresh

    def decode_next_record(self, stream_time: StreamTime, wall_ms: int) -> None:
        """Sets ``head``, ``time_ms`` and ``turn_ms``. Raises SchemaNeededError."""
        raw, time, previous_ms = self.records[0], self.source.time, self.time_ms
        self.time_ms = self.turn_ms = -1
        try:
            if raw.value is None and raw.headers and raw.headers[0][0] == MARK_HEADER:
                self.head = msgspec.json.decode(raw.headers[0][1] or b"", type=Mark)
                # Not the mark's own time: the older records of a slower task may stand behind the mark.
                self.turn_ms = stream_time.limit_after_watermark(self.where.topic, self.head, wall_ms)
                return
            self.head = self.read(self.where, raw)
            self.time_ms = self.turn_ms = raw.timestamp if time is None else validate_timestamp(time(self.head))
            if self.source.read_ahead:
                self.turn_ms = -1
            elif self.time_ms > wall_ms + AHEAD_MS and not self.source.is_table:
                # Else the other inputs would move the time past the backlog behind this record.
                self.turn_ms = min(self.time_ms, self._look_ahead_event_time(wall_ms + AHEAD_MS))
                if self.lags and 0 <= previous_ms <= wall_ms + AHEAD_MS < self.turn_ms:
                    self.turn_ms = previous_ms  # the backlog is not fetched yet
        except Exception as error:
            if isinstance(error, SchemaNeededError):
                raise
            self.head = error

    def _look_ahead_event_time(self, limit_ms: int) -> int:
        """An event time from the records behind the head. It exceeds the limit only if all searched ones do."""
        time = self.source.time
        if time is None:
            return min([later.timestamp for later in islice(self.records, LOOK_AHEAD)])
        # The result is kept, so that a run of wrong times decodes each record only once more.
        if self.records[0].offset >= self._searched[0]:
            for later in islice(self.records, 1, LOOK_AHEAD):
                self._searched = later.offset, NEVER
                with suppress(Exception):  # a bad record fails in its own turn
                    decoded: Any = self.read(self.where, later)
                    if (time_ms := validate_timestamp(time(decoded))) <= limit_ms:
                        self._searched = later.offset, time_ms
                        break
        return self._searched[1] if self.records[0].offset < self._searched[0] else NEVER


def input_with_oldest_record(inputs: list[Input], stream_time: StreamTime, wall_ms: int) -> Input | None:
    """The input with the oldest next record; the first of equals. None while an input that lags has no record.

    Raises SchemaNeededError.
    """
    found = None
    for source in inputs:
        if source.records:
            if source.head is None:
                source.decode_next_record(stream_time, wall_ms)
            if found is None or source.turn_ms < found.turn_ms:
                found = source
        elif source.lags:
            return None
    return found
