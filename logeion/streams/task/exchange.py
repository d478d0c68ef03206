"""Repartitioning in one task: it sends its partition's records to their keys' tasks, and merges what it gets. Pure.

A task reads the records of each sender as one more input, so they take their turns by time like all others. A record's
turn is the highest event time of its partition so far. See docs/design/streams.md#repartitioning.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any

import msgspec

from logeion.client.partitioner import by_murmur2
from logeion.client.positions import TopicPartition
from logeion.client.producer.record_bytes import record_size_upper_bound, validate_timestamp
from logeion.client.topics import Record
from logeion.wire.records import Record as RawRecord

from ..draft import RECORD_BYTES_MAX, Draft
from ..errors import StreamsError
from ..processor import Processor, ProcessorInput
from ..routes import DIRECT, Batch, Entry, ExchangeProgress, Reached, Repartitioned
from ..state.rows import OVERHEAD_BYTES
from ..state.stream_time import AHEAD_MS, DOUBT_MS, Mark, StreamTime, Times
from .changelogs import format_state_reset_hint
from .checkpoint import Checkpoint
from .inputs import Fetched, Input

# A sender pauses when it is so far ahead of its own task. That task waits for the slowest sender, like all tasks.
AHEAD_BYTES, BATCH_BYTES = 2 * 1024 * 1024, 256 * 1024
ENTRY_BYTES_MAX = RECORD_BYTES_MAX - 1000
# A task that holds this much more than the senders can be ahead is itself behind. It waits for no sender then.
SPARE_BYTES = 16 * 1024 * 1024
ENDS_MAX = 100
STOPPED_AGAIN_MS, FRESH_MS = 1000, 3000

_decode_batch = msgspec.msgpack.Decoder(Batch).decode


class Arrival(msgspec.Struct):
    """A received batch. As the head of a Receiver, it stands for the batch's end."""

    offset: int
    at_ms: int
    size: int
    reached: Reached


class Moved(RawRecord):
    """A record of a batch. Without a route, it is the batch's end."""

    sequence: int = 0
    turn_ms: int = -1
    route: str | None = None
    new_key: bytes | None = None


