"""The repair of a damaged log that no actor has open. All functions block, and raise ``StorageError``.

The file ``damaged`` keeps the log from being opened until the repair is complete. A segment is replaced by a rename,
and the new file has all sound batches of the old one. So a repair may be interrupted anywhere.
"""

from __future__ import annotations

import errno
from collections.abc import Iterable
from itertools import product

from logeion.wire.batch import BatchHeader, iter_headers, verify_crc
from logeion.wire.errors import CorruptMessageError, MalformedError, StorageError

from ..checks.scrub import STEP_BYTES, Scrub
from ..checks.survey import INDEX_MAX, Hole, Survey
from ..config import LONG_MAX, LogConfig
from ..disk import gaps, redo, tier_file
from ..disk.files import Data
from ..disk.segment import Segment
from ..disk.store import DamageError, Store
from ..disk.swap import finish_segment_swap, remove_replaced_segments
from ..formats import checkpoints, names
from ..formats.epochs import UNKNOWN
from ..restart.durability import rewrite_for_next_sync
from ..restart.opening import lock_directory


class Patch:
    """The segment of a hole, written anew with other batches in the hole. ``offset`` is the next one that it needs."""

    def __init__(self, survey: Survey, hole: Hole) -> None:
        self._survey, self._store, self._hole = survey, survey.store, hole
        self.offset: int = hole.start
        # A hole may be many segments long.
        self.bases: list[int] = []
        self._fd, self._size = -1, 0
        self._sparse = self._other_epochs = False

    def add_peer_batches(self, data: bytes, *, committed: int, sparse: bool) -> bool:
        """Take those of a peer's batches that this log has had. Returns whether the hole is smaller now.

        ``committed`` is the peer's high watermark. ``sparse`` allows the gaps of the peer's compaction.
        """
        before, view, end = self.offset, memoryview(data), self._hole.end
        try:
            for at, header in iter_headers(view):
                verify_crc(view, header, at)
                first = header.base_offset
                if first < self.offset or (first > self.offset and not sparse):
                    break
                if first < end and (header.next_offset > end or not self._belongs_to_log(header, committed)):
                    break
                self._sparse |= first > self.offset
                self.offset = min(header.next_offset, end)
                if first >= end:
                    break
                self._append_batch(view[at : at + header.size], first)
        except CorruptMessageError:
            pass  # another peer may have the rest
        return self.offset > before

    def _belongs_to_log(self, header: BatchHeader, committed: int) -> bool:
        """An offset has one content in each leader epoch (replication.md, L1). A peer may have another epoch's."""
        survey, offset = self._survey, header.base_offset
        named = survey.epoch_at(offset)
        if header.leader_epoch == named:
            return True
        if offset >= committed:
            return False
        if (offset, header.leader_epoch) == (self._hole.start, self._hole.epoch):
            self._other_epochs = True
            return True
        return offset < survey.committed and (named == UNKNOWN or survey.epochs_wrong)

    def _append_batch(self, batch: Data, offset: int) -> None:
        self._start_draft_if_needed()
        at_end = self._hole.stop >= self._survey.segment_size(self._hole.segment)
        if at_end and self._size and self._size + len(batch) > self._survey.config.segment_bytes:
            self._sync_and_close_draft()
            self._open_draft_segment(offset)
        self._write_to_draft(batch)

    def _start_draft_if_needed(self) -> None:
        if not self.bases:
            self._open_draft_segment(self._hole.segment)
            self._copy_from_old_segment(0, self._hole.position)

    def _open_draft_segment(self, base: int) -> None:
        self.bases.append(base)
        self._fd, self._size = self._store.open_write(_draft_file_name(base), create=True, empty=True), 0

    def _write_to_draft(self, data: Data) -> None:
        self._size += self._store.write(self._fd, _draft_file_name(self.bases[-1]), [data], self._size)

    def _copy_from_old_segment(self, position: int, stop: int) -> None:
        old = Segment(self._store, self._hole.segment)
        while position < stop and (data := old.read(position, min(STEP_BYTES, stop - position))):
            self._write_to_draft(data)
            position += len(data)

    def _sync_and_close_draft(self) -> None:
        self._store.sync(self._fd, _draft_file_name(self.bases[-1]))
        self._store.files.close(self._fd)
        self._fd = -1

    def install_draft_segments(self) -> None:
        """Put the new files in place. Later holes of the segment must have been filled before, or never."""
        store, hole = self._store, self._hole
        self._start_draft_if_needed()
        if hole.stop < self._survey.segment_size(hole.segment):
            self._copy_from_old_segment(hole.stop, LONG_MAX)
        self._sync_and_close_draft()
        if self._sparse:
            gaps.allow_gaps_below(store, self.offset, self._survey.certain)
        for base in reversed(self.bases):
            store.rename(_draft_file_name(base), names.segment_stem(base) + names.LOG)
        if self._other_epochs:
            store.unlink(names.EPOCHS)  # the next start reads them from the batches
        store.sync_directory()

    def discard_draft_segments(self) -> None:
        """Remove what was not put in place."""
        if self._fd >= 0:
            self._store.files.close(self._fd)
            self._fd = -1
        for base in self.bases:
            self._store.unlink(_draft_file_name(base))


