"""The check of a partition's directory, for ``logeion log dump|verify``. Takes no lock and changes nothing.

A broker may be running on the directory. The batch that it is just writing looks incomplete, so an incomplete last
batch is reported as a note, not as a problem. After a crash it is harmless too: the next start cuts it off.
After a power cut the same holds for all that was not synced, and that the next start cuts off or writes again.
"""

from __future__ import annotations

import os
from bisect import bisect_left
from itertools import islice
from pathlib import Path

import msgspec

from logeion.wire.batch import BatchHeader
from logeion.wire.errors import CorruptMessageError, MalformedError, StorageError

from ..config import LogConfig
from ..disk.files import Files
from ..formats import checkpoints, names, producer_snapshot, txn_index
from ..formats import index as indexes
from ..formats.epochs import EpochCache
from ..transactions.producers import ProducerStates
from .at_rest import LogAtRest, OfflineSegment
from .survey import Hole, Sieve
from .verify_aborts import AbortsCheck

# A power cut leaves zeros where blocks were not written. A batch header has no such run.
_UNWRITTEN = bytes(48)


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """One thing that is wrong: in which file, at which byte (-1: the file as a whole), and what."""

    path: str
    position: int
    what: str


class Report(msgspec.Struct, kw_only=True):
    """The result of a check: what was read and its ``problems``. ``notes`` are faults by which no data is lost."""

    directory: str
    segments: int = 0
    batches: int = 0
    records: int = 0
    bytes: int = 0
    start_offset: int = -1
    end_offset: int = -1
    problems: list[Problem] = []
    notes: list[str] = []


