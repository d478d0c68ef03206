"""Sends the dead letters of a queue, a group or a processor back to their topics.

No letter is deleted. A consumer group remembers which letters were sent, and moves on only after the brokers have
acknowledged them. So an interrupted redrive may send a letter twice, but leaves none out. Only the group's
one member sends, so a second redrive at the same time is refused.
"""

from __future__ import annotations

import contextlib
import shlex
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Sequence

import msgspec

from logeion.wire.batch import BatchHeader, verify_crc
from logeion.wire.errors import LogeionError, MessageTooLargeError, OffsetOutOfRangeError, TopicAuthorizationFailedError
from logeion.wire.receipts import REDRIVE_PREFIX
from logeion.wire.records import Record, decode_batch_records

from ..admin.group_lock import GroupLock
from ..admin.places import Place, Placed, resolve_target_offsets
from ..consumer.consumer import EARLIEST, LATEST, Consumer
from ..consumer.group_offsets import GroupOffsets
from ..consumer.scan import FETCH_BYTES, Scan
from ..errors import BufferFullError, ClientError, said
from ..net.cluster import Cluster
from ..positions import RECORDS_BYTES_MAX, TopicPartition
from ..producer.producer import Delivery, Producer
from ..producer.record_bytes import record_size_upper_bound
from ..producer.too_large import may_be_too_large
from .headers import Origin, parse_origin
from .sources import LetterSource

REDRIVE_HEADER = "logeion.redrive.group"
# The most letters between two commits.
TOGETHER = 500
# Originals that lie further apart are fetched separately.
NEAR_OFFSETS = 5000

Unpack = Callable[[memoryview, BatchHeader], list[Record]]


class Redriven(msgspec.Struct, frozen=True):
    """The result of sending dead letters back."""

    sent: dict[str, int]
    """The number of sent letters, by topic."""
    empty: int
    """The number of letters that have no copy of their record, and whose original is gone."""


class Letter(msgspec.Struct, eq=False):
    """A dead letter: its own offset (``at``), what its headers tell, and the job as far as it is copied."""

    at: int
    origin: Origin
    job: Record

    @property
    def place(self) -> TopicPartition:
        """The job's partition."""
        return self.origin.place

    @property
    def offset(self) -> int:
        """The job's offset."""
        return self.origin.offset

    @property
    def may_lack_parts(self) -> bool:
        """Whether the original may have more. A client's letter has all of its record, or nothing."""
        job = self.job
        return not job.headers and (self.origin.is_of_queue or (job.key is None and job.value is None))


def progress_group_id(name: str) -> str:
    """The consumer group that remembers how far the dead letters of this queue or group were sent back."""
    return REDRIVE_PREFIX + name


def decode_batch(batch: memoryview, header: BatchHeader) -> list[Record]:
    """The records of a batch, within a client's limit. A node's console has lower limits."""
    verify_crc(batch, header)
    return decode_batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX)


async def fetch_offset_ranges(cluster: Cluster, topic: str, *, wait: bool) -> dict[TopicPartition, Placed]:
    """The start and the end of each partition. Raises KafkaError and DeadlineError.

    With ``wait`` the call waits for the open transactions of processors. Else the partitions end before those.
    """
    partitions = [TopicPartition(topic, row.index) for row in (await cluster.topic(topic, fresh=True)).partitions]
    logs = await resolve_target_offsets(cluster, partitions, Place(), committed=not wait)
    async with Consumer(cluster, isolation_level="read_committed") as reader:
        await reader.wait_for_transactions({where: log.end for where, log in logs.items()})
    return logs


def parse_dead_letter(record: Record, source: LetterSource) -> Letter | None:
    """The record as a dead letter of this source; None for any other record."""
    if (origin := parse_origin(record.headers)) is None or not source.owns(origin):
        return None
    return Letter(record.offset, origin, Record(key=record.key, value=record.value, headers=origin.own))


def record_to_resend(letter: Letter, original: Record | None) -> Record | None:
    """The record to send; None if there is none. Apache Kafka's letters lack the headers, and by default the rest."""
    job = letter.job
    if job.key is None and job.value is None and not job.headers:
        # The offset may have another record by now, as in a topic that was deleted and created again.
        stamp = letter.origin.notes.get("timestamp") if letter.origin.is_of_queue else None
        return original if original is None or stamp in (None, b"%d" % original.timestamp) else None
    return original if original is not None and (original.key, original.value) == (job.key, job.value) else job