def _draft_file_name(base: int) -> str:
    return names.segment_stem(base) + names.LOG + names.CLEANED


def begin_repair(store: Store, config: LogConfig, cause: str) -> None:
    """Mark the log as damaged, apply its journal, and undo what would mislead a scrub. The caller has the lock."""
    if not store.files.exists(store.file_path(names.DAMAGED)):
        store.replace_file(names.DAMAGED, cause.encode() + b"\n", durable=True)
        store.sync_directory()
    tier_file.finish_tiered_log_reset(store, tier_file.read_tier_state(store))
    redo.detach_from_journals(store)
    survey = Survey(store, config)
    for base in survey.swaps:
        try:
            finish_segment_swap(store, base)
        except DamageError:
            _abandon_compaction_swap(store, config, base)
    if survey.start_wrong and survey.state is not None:
        store.replace_file(names.LOG_START, checkpoints.encode_offset_checkpoint(survey.state.log_start), durable=True)


def _abandon_compaction_swap(store: Store, config: LogConfig, base: int) -> None:
    """The new segment of a compaction is damaged. The old segments stay, unless it has begun to replace them."""
    swap = names.segment_stem(base) + names.LOG + names.SWAP
    store.hard_link_into([swap], store.directory + names.CUT)
    survey = Survey(store, config)
    if survey.segment_size(base):
        bases, survey.bases = survey.bases, [base]
        sound = (found[2].last_offset for found in survey.walk_batches_and_holes(base) if not isinstance(found, Hole))
        last = max(sound, default=base)
        store.hard_link_into(
            [names.segment_stem(old) + names.LOG for old in bases if base < old <= last], store.directory + names.CUT
        )
        remove_replaced_segments(store, base, last)
    store.unlink(swap)


def truncate_at_hole(survey: Survey, hole: Hole) -> None:
    """Let the log end where this hole begins. The old segments are kept beside the log's directory."""
    store = survey.store
    store.hard_link_into(
        [names.segment_stem(base) + names.LOG for base in survey.bases if base >= hole.segment],
        store.directory + names.CUT,
    )
    for base in reversed([base for base in survey.bases if base > hole.segment]):
        for suffix in names.ALL_SEGMENT_FILES:
            store.unlink(names.segment_stem(base) + suffix)
    _rewrite_without_hole(survey, hole._replace(stop=LONG_MAX))


def _rewrite_without_hole(survey: Survey, hole: Hole) -> None:
    patch = Patch(survey, hole)
    try:
        patch.install_draft_segments()
    finally:
        patch.discard_draft_segments()


def rebuild_segment_indexes(store: Store, config: LogConfig, bases: Iterable[int]) -> None:
    """Write the indexes of these segments from their batches."""
    survey = Survey(store, config)
    for base in sorted(set(bases) & set(survey.bases)):
        Segment(store, base, size=survey.segment_size(base)).rebuild_indexes(config.index_interval_bytes)


def finish_repair(scrub: Scrub) -> None:
    """Write the stale files of a log without holes again, and let the log be opened."""
    survey, store = scrub.survey, scrub.survey.store
    stale = [file for file in map(names.parse_segment_name, scrub.stale) if file is not None]
    rebuild_segment_indexes(store, survey.config, (file.base for file in stale if file.kind in names.SEGMENT_FILES))
    aborts = [file.base for file in stale if file.kind == names.TXN_INDEX]
    for offset in survey.snapshots:
        # A start writes the indexes of aborted transactions again, from the newest snapshot on.
        if offset > min(aborts, default=LONG_MAX) or names.segment_stem(offset) + names.SNAPSHOT in scrub.stale:
            store.unlink(names.segment_stem(offset) + names.SNAPSHOT)
    for base in aborts:
        store.replace_file(names.segment_stem(base) + names.TXN_INDEX, b"", durable=True)
    if survey.epochs_wrong:
        store.replace_file(names.EPOCHS, scrub.epochs.encode(), durable=True)
    store.sync_directory()
    store.unlink(names.DAMAGED)
    store.sync_directory()


def scrub_whole_log(store: Store, config: LogConfig, *, replicated: bool = False) -> Scrub:
    """A scrub of the whole log, at full speed."""
    scrub = Scrub(Survey(store, config, searches=True), replicated=replicated)
    for _ in scrub.scan_in_steps():
        pass
    return scrub


