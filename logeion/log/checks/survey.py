"""What a log's directory should hold, as its small files say, and which of its batches are sound.

A CRC does not cover a batch's offset, length and leader epoch. So a sound batch also begins where the batch before it
ends, and has the epoch that ``leader-epoch-checkpoint`` names. Nothing here takes the lock or changes a file.
"""

from __future__ import annotations

import errno
import re
from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from logeion.wire.batch import HEADER_SIZE, LENGTH_OVERHEAD, BatchHeader, read_header, verify_crc
from logeion.wire.errors import CorruptMessageError, StorageError

from ..config import LONG_MAX, LogConfig
from ..disk import gaps, tier_file
from ..disk.segment import Segment
from ..disk.store import Store, wrap_os_error
from ..disk.walk import Walk
from ..formats import checkpoints, names
from ..formats import index as indexes
from ..formats.epochs import UNKNOWN, EpochCache
from ..formats.tier_state import TierState

INDEX_MAX = 1 << 30
_DELTA = slice(23, 27)
_TORN = "the batch is cut short"
# An offset, a length and a leader epoch, and then the magic byte 2.
_HEADER = re.compile(rb"\x00(?=.{15}\x02)", re.DOTALL)
_SEARCH_BYTES = 1 << 20
_LOWEST = -LONG_MAX - 1


class Hole(NamedTuple):
    """The offsets from ``start`` to ``end`` are lost. Their place is from byte ``position`` to ``stop`` of a segment.

    ``end`` is ``LONG_MAX`` at the end of the log. ``epoch`` is that of a batch there whose CRC is right.
    """

    segment: int
    position: int
    stop: int
    start: int
    end: int
    what: str
    epoch: int | None = None

    def __str__(self) -> str:
        return (
            f"{names.segment_stem(self.segment)}{names.LOG} at byte {self.position}, offset {self.start}: {self.what}"
        )


def _select_base_offsets(parts: list[names.SegmentName], kind: str, state: str = "") -> list[int]:
    return [part.base for part in parts if part[1:] == (kind, state)]


