"""A consumer's position in each partition, and its fetched records. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from logeion.wire.batch import CONTROL, HEADER_SIZE, read_header
from logeion.wire.errors import CorruptMessageError, LogeionError
from logeion.wire.fields import ZERO_UUID
from logeion.wire.markers import skip_to_last_marker
from logeion.wire.records import RAW, Form

from .answers import DEFERRED_RECORDS_MAX, DEFERRED_RECORDS_MIN, Answer, Deferred, Piece
from .answers import RECORDS_BYTES_MAX as RECORDS_BYTES_MAX
from .answers import Aborted as Aborted
from .answers import is_abort_marker as is_abort_marker
from .progress import ReadProgress

# The number of leader epoch changes that a position remembers.
EPOCHS_MAX = 64


class Start(msgspec.Struct, frozen=True):
    """Where to begin reading each partition."""

    kind: str
    """One of "start", "end", "offset", "last" (the last records) and "time" (the first record that is not older)."""
    value: int = 0
    """The offset, the number of last records, or the time in milliseconds since 1970."""


class TopicPartition(NamedTuple):
    """One partition of a topic."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number, from 0."""


def partitions_by_topic(partitions: Iterable[tuple[str, int]]) -> dict[str, list[int]]:
    """The numbers of these partitions by topic, as requests list them."""
    found: dict[str, list[int]] = {}
    for topic, partition in partitions:
        found.setdefault(topic, []).append(partition)
    return found


def all_topic_ids_known(topic_ids: Iterable[str]) -> bool:
    """Whether a request can identify its topics by these ids: each is known, and the broker has given one."""
    return all(topic_id not in ("", ZERO_UUID) for topic_id in topic_ids)