def _stuck_letter_error(error: LogeionError, group: str, where: TopicPartition, offset: int) -> ClientError:
    skip = f"logeion group reset {shlex.quote(group)} -t {where.topic}:{where.partition} --to-offset {offset + 1}"
    return ClientError(
        f"the dead letter {where.topic}[{where.partition}] offset {offset} cannot be sent: {said(error)}",
        f"the letters before it are sent; remove the cause, or pass this letter with `{skip}`",
    )


class Redrive:
    """One redrive of the letters that are in the source's topic at its start."""

    def __init__(
        self,
        cluster: Cluster,
        source: LetterSource,
        to: str | None,
        unpack: Unpack = decode_batch,
        together: int = TOGETHER,
        *,
        wait: bool = True,
    ) -> None:
        self._cluster, self._source, self._to, self._wait = cluster, source, to, wait
        self._unpack, self._together = unpack, together
        self._sent: Counter[str] = Counter()
        self._empty = 0

    async def run(self, limit: int | None, *, dry_run: bool) -> Redriven:
        """Sends at most ``limit`` letters; a ``dry_run`` only counts them. Raises LogeionError."""
        if self._to is not None:
            await self._cluster.topic(self._to, fresh=True)
        if not self._source.has_topic:
            return Redriven({}, 0)
        if dry_run:
            return await self._resend_or_count(limit, None)
        lock = GroupLock(self._cluster, progress_group_id(self._source.name), f"redrive of {self._source.owner}")
        async with lock.hold():
            return await self._resend_or_count(limit, lock)

    async def _resend_or_count(self, limit: int | None, lock: GroupLock | None) -> Redriven:
        """Without the lock, the letters are only counted."""
        group = progress_group_id(self._source.name)
        done = await GroupOffsets(self._cluster).fetch_offsets(group)
        size = 1  # the first letter goes alone, because an earlier redrive may have stopped at it
        logs = await fetch_offset_ranges(self._cluster, self._source.topic, wait=self._wait)
        async with Producer(self._cluster) as producer:
            for where, (start, _, end) in logs.items():
                offset = done.get(where, -1)
                async for letters in self._read_dead_letters(where, offset if start <= offset <= end else start, end):
                    while letters:
                        left = size if limit is None else limit - self._sent.total() - self._empty
                        if left <= 0:
                            return Redriven(dict(self._sent), self._empty)
                        some = letters[: min(left, size)]
                        del letters[: len(some)]
                        refused = await self._resend_dead_letters(some, producer if lock else None)
                        size = min(2 * size, self._together)
                        if lock is None:
                            continue
                        # A broker refuses a whole batch for one record. So each refused job gets a try of its own.
                        for letter, first in refused.items():
                            if error := await self._resend_alone(letter, producer, first):
                                await lock.commit(where, letter.at)
                                raise _stuck_letter_error(error, group, where, letter.at) from error
                        await lock.commit(where, some[-1].at + 1)
        return Redriven(dict(self._sent), self._empty)

    async def _read_dead_letters(self, where: TopicPartition, start: int, end: int) -> AsyncIterator[list[Letter]]:
        """The source's letters between these offsets, some at a time."""
        scan = Scan(self._cluster, where, (await self._cluster.topic(where.topic)).topic_id, committed=True)
        letters: list[Letter] = []
        size = 0
        try:
            async for header, batch, shown in scan.iter_batches(start, end):
                records = [record for record in self._unpack(batch, header) if record.offset >= start] if shown else []
                found = filter(None, (parse_dead_letter(record, self._source) for record in records))
                letters += (letter for letter in found if letter.origin.offset >= 0)  # a timer's has no record
                size += header.size
                if len(letters) >= self._together or size >= FETCH_BYTES:
                    yield letters
                    letters, size = [], 0
        except OffsetOutOfRangeError as error:
            yield letters
            raise ClientError(f"old letters of {where.topic!r} were deleted meanwhile", "redrive again") from error
        yield letters

    async def _resend_alone(self, letter: Letter, producer: Producer, first: LogeionError) -> LogeionError | None:
        """The error of the letter's last try. ``first`` is that of its first one."""
        squeezes = isinstance(first, MessageTooLargeError)
        error = (await self._resend_dead_letters([letter], producer, squeezes=squeezes)).get(letter)
        if isinstance(error, MessageTooLargeError):
            # The redrive's header must not keep a job out that has just fitted before.
            error = (await self._resend_dead_letters([letter], producer, squeezes=True, marks=False)).get(letter)
        return error

    async def _resend_dead_letters(
        self, letters: Sequence[Letter], producer: Producer | None, *, squeezes: bool = False, marks: bool = True
    ) -> dict[Letter, LogeionError]:
        """Returns the letters that were not acknowledged, in order. Without a producer the letters are only counted.

        With ``squeezes`` each job is compressed as far as possible, whatever the topic tells of its limit.
        """
        # A letter's headers are not trusted to choose just any topic.
        if self._to is None and (strange := {letter.place.topic for letter in letters}.difference(self._source.reads)):
            raise ClientError(
                f"dead letters name the topic {min(strange)!r}, which {self._source.owner} does not read",
                "name the topic that shall get the letters (--to TOPIC)",
            )
        originals = await self._fetch_original_jobs(letters)
        jobs: list[tuple[Letter, str, Record]] = []
        for letter in letters:
            place = letter.origin.place
            if (job := record_to_resend(letter, originals.get((place, letter.origin.offset)))) is None:
                self._empty += 1
            else:
                jobs.append((letter, self._to or place.topic, job))
        refused = {} if producer is None else await self._send_jobs(jobs, producer, squeezes=squeezes, marks=marks)
        self._sent.update([topic for letter, topic, _ in jobs if letter not in refused])
        return refused

    async def _send_jobs(
        self, jobs: list[tuple[Letter, str, Record]], producer: Producer, *, squeezes: bool, marks: bool
    ) -> dict[Letter, LogeionError]:
        """Sends each letter's job to its topic. Returns the letters that were not acknowledged, in order."""
        topics = dict.fromkeys(topic for _, topic, _ in jobs)
        partitions = {topic: await producer.prepare(topic, auto_create=False) for topic in topics}
        mark, now_ms = [(REDRIVE_HEADER, self._source.name.encode())] * marks, time.time_ns() // 1_000_000
        deliveries: dict[Letter, Delivery] = {}
        for letter, topic, job in jobs:
            home = letter.origin.home_partition if topic == letter.origin.place.topic else None
            partition = home if home is not None and home < partitions[topic] else None
            headers = [header for header in job.headers if header[0] != REDRIVE_HEADER] + mark
            if squeezes or may_be_too_large(job.key, job.value, headers):
                limit = 0 if squeezes else None
                deliveries[letter] = await producer.place_large(
                    topic, job.value, job.key, headers, partition, limit=limit
                )
            while letter not in deliveries:
                try:
                    batch, index = producer.place(topic, job.value, job.key, headers, partition, now_ms)
                except BufferFullError:
                    await producer.room(record_size_upper_bound(job.key, job.value, headers))
                else:
                    deliveries[letter] = Delivery(batch, index, now_ms)
        await producer.settle()
        return {letter: error for letter, sent in deliveries.items() if (error := sent.exception()) is not None}

    async def _fetch_original_jobs(self, letters: Sequence[Letter]) -> dict[tuple[TopicPartition, int], Record]:
        """The jobs of the letters that may lack parts, as far as their topics still have them."""
        wanted: dict[TopicPartition, set[int]] = {}
        for letter in letters:
            if letter.may_lack_parts and letter.place.topic in self._source.reads:
                wanted.setdefault(letter.place, set()).add(letter.offset)
        found = {}
        reader = Consumer(self._cluster)
        for place, offsets in wanted.items():
            # A letter with a copy needs no right to read the topic.
            whole = all(letter.job.value is not None for letter in letters if letter.place == place)
            with contextlib.suppress(*[TopicAuthorizationFailedError] * whole):
                info = await self._cluster.topic(place.topic)
                if not 0 <= place.partition < len(info.partitions):
                    continue
                start, end = [
                    (await reader.offsets(place.topic, [place.partition], time))[place.partition]
                    for time in (EARLIEST, LATEST)
                ]
                scan = Scan(self._cluster, place, info.topic_id, committed=False)
                for record in await _fetch_records_at_offsets(
                    scan, deque(sorted(offset for offset in offsets if start <= offset < end)), self._unpack
                ):
                    found[place, record.offset] = record
        return found


async def _fetch_records_at_offsets(scan: Scan, offsets: deque[int], unpack: Unpack) -> list[Record]:
    """The records at those of these ascending offsets that have one."""
    found: list[Record] = []
    while offsets:
        try:
            async for header, batch, shown in scan.iter_batches(offsets[0], offsets[-1] + 1):
                here = set()
                while offsets and offsets[0] < header.next_offset:
                    here.add(offsets.popleft())
                if here and shown:
                    found += [record for record in unpack(batch, header) if record.offset in here]
                if offsets and offsets[0] > header.next_offset + NEAR_OFFSETS:
                    break
            else:
                break
        except OffsetOutOfRangeError:  # retention has removed the record meanwhile
            offsets.popleft()
    return found
