"""The fetched records of a task, and which of them comes next. Pure."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from logeion.client.positions import TopicPartition
from logeion.client.producer.placement import PARTITIONERS
from logeion.client.producer.record_bytes import checked_timestamp
from logeion.client.registry.readers import Read, SchemaNeededError
from logeion.wire.records import Record as RawRecord

from .errors import StreamsError
from .processor import Source
from .stream_time import AHEAD_MS, MARK_HEADER, Mark, StreamTime

# With two partitions, ten keys of two inputs fit the wrong partitioners once in half a million times.
SAMPLE_KEYS = 10
# So many records behind one from a fast clock are searched for a true time.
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

    def __init__(self, source: Source, where: TopicPartition, read: Read, offset: int) -> None:
        self.source: Source = source
        self.where: TopicPartition = where
        self.records: deque[RawRecord] = deque()
        self.head: Any = None
        self.time_ms: int = -1  # the head's event time
        self.turn_ms: int = -1  # the head's place among the heads of all inputs
        self.lags: bool = True
        self.fresh: bool = False
        self.sample: set[bytes] = set()
        self._read = read
        self._fetched_offset = offset

    @property
    def offset(self) -> int:
        """Where to go on after a restart."""
        return self.records[0].offset if self.records else self._fetched_offset

    def arrived(self, fetched: Fetched) -> None:
        """Queues fetched records."""
        self.records.extend(fetched.records)
        self._fetched_offset, self.lags, self.fresh = fetched.offset, fetched.lag > 0, fetched.fresh

    def decode_head(self, stream_time: StreamTime, wall_ms: int) -> None:
        """Sets ``head``, ``time_ms`` and ``turn_ms``. Raises SchemaNeededError."""
        raw, time = self.records[0], self.source.time
        self.time_ms = self.turn_ms = -1
        try:
            if raw.value is None and raw.headers and raw.headers[0][0] == MARK_HEADER:
                self.head = msgspec.json.decode(raw.headers[0][1] or b"", type=Mark)
                # Not the mark's own time: the older records of a slower task may stand behind the mark.
                self.turn_ms = stream_time.released_by(self.where.topic, self.head)
                return
            self.head = self._read(self.where, raw)
            self.time_ms = self.turn_ms = raw.timestamp if time is None else checked_timestamp(time(self.head))
            if self.time_ms > wall_ms + AHEAD_MS and time is None and not self.source.is_table:
                # Else the other inputs would move the time past the backlog behind this record.
                self.turn_ms = min([later.timestamp for later in islice(self.records, LOOK_AHEAD)])
        except Exception as error:
            if isinstance(error, SchemaNeededError):
                raise
            self.head = error


def oldest(inputs: list[Input], stream_time: StreamTime, wall_ms: int) -> Input | None:
    """The input with the oldest next record; the first of equals. None while an input that lags has no record.

    Raises SchemaNeededError.
    """
    found = None
    for source in inputs:
        if source.records:
            if source.head is None:
                source.decode_head(stream_time, wall_ms)
            if found is None or source.turn_ms < found.turn_ms:
                found = source
        elif source.lags:
            return None
    return found


def sample_keys(inputs: list[Input], source: Input, records: list[RawRecord], partitions: int) -> None:
    """Notes the first keys of ``source``. Raises StreamsError if two inputs have keys by different partitioners."""
    if len(source.sample) == SAMPLE_KEYS:
        return
    for raw in records:
        if raw.key and len(source.sample) < SAMPLE_KEYS:
            source.sample.add(raw.key)
    placed: dict[str, str] = {}
    for sampled in (other for other in inputs if len(other.sample) == SAMPLE_KEYS):
        topic, partition = sampled.where
        fitting = [
            name
            for name, place in PARTITIONERS.items()
            if all(place(key, partitions) == partition for key in sampled.sample)
        ]
        if len(fitting) == 1:
            placed[fitting[0]] = topic
    if len(placed) > 1:
        raise StreamsError(
            f"the keys of {placed['murmur2']} are placed by murmur2, and those of {placed['crc32']} by CRC32, so equal "
            "keys do not meet in one task",
            "write both topics by one rule; librdkafka takes partitioner=murmur2_random",
        )
