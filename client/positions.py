"""A consumer's position in each partition, and its fetched records. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from logeion.wire.batch import BatchHeader, iter_headers, verify_crc
from logeion.wire.errors import CorruptMessageError, LogeionError
from logeion.wire.fields import ZERO_UUID
from logeion.wire.records import Record, batch_records

from .progress import Progress

RECORDS_BYTES_MAX = 256 * 1024 * 1024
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


def by_topic(partitions: Iterable[tuple[str, int]]) -> dict[str, list[int]]:
    """The numbers of these partitions by topic, as requests list them."""
    found: dict[str, list[int]] = {}
    for topic, partition in partitions:
        found.setdefault(topic, []).append(partition)
    return found


def are_ids(topic_ids: Iterable[str]) -> bool:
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
        # The batches of each answer, with the aborted transactions in them: (producer id, first offset).
        self.batches: deque[tuple[memoryview, list[tuple[int, int]]]] = deque()
        self.buffered: int = 0
        self.progress: Progress = Progress(offset)
        self.error: LogeionError | None = None  # raised once the records before it are handed out
        self.out_of_range: bool = False  # the broker's answer; fetched records are handed out first
        self.quiet_until: float = 0.0  # until then it is not fetched, and raises no error again
        # (first offset, leader epoch) of what was read. ``epoch`` is that of the record before ``offset``; -1: unknown.
        self.epochs: list[tuple[int, int]] = [(-1, epoch)]
        self.leader_epoch: int = -1  # of the leader that it is fetched from
        self.topic_id: str = ""
        self.doubtful: bool = False  # first ask that leader whether its log holds what was read
        self.remade: bool = False  # the topic was deleted and created again
        self.moving: bool = False  # a new Position replaces it once its records are finished

    @property
    def finished(self) -> bool:
        """Whether everything before ``stop_at`` was handed out."""
        return self.stop_at is not None and self.next_record >= self.stop_at

    @property
    def fetchable(self) -> bool:
        """Whether there is something to fetch now."""
        if self.gone or self.paused or self.moving or self.error is not None or (self.out_of_range and self.batches):
            return False
        return self.stop_at is None or self.next_fetch < self.stop_at

    def follow(self, before: Position) -> None:
        """Takes over the state of ``before``, whose records this position reads again."""
        self.progress, self.epochs, self.topic_id = before.progress, list(before.epochs), before.topic_id
        self.progress.drop_fetched()

    def epoch_before(self, offset: int) -> int:
        """The leader epoch of the last record before this offset; -1 if unknown."""
        return next((epoch for first, epoch in reversed(self.epochs) if first < offset), -1)

    def led(self, topic_id: str, epoch: int) -> None:
        """Notes the topic's id and the current leader epoch.

        A new leader's log may have diverged from what was read (KIP-320). The position is then ``doubtful``.
        """
        if self.topic_id not in ("", topic_id):
            self.remade = True
        elif epoch != self.leader_epoch:
            self.topic_id, self.leader_epoch = topic_id, epoch
            self.doubtful = -1 not in (epoch, last := self.epoch_before(self.next_fetch)) and last != epoch

    def compared(self, end: int) -> bool:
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
        for at, header in iter_headers(records):
            end = at + header.size
            after = header.base_offset + header.last_offset_delta + 1
            if header.leader_epoch != epoch:
                epoch = header.leader_epoch
                epochs.append((header.base_offset, epoch))
        if epochs:
            self.epochs = [*self.epochs, *epochs][-EPOCHS_MAX:]
        if end:
            self.next_fetch = after
            self.batches.append((records[:end], list(aborted)))
            self.buffered += end
        elif len(records) >= 17:
            raise CorruptMessageError(
                f"{self.tp.topic}[{self.tp.partition}]: the broker's answer has no complete batch"
            )
        return end

    def take(self) -> tuple[list[Record], int]:
        """(the records of the next fetched answer, the bytes freed).

        A fetch may begin inside a batch, so records before the position are dropped. If a batch cannot be read,
        ``error`` is set: the records before the batch are handed out, and the position stays at the batch.
        """
        view, aborted = self.batches.popleft()
        freed = len(view)
        records: list[Record] = []
        after = self.next_record
        hidden = Aborted(aborted)
        try:
            for at, header in iter_headers(view):
                batch = view[at : at + header.size]
                if hidden.shows(batch, header):
                    verify_crc(batch, header)
                    records += batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX)
                after = header.next_offset
        except LogeionError as error:
            error.args = (f"{self.tp.topic}[{self.tp.partition}]: {error}; to read on, seek to a later offset",)
            self.error = error
            freed += sum(len(later) for later, _ in self.batches)
            self.batches.clear()
            self.next_fetch = max(self.next_record, after)
        self.buffered -= freed
        if records and records[0].offset < self.next_record:
            records = [record for record in records if record.offset >= self.next_record]
        if self.stop_at is not None and after > self.stop_at:
            records = [record for record in records if record.offset < self.stop_at]
            after = self.stop_at  # a commit must not pass the records that were left out
        if after > self.next_record:
            self.progress.fetch(records[-1].offset + 1 if records else None, after)
            self.next_record = after
        return records, freed


class Aborted:
    """The aborted transactions of a run of batches, each as (producer id, first offset)."""

    def __init__(self, transactions: Iterable[tuple[int, int]]) -> None:
        self._coming = sorted(transactions, key=lambda item: -item[1])
        self._aborting: set[int] = set()

    def shows(self, batch: memoryview, header: BatchHeader) -> bool:
        """Whether a consumer sees this batch. Call it for every batch, in order."""
        while self._coming and self._coming[-1][1] <= header.last_offset:
            self._aborting.add(self._coming.pop()[0])
        if header.is_control:
            if header.producer_id in self._aborting and aborts(batch, header):
                self._aborting.discard(header.producer_id)
            return False
        return not (header.producer_id in self._aborting and header.is_transactional)


def aborts(batch: memoryview, header: BatchHeader) -> bool:
    """Whether this control batch aborts its transaction. The marker's key is a version and a type, both i16."""
    (marker, *_) = batch_records(batch, header, max_bytes=RECORDS_BYTES_MAX) or (None,)
    return marker is not None and marker.key is not None and marker.key[2:4] == b"\0\0"
