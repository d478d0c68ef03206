"""Reads a closed local segment for its upload. Each call blocks, and leaves no file open.

The aborted transactions come from the batches, which have CRCs. The log's index of them has none.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from logeion.log.batches.copies import adapt_copied_batches
from logeion.log.checks.survey import INDEX_MAX
from logeion.log.disk import gaps
from logeion.log.disk.store import DamageError, Store, wrap_os_error
from logeion.log.disk.walk import Walk
from logeion.log.formats import names, txn_index
from logeion.log.formats.epochs import UNKNOWN, EpochCache
from logeion.log.formats.txn_index import Ended
from logeion.log.restart.tier import producer_snapshot_at
from logeion.log.transactions.producers import ProducerStates
from logeion.tiering import chunks
from logeion.wire.batch import HEADER_SIZE, BatchHeader, Bytes, iter_headers, read_header, verify_crc
from logeion.wire.errors import CorruptMessageError
from logeion.wire.markers import read_txn_marker

from ..messages import ClosedSegment

# How transactions have ended, by producer and first offset.
Outcomes = dict[tuple[int, int], Ended]


class Batches(NamedTuple):
    """The content of one chunk."""

    start: int
    end: int
    max_timestamp: int
    data: bytes


def batches_in_range(data: bytes, start: int, end: int) -> Batches:
    """The part of a chunk from ``start`` up to ``end``, with padding if it ends in a gap."""
    kept, reached, newest, epoch = bytearray(), start, -1, UNKNOWN
    for at, header in iter_headers(data):
        if header.base_offset < end:
            epoch = header.leader_epoch
        if start < header.next_offset <= end:
            kept += data[at : at + header.size]
            reached, newest = header.next_offset, max(newest, header.max_timestamp)
    return Batches(
        start, end, newest, bytes(kept + adapt_copied_batches(b"", end=reached, pad_to=end, epoch=epoch, timestamp=-1))
    )


class SegmentReader:
    """The batches of a segment from offset ``start`` on. All methods raise ``StorageError``."""

    def __init__(
        self, directory: Store, segment: ClosedSegment, start: int, epochs: list[tuple[int, int]], now_ms: int
    ) -> None:
        self._directory, self._segment, self._epochs = directory, segment, EpochCache(epochs)
        self._name = names.segment_stem(segment.base) + names.LOG
        # The snapshots come first. If the log has got another history before, the epochs of the batches show it.
        self.snapshot: bytes = producer_snapshot_at(directory, segment.end, now_ms)
        self._producers = ProducerStates.decode_snapshot(producer_snapshot_at(directory, segment.base, now_ms))
        self._gaps_end = gaps.gapless_from_offset(directory, compact=False)
        self._aborted: list[Ended] = []
        self._position, self._checked = 0, segment.base
        self._start = start
        # Where the next chunk begins.
        self.offset: int = start
        # The time of the last write; -1 for a segment without batches, which has no age.
        self.modified_ms: int = -1
        self.last_crc: int | None = None

    def read_next_chunks(self, most: int) -> list[Batches]:
        """The next chunks."""
        found: list[Batches] = []
        try:
            while len(found) < most and self.offset < self._segment.end:
                batches = (
                    self._validate_batches(self._read_batch_bytes())
                    if self._position < self._segment.size
                    else self._build_padding_batches()
                )
                if batches.data:
                    found.append(batches)
                    self.offset = batches.end
        except OSError as error:
            raise wrap_os_error(error, "read", self._directory.file_path(self._name)) from error
        except CorruptMessageError as error:
            raise self._damage_error(self._name, str(error)) from None
        return found

    def _read_batch_bytes(self) -> bytes:
        """Bytes that begin with at least one whole batch."""
        files, left = self._directory.files, self._segment.size - self._position
        with self._directory.open_for_reading(self._name) as fd:
            first = read_header(files.read_exactly(fd, HEADER_SIZE, self._position))
            size = min(max(first.size, chunks.CHUNK_BYTES), left)
            if first.size > left or len(data := files.read_exactly(fd, size, self._position)) < size:
                raise CorruptMessageError(f"the batches from byte {self._position} on are cut short")
            self.modified_ms = files.modified_ms(fd)
        return data

    def _validate_batches(self, data: bytes) -> Batches:
        view, begin, stop, newest = memoryview(data), 0, 0, -1
        for at, header in iter_headers(view):
            verify_crc(view, header, at)
            self._check_offset_and_epoch(header)
            self._checked, stop = header.next_offset, at + header.size
            self.last_crc = header.crc if self._checked > self._gaps_end else None
            ended = self._track_transaction(header, view[at:stop]) if header.is_transactional else None
            if ended and not ended.commit and ended.last_offset >= self._start:
                self._aborted.append(ended)
            if self._checked <= self.offset:
                begin = stop
            else:
                newest = max(newest, header.max_timestamp)
        self._position += stop
        return Batches(self.offset, self._checked, newest, data[begin:stop])

    def _check_offset_and_epoch(self, header: BatchHeader) -> None:
        """Check the fields that the CRC does not cover."""
        first = header.base_offset
        follows = first == self._checked or self._checked < first <= self._gaps_end
        if not follows or header.next_offset > self._segment.end:
            raise CorruptMessageError(f"offset {first} follows offset {self._checked - 1}")
        if self._epochs.epoch_at(header.last_offset) not in (header.leader_epoch, UNKNOWN):
            raise CorruptMessageError(f"offset {first} was not written in leader epoch {header.leader_epoch}")

    def _build_padding_batches(self) -> Batches:
        """Empty batches for a gap at the segment's end, so that a reader of a chunk always gets to the next one."""
        start, end = self.offset, self._segment.end
        if end > self._gaps_end:
            raise CorruptMessageError(f"the records from offset {start} on are missing")
        data = adapt_copied_batches(b"", end=start, pad_to=end, epoch=self._epochs.epoch_at(start), timestamp=-1)
        return Batches(start, end, -1, bytes(data))

    def _track_transaction(self, header: BatchHeader, batch: Bytes) -> Ended | None:
        """The transaction that a transactional batch ends. Only a marker's bytes are looked at."""
        if not header.is_control:
            self._producers.apply_batch(header, header.base_offset, 0)
            return None
        return self._producers.apply_marker(header, read_txn_marker(batch, header), header.base_offset, 0)

    def find_aborted_transactions(self, known: Outcomes) -> tuple[list[Ended], Outcomes]:
        """After the last chunk: the aborted transactions, and the outcomes of those that are open at the end.

        Pass these outcomes for the next segment, so that the marker of a long transaction is searched only once.
        """
        if self._segment.base < self._gaps_end:
            return sorted(self._aborts_from_txn_index(), key=lambda ended: ended.first_offset), {}
        states = self._producers.items()
        begun = [(producer, state.transaction_start) for producer, state in states if state.transaction_start >= 0]
        outcomes = {key: known[key] for key in begun if key in known}
        wanted = set(begun) - outcomes.keys()
        later = self._later_transaction_ends()
        while wanted and (ended := next(later, None)):
            if (key := (ended.producer_id, ended.first_offset)) in wanted:
                wanted.remove(key)
                outcomes[key] = ended
        if wanted:
            producer, first = min(wanted)
            raise self._damage_error(
                self._name, f"the transaction of producer {producer} at offset {first} has no marker"
            )
        aborted = [*self._aborted, *(ended for ended in outcomes.values() if not ended.commit)]
        return sorted(aborted, key=lambda ended: ended.first_offset), outcomes

    def _aborts_from_txn_index(self) -> Iterator[Ended]:
        """The aborted transactions as local readers get them. Where a log has gaps, it may lack their markers."""
        for name, size in self._list_files_from(names.TXN_INDEX, self._segment.base):
            for ended in txn_index.decode((self._directory.read_small_file(name, INDEX_MAX) or b"")[:size]):
                if ended.first_offset < self._segment.end and ended.last_offset >= self._start:
                    yield ended
                if ended.stable_offset >= self._segment.end:
                    return

    def _list_files_from(self, kind: str, first: int) -> Iterator[tuple[str, int]]:
        """Name and size of the files of one kind, from this base offset on."""
        return (
            (names.segment_stem(base) + kind, size)
            for base, size in self._directory.sizes_by_base_offset(kind).items()
            if base >= first
        )

    def _later_transaction_ends(self) -> Iterator[Ended]:
        """The transactions that end in the later segments."""
        directory, reached = self._directory, self._segment.end
        for name, size in self._list_files_from(names.LOG, self._segment.end):
            try:
                with directory.open_for_reading(name) as fd:
                    walk = Walk(directory.files, fd, 0, size, next_offset=reached, check_from=0)
                    for position, header in walk:
                        # The wanted marker may be among missing batches, and the next one would be taken for it.
                        if header.base_offset > reached:
                            raise self._damage_error(name, f"offset {header.base_offset} follows offset {reached - 1}")
                        reached = header.next_offset
                        batch = directory.files.read_exactly(fd, header.size, position) if header.is_control else b""
                        if header.is_transactional and (ended := self._track_transaction(header, batch)):
                            yield ended
            except OSError as error:
                raise wrap_os_error(error, "read", directory.file_path(name)) from error
            except CorruptMessageError as error:
                raise self._damage_error(name, str(error)) from None
            if walk.fault:
                raise self._damage_error(name, f"at byte {walk.position}: {walk.fault}")

    def _damage_error(self, name: str, reason: str) -> DamageError:
        path = self._directory.file_path(name)
        return DamageError(f"{path} is damaged: {reason}; see `logeion log verify`", path)