class Survey:
    """The log has had all offsets from ``start`` to ``certain``. All methods raise ``StorageError``.

    A ``tiered`` log has the offsets from ``log_start`` up to ``start`` in the store.
    """

    def __init__(self, store: Store, config: LogConfig, *, searches: bool = False) -> None:
        """``searches``: look at every byte behind damage where no index helps. It is slow, and for operators."""
        self.searches: bool = searches
        self.store: Store = store
        self.config: LogConfig = config
        # A writer appends first, and tells of it later. So the small files are read first.
        self.state: checkpoints.State | None = store.read_decoded(names.STATE, checkpoints.State.decode)
        self.tier: TierState | None = tier_file.read_tier_state(store)
        saved_end = store.read_decoded(names.SYNCED_END, checkpoints.decode_synced_end) or 0
        point = store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point)
        self.sizes: dict[str, int] = {entry.name: entry.size for entry in store.list_entries()}
        parts = [name for name in map(names.parse_segment_name, self.sizes) if name is not None]
        self.swaps: list[int] = _select_base_offsets(parts, names.LOG, names.SWAP)
        self.snapshots: list[int] = _select_base_offsets(parts, names.SNAPSHOT)
        bases = _select_base_offsets(parts, names.LOG)
        lost_cache = store.has_lost_page_cache(point)
        # Whether the log was in use when the host crashed or its volume was lost, and has not been opened since.
        self.crashed: bool = lost_cache and names.CLEAN_SHUTDOWN not in self.sizes
        self.recovery_point: int = point.offset if point else 0
        self.indexed: checkpoints.Indexed | None = point.indexed if point else None
        self.committed: int = self.state.high_watermark if self.state else 0
        self.certain: int = max(saved_end, self.recovery_point if lost_cache else self.committed)
        start, start_wrong = self._read_log_start()
        self.start: int = start
        # Whether the checkpoint of the log start, which has no CRC, contradicts the state file.
        self.start_wrong: bool = start_wrong
        self.epochs: EpochCache | None = store.read_decoded(names.EPOCHS, EpochCache.decode, 1 << 24)
        starts = self._find_tiered_starts(bases)
        self.tiered: bool = starts is not None
        if starts is not None:
            bases = self._apply_tier_state(starts, bases)
        elif bases and self.state is None:
            self.start = max(self.start, self._infer_log_start(bases[0], was_synced=bool(point or saved_end)))
        self.log_start: int = self.start if starts is None else starts[0]
        self.bases: list[int] = bases[max(bisect_right(bases, self.start) - 1, 0) :]
        self.gaps_end: int = gaps.gapless_from_offset(store, compact=config.compact)
        # Whether batches have shown that the file of the leader epochs is wrong.
        self.epochs_wrong: bool = self.epochs is None and names.EPOCHS in self.sizes

    def _read_log_start(self) -> tuple[int, bool]:
        """The log start by its checkpoint and the state file, and whether the two contradict each other."""
        deleted = self.store.read_decoded(names.LOG_START, checkpoints.decode_offset_checkpoint)
        stated = self.state.log_start if self.state else 0
        has_both = names.LOG_START in self.sizes and self.state is not None
        return max(deleted or 0, stated), has_both and (deleted is None or deleted > stated)

    def _find_tiered_starts(self, bases: list[int]) -> tuple[int, int] | None:
        """The log start and the local start; None if the log is not tiered."""
        starts = tier_file.log_start_and_floor(self.tier, self.state)
        if starts is None and self.state is None and bases and names.TIER in self.sizes:
            return 0, bases[0]  # as recovery does
        return starts

    def _apply_tier_state(self, starts: tuple[int, int], bases: list[int]) -> list[int]:
        """Limits the survey to the local part of a tiered log. Returns its segments: none during a reset."""
        self.start = max(starts)
        if self.tier is not None and self.tier.resetting:
            self.epochs, self.start_wrong = EpochCache(self.tier.epochs), False
            self.certain = self.committed = self.start
            return []
        return [base for base in bases if base >= starts[1]]

    def _infer_log_start(self, first_base: int, *, was_synced: bool) -> int:
        """A power cut can take the state file. The first leader epoch then tells where the log began."""
        if self.epochs and self.epochs.entries and was_synced:
            return min(self.epochs.entries[0][1], first_base)
        if self.recovery_point > first_base and self.config.flush == "ack":
            return 0  # the epochs were synced before the recovery point, so no power cut has taken them
        return first_base

    def epoch_at(self, offset: int) -> int:
        """The leader epoch that the file names for this offset; -1 if it names none."""
        return self.epochs.epoch_at(offset) if self.epochs else UNKNOWN

    def contradicts_epoch(self, offset: int, epoch: int) -> bool:
        """Whether the small files speak against this epoch of a batch, although a power cut may have set them back."""
        if not self.crashed:
            return False
        if self.state is not None and offset < self.committed and epoch > self.state.epoch:
            return True
        # Once the recovery point has moved, each sync covers the epochs. So this batch has a flipped bit, or it was
        # never synced and never acknowledged.
        named = self.epoch_at(offset)
        synced = self.recovery_point > 0 and self.config.flush == "ack" and named != UNKNOWN
        return synced and (epoch ^ named).bit_count() == 1

    def is_compacted(self, offset: int) -> bool:
        """Whether compaction is known to have come as far as this offset."""
        return offset < self.gaps_end and (names.GAPS_END in self.sizes or names.CLEANER in self.sizes)

    def segment_size(self, base: int) -> int:
        """The size of a segment when the directory was listed."""
        return self.sizes.get(names.segment_stem(base) + names.LOG, 0)

    def next_segment_base(self, base: int) -> int:
        """The base offset of the next segment; ``LONG_MAX`` after the last one."""
        number = bisect_right(self.bases, base)
        return self.bases[number] if number < len(self.bases) else LONG_MAX

    def segment_bases_from(self, offset: int) -> list[int]:
        """The segment that holds this offset, and the later ones."""
        number = max(bisect_right(self.bases, offset) - 1, 0)
        # A failed roll leaves an empty segment behind, and the segment before it goes on growing.
        while number and not self.segment_size(self.bases[number]):
            number -= 1
        return self.bases[number:]

    def leading_holes(self) -> list[Hole]:
        """The hole before the first segment, if there is one."""
        missing = self.start < (self.bases[0] if self.bases else self.certain)
        return (
            [Hole(self.start, 0, 0, self.start, self.next_segment_base(-1), "the segment is missing")]
            if missing
            else []
        )

    def walk_batches_and_holes(self, offset: int) -> Iterator[tuple[int, int, BatchHeader] | Hole]:
        """Segment, position and header of the sound batches from about this offset on, and the holes between them."""
        reached = 0
        for base in self.segment_bases_from(offset):
            sieve = Sieve(self, base, reached)
            for found in sieve.run(offset):
                yield found if isinstance(found, Hole) else (base, *found)
            reached = sieve.offset


