"""The copy of one partition: what to read next, what to append, and when to stop. Pure.

    END ──▶ TAIL ──▶ FETCH ◀──▶ BOUNDS        FETCH and BOUNDS may lead to STOPPED
     ▲                 │
     └─────────────────┘ an append has failed

A copy begins by reading its own last batch, and fetches that batch from the source again. It repeats this comparison
after each error and each change of the source's leader. Beside the log, only its ``CopyProgress`` lasts.

If the source deletes records before they are copied, the log here would get a hole. So the copy either stops, or
deletes all that it has and begins again at the source's start: see ``_may_skip_deleted_records``.

See docs/design/mirrors.md#detecting-a-changed-source.
"""

from __future__ import annotations

import zlib
from enum import Enum
from typing import NamedTuple

from logeion.wire import mirrors
from logeion.wire.apis import PartitionCopied, PartitionCopy
from logeion.wire.batch import HEADER_SIZE, MAGIC, MAGIC_AT, BatchHeader, iter_headers
from logeion.wire.copies import COPIED_PRODUCER
from logeion.wire.errors import CorruptMessageError
from logeion.wire.fields import ZERO_UUID

from ..backoff import backoff_delay_s
from ..metadata.mirrors import CopyProgress, MirrorStop

WAY_OUT = "delete the topic here to copy it again, or promote the mirror with --force"
# The shortest and the longest pause after an error.
RETRY_S, RETRY_MAX_S = 0.02, 1.0
# Errors are shown once they have lasted this long. Each new topic and each change of a leader causes a few.
SHOWN_AFTER_S = 1.0
# Kafka Streams and Logeion's processors end the names of the topics that they purge with this.
PURGED = "-repartition"
# How often a compacted topic's progress is stored within its ``delete.retention.ms``, and the minimum interval.
STORES, STORE_MS = 16, 60_000


class Assigned(NamedTuple):
    """A partition that this node leads. ``delete_retention_ms`` is None unless the source may compact its topic.

    ``compacted`` is false if that is in doubt. ``stored`` is the progress in the metadata log.
    """

    topic: str
    topic_id: str
    partition: int
    source_id: str
    delete_retention_ms: int | None = None
    compacted: bool = True
    follow_start: bool = False
    stored: CopyProgress = CopyProgress()


class Step(Enum):
    """What a copy needs next."""

    END = "where the log here ends"
    TAIL = "the last batch of the log here"
    FETCH = "the source's batches"
    BOUNDS = "where the source's log starts and ends"
    STOPPED = "an operator"


class Fingerprint(NamedTuple):
    """What tells a batch from another one at the same offset."""

    header: BatchHeader
    body_crc: int

    @classmethod
    def from_batch(cls, records: memoryview, at: int, header: BatchHeader) -> Fingerprint:
        return cls(header, zlib.crc32(records[at + HEADER_SIZE : at + header.size]))

    def matches(self, other: Fingerprint) -> bool:
        """Whether both can be the same batch. Either side's compaction may have rewritten it."""
        ours, theirs = self.header, other.header
        if _batch_identity(ours) != _batch_identity(theirs):
            return False
        if any(_has_offset_gaps(header) or header.delete_horizon_ms is not None for header in (ours, theirs)):
            return True
        return (self.body_crc, ours.max_timestamp) == (other.body_crc, theirs.max_timestamp)


def _batch_identity(header: BatchHeader) -> tuple[int, ...]:
    producer = header.producer_id | COPIED_PRODUCER
    return header.base_offset, header.last_offset, producer, header.producer_epoch, header.base_sequence


def _has_offset_gaps(header: BatchHeader) -> bool:
    return header.count <= header.last_offset_delta


