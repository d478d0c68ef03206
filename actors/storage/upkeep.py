"""The periodic work on a log, of a leader or a follower: retention, tiering, compaction and background syncs."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from logeion.log.disk.segments import REMOVALS_MAX
from logeion.log.disk.store import DamageError
from logeion.log.log import Log
from logeion.log.steps import Steps
from logeion.wire.errors import StorageError

from ..lanes.alarm import Alarm
from ..messages import OldSegment, RemoteTier, Slice
from ..runtime.files.reserve import max_worker_count
from ..runtime.loop.actor_scope import do_nothing
from ..runtime.loop.pacer import Line
from ..runtime.system import System
from .compaction import Compaction
from .disk_jobs import DiskJobs
from .oldest_first import bytes_over_half
from .retention_notes import format_deletion_message, format_local_cause, format_remote_cause, format_stall_warning
from .room import Room
from .syncer import LogSyncer
from .tiers import Tiers

log: logging.Logger = logging.getLogger(__name__)

# Kafka's log.retention.check.interval.ms, in seconds.
RETENTION_CHECK_S = 300.0
# The least time between two log lines about a stalled retention.
STALL_LOG_S = 86_400.0
# The least time between two checks while the disk is short of room.
SHORT_CHECK_S = 1.0
# How often a tiered log is checked unless it rests, how soon after a roll, and how long after a failed retention.
TIERS_CHECK_S, ROLLED_S, FAILED_S = 1.0, 0.05, 10.0
# A disk that has just lost old records is below half by about a segment: by less than one of this many parts.
NEAR_HALF_PARTS = 16


def _free_bytes_for_compaction(room: Room) -> int:
    return room.measure_free_space().free_bytes_for_compaction


class Upkeep:
    """The periodic work on one log.

    ``moved`` gets the log's start when that, the local start or the remote end may have moved. ``fatal`` gets the error
    that ends the actor.
    """

    def __init__(
        self,
        of: Log,
        system: System,
        *,
        name: str,
        syncer: LogSyncer,
        moved: Callable[[int], object],
        fatal: Callable[[StorageError], object],
    ) -> None:
        loop = system.loop
        self.room: Room = Room(system, of.store.directory)
        self._early_retention_at = float("-inf")
        self.jobs: DiskJobs = DiskJobs(of, system, syncer)
        self.compaction: Compaction = Compaction(
            of,
            loop,
            system.pacer,
            self.jobs,
            name=name,
            now_ms=system.unskewed_now_ms,
            sync=syncer.sync_in_background,
            fatal=fatal,
            room=partial(_free_bytes_for_compaction, self.room),
            plan=self.room.plan_compaction,
            map_bytes=system.config.memory_budget().compaction_map_bytes(max_worker_count(system.config)),
        )
        self._log = of
        self._loop = loop
        self._now_ms = system.unskewed_now_ms
        self._name = name
        self._syncer = syncer
        self._moved = moved
        self._retain_at = loop.time() + RETENTION_CHECK_S
        self._alarm = Alarm(loop, self._on_retention_timer)
        self._flush_timer: asyncio.TimerHandle | None = None
        self._pacer = system.pacer
        # Set while retention waits for its turn.
        self._retaining: Line | None = None
        self._failed_at = float("-inf")
        # The end of the old records that the last check has left to Node, and whether a job deletes some for Node.
        self._overdue_end = 0
        self._is_releasing = False
        # The warning, while a future timestamp stalls retention.
        self.stall: str = ""
        self._stall_logged_at = float("-inf")
        self._system = system
        self._fatal = fatal
        # None unless the log is tiered.
        self.tiers: Tiers | None = None
        # Whether the log waits for a new tier id.
        self._changes_tier = False
        self._tiers_alarm = Alarm(loop, self._check_tiers)
        # The base offset of the active segment at the last check.
        self._checked_base = -1
        # The same at the last append to a compacted log.
        self._rolled_base = of.active_segment.base
        # Set while large producer snapshots are written.
        self._snapshotting: Line | None = None
        of.producer_state.enable_chunked_snapshots()
        self.start_timers()
        self._start_writing_snapshots()

    def close_files_if_idle(self) -> bool:
        """Close the log's files and stop its timers. False if the log is in use; see ``Log.close_files_if_idle``."""
        if self.jobs.has_jobs:
            return False
        self._start_writing_snapshots()
        if (
            self.compaction.is_running
            or self._retaining is not None
            or self._snapshotting is not None
            or self._syncer.sync_in_progress
            or not self._log.close_files_if_idle()
        ):
            self._start_writing_snapshots()
            has_files = bool(self._log.unsynced_segments) or self._log.durability.is_point_requested
            if self._log.links.spent or (has_files and self._log.fatal_error is None):
                self._syncer.sync_in_background()
            return False
        self._stop_timers()
        return True

    def start_timers(self) -> None:
        """Start the timers: the log has opened its files."""
        self._alarm.set_if_earlier(self._retain_at)
        self.compaction.schedule_next()
        self._check_tiers_soon()

    def run_due_work_while_idle(self) -> None:
        """Do what is due for a log at rest. The log wakes only if there is work."""
        if self._retain_at <= self._loop.time():
            self._on_retention_timer()
        if self._log.config.compact and not self.compaction.is_running:
            self.compaction.start_now()
        self._check_tiers()

    def connect_to_tiering(self, slice: Slice, run_dir: Path, *, leads: bool) -> None:
        """Take the tier id and the leader epoch from the partition's newest state."""
        tiers = self.tiers
        if tiers is not None and (tiers.slice.tier_id, tiers.slice.leader_epoch) != (slice.tier_id, slice.leader_epoch):
            self.disconnect_from_tiering()
        self._changes_tier = slice.tier_id != self._log.tier_id
        if self._changes_tier:
            work, then = (
                partial(self._log.set_tier_id, slice.tier_id),
                partial(self._on_tier_id_saved, slice, run_dir, leads),
            )
            self.jobs.queue_job("tier", work, then, wanted=self._is_tier_change_pending)
        elif slice.tier_id and self.tiers is None:
            self.tiers = Tiers(self._log, self._system, run_dir, slice, leads=leads, changed=self._on_tiers_changed)
            self._check_tiers_soon()

    def _is_tier_change_pending(self) -> bool:
        return self._changes_tier

    def _on_tier_id_saved(self, slice: Slice, run_dir: Path, leads: bool, result: Callable[[], None]) -> None:
        try:
            result()
        except StorageError as error:
            self._fatal(error)
            return
        self._moved(self._log.start_offset)
        self.connect_to_tiering(slice, run_dir, leads=leads)

    def disconnect_from_tiering(self) -> None:
        """Forget what Tiering has told, and have it forget this log."""
        tiers, self.tiers, self._changes_tier = self.tiers, None, False
        if tiers is not None:
            tiers.close()

    def on_config_changed(self) -> None:
        """Apply the topic's new configuration."""
        self.compaction.schedule_next()
        self._request_retention()

    def apply_retention_if_disk_low(self) -> None:
        """Apply retention and compaction ahead of their time, if the disk is short of room."""
        if (
            self._loop.time() >= self._early_retention_at + SHORT_CHECK_S
            and self.room.measure_free_space().is_low_on_space
        ):
            self._early_retention_at = self._loop.time()
            self._request_retention()
            if self._log.config.compact:
                self.compaction.start_now()

    def list_old_segments(self, actor: str, wanted_bytes: int, until_ms: int) -> list[OldSegment]:
        """The first segments that Node may delete, up to these bytes and this time. A log at rest stays at rest."""
        found: list[OldSegment] = []
        for newest_ms, end, size in self._find_old_segments(wanted_bytes, until_ms):
            found.append(OldSegment(newest_ms, actor, end, size, end <= self._overdue_end))
        if len(found) == REMOVALS_MAX:
            found[-1] = replace(found[-1], has_more=True)
        return found

    def _find_old_segments(self, wanted_bytes: int, until_ms: int = sys.maxsize) -> list[tuple[int, int, int]]:
        found: list[tuple[int, int, int]] = []
        # Retention cannot pass a segment that cannot be read.
        with contextlib.suppress(StorageError):
            for segment in (
                () if self._changes_tier else self._log.retention.old_segments(self._log.config, self._now_ms())
            ):
                if segment[0] > until_ms:
                    break
                found.append(segment)
                wanted_bytes -= segment[2]
                if wanted_bytes <= 0:
                    break
        return found

    def delete_old_segments(self, end: int, done: Callable[[], None]) -> None:
        """Delete the segments before this offset, as far as Node still may. Their space is free at once."""
        self._is_releasing = True
        self.jobs.queue_job("old", partial(self._release_before, end), partial(self._on_released, done))

    @property
    def is_freeing_space(self) -> bool:
        """Whether segments are about to leave the log."""
        return self._is_releasing or self._log.retention.first_segment_is_obsolete()

    def free_space(self, done: Callable[[], None]) -> None:
        """On a full disk: do what retention has due, and remove the files of deleted records."""
        of = self._log
        try:
            is_due = of.retention.can_free_space or of.retention.is_due(of.config, self._now_ms())
        except StorageError:
            is_due = False  # the periodic check reports it
        if is_due and not self._is_releasing:
            self.delete_old_segments(0, done)
        else:
            done()

    def _release_before(self, end: int) -> None:
        retention = self._log.retention
        retention.released_end = 0 if self._changes_tier else end
        try:
            self._apply_retention()
        finally:
            retention.released_end = 0
        retention.free_space_now()
        while self._log.segment_files.deleted_bytes:
            retention.free_space_now()

    def _on_released(self, done: Callable[[], None], result: Callable[[], None]) -> None:
        self._is_releasing = False
        self._on_retention_done(result)
        done()

    def _deletes_by_age(self) -> bool:
        """Whether old records would go from this log now. Uses no file of the log."""
        if not self._log.config.retention_is_minimum:
            return True
        used, free = self.room.recent_used_and_free_bytes()
        return not self._log.tier_id and bytes_over_half(used, free) > -(used + free) // NEAR_HALF_PARTS

    def queue_trim(self, offset: int, then: Callable[[Callable[[], int]], object], wanted: Callable[[], bool]) -> None:
        """``Log.delete_records_before`` as a disk job. It replaces a trim that waits."""
        self.jobs.queue_job(
            "trim", partial(self._delete_before, offset), partial(self._on_trim_done, then), wanted=wanted
        )

    def _delete_before(self, offset: int) -> int:
        start = self._log.delete_records_before(offset)
        self.check_retention_stall()
        if self.stall:
            # The active segment would keep the deleted record's timestamp, and stall the records that follow.
            self._log.retention.drop_active_if_emptied(1)
        self._log.retention.drop_active_if_emptied()
        self._delete_files_if_disk_low()
        return start

    def _on_trim_done(self, then: Callable[[Callable[[], int]], object], result: Callable[[], int]) -> None:
        then(result)
        self._continue_retention()

    def _delete_files_if_disk_low(self) -> None:
        """On a disk that is short of room, the files of deleted records go at once."""
        if self.room.measure_free_space().is_low_on_space:
            try:
                self._log.retention.free_space_now()
            except StorageError as error:
                log.warning("removal of deleted records of %s: %s", self._name, error)

    def check_retention_stall(self) -> None:
        """Update ``stall``. A log at rest stays at rest."""
        config, remote_ms = self._log.config, -1 if self.remote_tier is None else self.remote_tier.youngest_ms
        # Retention itself reports a segment that cannot be read.
        with contextlib.suppress(StorageError):
            self.stall = format_stall_warning(
                self._name, config, self._log.retention.newest_timestamp_to_expire(config, remote_ms), self._now_ms()
            )
        if self.stall and not self._deletes_by_age():
            self.stall = ""
        if self.stall and self._loop.time() >= self._stall_logged_at + STALL_LOG_S:
            self._stall_logged_at = self._loop.time()
            log.warning("%s", self.stall)

    def _continue_retention(self) -> None:
        self.check_retention_stall()
        self._start_writing_snapshots()
        if self._log.retention.unfinished:
            self._alarm.set_if_earlier(self._loop.time())

    def on_log_appended(self) -> None:
        """Note that the log has grown. With flush=interval this plans the next sync; with flush=os, closed segments are
        synced, so that the next start is quick."""
        if self._log.producer_state.snapshots.pending:
            self._start_writing_snapshots()
        if self._log.config.compact and self._log.active_segment.base != self._rolled_base:
            self._rolled_base = self._log.active_segment.base
            self.compaction.on_log_rolled()
        flush = self._log.config.flush
        if self._flush_timer is None and (flush == "interval" or (flush == "os" and self._log.unsynced_segments)):
            self._flush_if_due()
        if self.tiers is not None and self._log.active_segment.base != self._checked_base:
            self._tiers_alarm.set_if_earlier(self._loop.time() + ROLLED_S)

    @property
    def remote_tier(self) -> RemoteTier | None:
        """What the store has of this log, if Tiering has told that."""
        return None if self.tiers is None else self.tiers.remote

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._alarm.close()
        self._tiers_alarm.close()
        self._moved = do_nothing
        self._fatal = do_nothing
        self.disconnect_from_tiering()

    def close(self) -> None:
        """Stop all timers, and give up a compaction that is under way."""
        self.jobs.close()
        self.disconnect_from_tiering()
        self._stop_timers()
        if self._snapshotting is not None:
            self._snapshotting.close()
        self._log.producer_state.disable_chunked_snapshots()

    def _start_writing_snapshots(self) -> None:
        if self._log.producer_snapshots.pending and self._snapshotting is None:
            self._snapshotting = Line(self._pacer, self._loop, background=True)
            self._snapshotting.add_job(self._write_snapshots_in_steps())

    def _write_snapshots_in_steps(self) -> Steps[None]:
        of = self._log
        while of.producer_snapshots.pending:
            try:
                of.producer_snapshots.write_next_chunk(of.segments)
            except StorageError as error:
                log.warning("producer snapshot of %s: %s", self._name, error)
            yield None
        self._snapshotting = None
        if of.retention.first_segment_is_obsolete():
            self._alarm.set_if_earlier(self._loop.time())

    def _stop_timers(self) -> None:
        self._alarm.cancel()
        self._tiers_alarm.cancel()
        if self._flush_timer is not None:
            self._flush_timer.cancel()
            self._flush_timer = None
        if self._retaining is not None:
            self._retaining.close()
            self._retaining = None
        self.compaction.close()

    def _on_retention_timer(self) -> None:
        self._retain_at = self._loop.time() + RETENTION_CHECK_S
        if not self._log.is_suspended:
            self._alarm.set_if_earlier(self._retain_at)
        self._request_retention()

    def _request_retention(self) -> None:
        """A new setting comes for all partitions of a topic at once, so they take turns."""
        if self._retaining is None:
            self._retaining = Line(self._pacer, self._loop)
            self._retaining.add_call(self._queue_retention_if_due)

    def _queue_retention_if_due(self) -> None:
        self._retaining = None
        of, now_ms = self._log, self._now_ms()
        of.producer_states.expire_idle_producers(now_ms - of.config.producer_id_expiration_ms)
        self.check_retention_stall()
        self._offer_old_segments()
        try:
            frees = of.retention.can_free_space and self.room.measure_free_space().is_low_on_space
            due = frees or self._target_start_offset() > of.start_offset or of.retention.is_due(of.config, now_ms)
        except StorageError:
            due = True  # the job meets the error again, and still frees what it can
        if due:
            self.jobs.queue_job("retention", self._apply_retention, self._on_retention_done, urgent=False)

    def _offer_old_segments(self) -> None:
        """Node chooses among the old records of all logs."""
        self._overdue_end = 0
        if self._find_old_segments(1) and bytes_over_half(*self.room.measure_used_and_free_bytes()) > 0:
            self._overdue_end = self._log.end_offset
            self.room.ask_for_room()

    def _target_start_offset(self) -> int:
        return -1 if self.tiers is None else self.tiers.target_start_offset

    def _apply_retention(self) -> None:
        self._log.retention.clear_unfinished_flag()
        of, now_ms = self._log, self._now_ms()
        remote = None if self.tiers is None else self.tiers.remote
        start, size, cause = of.start_offset, of.size, format_remote_cause(remote.retention if remote else None)
        try:
            if (target := self._target_start_offset()) > start:
                of.delete_records_before(target)
            else:
                by_size = of.retention.is_limited_by_retention_bytes(of.config, now_ms)
                cause = format_local_cause(of.config, by_size=by_size)
            of.apply_retention(now_ms)
        finally:
            if of.start_offset > start:
                offsets = range(start, of.start_offset)
                log.info("%s", format_deletion_message(self._name, offsets, size - of.size, cause))
            self._delete_files_if_disk_low()

    def _on_retention_done(self, result: Callable[[], None]) -> None:
        try:
            result()
        except StorageError as error:
            self._on_retention_failed(error)
        else:
            self._continue_retention()
        self._moved(self._log.start_offset)
        if self.tiers is not None and self._log.fatal_error is None:
            if self._log.unsynced_segments:
                self._syncer.sync_in_background()  # a quiet log has rolled, and rests only after a sync
            self._report_local_tier(self.tiers)

    def _on_retention_failed(self, error: StorageError) -> None:
        log.warning("retention of %s: %s", self._name, error)
        self._failed_at = self._loop.time()
        if self.tiers is not None and (self._log.fatal_error is not None or isinstance(error, DamageError)):
            self._fatal(error)

    def _on_tiers_changed(self) -> None:
        self.check_retention_stall()
        self._check_tiers_soon()
        self._moved(self._log.start_offset)

    def _check_tiers_soon(self) -> None:
        if self.tiers is not None:
            self._tiers_alarm.set_if_earlier(self._loop.time())

    def _check_tiers(self) -> None:
        tiers, of = self.tiers, self._log
        if tiers is None:
            return
        self._checked_base = of.active_segment.base
        if not of.is_suspended:
            self._tiers_alarm.set_if_earlier(self._loop.time() + TIERS_CHECK_S)
        self._report_local_tier(tiers)
        if self._loop.time() < self._failed_at + FAILED_S:
            return
        try:
            if tiers.target_start_offset > of.start_offset or of.retention.is_due(of.config, self._now_ms()):
                self._request_retention()
        except StorageError as error:
            self._on_retention_failed(error)

    def _report_local_tier(self, tiers: Tiers) -> None:
        try:
            tiers.report_local_tier()
        except StorageError as error:
            self._on_retention_failed(error)

    def _flush_if_due(self) -> None:
        self._flush_timer = None
        config = self._log.config
        if self._log.is_sync_due(self._now_ms()):
            self._syncer.sync_in_background()
        if config.flush == "interval" and self._log.synced_end_offset < self._log.end_offset:
            self._flush_timer = self._loop.call_later(config.flush_ms / 1000, self._flush_if_due)