class Sieve:
    """One pass over a segment that goes on behind damage. The segment before it has ended at ``reached``."""

    def __init__(self, survey: Survey, base: int, reached: int = 0) -> None:
        self._survey, self._store, self._base = survey, survey.store, base
        self._end = survey.next_segment_base(base)
        self._limit = self._end if survey.segment_size(self._end) else LONG_MAX
        self._fd = self._size = self._epoch = -1
        # The end of the last sound batch.
        self.position: int = 0
        self.offset: int = base if survey.segment_size(base) else max(base, reached)

    def run(self, offset: int = 0) -> Iterator[tuple[int, BatchHeader] | Hole]:
        """Position and header of the sound batches from about this offset on, and the holes between them."""
        store, name = self._store, names.segment_stem(self._base) + names.LOG
        self._fd = store.open_read(name)
        try:
            self._size = store.files.size(self._fd)
            if offset > self._base and self._size:
                self._seek_by_offset_index(offset)
            yield from self._scan_batches_and_holes()
        except OSError as error:
            if error.errno != errno.EIO:
                raise wrap_os_error(error, "read", store.file_path(name)) from error
            yield self.hole_to_segment_end("the disk cannot read it")
        finally:
            store.files.close(self._fd)

    def hole_to_segment_end(self, what: str, epoch: int | None = None) -> Hole:
        """The hole from the last sound batch to the segment's end."""
        return Hole(self._base, self.position, self._size, self.offset, self._end, what, epoch)

    def _scan_batches_and_holes(self) -> Iterator[tuple[int, BatchHeader] | Hole]:
        while self.position < self._size:
            walk, what, epoch = self._batch_walker_from(self.position), "", None
            for position, header in walk:
                if what := self._find_header_fault(position, header):
                    epoch = header.leader_epoch
                    break
                self.position, self.offset, self._epoch = walk.position, walk.next_offset, header.leader_epoch
                yield position, header
            if self.position < self._size:
                hole = self.hole_to_segment_end(what or walk.fault.replace("torn", _TORN), epoch)
                behind = self._find_batch_after_damage()
                if behind is None:
                    yield hole
                    return
                self.position, self.offset = behind
                yield hole._replace(stop=self.position, end=self.offset)
        if self._is_missing_tail_offsets():
            yield self.hole_to_segment_end("the records from here on are missing")

    def _is_missing_tail_offsets(self) -> bool:
        survey = self._survey
        if self._end < LONG_MAX:
            return max(self.offset, survey.gaps_end) < self._end
        return (
            max(self.offset, survey.start) < survey.certain and (gaps.read_saved_end(self._store) or 0) < survey.certain
        )

    def _batch_walker_from(self, position: int) -> Walk:
        return Walk(self._store.files, self._fd, position, self._size, next_offset=_LOWEST, check_from=_LOWEST)

    def _valid_header_at(self, position: int) -> BatchHeader | None:
        """The batch at this position, if its CRC is right."""
        return next((header for _, header in islice(self._batch_walker_from(position), 1)), None)

    def _find_header_fault(self, position: int, header: BatchHeader) -> str:
        """What is wrong with the fields that the CRC does not cover."""
        survey, offset, epoch = self._survey, header.base_offset, header.leader_epoch
        if offset != self.offset:
            after = self._valid_header_at(position + header.size)
            fits = header.next_offset <= (after.base_offset if after else self._max_end_after_gap())
            if not (fits and self.offset < offset <= survey.gaps_end):
                return f"the batch there has offset {offset}"
        named = survey.epoch_at(offset)
        if epoch == named:
            return ""
        after = self._valid_header_at(position + header.size)
        later = after.leader_epoch if after else None
        if named == UNKNOWN or (survey.crashed and offset >= survey.recovery_point):
            if epoch not in (self._epoch, later) and survey.contradicts_epoch(offset, epoch):
                return f"the batch has leader epoch {epoch}, which no other file confirms"
            in_order = self._epoch <= epoch and (later is None or not self._epoch <= later < epoch)
            return "" if in_order else f"leader epoch {epoch} is out of order"
        # One flipped bit changes one batch. If the file contradicts two neighbours alike, the file is wrong.
        twice = later == epoch != survey.epoch_at(header.next_offset)
        if twice or (survey.epochs_wrong and epoch == self._epoch):
            survey.epochs_wrong = True
            return ""
        return f"the batch has leader epoch {epoch}, but {names.EPOCHS} says {named}"

    def _max_end_after_gap(self) -> int:
        """How far the segment's last batch may reach if a gap lies before it."""
        survey = self._survey
        if min(self._limit, survey.gaps_end) < LONG_MAX or names.STATE not in survey.sizes:
            return self._limit
        # No file says where the gaps end, but compaction leaves them only among committed records.
        return max(survey.certain, survey.committed)

    def _find_batch_after_damage(self) -> tuple[int, int] | None:
        """Position and offset of the next batch whose offset is confirmed: by the damaged header, or by what follows.

        The damaged header and the index say where to look. A search could find a batch inside a record's value.
        """
        head = self._store.files.read_exactly(self._fd, HEADER_SIZE, self.position)
        length = int.from_bytes(head[8:LENGTH_OVERHEAD])
        lengths = (length, *(length ^ (1 << bit) for bit in range(32)))
        places = {self.position, *(self.position + LENGTH_OVERHEAD + length for length in lengths)}
        places.update(place for _, place in indexes.OFFSET_ENTRY.iter_unpack(self._read_offset_index()))
        predicted = (self.position + LENGTH_OVERHEAD + length, self.offset + int.from_bytes(head[_DELTA]) + 1)
        for place in sorted(place for place in places if self.position <= place < self._size):
            header = self._valid_header_at(place)
            if header is None or not self.offset < header.base_offset < self._limit:
                continue
            after = self._valid_header_at(place + header.size)
            follows = after.base_offset if after else self._end if self._end < LONG_MAX else self._survey.certain
            sparse = header.next_offset < follows <= self._survey.gaps_end
            if (place, header.base_offset) == predicted or follows == header.next_offset or sparse:
                return place, header.base_offset
        return self._search_intact_tail() if self._survey.searches else None

    def _search_intact_tail(self) -> tuple[int, int] | None:
        """The first batch from which sound batches lead to the end of the file, or to the end of the synced records.

        Batches inside a record's value do not reach the end of the file, because the record's headers follow them.
        """
        checked = self.position + 1
        for at in range(checked, self._size, _SEARCH_BYTES):
            data = self._store.files.read_exactly(self._fd, _SEARCH_BYTES + HEADER_SIZE, at)
            for match in _HEADER.finditer(data):
                place, offset = at + match.start(), int.from_bytes(data[match.start() : match.start() + 8])
                if place < checked or not self.offset < offset < self._limit:
                    continue
                walk = Walk(self._store.files, self._fd, place, self._size, next_offset=offset, check_from=offset)
                if any(walk.position == self._size or self._is_last_synced_batch(header) for _, header in walk):
                    return place, offset
                checked = walk.position
        return None

    def _is_last_synced_batch(self, header: BatchHeader) -> bool:
        survey = self._survey
        return header.next_offset == survey.certain and header.leader_epoch == survey.epoch_at(header.base_offset)

    def _read_offset_index(self) -> bytes:
        try:
            data = self._store.read_small_file(names.segment_stem(self._base) + names.INDEX, INDEX_MAX) or b""
        except StorageError:
            return b""  # the index only shortens a search
        return data[: len(data) - len(data) % indexes.OFFSET_ENTRY.size]

    def _seek_by_offset_index(self, offset: int) -> None:
        data, entry = self._read_offset_index(), indexes.OFFSET_ENTRY
        indexed = self._survey.indexed
        if indexed is not None and indexed.segment == self._base and offset <= self._survey.recovery_point:
            # A power cut may have left zeros behind these entries, which would mislead the search.
            data = data[: indexed.offsets * entry.size]
        found = indexes.floor_entry(
            lambda size, at: data[at : at + size], entry, len(data) // entry.size, offset - self._base
        )
        if found and (header := self._valid_header_at(found[1])) and header.last_offset == self._base + found[0]:
            self.position, self.offset = found[1], header.base_offset


