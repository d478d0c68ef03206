"""Recovery: makes a log ready for appending, in whatever state a crash left its directory.

After a crash of the process only, the page cache is intact. The last segment is read from its last index entry, header
by header, and an incomplete last batch is cut off (SIGKILL can interrupt a large write). Of the other segments only
names and sizes are read, so the cost does not depend on the size of the log.

After a crash of the host (the boot id differs) all data above the recovery point is suspect. Each batch's CRC is
checked, the log is cut at the first bad batch, and the indexes are written anew. The recovery point has the CRCs of the
index entries below it. If they match, the read begins at the last of these entries, otherwise at the segment's start.
The same check follows a failed sync, because the page cache may have dropped the pages that never reached the device.
A volume that was lost and mounted again (the mount id differs) counts as a crash of the host.

A crash cannot damage data that is known to be synced, nor any data if only the process crashed. Such damage is reported
as an error, never cut off.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from sortedcontainers import SortedDict

from logeion.wire.batch import BatchHeader
from logeion.wire.errors import MalformedError, StorageError

from ..checks.survey import has_corrupt_batch_length
from ..config import LogConfig
from ..disk import tier_file
from ..disk.files import Entry
from ..disk.segment import Segment
from ..disk.store import DamageError, Store, wrap_os_error
from ..disk.swap import finish_segment_swap
from ..disk.walk import Walk
from ..formats import checkpoints, names, txn_index
from ..formats import index as indexes
from ..formats.epochs import EpochCache
from ..formats.tier_state import TierState
from .durability import NEXT_POINT
from .replay import Replayed, replay_producer_state
from .snapshots import drop_orphaned_snapshots
from .tier import read_valid_snapshot, restore_producer_snapshot, with_remote_epochs


@dataclass
class Recovered:
    """The result of recovery."""

    segments: SortedDict[int, Segment]
    """By base offset. The last one is open for appending."""
    next_offset: int
    """The log's end."""
    synced: int
    """The recovery point: the segments on the device have all records below it."""
    log_start: int
    """The first offset that is not deleted. After an interrupted reset it lies above the log's end."""
    state: checkpoints.State | None
    """The content of ``partition-state``; None if that file is missing or torn."""
    epochs: EpochCache
    """The leader epochs. Their file may still differ."""
    replayed: Replayed
    """Producers and transactions as of the log's end."""
    snapshots: list[int]
    """The offsets of the producer snapshots, ascending."""
    clean: bool
    """Whether the log was closed cleanly, and has not changed since."""
    host_crash: bool
    """Whether the recovery point is missing or from an earlier boot or mount, also after a clean stop."""
    point_is_stale: bool
    """Whether the file of the recovery point lacks the mount id, or names an offset above the log's end."""
    saved_end: int
    """The offset in ``synced-end``; -1 without that file."""
    certain: int
    """The records from this offset on are in doubt: see ``durability``."""
    floor: int
    """The records below this offset are only in the object store; -1 unless the log is tiered."""
    tier: TierState
    """The saved state of tiering; empty without one."""


@dataclass(frozen=True)
class _Stop:
    """How the log's last use ended. ``trusted`` is the recovery point, or the first offset without one.

    The records below ``synced`` were on the device. ``host_crash`` without ``rebooted``: the volume was mounted again.
    """

    point: checkpoints.RecoveryPoint | None
    trusted: int
    saved_end: int
    synced: int
    clean: bool
    host_crash: bool
    rebooted: bool
    sync_failed: bool

    @property
    def may_have_lost_pages(self) -> bool:
        """Whether writes that were not synced may be missing."""
        return (self.host_crash or self.sync_failed) and not self.clean

    @property
    def crc_check_start(self) -> int:
        """The offset from which on CRCs are checked if pages may be lost."""
        return self.trusted if self.host_crash else max(self.trusted, self.saved_end)