class Receiver(Input):
    """The records from one sender. ``where`` is the partition from which they come, and ``source`` the head's route."""

    records: deque[Any]  # of Moved
    source: ProcessorInput
    head: Any
    reached: Reached
    lags: bool
    fresh: bool
    calls: int
    turn_ms: int
    arrived_ms: int

    def __init__(self, origin: Input, sender: int, topic_id: str, progress: ExchangeProgress) -> None:
        super().__init__(origin.source, TopicPartition(origin.where.topic, sender), self._decode_repartitioned, 0)
        self.lags, self.fresh = False, True  # the Exchange decides both
        self.calls //= 1 + sender  # many senders must not multiply the sampled calls
        self.arrivals: deque[Arrival] = deque()
        self.ends: deque[tuple[int, int]] = deque()  # (when seen, end) of the partition, beyond ``reached``
        self.stopped: bool = False
        self.last_sequence: int = 0  # of the batches that this object has seen
        self._received, self.reached = progress.taken.get(sender, (0, Reached()))
        self._origin = origin
        self._topic_id = topic_id

    @property
    def processed_sequence(self) -> int:
        """The sequence number up to which all is processed."""
        return self.records[0].sequence - 1 if self.records else self._received

    def on_end_offset(self, end: int, at_ms: int) -> None:
        """Notes the end of the sender's partition."""
        if end > (self.ends[-1][1] if self.ends else self._reached_offset):
            self.ends.append((self.ends.pop()[0] if len(self.ends) == ENDS_MAX else at_ms, end))

    def awaits_records_as_of(self, at_ms: int) -> bool:
        """Whether records that the sender's partition had at this time are still to come."""
        return bool(self.ends) and self.ends[0][0] <= at_ms and not self.stopped

    def receive_batch(self, batch: Batch, arrival: Arrival) -> None:
        """Queues what is new in a batch. After a restart, the first batches may be processed in part or whole."""
        self.last_sequence = batch.sequence
        if batch.sequence > self._received:
            for entry in batch.entries:
                if entry[0] > self._received:
                    headers = [(name.decode(errors="surrogateescape"), value) for name, value in entry[8]]
                    self.records.append(Moved(*entry[4:8], headers, *entry[:4]))
            self.records.append(Moved(sequence=batch.sequence, turn_ms=batch.reached.turn_ms))
            self.arrivals.append(arrival)
            self._received = batch.sequence

    def on_batch_processed(self) -> None:
        """Takes the end of a batch."""
        self.reached = self.arrivals.popleft().reached
        while self.ends and self.ends[0][1] <= self._reached_offset:
            self.ends.popleft()

    def decode_next_record(self, stream_time: StreamTime, wall_ms: int) -> None:
        """Raises SchemaNeededError, StreamsError."""
        moved, origin = self.records[0], self._origin.source
        if moved.route is None:
            self.head = self.arrivals[0]
        elif moved.route != DIRECT and moved.route not in origin.routes:
            raise StreamsError(
                f"task {self.where.partition} has sent records of {moved.route}, which this version does not read",
                "run the version with that repartition(…) in all processes",
            )
        else:
            self.source = origin.routes.get(moved.route, origin)
            super().decode_next_record(stream_time, wall_ms)
            if type(mark := self.head) is Mark:  # each sender passes on the marks of all upstream tasks
                self.head = msgspec.structs.replace(mark, processor=f"{mark.processor}/{self.where.partition}")
            elif not self.source.handlers and not origin.is_table:
                raise StreamsError(
                    f"records of {self.where.topic} wait for a handler that this version lacks",
                    f'run the earlier version with until="end", or keep a handler of {self.where.topic} itself',
                )
        self.turn_ms, self.arrived_ms = moved.turn_ms, self.arrivals[0].at_ms

    def _decode_repartitioned(self, where: TopicPartition, raw: Any) -> Record[Any, Any]:
        record, topic = self._origin.read(where, raw), self.source.topic
        if not isinstance(topic, Repartitioned) or topic.by is None:
            return record
        return msgspec.structs.replace(record, key=None if raw.new_key is None else topic.keys.decode_key(raw.new_key))

    @property
    def _reached_offset(self) -> int:
        return self.reached.offset if self.reached.topic_id == self._topic_id else 0