class Position:
    """A consumer's state in one partition: the next offset to fetch, the fetched batches, and the program's progress.

    A seek, a new assignment, or a pause that drops fetched records makes a new Position.
    """

    __slots__ = (
        "batches",
        "buffered",
        "doubtful",
        "epochs",
        "error",
        "gone",
        "heard_at",
        "high_watermark",
        "leader_epoch",
        "moving",
        "next_fetch",
        "next_record",
        "node",
        "out_of_range",
        "paused",
        "progress",
        "quiet_until",
        "remade",
        "stop_at",
        "topic_id",
        "tp",
    )

    def __init__(self, tp: TopicPartition, offset: int, stop_at: int | None, epoch: int = -1) -> None:
        self.tp: TopicPartition = tp
        self.next_fetch: int = offset
        self.next_record: int = offset
        self.stop_at: int | None = stop_at
        self.high_watermark: int = -1
        self.heard_at: float = 0.0  # when the last fetch that was answered without an error was sent
        self.gone: bool = False  # its fetched records must not be handed out any more
        self.paused: bool = False
        self.batches: deque[Answer] = deque()
        self.buffered: int = 0
        self.progress: ReadProgress = ReadProgress(offset)
        self.error: LogeionError | None = None  # raised once the records before it are handed out
        self.out_of_range: bool = False  # the broker's answer; fetched records are handed out first
        self.quiet_until: float = 0.0  # until then it is not fetched, and raises no error again
        # (first offset, leader epoch) of what was read. ``epoch`` is that of the record before ``offset``; -1: unknown.
        self.epochs: list[tuple[int, int]] = [(-1, epoch)]
        self.leader_epoch: int = -1  # of the leader that it is fetched from
        self.node: int = -1  # that has sent the last records
        self.topic_id: str = ""
        self.doubtful: bool = False  # first ask that leader whether its log holds what was read
        self.remade: bool = False  # the topic was deleted and created again
        self.moving: bool = False  # a new Position replaces it once its records are finished

    @property
    def has_reached_stop_offset(self) -> bool:
        """Whether everything before ``stop_at`` was handed out."""
        return self.stop_at is not None and self.next_record >= self.stop_at

    @property
    def fetchable(self) -> bool:
        """Whether there is something to fetch now."""
        if self.gone or self.paused or self.moving or self.error is not None or (self.out_of_range and self.batches):
            return False
        return self.stop_at is None or self.next_fetch < self.stop_at

    def inherit_state(self, before: Position) -> None:
        """Takes over the state of ``before``, whose records this position reads again."""
        self.progress, self.epochs, self.topic_id = before.progress, list(before.epochs), before.topic_id
        self.progress.forget_undelivered_records()

    def epoch_before(self, offset: int) -> int:
        """The leader epoch of the last record before this offset; -1 if unknown."""
        return next((epoch for first, epoch in reversed(self.epochs) if first < offset), -1)

    def update_leader_epoch(self, topic_id: str, epoch: int) -> None:
        """Notes the topic's id and the current leader epoch.

        A new leader's log may have diverged from what was read (KIP-320). The position is then ``doubtful``.
        """
        if self.topic_id not in ("", topic_id):
            self.remade = True
        elif epoch != self.leader_epoch:
            self.topic_id, self.leader_epoch = topic_id, epoch
            self.doubtful = -1 not in (epoch, last := self.epoch_before(self.next_fetch)) and last != epoch

    def validate_against_leader(self, end: int) -> bool:
        """Notes that the leader's log agrees with what was read up to ``end`` (-1: unknown).

        Returns whether reading can continue. If the leader lacks some of the fetched records, those that are not handed
        out yet are fetched again.
        """
        if end < self.next_fetch:
            self.batches.clear()
            self.buffered = 0
            self.next_fetch = self.next_record
            self.epochs = [entry for entry in self.epochs if entry[0] < self.next_record]
        self.doubtful = end < self.next_fetch
        return not self.doubtful

    def fetched(self, records: memoryview, high_watermark: int, aborted: Iterable[tuple[int, int]] = ()) -> int:
        """Keeps the complete batches of an answer and returns their size in bytes.

        Raises CorruptMessageError and keeps nothing if there is no complete batch.
        """
        self.high_watermark = high_watermark
        end, after = 0, self.next_fetch
        epochs, epoch = [], self.epochs[-1][1]
        is_dense, surplus, size, last_marker = True, 0, len(records), -1
        while size - (at := end) >= HEADER_SIZE:
            header = read_header(records, at)
            # A compacted topic keeps the markers of a whole day, with no records between them.
            if (
                header.attributes & CONTROL
                and at > last_marker
                and (last_marker := skip_to_last_marker(records, at)) > at
            ):
                last = read_header(records, last_marker)
                if last.leader_epoch == header.leader_epoch == epoch:
                    surplus -= (last_marker - at) // header.size * (DEFERRED_RECORDS_MIN - 1)
                    at, header = last_marker, last
            if (following := at + header.size) > size:
                break
            surplus += header.count - DEFERRED_RECORDS_MIN
            if not header.count == header.last_offset_delta + 1 <= DEFERRED_RECORDS_MAX:
                is_dense = False
            end = following
            after = header.base_offset + header.last_offset_delta + 1
            if header.leader_epoch != epoch:
                epoch = header.leader_epoch
                epochs.append((header.base_offset, epoch))
        if epochs:
            self.epochs = [*self.epochs, *epochs][-EPOCHS_MAX:]
        if end:
            can_defer = is_dense and surplus >= 0 and (self.stop_at is None or after <= self.stop_at)
            self.batches.append(Answer(records[:end], self.next_fetch, list(aborted), can_defer))
            self.next_fetch = after
            self.buffered += end
        elif len(records) >= 17:
            raise CorruptMessageError(
                f"{self.tp.topic}[{self.tp.partition}]: the broker's answer has no complete batch"
            )
        return end

    def take(self, piece: Piece, form: Form = RAW, defers: bool = False) -> tuple[list[Any] | Deferred, int]:
        """(the next records of the first fetched answer, the bytes freed). The piece must not be full.

        A fetch may begin inside a batch, so records before its offset are dropped. If a batch cannot be read, ``error``
        is set: the records that were decoded before are handed out, and the position stays behind them.
        """
        answer = self.batches[0]
        freed, answer.size = answer.size, 0
        records: list[Any] = []
        if (ahead := self.progress.ahead) is not None and ahead.end <= self.next_record:
            ahead = None
        deferred = Deferred(form) if defers and answer.can_defer and ahead is None else None
        try:
            answer.decode_into(records, piece, form, deferred)
        except LogeionError as error:
            self.stop_at_decode_error(error)
            freed = self.buffered
            self.batches.clear()
            self.next_fetch = max(self.next_record, answer.after)
        if answer.is_done:
            self.batches.popleft()
        after = answer.after
        if records and records[0].offset < answer.start:
            records = [record for record in records if record.offset >= answer.start]
        if ahead is not None:
            records = ahead.drop_finished(records, self.epoch_before)
        if self.stop_at is not None and after >= self.stop_at:
            records = [record for record in records if record.offset < self.stop_at]
            after = self.stop_at  # a commit must not pass the records that were left out
            freed = self.buffered
            self.batches.clear()
        self.buffered -= freed
        if after > self.next_record:
            self.progress.on_batches_fetched(
                deferred.end if deferred else records[-1].offset + 1 if records else None, after
            )
            self.next_record = after
        return deferred or records, freed

    def stop_at_decode_error(self, error: LogeionError) -> None:
        """Stops the partition at records that cannot be decoded."""
        error.args = (f"{self.tp.topic}[{self.tp.partition}]: {error}; to read on, seek to a later offset",)
        self.error = error