@dataclass
class _Listing:
    segments: dict[int, dict[str, int]] = field(default_factory=dict)
    snapshots: list[int] = field(default_factory=list)
    swaps: list[int] = field(default_factory=list)
    leftovers: list[str] = field(default_factory=list)


class Recovery:
    """The recovery of one directory. ``run`` may be interrupted at any point: the next start gets the same result."""

    def __init__(self, store: Store, config: LogConfig, *, boot_id: str, now_ms: int, replicated: bool = False) -> None:
        self._store = store
        self._config = config
        self._boot_id = boot_id
        self._now_ms = now_ms
        self._replicated = replicated
        # For the first batch of each epoch: the epoch, the batch's offset, and the end of the batch before it.
        self._epochs_seen: list[tuple[int, int, int]] = []
        self._seen_end = 0
        self._saw_marker = False

    def run(self, listed: list[Entry], tier: TierState | None, *, tiered: bool, sync_failed: bool) -> Recovered:
        """Recover the log, whose directory has these entries. Raises ``StorageError`` that names the file at fault.

        ``tiered``: the metadata says so. That counts only if the log's own files are lost.
        """
        listing = self._finish_interrupted_swaps(listed)
        state = self._read_partition_state()
        segments, log_start, floor = self._find_segments(listing, state, tier, tiered=tiered)
        committed = state.high_watermark if state else 0
        stop = self._read_shutdown_state(segments, committed, sync_failed=sync_failed)
        end = self._recover_log_end(segments, listing, stop)
        snapshots = self._prune_invalid_snapshots(listing, stop, end)
        epochs = self._recover_epoch_cache(
            segments, end, max(stop.trusted, floor) if stop.host_crash and not stop.clean else None
        )
        if tier is not None:
            epochs = with_remote_epochs(epochs, tier, log_start)
            restore_producer_snapshot(self._store, tier, segments.peekitem(0)[0], snapshots)
        elif state is None:
            try:
                epochs = _with_expired_epochs(epochs, segments, log_start, end)
            except DamageError as error:
                self._store.record_warning(str(error))
        drafted = NEXT_POINT in listing.leftovers
        trusted = self._trusted_txn_index_end(segments, stop, end) if stop.may_have_lost_pages or drafted else end
        replayed = replay_producer_state(self._store, segments, snapshots, end, committed, self._now_ms, trusted)
        if drafted:
            self._store.unlink(NEXT_POINT)
        # A crash in a compaction leaves such snapshots, as earlier releases did.
        drop_orphaned_snapshots(self._store, snapshots, segments)
        return Recovered(
            segments=segments,
            next_offset=end,
            synced=end if stop.clean else min(stop.trusted, end),
            log_start=log_start,
            state=state,
            epochs=epochs,
            snapshots=snapshots,
            clean=stop.clean,
            host_crash=stop.host_crash,
            point_is_stale=stop.point is not None
            and (stop.trusted > end or self._store.mount_id() not in ("", stop.point.mount_id)),
            saved_end=stop.saved_end,
            certain=_first_in_doubt_offset(segments, stop, end),
            replayed=replayed,
            floor=floor,
            tier=tier or TierState(),
        )

    # The steps -------------------------------------------------------------------------------------------------------

    def _finish_interrupted_swaps(self, listed: list[Entry]) -> _Listing:
        """Finish the swaps of a compaction, and remove temporary files. Returns what the directory has then."""
        store = self._store
        listing = self._classify_files(listed)
        if listing.swaps:
            for base in listing.swaps:
                finish_segment_swap(store, base)
            listing = self._classify_files(store.list_entries())
        for name in listing.leftovers:
            if name != NEXT_POINT:  # it stays until the aborted transactions are written again
                store.unlink(name)
        return listing

    def _find_segments(
        self, listing: _Listing, state: checkpoints.State | None, tier: TierState | None, *, tiered: bool
    ) -> tuple[SortedDict[int, Segment], int, int]:
        """The segments, the log start and the floor. A log without a segment gets an empty one."""
        store = self._store
        start_checkpoint = self._read_log_start()
        starts = tier_file.log_start_and_floor(tier, state)
        if starts is not None:
            self._delete_below_floor(listing, starts[1])
        segments = self._load_segments(listing)
        if (
            starts is None
            and state is None
            and segments
            and (tiered or store.files.exists(store.file_path(names.TIER)))
        ):
            starts = 0, segments.peekitem(0)[0]  # the store or the leader knows the log start
        if not segments:
            segment = Segment(store, start_checkpoint if starts is None else max(starts))
            segment.open_for_append(create=True)
            segments[segment.base] = segment
        first = segments.peekitem(0)[0]
        log_start, floor = starts or (max(first, start_checkpoint, state.log_start if state else 0), -1)
        if first > max(log_start, floor):
            path = store.file_path(names.segment_stem(max(log_start, floor)) + names.LOG)
            raise DamageError(f"{path} is missing, and the store may lack its records: restore it from a replica", path)
        return segments, log_start, floor

    def _read_shutdown_state(self, segments: SortedDict[int, Segment], committed: int, *, sync_failed: bool) -> _Stop:
        point, saved_end = self._read_recovery_point(), self._read_synced_end()
        rebooted = point is None or point.boot_id != self._boot_id
        # Only a sole replica with flush=ack commits nothing before its own sync.
        commits_synced = self._config.flush == "ack" and not self._replicated
        return _Stop(
            point=point,
            trusted=point.offset if point is not None else segments.peekitem(0)[0],
            saved_end=saved_end,
            synced=max(saved_end, committed if commits_synced and not rebooted else 0),
            clean=self._was_clean_shutdown(segments.peekitem(-1)[1]),
            host_crash=self._store.has_lost_page_cache(point),
            rebooted=rebooted,
            sync_failed=sync_failed,
        )

    def _recover_log_end(self, segments: SortedDict[int, Segment], listing: _Listing, stop: _Stop) -> int:
        """Truncate what a crash has torn, and open the last segment. Returns the log's end."""
        indexed = stop.point.indexed if stop.point is not None and not stop.sync_failed else None
        if indexed is not None and indexed.segment in segments:
            segments[indexed.segment].indexed = indexed
        if stop.may_have_lost_pages:
            if not stop.host_crash or segments.peekitem(-1)[0] < stop.trusted:
                self._drop_segment_of_failed_roll(segments)
            rolled = stop.point is not None or self._store.files.exists(self._store.file_path(names.ROLLED))
            end = self._check_suspect_segments(segments, stop, rolled=rolled)
        else:
            end = self._recover_last_segment_tail(segments, listing)
        last: Segment = segments.peekitem(-1)[1]
        if last.fd < 0:
            last.open_for_append()
        return end

    def _prune_invalid_snapshots(self, listing: _Listing, stop: _Stop, end: int) -> list[int]:
        """Remove the producer snapshots that lie above the log's end, or that a crash has torn. Returns the others."""
        kept = []
        for offset in listing.snapshots:
            suspect = stop.may_have_lost_pages and offset >= stop.trusted
            if offset > end or (suspect and not read_valid_snapshot(self._store, offset)):
                self._store.unlink(names.segment_stem(offset) + names.SNAPSHOT)
            else:
                kept.append(offset)
        return kept

    def _trusted_txn_index_end(self, segments: SortedDict[int, Segment], stop: _Stop, end: int) -> int:
        """The offset up to which the indexes of aborted transactions can be trusted: see ``transactions/aborts.py``."""
        suspects = segments.values()[max(segments.bisect_left(stop.trusted) - 1, 0) :]
        has_index = any(segment.abort_count is not None for segment in suspects)
        if not (has_index or stop.sync_failed or (self._saw_marker and stop.may_have_lost_pages)):
            return end
        # Earlier releases synced the entries with each snapshot, and not with the recovery point. This release may
        # since have written a snapshot exactly there.
        trusted = stop.trusted if stop.point is not None and stop.point.indexed is not None else stop.trusted - 1
        return max(trusted, int(segments.peekitem(0)[0]))

    # The directory -------------------------------------------------------------------------------------------------

    def _classify_files(self, listed: list[Entry]) -> _Listing:
        listing = _Listing()
        swapping: list[tuple[int, str]] = []
        for entry in listed:
            name = entry.name
            if name in names.SINGLE:
                continue
            parts = names.parse_segment_name(name)
            if parts is None:
                self._classify_non_segment_file(name, listing)
                continue
            if not entry.regular:
                path = self._store.file_path(name)
                raise StorageError(f"{path} is not a regular file; move it out of the log directory", path)
            if parts.state == names.SWAP:
                if parts.kind == names.LOG:
                    listing.swaps.append(parts.base)
                else:
                    swapping.append((parts.base, name))
            elif parts.state:
                listing.leftovers.append(name)
            elif parts.kind == names.SNAPSHOT:
                listing.snapshots.append(parts.base)
            else:
                listing.segments.setdefault(parts.base, {})[parts.kind] = entry.size
        # New indexes without a ``.log.swap`` file come from a compaction that was interrupted before it counted.
        listing.leftovers += [name for base, name in swapping if base not in listing.swaps]
        return listing

    def _classify_non_segment_file(self, name: str, listing: _Listing) -> None:
        path = self._store.file_path(name)
        if names.is_known_file(name):
            return
        if name == names.UNCOMPARED or names.is_known_file(name.removesuffix(names.TEMPORARY)):
            listing.leftovers.append(name)
        elif names.looks_like_segment(name):
            raise StorageError(
                f"foreign file {path}: the name is similar to a segment's, but not valid; "
                "move the file out of the log directory",
                path,
            )
        else:
            self._store.record_warning(f"foreign file {path} is ignored")

    def _delete_below_floor(self, listing: _Listing, floor: int) -> None:
        """Remove what local retention has given up. A power cut may have brought it back, even torn."""
        for base in [base for base in listing.segments if base < floor]:
            for kind in listing.segments.pop(base):
                self._store.unlink(names.segment_stem(base) + kind)
        while listing.snapshots and listing.snapshots[0] < floor:
            self._store.unlink(names.segment_stem(listing.snapshots.pop(0)) + names.SNAPSHOT)

    def _load_segments(self, listing: _Listing) -> SortedDict[int, Segment]:
        segments: SortedDict[int, Segment] = SortedDict()
        for base, sizes in listing.segments.items():
            if names.LOG not in sizes:
                for kind in sizes:
                    self._store.unlink(names.segment_stem(base) + kind)
                continue
            segments[base] = Segment(
                self._store,
                base,
                size=sizes[names.LOG],
                index_size=sizes.get(names.INDEX, 0),
                time_size=sizes.get(names.TIME_INDEX, 0),
            )
            if names.TXN_INDEX in sizes:
                segments[base].abort_count = sizes[names.TXN_INDEX] // txn_index.ENTRY.size
            elif names.INDEX not in sizes:
                # The index of aborted transactions may have been deleted with the others. A replay writes it again.
                while listing.snapshots and listing.snapshots[-1] > base:
                    self._store.unlink(names.segment_stem(listing.snapshots.pop()) + names.SNAPSHOT)
        return segments

    # Small files -----------------------------------------------------------------------------------------------------

    def _read_log_start(self) -> int:
        data = self._store.read_small_file(names.LOG_START, checkpoints.LIMIT)
        if data is None:
            return 0
        try:
            return checkpoints.decode_offset_checkpoint(data)
        except MalformedError as error:
            path = self._store.file_path(names.LOG_START)
            raise DamageError(
                f"{path}: {error}; only this file says which records were deleted: replace this replica", path
            ) from None

    def _read_unsynced_checkpoint[T](self, name: str, decode: Callable[[bytes], T], instead: str) -> T | None:
        """What a file says that is written in place without a sync; None if it is missing, empty or torn."""
        data = self._store.read_small_file(name, checkpoints.LIMIT)
        try:
            return decode(data) if data else None
        except MalformedError as error:
            self._store.record_warning(f"{self._store.file_path(name)}: {error}; {instead}")
            return None

    def _read_partition_state(self) -> checkpoints.State | None:
        return self._read_unsynced_checkpoint(
            names.STATE, checkpoints.State.decode, "the high watermark will be determined again"
        )

    def _read_synced_end(self) -> int:
        end = self._read_unsynced_checkpoint(
            names.SYNCED_END, checkpoints.decode_synced_end, "the recovery point is used instead"
        )
        return -1 if end is None else end

    def _read_recovery_point(self) -> checkpoints.RecoveryPoint | None:
        data = self._store.read_small_file(names.RECOVERY_POINT, checkpoints.LIMIT)
        if data is None:
            return None
        try:
            return checkpoints.decode_recovery_point(data)
        except MalformedError as error:
            self._store.record_warning(
                f"{self._store.file_path(names.RECOVERY_POINT)}: {error}; the whole log is checked instead"
            )
            return None

    def _was_clean_shutdown(self, last: Segment) -> bool:
        marker = self._store.read_decoded(names.CLEAN_SHUTDOWN, checkpoints.decode_clean_shutdown)
        return marker is not None and marker.segment == last.base and marker.size == last.size

    # Segments --------------------------------------------------------------------------------------------------------

    def _track_epoch_and_marker(self, header: BatchHeader) -> None:
        self._saw_marker |= header.is_control
        if not self._epochs_seen or self._epochs_seen[-1][0] != header.leader_epoch:
            self._epochs_seen.append((header.leader_epoch, header.base_offset, self._seen_end))
        self._seen_end = header.next_offset

    def _check_suspect_segments(self, segments: SortedDict[int, Segment], stop: _Stop, *, rolled: bool) -> int:
        """Check every suspect CRC, after a host crash or a failed sync; returns the end of the intact log.

        ``rolled``: above the recovery point segments follow each other without a gap, because compaction stays below
        it. A gap then means that data is lost.
        """
        first = max(segments.bisect_right(stop.crc_check_start) - 1, 0)
        suspects = list(segments.values())[first:]
        end: int = suspects[0].base
        for number, segment in enumerate(suspects):
            if number and (segment.base != end if rolled else segment.base < end):
                self._delete_segments(segments, suspects[number:])
                return end
            if not (segment.size or segment.index_count or segment.time_count):
                # Mostly a new log: the segment and its indexes are empty, so there is nothing to check.
                end = segment.base
                continue
            walk = segment.rebuild_indexes(
                self._config.index_interval_bytes,
                check_from=stop.crc_check_start,
                is_damage=partial(self._walk_found_corruption, stop, segment),
                on_batch=self._track_epoch_and_marker,
            )
            end = walk.next_offset
            if walk.fault or walk.position < segment.size:
                if self._walk_found_corruption(stop, segment, walk):
                    where = f"below the recovery point {stop.trusted}" if end < stop.trusted else "in synced records"
                    path = self._store.file_path(segment.name + names.LOG)
                    raise DamageError(
                        f"{path} is damaged at byte {walk.position}, {where}: {walk.fault}; "
                        "restore the file from a replica",
                        path,
                    )
                self._truncate_torn_tail(segment, walk)
                self._delete_segments(segments, suspects[number + 1 :])
                return end
        return end

    def _walk_found_corruption(self, stop: _Stop, segment: Segment, walk: Walk) -> bool:
        """Whether this walk has ended at a fault that lost pages do not explain."""
        if not walk.fault or walk.next_offset < stop.crc_check_start:
            return bool(walk.fault)
        # After a failed sync, an operator has accepted the cut.
        if stop.sync_failed or walk.next_offset >= stop.synced:
            return False
        # A copy from a running node may end inside any batch.
        return walk.fault != "torn" or has_corrupt_batch_length(self._store, self._config, segment.base, walk)

    def _recover_last_segment_tail(self, segments: SortedDict[int, Segment], listing: _Listing) -> int:
        """Check the last segment from its last index entry on, after a process crash or a clean stop."""
        for base, sizes in listing.segments.items():
            segment = segments.get(base)
            if segment is None or (names.INDEX in sizes and names.TIME_INDEX in sizes):
                continue
            walk = segment.rebuild_indexes(self._config.index_interval_bytes)
            self._store.record_warning(
                f"{self._store.file_path(segment.name)} had no index; the index was written again"
            )
            if base != segments.peekitem(-1)[0] and (walk.fault or walk.position < segment.size):
                path = self._store.file_path(segment.name + names.LOG)
                raise DamageError(
                    f"{path} is damaged at byte {walk.position}: {walk.fault or 'cut short'}; restore the file from "
                    "a replica, or move it out of the log directory if it does not belong there",
                    path,
                )
        self._drop_segment_of_failed_roll(segments)
        last: Segment = segments.peekitem(-1)[1]
        walk = scan_from_last_index_entry(self._store, last, self._track_epoch_and_marker)
        if walk is None:
            self._store.record_warning(
                f"{self._store.file_path(last.name + names.INDEX)} does not match the log; the index was written again"
            )
            walk = last.rebuild_indexes(self._config.index_interval_bytes, on_batch=self._track_epoch_and_marker)
        if walk.fault and walk.fault != "torn":
            path = self._store.file_path(last.name + names.LOG)
            raise DamageError(
                f"{path} is damaged at byte {walk.position}: {walk.fault}; a crash cannot cause this, so nothing was "
                "deleted: restore the file from a replica",
                path,
            )
        if walk.position < last.size:
            self._truncate_torn_tail(last, walk)
        return walk.next_offset

    def _drop_segment_of_failed_roll(self, segments: SortedDict[int, Segment]) -> None:
        """Drop an empty last segment if the segment before it has grown past its base offset: a roll had failed."""
        last: Segment = segments.peekitem(-1)[1]
        if not last.size and len(segments) > 1:
            tail = scan_from_last_index_entry(self._store, segments.peekitem(-2)[1], lambda header: None)
            if tail is not None and tail.next_offset > last.base:
                self._delete_segments(segments, [last])

    def _truncate_torn_tail(self, segment: Segment, walk: Walk) -> None:
        """Cut the bytes after the last good batch off the segment, in place: no reader has seen them."""
        was_open = segment.fd >= 0
        if not was_open:
            segment.open_for_append()
        self._store.truncate(segment.fd, segment.name + names.LOG, walk.position)
        segment.size = walk.position

    def _delete_segments(self, segments: SortedDict[int, Segment], doomed: list[Segment]) -> None:
        for segment in reversed(doomed):
            segment.close()
            for suffix in names.ALL_SEGMENT_FILES:
                self._store.unlink(segment.name + suffix)
            del segments[segment.base]

    # Caches ----------------------------------------------------------------------------------------------------------

    def _recover_epoch_cache(
        self, segments: SortedDict[int, Segment], next_offset: int, suspect_from: int | None
    ) -> EpochCache:
        data = self._store.read_small_file(names.EPOCHS, 1 << 24)
        try:
            cache = EpochCache.decode(data) if data is not None else EpochCache()
            known = data is not None
        except MalformedError as error:
            self._store.record_warning(
                f"{self._store.file_path(names.EPOCHS)}: {error}; the leader epochs are read from the log instead"
            )
            cache, known = EpochCache(), False
        if suspect_from is not None and self._epochs_seen:
            # If the file lacks an epoch that began below the recovery point, the check may not have seen its start.
            epoch, start, _ = self._epochs_seen[0]
            known &= start >= suspect_from or epoch <= cache.latest_epoch
        if not known and segments.peekitem(-1)[1].size + len(segments) > 1:
            for segment in segments.values():
                for _position, header in segment.walk_batches(0):
                    if header.leader_epoch > cache.latest_epoch:
                        cache.record_epoch_start(header.leader_epoch, header.base_offset)
        saved, trusted = EpochCache(cache.entries), next_offset if suspect_from is None else suspect_from
        cache.truncate_end(min(trusted, next_offset))
        for epoch, start, gap_from in self._epochs_seen:
            if epoch > cache.latest_epoch and start < next_offset:
                cache.record_epochs_in_gap(saved, max(gap_from, trusted), start, epoch)
                cache.record_epoch_start(epoch, start)
        return cache