class Copy:
    """One partition. ``created_ms`` is a time before which none of its records was copied."""

    def __init__(self, assigned: Assigned, created_ms: int) -> None:
        self.assigned = assigned
        self.step: Step = Step.END
        self.due_at: float = 0.0
        self.leader: int = -1  # at the source; -1 until fresh metadata names one
        self.epoch: int = -1
        # Answers of the source count only in the ``turn`` of their request, and appends only in their ``generation``.
        self.turn: int = 0
        self.generation: int = 0
        self.end: int = -1  # committed here
        self.position: int = -1  # the end after the appends that are under way
        self.tail_offset: int = -1
        self.source_end: int = -1
        self._source_start, self._told_start = 0, -1
        self._start = self._padded_to = self._trim_to = 0
        self._last: Fingerprint | None = None  # of the last batch with records
        self._empty = True  # the log here has no record
        self._begun_at = 0  # the source's start that a new copy has followed
        self._inherited = True  # the log here is as an earlier run has left it
        self._compared = False
        # The source's compaction had not touched what the copy still needs at this time.
        stored = assigned.stored
        self._current_ms = max(created_ms, stored.current_ms)
        self._first, self._skipped = stored.first, stored.skipped
        self._level: int | None = None  # an end of the source that an answer has reached
        self._goal: tuple[int, int] | None = None  # an end of the source, and a time before it was told
        self._failures, self._failing_since = 0, 0.0
        self._error = self._stop = ""

    def status(self) -> mirrors.PartitionStatus:
        """The state is "copying" only while the source is known to continue the log here."""
        error = self._error if self._stop or self._failures else ""
        working = mirrors.COPYING if self._compared and self._first == self.assigned.stored.first else mirrors.STARTING
        return mirrors.PartitionStatus(
            topic=self.assigned.topic,
            partition=self.assigned.partition,
            state=self._stop or (mirrors.RETRYING if error else working),
            end=self.end,
            source_end=self.source_end,
            error=error,
            source_start=self._told_start,
        )

    def unsaved_state(self) -> MirrorStop | None:
        """What the metadata log lacks: this copy's stop, or its progress."""
        topic_id, partition, stored = self.assigned.topic_id, self.assigned.partition, self.assigned.stored
        if self._stop:
            return MirrorStop(topic_id=topic_id, partition=partition, state=self._stop, reason=self._error)
        retention_ms = self.assigned.delete_retention_ms
        is_old = retention_ms is not None and self._current_ms - stored.current_ms > max(
            retention_ms // STORES, STORE_MS
        )
        if not is_old and (self._first, self._skipped) == (stored.first, stored.skipped):
            return None
        current_ms = 0 if retention_ms is None else self._current_ms
        progress = CopyProgress(first=self._first, current_ms=current_ms, skipped=self._skipped)
        return MirrorStop(topic_id=topic_id, partition=partition, progress=progress)

    @property
    def waits_for_saved_state(self) -> bool:
        """Whether a first copy waits until it is stored as one. Its successor could not tell that from the log."""
        return self._first and self.position == 0 and not self.assigned.stored.first

    @property
    def _may_skip_deleted_records(self) -> bool:
        """Whether the records here may go with the source's. Nobody relies on an unfinished or a purged copy."""
        return self._first or self.assigned.follow_start or self.assigned.topic.endswith(PURGED)

    @property
    def fetch_offset(self) -> int:
        """Where the next fetch from the source begins."""
        offset = self.position if self._compared or self._last is None else self._last.header.last_offset
        return max(offset, self._source_start)

    @property
    def _has_never_had_records(self) -> bool:
        """Whether the log here has never had a record. Retention may also have left it empty."""
        return self._empty and (self._start == 0 or self.position == self._begun_at)

    def on_target_end(self, log: PartitionCopied, asked_ms: int = 0) -> None:
        """The answer in the step END."""
        if not log.end:
            self._first, self._current_ms = True, max(self._current_ms, asked_ms)
        self.end = self.position = log.end
        self._start, self._padded_to = log.start, log.padded_to
        self._last, self._empty = None, log.padded_to >= log.end
        self._seek_tail_below(log.end)

    def on_target_tail(self, records: memoryview) -> None:
        """The batches here from ``tail_offset`` on. Raises CorruptMessageError."""
        for at, header in iter_headers(records):
            if header.base_offset > self.tail_offset:
                self.step = Step.FETCH  # compaction has removed the batch
            elif header.count:
                self._last, self.step = Fingerprint.from_batch(records, at, header), Step.FETCH
            else:
                self._seek_tail_below(header.base_offset)
            return

    def _seek_tail_below(self, offset: int) -> None:
        self.tail_offset = offset - 1
        self.step = Step.TAIL if offset > self._padded_to else Step.FETCH

    def on_source_leader(self, leader: int, epoch: int) -> None:
        """The source's metadata names this leader."""
        if (leader, epoch) != (self.leader, self.epoch):
            self.leader, self.epoch = leader, epoch
            self._reset_continuity_check()

    def check_source_topic_id(self, source_id: str) -> None:
        """The source's metadata names this id for the topic."""
        known = self.assigned.source_id
        if source_id != known and ZERO_UUID not in (source_id, known):
            self.stop(mirrors.RECREATED, "the source's topic was deleted and created again")

    def on_offset_out_of_range(self) -> None:
        """The source may lack the offset. Only ListOffsets tells for sure: a new leader's high watermark may lag."""
        self._reset_continuity_check()
        self.step = Step.BOUNDS

    def on_source_bounds(self, start: int, end: int) -> PartitionCopy | None:
        """The answer in the step BOUNDS. Returns the deletion that must come before a skip."""
        self._told_start, self.source_end = start, end
        if end < self.position:
            self.stop(mirrors.TRUNCATED, f"the source's log ends at offset {end}, but the copy at {self.position}")
        elif start > self.position and not (self._has_never_had_records or self._may_skip_deleted_records):
            self.stop(
                mirrors.DELETED,
                f"the source deleted offsets {self.position} to {start - 1} before their copy",
                f"alter the mirror with --follow-start and resume it, or {WAY_OUT}",
            )
        else:
            self._source_start, self.step = start, Step.FETCH
            return self._skip_to_source_start(start) if start > self.position else None
        return None

    def _skip_to_source_start(self, start: int) -> PartitionCopy | None:
        """The log is emptied first, and padded later. So no crash in between leaves a hole."""
        if self.position or not self._first:
            self._skipped = (self.position, start)
        self._level = None
        if self._empty:
            return None
        self._last, self._empty = None, True
        self._start = self._padded_to = self.position
        return PartitionCopy(self.assigned.topic_id, self.assigned.partition, self.position, trim_to=self.position)

    def on_fetch_response(
        self, records: memoryview, start: int, end: int, asked_ms: int, now_ms: int
    ) -> PartitionCopy | None:
        """What to append of the source's answer, which has this log start and high watermark (-1: unknown)."""
        if 0 <= end < self.position or start > self.fetch_offset:
            self.on_offset_out_of_range()
            return None
        batches = self._parse_readable_batches(records)
        if self._stop or not self._verify_continuity(records, batches, end):
            return None
        batches = [(at, header) for at, header in batches if header.next_offset > self.position]
        if self._may_have_missed_tombstones([header for _, header in batches], now_ms):
            self.stop(
                mirrors.COMPACTED,
                f"the copy was behind for longer than delete.retention.ms, and the source has compacted offsets from "
                f"{self.position} on, so tombstones or transaction markers may be gone",
                f"raise delete.retention.ms at the source, then {WAY_OUT}",
            )
            return None
        if self._empty:
            self._current_ms = max(self._current_ms, asked_ms)
        if end >= 0:
            self._told_start, self.source_end = start, end
            self._goal = self._goal or (end, asked_ms)
        append = self._build_append(records, batches, start)
        if self._level is None and 0 <= end <= self.position:
            self._level = end
        self._check_caught_up()
        return append

    def _parse_readable_batches(self, records: memoryview) -> list[tuple[int, BatchHeader]]:
        """The whole batches before the first unreadable one. Stops the copy once it has come to that one."""
        batches: list[tuple[int, BatchHeader]] = []
        fault = ""
        try:
            batches.extend(iter_headers(records))
        except CorruptMessageError as error:
            fault = f"a damaged batch ({error})"
        if len(records) > MAGIC_AT and records[MAGIC_AT] < MAGIC:
            fault = "records in a format from before Kafka 0.11"
        if fault and not batches:
            advice = f"delete these records at the source, then {WAY_OUT}"
            self.stop(mirrors.UNREADABLE, f"the source has {fault} at offset {self.fetch_offset}", advice)
        return batches

    def _verify_continuity(self, records: memoryview, batches: list[tuple[int, BatchHeader]], end: int) -> bool:
        """Whether the source is known to continue the log here. Stops the copy if the two differ."""
        last = self._last
        for at, header in batches:
            if header.base_offset >= self.position:
                break
            if not header.count:
                continue
            differs = header.next_offset > self.position
            if last is not None and header.base_offset <= last.header.last_offset <= header.last_offset:
                differs = not last.matches(Fingerprint.from_batch(records, at, header))
            if differs:
                why = f"the source's log was truncated, and has other records at offset {header.base_offset} now"
                self.stop(mirrors.TRUNCATED, why)
                return False
        if batches or (end >= 0 and self.fetch_offset >= self.position):
            self._compared = True
        return self._compared

    def _may_have_missed_tombstones(self, headers: list[BatchHeader], now_ms: int) -> bool:
        """Whether the source may have dropped a tombstone or a marker that concerns a record here.

        It keeps those for ``delete.retention.ms`` after the compaction that removes their records. That compaction came
        after we read such a record, and after the batch before the gap was written.

        An old gap looks like one that had such a tombstone, so a first copy stops too. Only a second read of all that
        is copied could tell them apart. A source that may not compact at all can have old gaps, but gets no new ones.
        """
        retention_ms = self.assigned.delete_retention_ms
        if retention_ms is None or self._empty or (self._first and not self.assigned.compacted):
            return False
        offset, written_ms = self.position, -1 if self._last is None else self._last.header.max_timestamp
        for header in headers:
            gap = header.base_offset > offset or _has_offset_gaps(header)
            if gap and now_ms - max(self._current_ms, written_ms if written_ms <= now_ms else -1) > retention_ms:
                return True
            offset, written_ms = header.next_offset, header.max_timestamp if header.count else written_ms
        return False

    def _build_append(
        self, records: memoryview, batches: list[tuple[int, BatchHeader]], start: int
    ) -> PartitionCopy | None:
        start = max(start, self._source_start)
        if self._empty and batches and batches[0][1].base_offset < start:
            batches = batches[:1]  # see ``_desired_log_start``
        # Without a batch it is unknown whether one begins below the source's start, where padding would be in its way.
        waits = self._empty and not batches and start != self.source_end
        if not waits:
            self._trim_to = max(min(self._trim_to, start), self._desired_log_start(start))
            self._inherited = False
        if not batches and (waits or self._trim_to <= self._start):
            if self.end == self.position:
                self._failures = 0
            return None
        append = PartitionCopy(self.assigned.topic_id, self.assigned.partition, self.position)
        if self._trim_to > self._start:
            if self._has_never_had_records:
                self._begun_at = self._trim_to
            self._start = append.pad_to = append.trim_to = self._trim_to
        if batches:
            at, header = batches[-1]
            append.records, self.position = records[batches[0][0] : at + header.size], header.next_offset
        self.position = max(self.position, append.pad_to)
        if newest := next((batch for batch in reversed(batches) if batch[1].count), None):
            self._last, self._empty = Fingerprint.from_batch(records, *newest), False
        return append

    def _desired_log_start(self, source_start: int) -> int:
        """Where the log here should start. By default only padding and the deleted part of the first batch go.

        A crash may have come between the first append and its trim. The log then has only that one batch, behind
        its padding unless it begins at offset 0.
        """
        if self._empty or self.assigned.follow_start:
            return source_start
        if self._start < self._skipped[1] <= source_start:
            return self._skipped[1]  # the trim of a skip was lost with its leader
        last = self._last
        alone = last is not None and self._padded_to == last.header.base_offset
        untrimmed = alone and (self._start < self._padded_to or (self._inherited and self._start == 0))
        return source_start if untrimmed and source_start < self.position else min(source_start, self._padded_to)

    def on_appended(self, end: int) -> None:
        """An append of this generation is committed."""
        self.end, self._failures = max(self.end, end), 0
        self._check_caught_up()

    def _check_caught_up(self) -> None:
        if self._level is not None and self.end >= self._level:
            self._first = False
        if self._goal is not None and self.end >= self._goal[0]:
            self._current_ms, self._goal = max(self._current_ms, self._goal[1]), None

    def on_source_failed(self, error: str, now: float, asked_at: float | None = None) -> None:
        """A request to the source has failed. The copy waits for fresh metadata."""
        self.leader = -1
        self._schedule_retry(f"at the source: {error}", now, asked_at or now)

    def on_target_failed(self, error: str, now: float, asked_at: float | None = None) -> None:
        """A request to this cluster has failed, so it is unknown where the log ends."""
        self.generation += 1
        if not self._stop:
            self.step = Step.END
        self._schedule_retry(f"in this cluster: {error}", now, asked_at or now)

    def _schedule_retry(self, error: str, now: float, asked_at: float) -> None:
        if not self._stop:
            self._reset_continuity_check()
            if not self._failures:
                self._failing_since = asked_at
            self._failures += 1
            self._error = error if now - self._failing_since >= SHOWN_AFTER_S else ""
            self.due_at = now + backoff_delay_s(self._failures, RETRY_S, RETRY_MAX_S)

    def _reset_continuity_check(self) -> None:
        self.turn += 1
        self._compared, self._source_start = False, 0

    def stop(self, state: str, reason: str, advice: str = WAY_OUT) -> None:
        """Ends the copy. The log here stays as it is."""
        if not self._stop:
            self._reset_continuity_check()
            self.step, self._stop, self._error = Step.STOPPED, state, f"{reason}; {advice}"
