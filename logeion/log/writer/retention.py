"""Removal of the oldest records: by retention time, by retention size and by DeleteRecords.

Where nobody has chosen the time, a segment that is old enough goes only once the node has released it.
A tiered log also has local retention, which removes uploaded segments and leaves the log start where it is.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from logeion.wire.errors import OffsetOutOfRangeError, StorageError

from ..config import LogConfig
from ..disk.segment import Segment
from ..disk.segments import REMOVALS_MAX, Segments
from ..disk.store import is_disk_full
from ..formats import checkpoints, names
from ..restart.durability import Durability
from ..restart.snapshots import Snapshots
from ..restart.tier import producer_snapshot_at
from .appender import EARLY_ROLL_BYTES, Appender
from .state_files import StateFiles
from .tier import Tier
from .watermark import Watermark
from .writer_lock import WriterLock


@dataclass
class Retention:
    """Moves a log's start, and removes the segments below it. All methods raise ``StorageError``."""

    _segments: Segments
    _durability: Durability
    _lock: WriterLock
    _snapshots: Snapshots
    _watermark: Watermark
    _state: StateFiles
    _appender: Appender
    _tier: Tier
    # Whether the active segment had records when the log was opened.
    _was_filled: bool
    # Whether a call has reached ``REMOVALS_MAX``: retention should be applied again soon.
    unfinished: bool = False
    # The offset below which the node needs the space of old records that it would otherwise keep.
    released_end: int = 0
    # The active segment of a tiered log, and since when it has records.
    _filling: tuple[Segment, int] | None = None
    # Whether a full disk has kept ``sync_interrupted_log_start`` from its work. A trim must then finish it.
    _is_start_unsynced: bool = False

    def delete_records_before(self, offset: int) -> int:
        """See ``Log.delete_records_before``."""
        high_watermark = self._watermark.offset
        if offset == -1:
            offset = high_watermark
        if not 0 <= offset <= high_watermark:
            raise OffsetOutOfRangeError(
                f"cannot delete records before {offset}: the high watermark is {high_watermark}"
            )
        if offset > self._segments.start:
            self._persist_log_start(offset)
            self._move_log_start(offset)
            self._remove_segments_below_start()
        elif self._is_start_unsynced:
            self._repeat_log_start_sync()
        return self._segments.start

    def _persist_log_start(self, offset: int) -> None:
        """Sync both files that have the log start."""
        if self._tier.is_enabled:
            self._tier.advance_log_start(offset)
        else:
            self._state.persist_log_start(offset)
            self._write_checkpoint(offset)
        self._is_start_unsynced = False

    def _write_checkpoint(self, offset: int) -> None:
        store = self._segments.store
        store.replace_file(names.LOG_START, checkpoints.encode_offset_checkpoint(offset), durable=True)
        store.sync_directory()

    def _repeat_log_start_sync(self) -> None:
        """On a full disk the state file is enough. The next trim then tries the checkpoint again."""
        store, start = self._segments.store, self._segments.start
        if self._tier.is_enabled:
            self._persist_log_start(start)
            return
        self._state.persist_log_start(start)
        try:
            self._write_checkpoint(start)
            self._is_start_unsynced = False
        except StorageError as error:
            self._raise_unless_disk_full(error)
            store.record_warning(str(error))
            store.sync_directory()  # the state file may be new

    def sync_interrupted_log_start(self) -> None:
        """After a crash of the process: finish the syncs of a trim that it may have begun. Raises ``StorageError``."""
        store, start, tier = self._segments.store, self._segments.start, self._tier
        self._is_start_unsynced = (
            tier.is_file_stale if tier.is_enabled else start > self._segments.by_base.peekitem(0)[0]
        )
        if not self._is_start_unsynced:
            return
        try:
            if tier.is_enabled or start != store.read_decoded(names.LOG_START, checkpoints.decode_offset_checkpoint):
                self._repeat_log_start_sync()
            else:
                store.sync_directory()
                self._is_start_unsynced = False
        except StorageError as error:
            # A log must open on a full disk, so that retention can make room.
            self._raise_unless_disk_full(error)
            store.record_warning(str(error))

    def _raise_unless_disk_full(self, error: StorageError) -> None:
        if self._durability.failed is not None or not is_disk_full(error):
            raise error

    def is_due(self, config: LogConfig, now_ms: int) -> bool:
        """Whether ``delete_expired_segments`` would change files. A log at rest stays at rest."""
        if self._segments.is_file_purge_due(now_ms) or self.first_segment_is_obsolete() or self._tier.is_file_stale:
            return True
        if self._tier.is_enabled and (
            self._must_roll_for_tiering(config, now_ms) or self._next_local_floor(config, now_ms) is not None
        ):
            return True
        return bool(self._count_expired_segments(config, now_ms))

    def is_limited_by_retention_bytes(self, config: LogConfig, now_ms: int) -> bool:
        """Whether ``delete_expired_segments`` would remove more segments for their size than for their age."""
        by_size = self._count_expired_by_size(config.retention_bytes) if config.delete else 0
        return by_size > 0 and by_size > self._count_expired_by_time(config, now_ms)

    def newest_timestamp_to_expire(self, config: LogConfig, remote_ms: int) -> int:
        """The newest timestamp in the first segment, the active one and the remote tier; -1 without a retention time.

        The segments between are not read. Each of them becomes the first before it can hold back retention.
        ``remote_ms`` comes from the store's manifest, because the log's own figure includes deleted records.
        """
        self._segments.ownership.check_current_thread()
        if not config.delete or config.retention_ms < 0 or (config.retention_is_minimum and self._tier.is_enabled):
            return -1
        ends = (self._segments.by_base.peekitem(0)[1], self._segments.active)
        if self._segments.start >= self._segments.floor:
            remote_ms = -1
        return max([remote_ms, *(segment.max_timestamp_and_offset()[0] for segment in ends if segment.size)])

    def old_segments(self, config: LogConfig, now_ms: int) -> Iterator[tuple[int, int, int]]:
        """The first segments that stay only because nobody has chosen a retention. A log at rest stays at rest.

        For each: the newest timestamp up to it, its end offset and its size. A tiered log has none, because its remote
        records would have to go first.
        """
        if not (config.delete and config.retention_is_minimum) or self._tier.is_enabled:
            return
        newest_ms = -1
        for segment in self._removable_segments():
            if segment.size:
                newest_ms = max(newest_ms, segment.retention_timestamp_ms())
                if now_ms - newest_ms <= config.retention_ms:
                    return
                if (end := self._segments.end_offset_of(segment)) > self._segments.start:
                    yield newest_ms, end, segment.size

    def target_local_start(self, config: LogConfig, now_ms: int) -> int:
        """Where the local start would be after ``delete_expired_segments``, if the store had all.

        A log at rest stays at rest.
        """
        segments, (retention_ms, retention_bytes) = self._segments, config.local_retention_ms_and_bytes()
        number = max(
            self._count_expired_by_size(retention_bytes), self._count_expired_by_age(retention_ms, now_ms, local=True)
        )
        stable = segments.by_base.bisect_right(self._watermark.last_stable_offset) - 1
        return max(int(segments.by_base.peekitem(max(min(number, stable), 0))[0]), segments.local_start_offset)

    def delete_expired_segments(self, config: LogConfig, now_ms: int) -> int:
        """See ``Log.apply_retention``."""
        segments, before = self._segments, self._segments.size
        number = self._count_expired_segments(config, now_ms)
        if number == len(segments.by_base):
            self._roll_unless_disk_full()
            number = len(segments.by_base) - 1
        if number:
            self._expire_records_before(max(segments.by_base.peekitem(number)[0], segments.start))
        if self._tier.is_enabled:
            if self._must_roll_for_tiering(config, now_ms):
                self._roll_unless_disk_full()
            if (floor := self._next_local_floor(config, now_ms)) is not None:
                self._advance_local_floor(floor, now_ms)
                self._watermark.clear_cached_positions()
        self._remove_segments_below_start()
        if number and not self._tier.is_enabled:
            # Only the state file has the new start, and a power cut may tear its next write. Then the names decide.
            try:
                segments.store.sync_directory()
            except StorageError as error:
                segments.store.record_warning(str(error))
        self.unfinished |= segments.purge_deleted_files(now_ms, config.file_delete_delay_ms)
        return before - segments.size

    @property
    def can_free_space(self) -> bool:
        """Whether ``free_space_now`` has work."""
        segments = self._segments
        return segments.is_file_purge_due(sys.maxsize) or (segments.active.size > 0 and segments.start >= segments.end)

    def freeable_bytes_before(self, offset: int) -> int:
        """The segment bytes that ``delete_records_before(offset)`` and ``drop_active_if_emptied`` would remove."""
        segments = self._segments
        if offset >= segments.end and segments.active.size >= EARLY_ROLL_BYTES:
            return segments.size
        below = max(segments.by_base.bisect_right(offset) - 1, 0)
        return sum(segment.size for segment in islice(segments.by_base.values(), below))

    def drop_active_if_emptied(self, least_bytes: int = EARLY_ROLL_BYTES) -> None:
        """Remove the active segment if all its records are deleted. A small one is not worth a roll at each trim."""
        if self._segments.active.size >= least_bytes and self._segments.start >= self._segments.end:
            self._roll_unless_disk_full()
            self._remove_segments_below_start()

    def free_space_now(self) -> None:
        """Give back the space of deleted records without ``file.delete.delay.ms``."""
        self.drop_active_if_emptied(1)
        self.unfinished |= self._segments.purge_deleted_files(sys.maxsize, 0)

    def clear_unfinished_flag(self) -> None:
        """The caller is about to apply retention again."""
        self.unfinished = False

    def _count_expired_segments(self, config: LogConfig, now_ms: int) -> int:
        """How many segments are past the total retention, together with all remote records before them."""
        if not config.delete:
            return 0
        if self._tier.is_enabled and self._tier.follows:
            segments = self._segments
            return len(segments.by_base) if segments.active.size and segments.start >= segments.end else 0
        newest = self._tier.max_remote_timestamp_ms
        remote_is_old = newest is not None and (newest < 0 or now_ms - newest > config.retention_ms)
        too_old = self._count_expired_by_time(config, now_ms) if remote_is_old else 0
        return max(self._count_expired_by_size(config.retention_bytes), too_old)

    def _count_expired_by_time(self, config: LogConfig, now_ms: int) -> int:
        if not config.retention_is_minimum:
            return self._count_expired_by_age(config.retention_ms, now_ms)
        segments = self._segments
        end = segments.start if self._tier.is_enabled else max(segments.start, self.released_end)
        released = len(segments.by_base) if end >= segments.end else segments.by_base.bisect_right(end) - 1
        return min(released, self._count_expired_by_age(config.retention_ms, now_ms)) if released > 0 else 0

    def _expire_records_before(self, offset: int) -> None:
        if self._tier.is_enabled:
            self._tier.advance_log_start(offset)
        # Retention must be able to make room on a disk that takes no write.
        if not self._tier.is_enabled:
            with contextlib.suppress(StorageError):
                self._state.persist_log_start(offset)
        # Only now may the leader epochs go: until here, a power cut brings their records back.
        with contextlib.suppress(StorageError):
            self._move_log_start(offset)

    def _advance_local_floor(self, floor: int, now_ms: int) -> None:
        try:
            self._tier.advance_local_floor(floor, now_ms)
        except StorageError as error:
            # On a full disk the floor needs a snapshot that exists. A lower floor makes room for the next attempt.
            segments = self._segments
            lower = [
                at
                for at in self._snapshots.offsets
                if segments.local_start_offset < at < floor and at in segments.by_base
            ]
            if self._durability.failed is not None or not is_disk_full(error) or not lower:
                raise
            self._tier.advance_local_floor(lower[-1], now_ms)

    def _next_local_floor(self, config: LogConfig, now_ms: int) -> int | None:
        """The first segment that local retention keeps; None if it removes nothing."""
        segments, permitted = self._segments, self._tier.permitted
        if permitted <= segments.local_start_offset:
            return None
        limit = min(permitted, self.target_local_start(config, now_ms))
        base: int = next(segments.by_base.irange(maximum=limit, reverse=True))
        return base if base > segments.local_start_offset else None

    def _must_roll_for_tiering(self, config: LogConfig, now_ms: int) -> bool:
        """Whether the active segment has waited long enough for its upload, or is past the local retention."""
        active, retention_ms = self._segments.active, config.local_retention_ms_and_bytes()[0]
        if not active.size or config.remote_log_copy_disable:
            return False
        if self._filling is None:
            # Restarts must not put off the upload. Later segments are timed here, or old records would roll each one.
            self._filling = active, min(active.first_batch_max_timestamp(), now_ms) if self._was_filled else now_ms
        elif self._filling[0] is not active:
            self._filling = active, now_ms
        since_ms = self._filling[1]
        if now_ms - since_ms >= config.remote_copy_max_lag_ms:
            return True
        return 0 <= retention_ms < now_ms - since_ms and retention_ms < now_ms - _local_retention_timestamp(
            active, now_ms
        )

    def _move_log_start(self, offset: int) -> None:
        self._segments.set_offset_range(offset, self._segments.end)
        if self._state.epochs.truncate_start(offset):
            self._state.write_epochs()
        self._state.write_partition_state()

    def _roll_unless_disk_full(self) -> None:
        """Close the active segment, unless the disk is too full for that."""
        try:
            self._lock.ensure_log_open()
            self._appender.roll()
        except StorageError as error:
            self._raise_unless_disk_full(error)

    def first_segment_is_obsolete(self) -> bool:
        """Whether the oldest segment lies wholly below the local start, and is not the active one."""
        by_base = self._segments.by_base
        return len(by_base) > 1 and by_base.peekitem(1)[0] <= self._segments.local_start_offset

    def _remove_segments_below_start(self) -> None:
        self._tier.refresh_stale_file()
        segments, snapshots = self._segments, self._snapshots
        limit = segments.local_start_offset
        if snapshots.pending:
            # Until that snapshot is written, a start needs the later segments for the producers' state.
            limit = min(limit, snapshots.newest_offset_up_to(segments.end))
        number = min(segments.by_base.bisect_right(limit) - 1, REMOVALS_MAX)
        if number <= 0:
            return
        first_kept: int = segments.by_base.peekitem(number)[0]
        try:
            if first_kept not in snapshots.offsets:
                self._restore_producer_snapshot(first_kept)
            snapshots.sync(first_kept)
        except StorageError as error:
            segments.store.record_warning(
                str(error)
            )  # a segment must go even if it cannot be read, or the disk takes no write
        for _ in range(number):
            segments.drop_oldest_segment()
        snapshots.drop_at_or_below(first_kept - 1)
        self.unfinished |= number == REMOVALS_MAX

    def _restore_producer_snapshot(self, base: int) -> None:
        """Write a snapshot that was given up, while the segments before it are still there."""
        segments = self._segments
        data = producer_snapshot_at(segments.store, base, segments.active.modified_ms())
        self._snapshots.cancel_pending(base, base)
        try:
            self._snapshots.write(base, data, segments.by_base)
        except StorageError:
            self._snapshots.queue_snapshot(base, iter([(0, data)]))  # the removal makes room for it

    def _removable_segments(self) -> Iterator[Segment]:
        """The first segments wholly below the high watermark, oldest first; the active one only if it is not empty."""
        segments = self._segments
        for segment in islice(segments.by_base.values(), REMOVALS_MAX):
            if segments.end_offset_of(segment) > self._watermark.offset or (
                segment is segments.active and not segment.size
            ):
                return
            yield segment

    def _count_expired_by_size(self, retention_bytes: int) -> int:
        if retention_bytes < 0:
            return 0
        excess = self._segments.size - retention_bytes
        number = 0
        for segment in self._removable_segments():
            if segment is self._segments.active or excess < segment.size:
                break
            excess -= segment.size
            number += 1
        return number

    def _count_expired_by_age(self, retention_ms: int, now_ms: int, *, local: bool = False) -> int:
        if retention_ms < 0:
            return 0
        number = 0
        for segment in self._removable_segments():
            # An empty segment has no age, and must not protect the segments after it.
            if (
                segment.size
                and now_ms
                - (_local_retention_timestamp(segment, now_ms) if local else segment.retention_timestamp_ms())
                <= retention_ms
            ):
                break
            number += 1
        return number


def _local_retention_timestamp(segment: Segment, now_ms: int) -> int:
    """Where local retention counts from. A record from the future must not keep all later segments on the disk."""
    youngest = segment.retention_timestamp_ms()
    return youngest if youngest <= now_ms else segment.modified_ms()