class Verifier:
    """Checks a directory file by file: CRC, order, indexes, epochs, and the small files."""

    def __init__(self, directory: Path, files: Files | None = None) -> None:
        self._log = LogAtRest(directory, files)
        self._log.check_has_segments()
        self._report = Report(directory=str(directory), segments=len(self._log.segments))
        self._epochs: list[tuple[int, int]] = []
        # The offset after each epoch's last batch. Compaction may have removed the first batches of the next epoch.
        self._epoch_ends: dict[int, int] = {}
        self._aborts = AbortsCheck()
        self._survey = survey = self._log.survey_expected_contents(LogConfig())
        # A node syncs the recovery point before it begins a second segment. Other directories were copied here.
        opened = names.RECOVERY_POINT in survey.sizes or (names.LOCK in survey.sizes and len(survey.bases) == 1)
        # The segments that the next start checks and indexes anew.
        self._unsynced = survey.segment_bases_from(survey.recovery_point) if survey.crashed and opened else []

    def run(self) -> Report:
        """The report; without ``problems`` all is well. Raises ``StorageError`` for a file that cannot be read."""
        report = self._report
        report.start_offset = self._log.segments[0].base
        end = -1
        for segment in self._log.segments:
            name = names.segment_stem(segment.base) + names.LOG
            if segment.base < end:
                self._report_problem(
                    name, -1, f"the segment begins at offset {segment.base}, but the previous segment ends at {end}"
                )
            end = self._check_segment(segment, last=segment is self._log.segments[-1])
        report.end_offset = end
        if self._survey.crashed and not report.problems and not self._survey.swaps:
            self._check_no_missing_records()
        for producer, first in self._aborts.open.items():
            report.notes.append(f"producer {producer} has an open transaction from offset {first}")
        self._check_leader_epochs(end)
        self._check_checkpoint_files(end)
        self._check_journal()
        self._check_tier_state()
        return report

    def _check_tier_state(self) -> None:
        survey = self._survey
        if survey.tier is None and (survey.tiered or names.TIER in survey.sizes):
            self._report_problem(names.TIER, -1, "the file is missing or damaged; the next start writes it again")
        for hole in survey.leading_holes() if survey.tiered else ():
            self._report_problem(names.segment_stem(hole.segment) + names.LOG, -1, hole.what)
        if survey.log_start < survey.start:
            self._report.notes.append(
                f"offsets {survey.log_start} to {survey.start - 1} are only in the store, and were not checked"
            )

    def _check_journal(self) -> None:
        files, notes = self._log.files, self._report.notes
        if files.lacking:
            notes.append(f"{files.lacking} appends are only in the journal: the next start copies them to the segment")
        # If the segment lacks these bytes too, that is a problem of the segment.
        notes += [f"{self._log.store.file_path(name)}: the journal has damaged entries" for name in files.damaged]

    def _check_no_missing_records(self) -> None:
        for found in self._survey.walk_batches_and_holes(self._survey.recovery_point):
            if isinstance(found, Hole) and found.start < self._survey.certain:
                self._report_problem(names.segment_stem(found.segment) + names.LOG, found.position, found.what)

    def _report_problem(self, name: str, position: int, what: str, *, harmless: bool = False) -> None:
        path, parts = self._log.store.file_path(name), names.parse_segment_name(name)
        if harmless or (parts is not None and parts.kind != names.LOG and parts.base in self._unsynced):
            self._report.notes.append(f"{path}: {what}; a power cut can cause this, and a start copes with it")
        else:
            self._report.problems.append(Problem(path=path, position=position, what=what))

    def _is_torn_write(self, segment: OfflineSegment, offset: int) -> bool:
        """Whether a power cut explains the bad bytes at this offset."""
        if segment.base not in self._unsynced or offset < self._survey.certain:
            return False
        holes = (found for found in Sieve(self._survey, segment.base).run() if isinstance(found, Hole))
        return all(
            hole.stop >= segment.size
            or _UNWRITTEN
            in self._log.read_segment_bytes(segment, hole.position, min(hole.stop - hole.position, 1 << 26))
            for hole in holes
        )

    def _check_segment(self, segment: OfflineSegment, *, last: bool) -> int:
        name = names.segment_stem(segment.base) + names.LOG
        places: list[tuple[int, int, int]] = []
        newest = -1
        end = segment.base
        for position, header, _walk in self._log.walk_batches(segment, check=True):
            newest = max(newest, header.max_timestamp)
            places.append((position, header.last_offset, newest))
            end = self._epoch_ends[header.leader_epoch] = header.next_offset
            self._report.batches += 1
            self._report.records += header.count
            if header.is_transactional:
                self._track_transactional_batch(segment, position, header)
            if not self._epochs or self._epochs[-1][0] != header.leader_epoch:
                if self._epochs and self._epochs[-1][0] > header.leader_epoch:
                    self._report_problem(
                        name, position, f"leader epoch {header.leader_epoch} follows epoch {self._epochs[-1][0]}"
                    )
                self._epochs.append((header.leader_epoch, header.base_offset))
        walk = self._log.last_walk
        self._report.bytes += walk.position
        if walk.fault == "torn" and last:
            self._report.notes.append(
                f"{self._log.store.file_path(name)}: the last batch at byte {walk.position} is incomplete: it is being "
                "written, or the next start removes it"
            )
        elif walk.fault:
            what = "the last batch is incomplete" if walk.fault == "torn" else walk.fault
            self._report_problem(name, walk.position, what, harmless=self._is_torn_write(segment, end))
        elif walk.position < segment.size:
            self._report_problem(name, walk.position, "these bytes are not a batch")
        if not walk.fault or last:
            self._check_offset_index(segment, places)
            self._check_time_index(segment, places)
        self._check_txn_index(segment, end)
        return end

    def _track_transactional_batch(self, segment: OfflineSegment, position: int, header: BatchHeader) -> None:
        try:
            self._aborts.track_batch(header, self._log.read_marker_at(segment, position, header))
        except CorruptMessageError as error:
            self._report_problem(names.segment_stem(segment.base) + names.LOG, position, str(error))

    def _check_txn_index(self, segment: OfflineSegment, end: int) -> None:
        name = names.segment_stem(segment.base) + names.TXN_INDEX
        entries = txn_index.decode(self._log.store.read_small_file(name, 1 << 30) or b"")
        for position, what in islice(self._aborts.find_index_problems(entries, end), 1):
            self._report_problem(name, position, what)

    def _read_index_entries(self, segment: OfflineSegment, suffix: str) -> list[tuple[int, int]]:
        name = names.segment_stem(segment.base) + suffix
        entry = indexes.OFFSET_ENTRY if suffix == names.INDEX else indexes.TIME_ENTRY
        size = self._log.file_size(name)
        if size < 0:
            self._report_problem(name, -1, "the file is missing; the next start writes it again")
            return []
        fd = self._log.store.open_read(name)
        try:
            data = self._log.files.read_exactly(fd, size // entry.size * entry.size, 0)
        except OSError as error:
            self._report_problem(name, -1, f"the file cannot be read: {error.strerror or error}")
            return []
        finally:
            self._log.files.close(fd)
        if size % entry.size:
            self._report.notes.append(f"{self._log.store.file_path(name)}: the last entry is incomplete")
        return [(row[0], row[1]) for row in entry.iter_unpack(data[: len(data) // entry.size * entry.size])]

    def _check_offset_index(self, segment: OfflineSegment, places: list[tuple[int, int, int]]) -> None:
        name = names.segment_stem(segment.base) + names.INDEX
        before = (-1, -1)
        walked = self._log.last_walk.position
        for number, (relative, position) in enumerate(self._read_index_entries(segment, names.INDEX)):
            at = number * indexes.OFFSET_ENTRY.size
            if (relative, position) <= before or relative < 0:
                self._report_problem(name, at, "the entries are out of order")
                return
            before = (relative, position)
            if position >= walked:
                continue  # written after the log file was read
            found = bisect_left(places, position, key=lambda place: place[0])
            begins = found < len(places) and places[found][0] == position
            # Kafka's own entries name the last offset of several batches written at once.
            if not begins or (places[found][1] < segment.base + relative and found + 1 == len(places)):
                self._report_problem(name, at, f"offset {segment.base + relative} is not at byte {position} of the log")
                return

    def _check_time_index(self, segment: OfflineSegment, places: list[tuple[int, int, int]]) -> None:
        name = names.segment_stem(segment.base) + names.TIME_INDEX
        before = (-1, -1)
        for number, (timestamp, relative) in enumerate(self._read_index_entries(segment, names.TIME_INDEX)):
            at = number * indexes.TIME_ENTRY.size
            if timestamp <= before[0] or relative < before[1]:
                self._report_problem(name, at, "the entries are out of order")
                return
            before = (timestamp, relative)
            found = bisect_left(places, segment.base + relative, key=lambda place: place[1])
            if found < len(places) and places[found][1] == segment.base + relative and places[found][2] > timestamp:
                self._report_problem(
                    name, at, f"a record at or before offset {segment.base + relative} is newer than the entry"
                )
                return

    def _check_leader_epochs(self, end: int) -> None:
        data = self._log.store.read_small_file(names.EPOCHS, 1 << 24)
        if data is None:
            return
        try:
            cache = EpochCache.decode(data)
        except MalformedError as error:
            self._report_problem(
                names.EPOCHS, -1, str(error), harmless=self._survey.crashed and not self._survey.recovery_point
            )
            return
        start = max(self._read_log_start(), self._survey.start)
        written = EpochCache(self._epochs)
        for offset in sorted({offset for _epoch, offset in self._epochs + cache.entries}):
            epoch = written.epoch_at(offset)
            if start <= offset < min(end, self._epoch_ends.get(epoch, 0)) and 0 <= epoch != cache.epoch_at(offset):
                self._report_problem(
                    names.EPOCHS,
                    -1,
                    f"offset {offset} was written in epoch {epoch}, not {cache.epoch_at(offset)}",
                    harmless=self._survey.crashed and offset >= self._survey.recovery_point,
                )
                return

    def _read_log_start(self) -> int:
        data = self._log.store.read_small_file(names.LOG_START, checkpoints.LIMIT)
        try:
            return checkpoints.decode_offset_checkpoint(data) if data else self._report.start_offset
        except MalformedError as error:
            self._report_problem(names.LOG_START, -1, str(error))
            return self._report.start_offset

    def _check_checkpoint_files(self, end: int) -> None:
        newest = max((name for name in self._log.entries if name.endswith(names.SNAPSHOT)), default="")
        for name, entry in sorted(self._log.entries.items()):
            parts = names.parse_segment_name(name)
            if parts is not None and parts.kind == names.SNAPSHOT and not parts.state:
                data = self._log.store.read_small_file(name, 1 << 30) or b""
                try:
                    ProducerStates.decode_snapshot(data)
                except MalformedError as error:
                    # Not every snapshot is synced, and a start does not read the older ones.
                    torn = not any(data) or (name < newest and producer_snapshot.looks_torn(data))
                    self._report_problem(name, -1, str(error), harmless=self._survey.crashed or torn)
            elif parts is None and entry.regular and names.looks_like_segment(name) and not names.is_known_file(name):
                self._report_problem(name, -1, "a foreign file: the name is similar to a segment's, but not valid")
        if self._log.file_size(names.FAILED) >= 0:
            failure = checkpoints.decode_sync_failure(
                self._log.store.read_small_file(names.FAILED, checkpoints.LIMIT) or b""
            )
            self._report_problem(names.FAILED, -1, f"a sync of this log has failed: {failure.cause}")
        if (mark := self._log.store.read_small_file(names.DAMAGED, checkpoints.LIMIT)) is not None:
            self._report_problem(
                names.DAMAGED, -1, f"the log waits for its repair: {mark.decode(errors='replace').strip()}"
            )
        topic_id = self._log.store.read_small_file(names.METADATA, checkpoints.LIMIT)
        if topic_id and not checkpoints.is_torn_topic_id(topic_id):
            try:
                checkpoints.decode_topic_id(topic_id)
            except MalformedError as error:
                self._report_problem(names.METADATA, -1, str(error))
        synced_end = self._log.store.read_small_file(names.SYNCED_END, checkpoints.LIMIT)
        if synced_end:
            try:
                checkpoints.decode_synced_end(synced_end)
            except MalformedError as error:
                self._report.notes.append(f"{self._log.store.file_path(names.SYNCED_END)}: {error}")
        state = self._log.store.read_small_file(names.STATE, checkpoints.LIMIT)
        if state:
            try:
                decoded = checkpoints.State.decode(state)
            except MalformedError as error:
                self._report.notes.append(f"{self._log.store.file_path(names.STATE)}: {error}")
                return
            self._report.start_offset = max(self._report.start_offset, min(decoded.log_start, end))


def verify_log_directory(directory: Path, files: Files | None = None) -> Report:
    """Check a partition's directory; see ``Verifier``."""
    if not os.path.isdir(directory) and files is None:
        raise StorageError(f"there is no directory {directory}", directory)
    return Verifier(directory, files).run()