def _recreate_essential_files(survey: Survey) -> None:
    """Write the files without which a log counts as gone (see ``held``)."""
    if not survey.bases:
        survey.store.replace_file(names.segment_stem(survey.start) + names.LOG, b"", durable=True)
    if names.STATE not in survey.sizes:
        survey.store.replace_file(names.STATE, b"", durable=True)


def find_unusable_auxiliary_files(store: Store) -> list[str]:
    """The files without records for which a start refuses the log: they cannot be read, or make no sense."""
    found = []
    for entry in store.list_entries():
        name, parts = entry.name, names.parse_segment_name(entry.name)
        if not entry.regular or not (name in names.SINGLE or (parts and parts.kind != names.LOG)):
            continue
        try:
            large = parts is not None or name == names.TIER
            data = store.read_small_file(
                name, INDEX_MAX if large else 1 << 24 if name == names.EPOCHS else checkpoints.LIMIT
            )
            if name == names.LOG_START and data is not None:
                checkpoints.decode_offset_checkpoint(data)
            elif name == names.METADATA and data and not checkpoints.is_torn_topic_id(data):
                checkpoints.decode_topic_id(data)
        except MalformedError:
            found.append(name)
        except StorageError as error:
            if not isinstance(error.__cause__, OSError) or error.__cause__.errno not in (errno.EIO, errno.EFBIG):
                raise
            found.append(name)
    return found


def _remove_unusable_files(store: Store) -> None:
    if unusable := find_unusable_auxiliary_files(store):
        store.hard_link_into(unusable, store.directory + names.CUT)
    for name in unusable:
        if name in (names.FAILED, names.DAMAGED, names.GAPS_END, names.CLEANER):
            store.replace_file(name, b"", durable=True)  # these say something by being there
        elif name == names.LOG_START and (state := _read_partition_state(store, unusable)) is not None:
            store.replace_file(name, checkpoints.encode_offset_checkpoint(state.log_start), durable=True)
        else:
            store.unlink(name)


def _read_partition_state(store: Store, unusable: list[str]) -> checkpoints.State | None:
    return None if names.STATE in unusable else store.read_decoded(names.STATE, checkpoints.State.decode)


def _raise_recovery_point_past_gaps(scrub: Scrub) -> None:
    """Raise the recovery point past the gaps between segments. Above it, recovery ends the log at such a gap."""
    survey, store = scrub.survey, scrub.survey.store
    point = store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point)
    gaps_end = gaps.read_saved_end(store) or 0
    bases = [base for base in survey.segment_bases_from(survey.recovery_point) if base <= gaps_end]
    if point is None or not bases or bases[-1] <= point.offset:
        return
    rebuild_segment_indexes(store, survey.config, bases[:-1])
    for base, suffix in product(bases[:-1], names.ALL_SEGMENT_FILES):
        if suffix == names.TXN_INDEX and names.segment_stem(base) + suffix not in survey.sizes:
            continue
        rewrite_for_next_sync(Segment(store, base), suffix, 0)
        fd = store.open_write(names.segment_stem(base) + suffix)
        try:
            store.sync(fd, names.segment_stem(base) + suffix)
        finally:
            store.files.close(fd)
    store.replace_file(names.EPOCHS, scrub.epochs.encode(), durable=True)
    store.sync_directory()
    raised = checkpoints.RecoveryPoint(offset=bases[-1], boot_id=point.boot_id, mount_id=point.mount_id)
    store.replace_file(names.RECOVERY_POINT, checkpoints.encode_json(raised), durable=True)


def remove_damaged_batches(store: Store, config: LogConfig) -> list[Hole]:
    """Remove the damaged batches, and keep all others at their offsets. Returns what is lost."""
    lock = lock_directory(store)
    try:
        _remove_unusable_files(store)
        begin_repair(store, config, "an operator removes damaged batches")
        scrub = scrub_whole_log(store, config)
        survey = scrub.survey
        lost = [
            hole._replace(end=max(survey.certain, hole.start)) if hole.end == LONG_MAX else hole for hole in scrub.holes
        ]
        store.hard_link_into(
            [names.segment_stem(hole.segment) + names.LOG for hole in lost], store.directory + names.CUT
        )
        for hole in reversed(lost):
            gaps.allow_gaps_below(store, hole.end, survey.certain)
            if hole.end > hole.start and hole._replace(end=LONG_MAX) in scrub.holes:
                # Consumers have seen the lost offsets, so new records get later ones.
                store.replace_file(names.segment_stem(hole.end) + names.LOG, b"", durable=True)
            _rewrite_without_hole(survey, hole)
        _recreate_essential_files(Survey(store, config))
        scrub = scrub_whole_log(store, config)
        _raise_recovery_point_past_gaps(scrub)
        finish_repair(scrub)
        return lost
    finally:
        store.files.close(lock)