class Sender:
    """Sends the records of ``origin``, the task's partition of an input. ``receivers`` get it from all tasks."""

    def __init__(self, origin: Input, topic: str, tasks: int, draft: Draft, checkpoint: Checkpoint) -> None:
        name, self._task = origin.where
        self._topic_id = checkpoint.topic_ids.get(name, "")
        self.origin: Input = origin
        self.progress: ExchangeProgress = checkpoint.repartitioned.setdefault(name, ExchangeProgress())
        self.receivers: list[Receiver] = [Receiver(origin, n, self._topic_id, self.progress) for n in range(tasks)]
        self._topic = topic
        self._draft = draft
        self._routes = ({DIRECT: origin.source} if origin.source.handlers else {}) | origin.source.routes
        self._upstream = StreamTime(Times(), None, ())  # gives the marks of a feeding processor their turns
        self._entries: list[list[Entry]] = [[] for _ in range(tasks)]
        self._size = 0  # of the entries
        self._told: tuple[int, bool] | None = None
        self._told_ms = 0

    @property
    def unprocessed_sent_bytes(self) -> int:
        """How many bytes it has sent beyond the turn that its own task has reached."""
        return self.progress.sequence - self.receivers[self._task].processed_sequence

    def send_next_record(self) -> None:
        """Sends the first record by all routes, or by none. Raises what codecs and the program's functions raise."""
        origin, progress, wall_ms = self.origin, self.progress, self._draft.wall_ms
        origin.decode_next_record(self._upstream, wall_ms)
        raw, record = origin.records[0], origin.head
        if isinstance(record, Exception):
            raise record
        targets: list[tuple[int, int, str, bytes | None]]
        if type(record) is Mark:
            self._upstream.on_upstream_watermark(origin.where.topic, record, wall_ms)
            targets = [(origin.turn_ms, task, DIRECT, None) for task in range(len(self._entries))]
        else:
            targets = [self._route_record(route, record) for route in self._routes]
        size = OVERHEAD_BYTES + record_size_upper_bound(raw.key, raw.value, raw.headers)
        size += max([len(route) + len(key or b"") for _, _, route, key in targets])
        if size > ENTRY_BYTES_MAX:
            raise ValueError(f"a repartitioned record has {size} bytes, but may have at most {ENTRY_BYTES_MAX}")
        if progress.turn_ms > wall_ms + DOUBT_MS:
            progress.turn_ms = -1  # a wrong clock has let it pass; all further records would take their turns last
        if progress.turn_ms < (time_ms := min(targets)[0]) <= wall_ms + AHEAD_MS:
            progress.turn_ms = time_ms
        headers = [(name.encode(errors="surrogateescape"), value) for name, value in raw.headers]
        fields = raw.offset, raw.timestamp, raw.key, raw.value, headers
        for _, task, route, key in targets:
            if self._size and self._size + size > BATCH_BYTES:
                self._send_batches(stopped=False)
            self._size += size
            progress.sequence += size
            self._entries[task].append((progress.sequence, progress.turn_ms, route, key, *fields))

    def _route_record(self, route: str, record: Any) -> tuple[int, int, str, bytes | None]:
        """(the time for the turn, the task, the route, the new key)."""
        source = self._routes[route]
        topic, task, key = source.topic, self._task, None
        if isinstance(topic, Repartitioned):
            if topic.by is not None:
                record = msgspec.structs.replace(record, key=topic.by(record))
            if (key := topic.keys.encode(None, record.key)[1]) is not None:
                task = by_murmur2(key, len(self._entries))
        time_ms = record.timestamp_ms if source.time is None else validate_timestamp(source.time(record))
        return -1 if source.read_ahead else time_ms, task, route, key

    def flush(self, *, to_end: bool) -> None:
        """Adds the waiting entries to the outputs. Each task gets a batch, so that it learns how far this one is."""
        stopped = to_end and not self.origin.records and not self.origin.lags
        again = stopped and self._draft.wall_ms >= self._told_ms + STOPPED_AGAIN_MS
        if self._size or again or self._told != (self.origin.resume_offset, stopped):
            self._send_batches(stopped=stopped)

    def _send_batches(self, *, stopped: bool) -> None:
        progress, draft = self.progress, self._draft
        progress.sequence += 1
        if self._size:
            progress.routes = set(self._routes)
        reached = Reached(self._topic_id, self.origin.resume_offset, progress.turn_ms)
        for task, entries in enumerate(self._entries):
            batch = Batch(*self.origin.where, entries, progress.sequence, reached, stopped)
            draft.add_output(self._topic, msgspec.msgpack.encode(batch), None, (), task, draft.wall_ms)
            entries.clear()
        self._size, self._told, self._told_ms = 0, (reached.offset, stopped), draft.wall_ms


