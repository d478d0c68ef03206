"""The one reader of a log that no actor has open. It takes no lock and changes nothing.

After a power cut the newest records may be only in the journal, so the segment files alone say too little.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from logeion.wire.batch import BatchHeader
from logeion.wire.errors import StorageError
from logeion.wire.markers import Marker, read_txn_marker

from ..config import LogConfig
from ..disk.files import Entry, Files
from ..disk.redo import Journals
from ..disk.store import Store, wrap_os_error
from ..disk.walk import Walk
from ..formats import names
from ..formats.epochs import EpochCache
from .as_applied import AsApplied
from .survey import Hole, Survey


class Extent(NamedTuple):
    """How far a log reaches. A start, or the repair of a ``damaged`` log, keeps the offsets from ``start`` to ``end``.

    Sound batches behind a torn write reach to ``readable_end``. A power cut may have set ``committed`` back.
    """

    start: int
    end: int
    readable_end: int
    committed: int
    epochs: EpochCache
    damaged: bool
    tier_id: str


class OfflineSegment(msgspec.Struct, frozen=True):
    """A segment's base offset and the sizes of its files when the directory was listed; -1 for a missing file."""

    base: int
    size: int
    index_size: int
    time_size: int


class LogAtRest:
    """A partition's directory as it is on disk, together with its entries in a journal.

    ``journals`` makes it quicker to read many logs. All methods raise ``StorageError``.
    """

    def __init__(self, directory: Path | str, files: Files | None = None, journals: Journals | None = None) -> None:
        self.files: AsApplied = AsApplied(Store(files or Files(), str(directory)), journals or Journals())
        self.store: Store = Store(self.files, str(directory))
        self.entries: dict[str, Entry] = {entry.name: entry for entry in self.store.list_entries()}
        parsed = [(names.parse_segment_name(name), entry) for name, entry in self.entries.items()]
        bases = sorted(part.base for part, _entry in parsed if part and part.kind == names.LOG and not part.state)
        self.segments: list[OfflineSegment] = [
            OfflineSegment(base, *(self.file_size(names.segment_stem(base) + suffix) for suffix in names.SEGMENT_FILES))
            for base in bases
        ]

    def check_has_segments(self) -> None:
        """Refuse a directory without a segment."""
        if not self.segments:
            directory = self.store.directory
            raise StorageError(f"{directory} holds no segment (no 20-digit .log file)", directory)

    @property
    def is_empty(self) -> bool:
        """Whether no file may hold records."""
        return not any(entry.size for name, entry in self.entries.items() if names.LOG in name)

    def survey_expected_contents(self, config: LogConfig, *, searches: bool = True) -> Survey:
        """What the log should hold. That includes all records up to the journal's last entry."""
        survey = Survey(self.store, config, searches=searches)
        survey.certain = max(survey.certain, self.files.end)
        return survey

    def read_offset_range_and_epochs(self) -> Extent:
        """Reads the last segment that has records, and all that a power cut may have torn."""
        survey = self.survey_expected_contents(LogConfig())
        last = max(survey.bases, default=0)
        first = min(survey.recovery_point, last) if survey.crashed else last
        epochs = EpochCache(survey.epochs.entries if survey.epochs else None)
        damaged = names.DAMAGED in self.entries or bool(survey.leading_holes())
        readable_end, torn_at = survey.start, None
        for found in survey.walk_batches_and_holes(first):
            if not isinstance(found, Hole):
                header = found[2]
                readable_end = max(readable_end, header.next_offset)
                if header.leader_epoch != epochs.epoch_at(header.base_offset):
                    epochs.record_epoch_start(header.leader_epoch, header.base_offset)
            elif found.start < survey.certain:
                damaged = True
            elif torn_at is None:
                torn_at = found.start
        end = max(survey.start, max(readable_end, last) if torn_at is None else torn_at)
        epochs.truncate_end(end)
        damaged |= readable_end > end
        tier_id = survey.tier.tier_id if survey.tier else ""
        return Extent(survey.log_start, end, readable_end, survey.committed, epochs, damaged, tier_id)

    def file_size(self, name: str) -> int:
        """The size of a file; -1 if it is missing."""
        return self.entries[name].size if name in self.entries else -1

    def walk_batches(self, segment: OfflineSegment, *, check: bool) -> Iterator[tuple[int, BatchHeader, Walk]]:
        """Position and header of each batch, and the walk, whose ``fault`` tells afterwards why it ended."""
        fd = self.store.open_read(names.segment_stem(segment.base) + names.LOG)
        try:
            walk = Walk(
                self.files, fd, 0, segment.size, next_offset=segment.base, check_from=segment.base if check else None
            )
            for position, header in walk:
                yield position, header, walk
            self.last_walk = walk
        except OSError as error:
            raise wrap_os_error(
                error, "read", self.store.file_path(names.segment_stem(segment.base) + names.LOG)
            ) from error
        finally:
            self.files.close(fd)

    def read_segment_bytes(self, segment: OfflineSegment, position: int, size: int) -> bytes:
        """Bytes of a segment's log file. Raises ``StorageError``."""
        name = names.segment_stem(segment.base) + names.LOG
        fd = self.store.open_read(name)
        try:
            return self.files.read_exactly(fd, size, position)
        except OSError as error:
            raise wrap_os_error(error, "read", self.store.file_path(name)) from error
        finally:
            self.files.close(fd)

    def read_marker_at(self, segment: OfflineSegment, position: int, header: BatchHeader) -> Marker | None:
        """The marker at this position; None for any other batch. Raises ``CorruptMessageError``, ``StorageError``."""
        if not header.is_control or not header.has_producer_id:
            return None
        return read_txn_marker(self.read_segment_bytes(segment, position, header.size), header)
