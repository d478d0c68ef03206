"""The asyncio consumer of typed topics, with or without a group. It commits only records that are finished."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator, Mapping, Sequence
from typing import Any, Generic, TypeVar, Unpack

from logeion.wire.errors import ConfigError, LogeionError
from logeion.wire.records import Record as RawRecord

from .. import clock, crashes, telemetry
from ..consumer.classic_member import METADATA_AGE_S
from ..consumer.closing import Closing
from ..consumer.consumer import EARLIEST, LATEST, Consumer
from ..consumer.group_offsets import GroupOffsets
from ..consumer.joining import member_of
from ..consumer.member import Callback, Member
from ..consumer.spans import HandedSpans, TracedLoop
from ..errors import ClosedError
from ..forks import closed_here
from ..net.cluster import Cluster
from ..positions import Position, Start, TopicPartition, by_topic
from ..producer.producer import Producer
from ..producer.transaction_offsets import TransactionSource
from ..registry.readers import Readers, SchemaNeededError
from ..settings import ConsumerSettings, FetchSettings, checked
from ..topics import DecodeError, Record, Topic, dead_letter_headers, raw_topic

K = TypeVar("K")
V = TypeVar("V")

# (the record's Position, the record as fetched, the record as handed out)
Taken = tuple[Position, RawRecord, Record[K, V]]


class Batch(list[Record[K, V]]):
    """Records that count as finished together: when the loop asks for the next batch, or at ``commit``."""

    def __init__(self, records: Iterable[Record[K, V]], subscriber: Subscriber[K, V]) -> None:
        """Internal: ``Subscriber.batches`` makes it."""
        super().__init__(records)
        self._subscriber = subscriber

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)  # unpickled as a plain list: another process has no consumer to commit with

    def __copy__(self) -> Batch[K, V]:
        return Batch(self, self._subscriber)

    async def commit(self) -> None:
        """Marks these records as finished and commits them now. Does nothing without a group. Raises KafkaError."""
        self._subscriber.finish()
        await self._subscriber.commit()


class Subscriber(Generic[K, V]):
    """Reads records: iterate over the subscriber. A record counts as finished when the loop asks for the next one.

    With a group, finished records are committed every ``auto_commit_interval_ms``, before a partition is revoked, and
    on close. With ``enable_auto_commit=False`` only ``commit`` commits. A loop that does not ask for the next record
    within ``max_poll_interval_ms`` loses its partitions. The callbacks get lists of TopicPartition and may be
    coroutine functions.

    Without a group all partitions are read. Partitions that are added later are read from their beginning.
    """

    def __init__(
        self,
        cluster: Cluster,
        topics: Sequence[Topic[K, V]],
        *,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> None:
        """Raises ConfigError."""
        taken = checked(ConsumerSettings, settings, config)
        self._cluster = cluster
        self._topics = {topic.name: topic for topic in topics}
        self._readers = Readers(cluster)
        self._reads = {topic.name: self._readers.of(topic) for topic in topics}
        self._lacking: SchemaNeededError | None = None  # why the next record cannot be read yet
        self._group: str | None = taken.get("group_id")
        self._reset = taken.get("auto_offset_reset", "latest")
        self.max_records: int = taken.get("max_poll_records", 500)
        fetch = {name: value for name, value in taken.items() if name in FetchSettings.__annotations__}
        self._consumer = Consumer(cluster, **fetch)
        self._consumer.endless = True
        self._chunks: deque[tuple[Position, deque[RawRecord]]] = deque()
        # By position, the offset after the records that the program is working on. Empty without a group: no commits.
        self._handed: dict[Position, int] = {}
        self._passed: dict[Position, int] = {}  # after skipped and dead-letter records: finished with the next record
        # Records of plain bytes topics are made without ``Topic.read``, which a subclass of Topic may override.
        self._made: Any = Record
        self._raw = {topic.name for topic in topics if topic.is_raw and type(topic) is Topic}
        self._stopped = False
        self._dead: DecodeError | None = None
        self._dead_letters: Producer | None = None
        self._started = False
        self._growth: asyncio.Task[None] | None = None
        self.closing: Closing = Closing("consumer")
        self._spans = HandedSpans(self._group)
        telemetry.LAG.watch(self._lag)
        self.member: Member | None = None
        if self._group is not None:
            self.member = member_of(
                cluster, self._consumer, self._group, list(self._topics), taken, (on_assigned, on_revoked, on_lost)
            )

    async def __aenter__(self) -> Subscriber[K, V]:
        async with self.closing.while_open():
            await self._start()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        await self.close()

    def usable(self) -> None:
        """Internal: raises ClosedError if the consumer was closed before its first use; a loop would end without an
        error."""
        if not self._started:
            self.closing.check()

    async def _start(self) -> None:
        if self._started:
            return
        if self.member is not None:
            self.member.start()
        else:
            start = Start("start" if self._reset == "earliest" else "end")
            for topic in self._topics:
                await self._consumer.assign(topic, start)
            if self._topics:
                self._growth = asyncio.create_task(self._grow())
        self._started = True

    async def _grow(self) -> None:
        """Looks for partitions that are added after the start, and reads them from their beginning."""
        while True:
            await clock.sleep(METADATA_AGE_S)
            with contextlib.suppress(LogeionError):  # fetching meets the same error, and reports it
                for topic in self._topics:
                    known = {index for name, index in self._consumer.assignment if name == topic}
                    info = await self._cluster.topic(topic, fresh=True)
                    added = [partition.index for partition in info.partitions if partition.index not in known]
                    if added:
                        await self._consumer.assign(topic, Start("start"), partitions=added)

    def __aiter__(self) -> AsyncIterator[Record[K, V]]:
        records = self._records()
        return records if telemetry.tracer is None else TracedLoop(records, self._spans, self._spans.begin)

    async def _records(self) -> AsyncGenerator[Record[K, V], None]:
        self.usable()
        crashes.reading(self._group, asyncio.current_task())
        with self.closing:
            while True:
                for record in self.fetched():
                    yield record
                await self.fill()

    def batches(self, *, max_records: int | None = None, max_wait: float = 0.2) -> AsyncIterator[Batch[K, V]]:
        """Iterates over batches of up to ``max_records`` records (default: ``max_poll_records``).

        A batch holds the records that arrive within ``max_wait`` seconds of its first one.
        """
        batches = self._batches(max_records, max_wait)
        return batches if telemetry.tracer is None else TracedLoop(batches, self._spans, self._spans.begin_batch)

    async def _batches(self, max_records: int | None, max_wait: float) -> AsyncGenerator[Batch[K, V], None]:
        self.usable()
        crashes.reading(self._group, asyncio.current_task())
        with self.closing:
            while True:
                yield await self.next_batch(max_records, max_wait)

    async def batch(self, max_records: int | None = None, max_wait: float = 0.2) -> Batch[K, V]:
        """The next batch, of at least one record.

        No record is lost to an error or a cancellation: records gathered by then are in the next batch.
        """
        self._spans.end()
        batch = await self.next_batch(max_records, max_wait)
        self._spans.begin_batch(batch)
        return batch

    async def next_batch(self, max_records: int | None, max_wait: float) -> Batch[K, V]:
        """Internal: ``batch`` without a span."""
        most = self.max_records if max_records is None else max_records
        self.finish()
        gathered: list[Taken[K, V]] = []
        until: float | None = None
        try:
            while len(gathered) < most:
                if self._gather(gathered, most):
                    continue
                now = clock.now()
                if gathered:
                    until = now + max_wait if until is None else until
                    if now >= until or self._stopped or (self.member is not None and self.member.wanted_back):
                        break
                    await self.fill(until - now, idle=False)
                else:
                    await self.fill()
        except BaseException:
            self._put_back(gathered)
            raise
        return Batch(self._hand_out(gathered), self)

    def ready_batch(self, max_records: int) -> list[Record[K, V]]:
        """Internal: up to ``max_records`` records that are already fetched. Records handed out before count as
        finished.

        Raises what ``take`` raises.
        """
        self.finish()
        gathered: list[Taken[K, V]] = []
        self._gather(gathered, max_records)
        return self._hand_out(gathered)

    def _gather(self, gathered: list[Taken[K, V]], most: int) -> bool:
        """Moves fetched records to ``gathered``; returns whether there were any.

        A record that cannot be decoded raises its error only after the records before it are handed out.
        """
        had = len(gathered)
        self._stopped = False
        try:
            while len(gathered) < most:
                # A fast path for topics of plain bytes, without a call for each record.
                while (chunk := self._chunk()) is not None and chunk[0].tp.topic in self._raw:
                    position, records = chunk
                    tp, pop = position.tp, records.popleft
                    for _ in range(min(most - len(gathered), len(records))):
                        raw = pop()
                        record = self._made(*tp, raw.offset, raw.timestamp, raw.key, raw.value, raw.headers)
                        gathered.append((position, raw, record))
                    if len(gathered) == most:
                        return True
                if (found := self._next()) is None:
                    break
                gathered.append(found)
        except Exception:
            if not gathered:
                raise
            self._stopped = True  # the next batch raises the same error again
        return len(gathered) > had

    def _hand_out(self, gathered: Sequence[Taken[K, V]]) -> list[Record[K, V]]:
        if self.member is not None:
            for position, raw, _ in gathered:
                self._handed[position] = raw.offset + 1
            self._hand_passed()
        return [record for _, _, record in gathered]

    def _hand_passed(self) -> None:
        for position, offset in self._passed.items():
            self._handed[position] = max(offset, self._handed.get(position, 0))
        self._passed.clear()

    def _put_back(self, gathered: Sequence[Taken[K, V]]) -> None:
        first: dict[Position, int] = {}
        for position, raw, _ in gathered:
            first.setdefault(position, raw.offset)
        for position, offset in first.items():
            self._passed.pop(position, None)  # the skipped record may come after those put back
            if position.paused and not position.gone:
                self._read_again(position, offset)
        for position, raw, _ in reversed(gathered):
            if self._chunks and self._chunks[0][0] is position:
                self._chunks[0][1].appendleft(raw)
            else:
                self._chunks.appendleft((position, deque([raw])))

    # The steps of iterating. They run on the thread of the program's own loop.

    def fetched(self) -> Iterator[Record[K, V]]:
        """Internal: yields the records that are already fetched; then call ``fill``.

        A record counts as finished when the next one is asked for. Raises DecodeError, and again at every call until
        the program seeks past the record.
        """
        member, handed, now, make = self.member, self._handed, clock.now, self._made
        while True:
            # The same as repeated calls of ``take``, inlined for speed.
            while (chunk := self._chunk()) is not None:
                if handed:
                    self.finish()
                position, records = chunk
                tp = position.tp
                topic, partition = tp
                raw_topic, read, pop = topic in self._raw, self._reads[topic], records.popleft
                while records and not (position.gone or position.paused):
                    raw = records[0]
                    offset = raw.offset
                    if raw_topic:
                        record = make(topic, partition, offset, raw.timestamp, raw.key, raw.value, raw.headers)
                    else:
                        try:
                            record = read(tp, raw)
                        except (DecodeError, SchemaNeededError):
                            break  # ``take`` below applies the topic's error policy, or has ``fill`` get the schema
                    pop()
                    if member is None:
                        yield record
                        continue
                    handed[position] = offset + 1
                    yield record
                    if handed.pop(position, 0):  # 0: ``_read_again`` moved the entry to a new Position
                        position.done = offset + 1
                    member.last_back = now()
                    if member.wanted_back:
                        return
                else:
                    continue
                break
            taken = self.take()
            if taken is None:
                return
            yield taken

    here = fetched  # the name in earlier releases

    def take(self) -> Record[K, V] | None:
        """Internal: the next record that is already fetched, or None: then call ``fill``.

        Records handed out before count as finished. Raises DecodeError, and again at every call until the program seeks
        past the record.
        """
        if self._handed:
            self.finish()
        found = self._next()
        if self.member is not None:
            if found is not None:
                self._handed[found[0]] = found[1].offset + 1
            if self._passed:
                self._hand_passed()
        return None if found is None else found[2]

    def _chunk(self) -> tuple[Position, deque[RawRecord]] | None:
        """The position and fetched records to take the next record from; None if no record may be handed out now."""
        member = self.member
        if member is not None:
            member.last_back = clock.now()
            if member.wanted_back:
                return None
        if self._dead is not None or self.closing.begun:
            return None  # keep the chunks: ``position`` reads them while the consumer is being closed
        chunks = self._chunks
        while chunks:
            position, records = chunks[0]
            if records and not (position.gone or position.paused):
                return chunks[0]
            chunks.popleft()
        return None

    def _next(self) -> Taken[K, V] | None:
        """Takes the next record out of the fetched ones, and applies its topic's ``on_decode_error`` policy.

        If the policy is to raise, raises DecodeError and leaves the record in. A record whose schema is not fetched
        yet stays in, too.
        """
        self._lacking = None
        while (chunk := self._chunk()) is not None:
            position, records = chunk
            raw = records[0]
            topic = self._topics[position.tp.topic]
            try:
                record = self._reads[topic.name](position.tp, raw)
            except SchemaNeededError as lacking:
                self._lacking = lacking
                return None
            except DecodeError as error:
                telemetry.FAILED.add(1, self._group or "", topic.name, telemetry.error_type(error))
                if topic.policy == "raise":
                    raise
                if topic.policy == "dead-letter":
                    self._dead = error
                    return None
                records.popleft()
                self._passed[position] = raw.offset + 1
                continue
            records.popleft()
            return position, raw, record
        return None

    def finish(self) -> None:
        """Internal: marks all records handed out so far as finished."""
        if self._handed:
            # A copy: ``close`` may run in another thread, or in a signal handler that interrupts this loop.
            for position, offset in list(self._handed.items()):
                position.done = offset
            self._handed.clear()

    async def fill(self, timeout_s: float | None = None, *, idle: bool = True) -> None:
        """Internal: waits until there is a record to take, or ``timeout_s`` is over.

        Raises fetch errors, RegistryError and ClosedError.
        """
        async with self.closing.while_open():
            try:
                await self._fill(timeout_s, idle)
            except LogeionError as error:
                if not isinstance(error, ClosedError):
                    telemetry.READ_ERRORS.add(1, self._group or "", telemetry.error_type(error))
                raise

    async def _fill(self, timeout_s: float | None, idle: bool) -> None:
        self._cluster.check_here()
        if not self._started:
            await self._start()
        if self._dead is not None:
            await self._bury(self._dead)
            return
        if idle:
            self._hand_passed()
            self.finish()
        member = self.member
        if member is None or not idle:
            await self._fetch(timeout_s, idle)
            return
        member.back.set()
        try:
            await member.not_wanted()
            await self._fetch(timeout_s)
        finally:
            # The program has records from here on: a revocation waits until the program's loop asks for more.
            member.last_back = clock.now()
            member.back.clear()

    async def _fetch(self, timeout_s: float | None, idle: bool = True) -> None:
        if (lacking := self._lacking) is not None:
            self._lacking = None
            await self._readers.fetch(lacking, timeout_s)
            return
        for position, records in await self._consumer.getchunks(timeout_s=timeout_s, idle=idle):
            self._readers.forget_unknown()
            self._chunks.append((position, deque(records)))
            telemetry.CONSUMED.add(len(records), self._group or "", position.tp.topic)

    def _lag(self) -> telemetry.Samples:
        waiting = {position: len(records) for position, records in self._chunks.copy()}
        lags: dict[telemetry.Labels, float] = {}
        for at in self._consumer.positions:
            if at.high_watermark >= 0 and not at.gone:
                labels = (self._group or "", at.tp.topic, str(at.tp.partition))
                lags[labels] = max(at.high_watermark - at.next_record, 0) + waiting.get(at, 0)
        return lags

    async def _bury(self, error: DecodeError) -> None:
        topic = self._topics[error.where.topic]
        if self._dead_letters is None:
            self._dead_letters = await Producer(self._cluster, linger_ms=0).__aenter__()
        raw = error.raw
        # With the record's own timestamp, retention might delete the letter at once.
        await self._dead_letters.send(topic.dead_letters, raw.value, raw.key, headers=dead_letter_headers(error))
        self._dead = None
        if self._chunks and self._chunks[0][1] and self._chunks[0][1][0] is raw:
            position, records = self._chunks[0]
            records.popleft()
            self._passed[position] = raw.offset + 1

    def assign(
        self, positions: Mapping[TopicPartition, int], epochs: Mapping[TopicPartition, int] | None = None
    ) -> None:
        """Reads exactly these partitions, from these offsets. Only without a group, and instead of ``async with``.

        ``epochs`` are the leader epochs of the records before those offsets, where known.
        """
        self._started = True
        for tp in self._consumer.assignment:
            if tp not in positions:
                self._consumer.drop(tp)
        for tp, offset in positions.items():
            self._consumer.place(tp, offset, epoch=-1 if epochs is None else epochs.get(tp, -1))

    # Positions and commits

    def position(self, tp: TopicPartition) -> int:
        """The offset of the next record to be handed out. Raises KeyError if the partition is not assigned."""
        now = self._consumer.at(tp)
        for position, records in self._chunks:
            if position is now and records:
                return records[0].offset
        return self._consumer.position(*tp)

    def stand(self) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
        """Internal: the ``position`` of each assigned partition, and the leader epoch of the record before it (-1:
        unknown)."""
        where = {tp: self.position(tp) for tp in self.assignment}
        known = {tp: self._consumer.at(tp) for tp in where}
        return where, {tp: at.epoch_before(where[tp]) for tp, at in known.items() if at is not None}

    @property
    def ready(self) -> bool:
        """Internal: whether ``take`` probably has a record: whether it can be decoded is only known once it is
        taken."""
        return any(records and not at.gone and not at.paused for at, records in self._chunks)

    @property
    def reader(self) -> Consumer:
        """Internal: the consumer that fetches for this subscriber."""
        return self._consumer

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that the consumer reads now."""
        return self._consumer.assignment

    async def commit(self) -> None:
        """Commits all records handed out so far, including the current one.

        Raises KafkaError if the coordinator refuses the commit, and ClosedError after ``close``.
        """
        self.closing.check_end()
        self.finish()
        if self.member is not None:
            await self.member.commit()

    async def committed(self) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition; empty without a group."""
        return await GroupOffsets(self._cluster).offsets(self._group, stable=True) if self._group is not None else {}

    async def seek(self, tp: TopicPartition, offset: int) -> None:
        """Continues reading partition ``tp`` at ``offset``. Raises KeyError if the partition is not assigned."""
        if tp not in self._consumer.assignment:
            raise KeyError(tp)
        if self._dead is not None and self._dead.where == tp:
            self._dead = None
        # Records handed out before the seek belong to the old Position, so finishing them does not affect the new one.
        before = self._consumer.at(tp)
        position = self._consumer.place(tp, offset)
        position.done = offset
        position.committed = before.committed if before is not None else -1

    async def seek_to_time(self, timestamp_ms: int) -> None:
        """Continues each assigned partition at its first record from ``timestamp_ms`` or later, else at its end."""
        for topic, indexes in by_topic(self._consumer.assignment).items():
            found = await self._consumer.offsets(topic, indexes, timestamp_ms)
            if min(found.values()) < 0:
                ends = await self._consumer.offsets(topic, indexes, LATEST)
                found = {index: offset if offset >= 0 else ends[index] for index, offset in found.items()}
            for index, offset in found.items():
                await self.seek(TopicPartition(topic, index), offset)

    async def seek_to_beginning(self) -> None:
        """Continues each assigned partition at its first record."""
        await self.seek_to_time(EARLIEST)

    async def pause(self, *partitions: TopicPartition) -> None:
        """Stops reading these partitions (default: all) until ``resume``. Raises KeyError if one is not assigned."""
        await self._pause(partitions, True)

    async def resume(self, *partitions: TopicPartition) -> None:
        """Continues reading these paused partitions (default: all). Raises KeyError if one is not assigned."""
        await self._pause(partitions, False)

    async def _pause(self, partitions: Sequence[TopicPartition], paused: bool) -> None:
        for tp in partitions or self._consumer.assignment:
            # Fetched records that are not handed out yet are dropped here, and fetched again after ``resume``.
            left = next(
                (records[0].offset for at, records in self._chunks if at.tp == tp and not at.gone and records), -1
            )
            before = self._consumer.at(tp)
            if paused and left >= 0 and before is not None:
                self._read_again(before, left)
            self._consumer.pause(tp, paused)

    def _read_again(self, before: Position, offset: int) -> None:
        """Fetches the partition again from ``offset``. Finished records and those handed out keep their state."""
        position = self._consumer.place(before.tp, offset)
        position.follow(before)
        for offsets in (self._handed, self._passed):
            if before in offsets:
                offsets[position] = offsets.pop(before)

    async def close(self) -> None:
        """Commits the finished records (not the current one), leaves the group and stops reading.

        A loop that reads from the consumer, or waits for a record, ends. In a forked child process ``close`` does
        nothing: the consumer belongs to the parent.
        """
        if self._cluster.elsewhere:
            closed_here()
            return
        self._spans.end()
        self._consumer.stop()
        await self.closing.close(self._close)

    async def _close(self) -> None:
        self._readers.close()
        if self._growth is not None:
            self._growth.cancel()
            await asyncio.gather(self._growth, return_exceptions=True)
        try:
            if self.member is not None:
                await self.member.close()
        finally:
            await self._consumer.close()
            if self._dead_letters is not None:
                await self._dead_letters.close()


def typed(topics: Sequence[Any]) -> list[Topic[Any, Any]]:
    """These topics as Topic objects; a name stands for a topic of bytes."""
    return [raw_topic(topic) if isinstance(topic, str) else topic for topic in topics]


def source_of(consumer: Subscriber[Any, Any]) -> TransactionSource:
    """The consumer's part in a new transaction.

    Raises TypeError, and ConfigError for a consumer whose offsets a transaction cannot commit.
    """
    if not hasattr(consumer, "member"):
        raise TypeError(f"a transaction takes consumers from client.consume(…), not {type(consumer).__name__}")
    if consumer.member is None:
        raise ConfigError("a transaction commits offsets for a group: create the consumer with group=…")
    if consumer.member.auto_commit:
        raise ConfigError(
            "this consumer would also commit the offsets of aborted transactions: "
            "create it with enable_auto_commit=False"
        )
    return TransactionSource(consumer.member, consumer.reader, consumer.finish, consumer.seek)
