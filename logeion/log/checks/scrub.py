"""The scrubbing of one log, in small steps: its batches, and the files that are derived from them.

It takes no lock. Beside a writer a finding may be the trace of a change under way, which a second scrub does not find.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from struct import Struct

from logeion.wire.batch import BatchHeader
from logeion.wire.errors import StorageError

from ..config import LONG_MAX
from ..disk.segment import Segment
from ..disk.store import Store
from ..formats import index as indexes
from ..formats import names, txn_index
from ..formats.epochs import EpochCache
from ..transactions.producers import ProducerStates
from .survey import INDEX_MAX, Hole, Sieve, Survey
from .verify_aborts import AbortsCheck

STEP_BYTES = 1 << 20
# Small batches and small segments cost processor time. They count as this many bytes.
BATCH_BYTES, SEGMENT_BYTES = 2_048, 65_536


class _Index:
    """The entries of an index, ticked off in order. ``next`` is the first entry that no batch has matched."""

    def __init__(self, store: Store, name: str, entry: Struct) -> None:
        data = store.read_small_file(name, INDEX_MAX)
        self.name, self.missing = name, data is None
        self._entries = entry.iter_unpack(data[: len(data) - len(data) % entry.size] if data else b"")
        self.last: tuple[int, ...] = (-1, 0)
        self.next = next(self._entries, None)

    def advance_if_next(self, entry: tuple[int, int]) -> None:
        if entry == self.next:
            self.last, self.next = entry, next(self._entries, None)


class Scrub:
    """Only another replica can fill ``holes``. The ``stale`` files can be written again from the log.

    ``epochs`` are the leader epochs as the batches have them, and in gaps as their file has them.
    """

    def __init__(self, survey: Survey, *, replicated: bool) -> None:
        self.survey: Survey = survey
        self.holes: list[Hole] = survey.leading_holes()
        self.stale: list[str] = []
        self.epochs: EpochCache = EpochCache()
        if survey.tier is not None and survey.log_start < survey.tier.floor:
            self.epochs = EpochCache(survey.tier.epochs)
        self.bytes: int = 0
        self._replicated = replicated
        self._batches_end = 0
        self._aborts = AbortsCheck()

    @property
    def confirmed_holes(self) -> list[Hole]:
        """The holes, without those in what a writer may have appended since the survey."""
        survey = self.survey
        return [
            hole
            for hole in self.holes
            if hole.start < survey.certain or survey.next_segment_base(hole.segment) < LONG_MAX
        ]

    @property
    def first_damage_message(self) -> str:
        """The first damage, in words."""
        if self.confirmed_holes:
            return str(self.confirmed_holes[0])
        # A power cut may tear a snapshot. That does no harm: a start sees the wrong CRC, and reads the log instead.
        return next((f"{name} does not match the log" for name in self.stale if not name.endswith(names.SNAPSHOT)), "")

    def scan_in_steps(self, offset: int | None = None) -> Generator[int]:
        """Read the log, or the segment of this offset. Yields each step's cost in bytes. Raises ``StorageError``."""
        survey, reached = self.survey, 0
        for base in survey.bases if offset is None else survey.segment_bases_from(offset):
            if offset is not None and base > offset:
                break
            sieve = Sieve(survey, base, reached)
            try:
                yield from self._scrub_segment(base, sieve)
            except StorageError as error:
                if not isinstance(error.__cause__, FileNotFoundError):
                    raise
                continue  # retention or compaction has removed the segment since the survey
            self._check_txn_index(base, sieve.offset)
            reached = sieve.offset
        self._check_checkpoint_files()

    def _scrub_segment(self, base: int, sieve: Sieve) -> Iterator[int]:
        survey, stem = self.survey, names.segment_stem(base)
        # A writer adds an entry after its batch. So each entry that is read now has its batch in the file.
        offsets = _Index(survey.store, stem + names.INDEX, indexes.OFFSET_ENTRY)
        times = _Index(survey.store, stem + names.TIME_INDEX, indexes.TIME_ENTRY)
        cost, newest, holes = SEGMENT_BYTES, -1, len(self.holes)
        for found in sieve.run():
            if isinstance(found, Hole):
                self.holes.append(found)
                continue
            position, header = found
            offsets.advance_if_next((header.last_offset - base, position))
            if header.max_timestamp > newest:
                newest = header.max_timestamp
                times.advance_if_next((newest, header.last_offset - base))
            self._track_epoch_and_aborts(base, position, header)
            cost += max(header.size, BATCH_BYTES)
            if cost >= STEP_BYTES:
                yield cost
                cost = 0
        self.bytes += sieve.position
        end = survey.next_segment_base(base)
        self.stale += [index.name for index in (offsets, times) if index.missing or index.next]
        if survey.segment_size(end) and times.last[0] != newest:
            self.stale.append(times.name)
        # A compacted segment may end early. Only its indexes tell that it was longer.
        indexed = max(offsets.next[0] if offsets.next else -1, times.next[1] if times.next else -1)
        if self._replicated and len(self.holes) == holes and sieve.offset <= base + indexed < end < LONG_MAX:
            self.holes.append(sieve.hole_to_segment_end("the index names records that are missing"))
        yield cost

    def _track_epoch_and_aborts(self, base: int, position: int, header: BatchHeader) -> None:
        if header.leader_epoch > self.epochs.latest_epoch:
            if (saved := self.survey.epochs) is not None:
                self.epochs.record_epochs_in_gap(saved, self._batches_end, header.base_offset, header.leader_epoch)
            self.epochs.record_epoch_start(header.leader_epoch, header.base_offset)
        self._batches_end = header.next_offset
        if header.is_transactional:
            ends = header.is_control and header.has_producer_id
            self._aborts.track_batch(
                header, Segment(self.survey.store, base).read_marker_at(position, header) if ends else None
            )

    def _check_txn_index(self, base: int, end: int) -> None:
        name = names.segment_stem(base) + names.TXN_INDEX
        if any(
            self._aborts.find_index_problems(
                txn_index.decode(self.survey.store.read_small_file(name, INDEX_MAX) or b""), end
            )
        ):
            self.stale.append(name)

    def _check_checkpoint_files(self) -> None:
        survey, store = self.survey, self.survey.store
        if survey.epochs_wrong:
            self.stale.append(names.EPOCHS)
        if survey.tiered and survey.tier is None:
            self.stale.append(names.TIER)
        if survey.start_wrong:
            self.stale.append(names.LOG_START)
        for name in (names.segment_stem(offset) + names.SNAPSHOT for offset in survey.snapshots):
            sound = store.read_decoded(name, ProducerStates.decode_snapshot, INDEX_MAX) is not None
            if not sound and store.files.exists(store.file_path(name)):
                self.stale.append(name)