def _with_expired_epochs(found: EpochCache, segments: SortedDict[int, Segment], log_start: int, end: int) -> EpochCache:
    """Without the state file, expired segments may be part of the log again. Only their batches have their epochs."""
    known_from = found.entries[0][1] if found.entries else end
    if known_from <= log_start:
        return found
    epochs = EpochCache()
    for base in segments.irange(maximum=known_from - 1):
        for _position, header in segments[base].walk_batches(0):
            if header.base_offset >= known_from:
                break
            if header.leader_epoch < epochs.latest_epoch:
                return found  # no checksum covers a batch's epoch
            epochs.record_epoch_start(header.leader_epoch, max(header.base_offset, log_start))
    for epoch, start in found.entries:
        epochs.record_epoch_start(epoch, start)
    return epochs


def _first_in_doubt_offset(segments: SortedDict[int, Segment], stop: _Stop, end: int) -> int:
    """See ``Recovered.certain``."""
    certain = end
    # Another mount id does not end the doubt: the log may have been copied here, and not be synced.
    if stop.point is None or not stop.rebooted:
        # ``synced-end`` is missing if an older release wrote the log, or if Logeion has never opened it. Then only
        # data above the recovery point of a log that was not closed cleanly is in doubt.
        assumed = end if stop.clean or stop.point is None else stop.trusted
        certain = min(stop.saved_end if stop.saved_end >= 0 else assumed, end)
    if stop.sync_failed:
        # The failed sync may have lost any page of its segments, for example if they were just copied here.
        certain = min(certain, segments.peekitem(max(segments.bisect_right(stop.trusted) - 1, 0))[0])
    return certain


