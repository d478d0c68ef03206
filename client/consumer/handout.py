"""The fetched records that wait for the program, and their hand-out: one by one, or in batches.

None of this waits, so a blocking consumer takes records on the program's own thread.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from logeion.wire.errors import ConfigError, LogeionError
from logeion.wire.records import RAW

from .. import clock, telemetry, troubles
from ..answers import Deferred
from ..positions import Position, TopicPartition
from ..progress import ReadProgress
from ..registry.readers import Read, Readers, SchemaNeededError
from ..topics import DecodeError, Record, Topic, plain_decoders
from .consumer import Consumer
from .life import Life
from .look_ahead import Dead, LookAhead, Parts, read_unless_decoded

# By partition, the offset after the last record that was handed out.
Ends = dict[TopicPartition, int]
# Records of one partition, whether they are ready for the program without ``Topic.read``, and those that follow.
Chunk = tuple[Position, deque[Any], bool, Deferred]
NONE_DEFERRED: Deferred = Deferred(RAW)
# How many deferred records are decoded at once. With a few headers each, they still begin no garbage collection.
RUN = 125


def refused_during_run(what: str) -> ConfigError:
    return ConfigError(f"{what} is not possible during run(): call stop(), and wait until run() has returned")


class Gathered:
    """The records of a batch that is not handed out yet."""

    def __init__(self) -> None:
        self.runs: list[tuple[Position, list[Any], list[Any]]] = []  # the records as fetched, and for the program
        self.count: int = 0
        self.is_stopped: bool = False  # the next record raises an error

    def add_records(self, position: Position, fetched: list[Any], records: list[Any]) -> None:
        if fetched:
            self.runs.append((position, fetched, records))
            self.count += len(fetched)


class Handout[K, V]:
    """Reports to each partition's ``ReadProgress`` what is handed out, skipped and finished."""

    def __init__(
        self, consumer: Consumer, life: Life, readers: Readers, topics: Sequence[Topic[K, V]], group: str | None
    ) -> None:
        self._consumer, self._life, self._readers, self._group = consumer, life, readers, group or ""
        self._topics: dict[str, Topic[K, V]] = {}
        self._reads: dict[str, Read] = {}
        self._decoders: dict[str, tuple[Any, Any]] = {}
        self.add_topics(topics)
        # Records of plain bytes topics are made without ``Topic.read``, which a subclass of Topic may override.
        self.public: set[str] = {topic.name for topic in topics if topic.is_raw and type(topic) is Topic}
        self._skips = any(topic.policy != "raise" for topic in topics)  # then batches need their progress, too
        self._chunks: deque[Chunk] = deque()
        self.in_use: set[Position] = set()  # the positions whose records the program is working on
        self._ends_drops = 0  # the consumer's ``drops`` when ``ends`` was last made anew
        self.ends: Ends = {}  # as of the last batch or ``mark_records_finished``; each batch has a copy for ``commit``
        self.has_group: bool = group is not None
        self.tracks: bool = group is not None  # whether finished records can be committed
        self.lacking: SchemaNeededError | None = None  # why the next record cannot be read yet
        self.dead: Dead | None = None  # the next record waits for its letter; those of later ones go with it
        self.ahead: LookAhead = LookAhead(self._group)
        self.is_reserved: bool = False  # ``run`` takes all records

    def add_topics(self, topics: Sequence[Topic[K, V]]) -> None:
        self._topics |= {topic.name: topic for topic in topics}
        self._reads |= {topic.name: self._readers.decoder_for_topic(topic) for topic in topics}
        self._decoders |= {topic.name: plain_decoders(topic) for topic in topics}

    def add_records(self, position: Position, records: list[Any] | Deferred) -> None:
        """Queues records from ``Consumer.getchunks``."""
        is_public = position.tp.topic in self.public
        if not self._chunks:
            self.ahead.decoded.clear()
        if isinstance(records, Deferred):
            self._chunks.append((position, deque(), is_public, records))
        else:
            self._chunks.append((position, deque(records), is_public, NONE_DEFERRED))

    # What waits

    @property
    def is_empty(self) -> bool:
        return not any((records or later.count) and not at.gone for at, records, _, later in self._chunks)

    @property
    def has_unpaused_records(self) -> bool:
        """Whether a record of a partition waits that is neither paused nor blocked."""
        blocked = self._consumer.blocked
        return any(
            (records or later.count) and not (at.gone or at.paused or at.tp in blocked)
            for at, records, _, later in self._chunks
        )

    def has_decoded_records(self, count: int) -> bool:
        """Whether ``count`` records come next that need no ``Topic.read``, so that none of them is skipped."""
        for at, records, is_public, later in self._chunks:
            if not is_public or at.gone or at.paused:
                break
            if (count := count - len(records) - later.count) <= 0:
                return True
        return False

    def buffered_counts(self) -> dict[Position, int]:
        """How many records wait. Any thread may ask."""
        counts: dict[Position, int] = {}
        for position, records, _, later in self._chunks.copy():
            counts[position] = counts.get(position, 0) + len(records) + later.count
        return counts

    def next_offset(self, position: Position | None) -> int | None:
        """The offset of this position's first waiting record. A callback's thread may ask while the program reads."""
        for at, records, _, later in self._chunks.copy():
            if at is position and (records or later.count):
                offset: int = records[0].offset if records else later.offset
                return offset
        return None

    def _next_ready_chunk(self, wanted: int) -> Chunk | None:
        """The chunk to take the next record from; None if no record may be handed out now."""
        if self.is_reserved:
            raise refused_during_run("another loop over the consumer")
        self._life.asked_at = now = clock.now()
        chunks = self._chunks
        # Else the chunks are kept: ``position`` reads them while the consumer is being closed.
        while chunks and self.dead is None and now < self._life.hands_out_until:
            position, records, _, later = chunk = chunks[0]
            if position.gone or position.paused or not (records or later.count):
                chunks.popleft()
            elif records:
                return chunk
            elif later.error is None:
                later.decode_into(records, wanted)
            else:
                break
        return None

    @property
    def _next_decode_error(self) -> LogeionError | None:
        """Why the next record cannot be decoded, although its batch has the right CRC."""
        if not self._chunks:
            return None
        position, records, _, later = self._chunks[0]
        return None if records or position.gone else later.error

    def fail_undecodable_partition(self) -> None:
        """Sets a partition back to deferred records that cannot be decoded, and gives it their error."""
        if (error := self._next_decode_error) is not None:
            position, _, _, later = self._chunks[0]
            self.refetch_from(position, later.offset).stop_at_decode_error(error)

    # One by one

    def iter_records(self) -> Iterator[Record[K, V]]:
        """The same as repeated calls of ``next_record``, inlined for speed."""
        tracks, life, in_use, now = self.tracks, self._life, self.in_use, clock.now
        while True:
            self.mark_records_finished()
            self.lacking = None
            if (chunk := self._next_ready_chunk(RUN)) is None:
                return
            position, records, is_public, _ = chunk
            tp, progress = position.tp, position.progress
            topic, partition = tp
            read, (decode_key, decode_value) = self._reads[topic], self._decoders[topic]
            decoded = self.ahead.decoded.get(position)
            while records and not (position.gone or position.paused):
                if is_public:
                    record = raw = records.popleft()
                else:
                    raw = records[0]
                    if decoded and (found := decoded.pop(raw.offset, None)) is not None:
                        if isinstance(found, Parts):
                            key, value = found.key, found.value
                            record = Record(topic, partition, raw.offset, raw.timestamp, key, value, raw.headers)
                        elif isinstance(found, Record):
                            record = found
                        elif self._apply_decode_error_policy(chunk, found, 1):
                            continue
                        else:
                            return
                    else:
                        try:
                            if decode_value is None or raw.value is None:
                                record = read(tp, raw)
                            else:
                                key = None if raw.key is None else decode_key(raw.key)
                                value = decode_value(raw.value)
                                record = Record(topic, partition, raw.offset, raw.timestamp, key, value, raw.headers)
                        except ValueError, DecodeError, SchemaNeededError:
                            break  # ``next_record`` below applies the topic's error policy, or has the schema fetched
                    records.popleft()
                if not tracks:
                    yield record
                    continue
                progress.handed = end = raw.offset + 1
                if position not in in_use:
                    in_use.add(position)
                yield record
                if end > progress.finished:
                    progress.finished = end
                life.asked_at = asked_at = now()
                if asked_at >= life.hands_out_until:
                    return
            else:
                continue
            if (taken := self.next_record()) is None:
                return
            yield taken

    def next_record(self) -> Record[K, V] | None:
        """The next record, or None. Records handed out before count as finished. Raises DecodeError."""
        in_use, life = self.in_use, self._life
        if len(in_use) == 1 and self._chunks and (now := clock.now()) < life.hands_out_until and self.dead is None:
            # The usual case, without calls: the record follows the one that the program has just finished.
            position, records, is_public, _ = self._chunks[0]
            if is_public and records and position in in_use and not (position.gone or position.paused):
                life.asked_at = now
                progress = position.progress
                progress.finished = self.ends[position.tp] = progress.handed
                following: Record[K, V] = records.popleft()
                progress.handed = following.offset + 1
                in_use.add(position)  # a commit in another thread may just have removed it
                return following
        if in_use:
            self.mark_records_finished()
        self.lacking = None
        while (chunk := self._next_ready_chunk(RUN)) is not None:
            position, records, is_public, _ = chunk
            tp = position.tp
            read = self._read_for(position) if self.ahead.decoded else self._reads[tp.topic]
            try:
                record: Record[K, V] = records[0] if is_public else read(tp, records[0])
            except (DecodeError, SchemaNeededError) as error:
                if self._apply_decode_error_policy(chunk, error, 1):
                    continue
                break
            position.progress.handed = position.progress.gathered = records.popleft().offset + 1
            if self.tracks:
                in_use.add(position)
            return record
        return None

    def _read_for(self, position: Position) -> Read:
        return read_unless_decoded(self.ahead.decoded.get(position), self._reads[position.tp.topic])

    def mark_records_finished(self) -> None:
        """Marks all records handed out so far as finished."""
        if self.in_use:
            # A copy: ``close`` may run in another thread, or in a signal handler that interrupts this loop.
            for position in tuple(self.in_use):
                progress = position.progress
                progress.finished = self.ends[position.tp] = progress.handed
            self.in_use.clear()

    # Records that cannot be decoded

    def _apply_decode_error_policy(self, chunk: Chunk, error: DecodeError | SchemaNeededError, wanted: int) -> bool:
        """Applies the topic's ``on_decode_error`` to the chunk's first record. Returns whether it was removed.

        The record stays if the policy raises the error, and until its dead letter is sent or its schema is fetched.
        ``wanted`` is the number of records that the caller still wants.
        """
        if isinstance(error, SchemaNeededError):
            self.lacking = error
            return False
        position, records, _, _ = chunk
        if not position.progress.has_skipped(offset := records[0].offset):
            topic = self._topics[position.tp.topic]
            telemetry.FAILED.add(1, self._group, topic.name, telemetry.error_type_label(error))
            troubles.note_error(self._group, error, is_final=topic.policy != "raise")
            if topic.policy != "skip" and not self.ahead.take_stored_letter(error):
                if topic.policy == "raise":
                    raise error
                self.wait_for_letter(position, error, wanted)
                return False
            position.progress.mark_skipped(offset)
        records.popleft()
        return True

    def wait_for_letter(self, position: Position, error: DecodeError, wanted: int) -> None:
        """Stops the hand-out until the letter of the next record, which has this error, is stored."""
        following = self._iter_following_records(topic := position.tp.topic)
        read, decoders = self._reads[topic], self._decoders[topic]
        self.dead = self.ahead.find_dead_records((position, error), following, read, decoders, wanted)

    def _iter_following_records(self, topic: str) -> Iterator[tuple[Position, list[Any]]]:
        """The records after the next one, a few at a time, as far as they are of this topic and can be read."""
        for number, (position, records, _, later) in enumerate(self._chunks.copy()):
            if position.gone or position.paused or position.tp in self._consumer.blocked:
                continue
            if position.tp.topic != topic:
                return
            yield position, list(islice(records, 0 if number else 1, None))
            while later.count:
                if later.error is not None:
                    return
                had = len(records)
                later.decode_into(records, RUN)
                yield position, list(islice(reversed(records), len(records) - had))[::-1]

    @property
    def dead_letter_topic(self) -> str:
        """The topic that ``on_decode_error`` names for ``dead``; else empty."""
        return self._topics[self.dead[0][0].tp.topic].dead_letters if self.dead else ""

    def skip_dead_lettered_record(self) -> None:
        """Passes the next record if its dead letter is stored, and lets the hand-out go on."""
        dead, self.dead = self.dead, None
        if dead and self.ahead.take_stored_letter(error := dead[0][1]):
            dead[0][0].progress.mark_skipped(error.raw.offset)
            if self._chunks and self._chunks[0][1] and self._chunks[0][1][0] is error.raw:
                self._chunks[0][1].popleft()

    def cancel_letter(self, partitions: Container[TopicPartition]) -> None:
        """Lets the hand-out go on if it waits for the letter of a record in these partitions."""
        if self.dead and self.dead[0][0].tp in partitions:
            self.dead = None

    # Batches

    def fill_batch(self, gathered: Gathered, most: int) -> bool:
        """Moves waiting records to ``gathered``, until it has ``most``. Returns whether there were any.

        A record that cannot be decoded raises its error only after the records before it are handed out.
        """
        had, gathered.is_stopped, self.lacking = gathered.count, False, None
        try:
            while gathered.count < most and (chunk := self._next_ready_chunk(most - gathered.count)) is not None:
                try:
                    self._fill_batch_from_chunk(gathered, chunk, min(most - gathered.count, len(chunk[1])))
                except (DecodeError, SchemaNeededError) as error:
                    if not self._apply_decode_error_policy(chunk, error, most - gathered.count):
                        break
            gathered.is_stopped = self._next_decode_error is not None
        except Exception:
            if not gathered.count:
                raise
            gathered.is_stopped = True  # the next batch raises the same error again
        return gathered.count > had

    def _fill_batch_from_chunk(self, gathered: Gathered, chunk: Chunk, count: int) -> None:
        position, records, is_public, _ = chunk
        tp, progress, read = position.tp, position.progress, self._read_for(position)
        fetched: list[Any] = []
        made = fetched if is_public else []
        try:
            if is_public:
                fetched += map(deque.popleft, [records] * count)  # one step: no signal handler or thread comes between
                progress.gathered = fetched[-1].offset + 1
                return
            for _ in range(count):
                made.append(read(tp, raw := records[0]))
                fetched.append(raw)
                records.popleft()
                progress.gathered = raw.offset + 1
                if position.gone or position.paused:
                    break
        finally:
            gathered.add_records(position, fetched, made)

    def deliver_batch(self, gathered: Gathered) -> list[Record[K, V]]:
        """The records for the program. They count as finished at the next ``mark_records_finished``."""
        batch: list[Record[K, V]] = []
        for position, fetched, records in gathered.runs:
            batch += records
            if self.tracks or self._skips:
                position.progress.handed = self.ends[position.tp] = fetched[-1].offset + 1
                self.in_use.add(position)
        return batch

    def decode_again(self, tp: TopicPartition, fetched: Any) -> Record[K, V]:
        """The program's form of a record that ``Gathered`` has as it was fetched."""
        return fetched if isinstance(fetched, Record) else self._reads[tp.topic](tp, fetched)

    def refresh_finished_offsets(self) -> None:
        """Call this before a batch takes its ``ends``: one from before a seek or a reset could cover later batches."""
        if self._ends_drops != self._consumer.drops:
            self._ends_drops = self._consumer.drops
            self.ends = {at.tp: max(at.progress.handed, at.progress.finished) for at in self._consumer.positions}

    def drop_outdated_records(self, gathered: Gathered) -> None:
        """Removes the records from before a seek, a reset or a revocation."""
        gathered.runs = [run for run in gathered.runs if self._current_position_for(run[0]) is not None]
        gathered.count = sum(len(fetched) for _, fetched, _ in gathered.runs)

    def put_back_records(self, gathered: Gathered) -> None:
        """Makes these records the next ones again."""
        firsts = {at.progress: (at, fetched[0].offset) for at, fetched, _ in reversed(gathered.runs)}
        for position, offset in firsts.values():
            current = self._current_position_for(position)
            if current is not None and not current.gone and (current.paused or current is not position):
                self.refetch_from(current, offset)
        for position, fetched, records in reversed(gathered.runs):
            if self._chunks and self._chunks[0][0] is position:
                self._chunks[0][1].extendleft(reversed(fetched))
            else:
                self._chunks.appendleft((position, deque(fetched), fetched is records, NONE_DEFERRED))

    def refetch_from(self, before: Position, offset: int) -> Position:
        """Fetches the partition again from ``offset``. Finished records and those handed out keep their state."""
        position = self._consumer.place(before.tp, offset)
        position.inherit_state(before)
        return position

    def take_back(self, ends: Ends, *, has_send_failed: bool = False) -> Ends:
        """Makes the records from these offsets on unfinished, and the next ones. Returns where it has gone back.

        A seek wins, unless the record was finished before it: the program has not meant to skip that one.
        """
        taken: Ends = {}
        for tp, offset in ends.items():
            if (position := self._consumer.at(tp)) is None:
                continue
            progress = position.progress
            if was_ahead := has_send_failed and progress.ahead != progress.listed:
                progress.ahead = progress.listed  # the send may belong to a record that ``run`` has finished
            if progress.start <= offset and (offset < progress.handed or was_ahead):
                taken[tp] = max(offset, progress.committable_offset_up_to(offset))
                self.rewind(tp, progress, taken[tp])
            elif (first := progress.first_left_behind(offset)) is not None:
                taken[tp] = first
                self._consumer.seek(tp, first)
        self.in_use -= {at for at in self.in_use if at.tp in taken}
        self.cancel_letter(taken)
        return taken

    def unfinished_offsets(self, positions: Iterable[Position]) -> Ends:
        """Where the unfinished records of these positions begin. Any thread may ask."""
        found = {}
        for position in positions:
            progress = position.progress
            if progress.handed > (finished := progress.finished):
                found[position.tp] = finished if finished >= 0 else progress.start
        return found

    # For ``run``

    def reserve(self) -> None:
        """Makes every other way to take records raise ConfigError, also in a loop that has begun."""
        self.mark_records_finished()
        self.is_reserved, chunks = True, self._chunks
        self._chunks = deque((at, records.copy(), is_public, later) for at, records, is_public, later in chunks)
        for _, records, _, _ in chunks:
            records.clear()

    def fill_from_unblocked_partition(self, gathered: Gathered, room: Callable[[TopicPartition], int]) -> bool:
        """Moves up to ``room`` records of one partition to ``gathered``, also if it then raises DecodeError.

        Returns whether to call it again before the next read.
        """
        self.lacking, blocked = None, self._consumer.blocked
        while self._chunks and self.dead is None and clock.now() < self._life.hands_out_until:
            position, records, _, later = chunk = self._chunks[0]
            if position.gone or position.paused or not (records or later.count):
                self._chunks.popleft()
            elif position.tp in blocked:
                self._chunks = deque(sorted(self._chunks, key=lambda other: other[0].tp in blocked))
                if self._chunks[0][0].tp in blocked:
                    break
            elif records:
                try:
                    self._fill_batch_from_chunk(gathered, chunk, min(room(position.tp), len(records)))
                except (DecodeError, SchemaNeededError) as error:
                    return self._apply_decode_error_policy(chunk, error, 1) or bool(gathered.count)
                return True
            elif later.error is None:
                later.decode_into(records, room(position.tp))
            else:
                break
        return False

    @property
    def needs_read(self) -> bool:
        """Whether the next record waits for a step of ``Subscriber.fill``."""
        return self.lacking is not None or self.dead is not None or self._next_decode_error is not None

    def rewind(self, tp: TopicPartition, progress: ReadProgress, offset: int) -> None:
        """Fetches a partition again from its oldest unfinished record, unless the consumer has lost it.

        The records that ``run`` has finished beyond it stay finished, also for the last commit of ``close``.
        """
        before = self._consumer.at(tp)
        if before is not None and before.progress is progress:
            progress.ahead = progress.list_finished_records(progress.commit_base, before.epochs)
            position = before if before.gone else self.refetch_from(before, offset)  # gone: ``close`` has begun
            position.progress = progress.without_records_from(offset)

    def _current_position_for(self, position: Position) -> Position | None:
        """This position, or the one that a pause has made of it. None after a seek, a reset or a revocation."""
        current = self._consumer.at(position.tp)
        return current if current is not None and current.progress is position.progress else None