def find_damage_at_startup(store: Store, config: LogConfig) -> str:
    """Damage that recovery would take for the trace of a crash, or would not see. The log would then be shorter than
    what its replica has acknowledged, and as a leader it would have the followers cut theirs."""
    survey = Survey(store, config)
    if survey.start_wrong:
        return f"{names.LOG_START} contradicts {names.STATE}"
    for hole in survey.leading_holes():
        return str(hole)
    if survey.swaps and not survey.segment_size(survey.bases[-1]):
        return ""  # the last batches lie in segments that a compaction is replacing
    for found in survey.walk_batches_and_holes(survey.recovery_point if survey.crashed else LONG_MAX):
        if isinstance(found, Hole):
            inside = found.stop < survey.segment_size(found.segment) and (config.flush == "ack" or not survey.crashed)
            # Only after a crash of the host does recovery check CRCs. Otherwise it would keep a whole, damaged batch.
            kept = not survey.crashed and found.what != _TORN
            return str(found) if inside or kept or found.start < survey.certain or found.epoch is not None else ""
    return ""


def has_corrupt_batch_length(store: Store, config: LogConfig, base: int, walk: Walk) -> bool:
    """Whether the batch that has ended this walk only looks torn: a sound batch follows it, or its CRC is right."""
    survey = Survey(store, config)
    size = survey.segment_size(base)
    if any(isinstance(found, Hole) and found.stop < size for found in Sieve(survey, base).run(walk.next_offset)):
        return True
    rest = size - walk.position
    if not HEADER_SIZE <= rest <= config.max_message_bytes:
        return False
    batch = Segment(store, base).read(walk.position, rest)
    try:
        verify_crc(batch, replace(read_header(batch), length=rest - LENGTH_OVERHEAD))
    except CorruptMessageError:
        return False
    return True


def find_damage_in_range(
    store: Store, walk: Walk, offset: int, epochs: EpochCache, on_batch: Callable[[BatchHeader], None], *, compact: bool
) -> str:
    """What is wrong with the batches that a leader is about to send from ``offset`` on. Raises ``OSError`` too."""
    gaps_end = 0
    for position, header in walk:
        first = header.base_offset
        if first > max(offset, gaps_end) and first > (gaps_end := gaps.gapless_from_offset(store, compact=compact)):
            return f"at byte {position}: offset {first} follows offset {offset - 1}"
        if epochs.epoch_at(first) not in (header.leader_epoch, UNKNOWN):
            return f"at byte {position}: offset {first} was not written in leader epoch {header.leader_epoch}"
        offset = header.next_offset
        on_batch(header)
    return walk.fault and f"at byte {walk.position}: {walk.fault}"