def read_intact_batches(survey: Survey, offset: int, end: int) -> bytes:
    """Some batches from ``offset`` up to ``end`` at most, for a replica that has lost them. They stop at a hole."""
    if survey.swaps:
        raise StorageError(f"a compaction is replacing segments in {survey.store.directory}")
    if not survey.bases or offset < survey.bases[0]:
        return b""
    segment = begin = stop = -1
    identities = {base: _segment_file_identity(survey, base) for base in survey.segment_bases_from(offset)[:2]}
    for found in survey.walk_batches_and_holes(offset):
        if isinstance(found, Hole):
            if found.end > offset:
                break
        elif found[2].last_offset >= offset:
            base, position, header = found
            if segment < 0:
                segment, begin = base, position
            elif base != segment or header.base_offset >= end or stop - begin >= STEP_BYTES:
                break
            stop = position + header.size
    if segment not in identities:
        return b""
    data = Segment(survey.store, segment).read(begin, stop - begin)
    return data if _segment_file_identity(survey, segment) == identities[segment] else b""


def _segment_file_identity(survey: Survey, base: int) -> tuple[int, int]:
    path = survey.store.file_path(names.segment_stem(base) + names.LOG)
    try:
        return survey.store.files.device_and_inode_at(path)
    except OSError as error:
        raise StorageError(f"{path} was removed while it was read", path) from error