def scan_from_last_index_entry(store: Store, last: Segment, on_batch: Callable[[BatchHeader], None]) -> Walk | None:
    """Read the last segment from its last index entry to its end; None if its indexes do not match the log.

    Updates the segment's newest timestamp, and the number of bytes since its last index entry.
    """
    position, relative = 0, -1
    try:
        if last.index_count:
            size = indexes.OFFSET_ENTRY.size
            with last.open_for_reading(names.INDEX) as fd:
                data = store.files.read_exactly(fd, size, (last.index_count - 1) * size)
            relative, position = indexes.OFFSET_ENTRY.unpack(data)
            if position >= last.size:
                return None
        indexed = last.max_timestamp_and_offset()
    except OSError, StorageError, struct.error:
        return None
    since = 0
    with last.open_for_reading() as fd:
        walk = Walk(store.files, fd, position, last.size, next_offset=last.base)
        try:
            for at, header in walk:
                if at == position and relative >= 0 and header.last_offset - last.base != relative:
                    return None
                on_batch(header)
                last.update_max_timestamp(header.max_timestamp, header.last_offset)
                since += header.size
        except OSError as error:
            raise wrap_os_error(error, "read", store.file_path(last.name + names.LOG)) from error
    if walk.fault and walk.position == position and relative >= 0:
        return None
    if indexed[0] >= 0 and indexed[1] >= walk.next_offset:
        return None
    last.since_index = since
    return walk