class Exchange(Input):
    """The task's partition of ``<processor>-repartition``. ``inputs`` are those that take turns, in their order."""

    fresh: bool

    def __init__(
        self, processor: Processor, fetched: Mapping[str, Input], tasks: int, draft: Draft, checkpoint: Checkpoint
    ) -> None:
        own = fetched[processor.exchange]
        super().__init__(own.source, own.where, own.read, own.resume_offset)
        self.lags = False  # the ends of the origins tell what is still to come
        self.senders: dict[str, Sender] = {}
        self.inputs: list[Input] = []
        for name, origin in fetched.items():
            if origin.source.routes:
                self.senders[name] = Sender(origin, processor.exchange, tasks, draft, checkpoint)
                self.inputs += self.senders[name].receivers
            elif origin is not own:
                self.inputs.append(origin)
        self.receivers: list[Receiver] = [each for each in self.inputs if isinstance(each, Receiver)]
        self.blocked: bool = False  # whether the next record waits for a sender
        self.ends_ms: int = 0  # when the ends were last seen, by a clock that never goes back
        self._ends_wall_ms = 0  # the same by the wall clock
        self._processor = processor
        self._ranks = {each: rank for rank, each in enumerate(self.inputs)}
        self._first_end: int | None = None

    @property
    def resume_offset(self) -> int:
        """That of the first batch that is not wholly processed."""
        return min((each.arrivals[0].offset for each in self.receivers if each.arrivals), default=self._fetched_offset)

    @property
    def needs_records(self) -> bool:
        """Whether more batches are needed."""
        return self.blocked or not any(each.records for each in self.receivers)

    @property
    def reached_event_time_ms(self) -> int:
        """The event time up to which the task has taken the repartitioned streams."""
        return max((each.reached.turn_ms for each in self.receivers if not each.source.is_table), default=-1)

    def on_end_offsets(self, ends: Mapping[TopicPartition, int], wall_ms: int) -> None:
        """Notes the ends of all partitions of the repartitioned inputs."""
        self.ends_ms += max(wall_ms - self._ends_wall_ms, 0)
        self._ends_wall_ms = wall_ms
        for receiver in self.receivers:
            receiver.on_end_offset(ends.get(receiver.where, 0), self.ends_ms)

    def on_fetched(self, fetched: Fetched) -> None:
        """Hands each batch to its Receiver. Raises StreamsError."""
        if self._first_end is None:
            self._first_end = fetched.offset + fetched.lag
        self._fetched_offset, self.fresh = fetched.offset, fetched.fresh
        for raw in fetched.records:
            try:
                batch = _decode_batch(raw.value or b"")
                if batch.origin not in self.senders and not batch.entries:
                    continue
                receiver = self.senders[batch.origin].receivers[batch.sender]
                if batch.sequence <= receiver.last_sequence:
                    raise ValueError("the batches before it are from an earlier state")
            except (ValueError, LookupError) as cause:
                raise StreamsError(
                    f"{self.where.topic}[{self.where.partition}] offset {raw.offset} does not fit "
                    f"{self._processor!r}: {cause!r}",
                    f"run the version that has written it, or {format_state_reset_hint(self._processor)}",
                ) from cause
            size = len(raw.value or b"") + OVERHEAD_BYTES * (len(batch.entries) + 1)
            receiver.receive_batch(batch, Arrival(raw.offset, self.ends_ms, size, batch.reached))
            receiver.stopped = batch.stopped and raw.offset >= self._first_end  # else it is from an earlier run

    def must_wait_for_older(self, chosen: Input | None) -> bool:
        """Whether an older record may still come, which was in its partition when the head of ``chosen`` arrived."""
        self.blocked = False
        if chosen is None:
            return False
        turn = chosen.turn_ms, self._ranks[chosen]
        for each in self.receivers:
            if (
                not each.records
                and each.awaits_records_as_of(chosen.arrived_ms)
                and (each.reached.turn_ms, self._ranks[each]) < turn
            ):
                held = sum(arrival.size for receiver in self.receivers for arrival in receiver.arrivals)
                self.blocked = held < SPARE_BYTES + 2 * AHEAD_BYTES * len(self.receivers)
                return self.blocked
        return False

    def is_idle(self, wall_ms: int) -> bool:
        """Whether no record for this task is known, though the senders keep up with their partitions."""
        return (
            self.fresh
            and abs(wall_ms - self._ends_wall_ms) < FRESH_MS
            and not any(each.awaits_records_as_of(self.ends_ms - FRESH_MS) for each in self.receivers)
            and sum(len(each.records) for each in self.inputs) == sum(len(each.arrivals) for each in self.receivers)
        )

    @property
    def at_end(self) -> bool:
        """Whether the task has processed all that it gets up to the known ends."""
        return not any(each.records or each.awaits_records_as_of(self.ends_ms) for each in self.receivers)

    def update_checkpoint(self) -> None:
        """Brings the checkpoint up to date."""
        for sender in self.senders.values():
            sender.progress.taken = {
                each.where.partition: (each.processed_sequence, each.reached) for each in sender.receivers
            }
