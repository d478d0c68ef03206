"""The periodic work on a log, of a leader or a follower: retention, tiering, compaction and background syncs."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from functools import partial
from pathlib import Path

from logeion.log.disk.store import DamageError
from logeion.log.log import Log
from logeion.log.steps import Steps
from logeion.wire.errors import StorageError

from ..lanes.alarm import Alarm
from ..messages import RemoteTier, Slice
from ..runtime.files.reserve import worker_count
from ..runtime.loop.actor_scope import ignore
from ..runtime.loop.pacer import Line
from ..runtime.system import System
from .compaction import Compaction
from .disk_jobs import DiskJobs
from .retention_notes import describe_deletion, describe_stall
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


def _for_compaction(room: Room) -> int:
    return room.measure().for_compaction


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
            now_ms=system.true_ms,
            sync=syncer.background,
            fatal=fatal,
            room=partial(_for_compaction, self.room),
            map_bytes=system.config.memory().compaction(worker_count(system.config)),
        )
        self._log = of
        self._loop = loop
        self._now_ms = system.true_ms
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
        # Set while large producer snapshots are written.
        self._snapshotting: Line | None = None
        of.producer_state.write_in_steps()
        self.wake()
        self._write_snapshots()

    def rest(self) -> bool:
        """Close the log's files and stop its timers. Returns False if the log is in use; see ``Log.rest``."""
        if self.jobs.busy:
            return False
        self._write_snapshots()
        if (
            self.compaction.busy
            or self._retaining is not None
            or self._snapshotting is not None
            or not self._log.rest()
        ):
            if self._log.links.spent or (self._log.unsynced and self._log.failed is None):
                self._syncer.background()
            return False
        self._stop_timers()
        return True

    def wake(self) -> None:
        """Start the timers: the log has opened its files."""
        self._alarm.set(self._retain_at)
        self.compaction.arm()
        self._check_tiers_soon()

    def visit(self) -> None:
        """Do what is due for a log at rest. The log wakes only if there is work."""
        if self._retain_at <= self._loop.time():
            self._on_retention_timer()
        if self._log.config.compact and not self.compaction.busy:
            self.compaction.begin()
        self._check_tiers()

    def link_tiers(self, slice: Slice, run_dir: Path, *, leads: bool) -> None:
        """Take the tier id and the leader epoch from the partition's newest state."""
        tiers = self.tiers
        if tiers is not None and (tiers.slice.tier_id, tiers.slice.leader_epoch) != (slice.tier_id, slice.leader_epoch):
            self.unlink_tiers()
        self._changes_tier = slice.tier_id != self._log.tier_id
        if self._changes_tier:
            work, then = partial(self._log.set_tier, slice.tier_id), partial(self._tier_set, slice, run_dir, leads)
            self.jobs.add("tier", work, then, wanted=self._wants_tier)
        elif slice.tier_id and self.tiers is None:
            self.tiers = Tiers(self._log, self._system, run_dir, slice, leads=leads, changed=self._tiers_changed)
            self._check_tiers_soon()

    def _wants_tier(self) -> bool:
        return self._changes_tier

    def _tier_set(self, slice: Slice, run_dir: Path, leads: bool, result: Callable[[], None]) -> None:
        try:
            result()
        except StorageError as error:
            self._fatal(error)
            return
        self._moved(self._log.start_offset)
        self.link_tiers(slice, run_dir, leads=leads)

    def unlink_tiers(self) -> None:
        """Forget what Tiering has told, and have it forget this log."""
        tiers, self.tiers, self._changes_tier = self.tiers, None, False
        if tiers is not None:
            tiers.close()

    def configured(self) -> None:
        """Apply the topic's new configuration."""
        self.compaction.arm()
        self._request_retention()

    def make_room(self) -> None:
        """Apply retention ahead of its time, if the disk is short of room."""
        if self._loop.time() >= self._early_retention_at + SHORT_CHECK_S and self.room.measure().is_short:
            self._early_retention_at = self._loop.time()
            self._request_retention()

    def trim(self, offset: int, then: Callable[[Callable[[], int]], object], wanted: Callable[[], bool]) -> None:
        """``Log.delete_before`` as a disk job. It replaces a trim that waits."""
        self.jobs.add("trim", partial(self._trim, offset), partial(self._trimmed, then), wanted=wanted)

    def _trim(self, offset: int) -> int:
        start = self._log.delete_before(offset)
        self.check_stall()
        if self.stall:
            # The active segment would keep the deleted record's timestamp, and stall the records that follow.
            self._log.retention.drop_emptied(1)
        self._log.retention.drop_emptied()
        self._free_if_short()
        return start

    def _trimmed(self, then: Callable[[Callable[[], int]], object], result: Callable[[], int]) -> None:
        then(result)
        self._continue_retention()

    def _free_if_short(self) -> None:
        """On a disk that is short of room, the files of deleted records go at once."""
        if self.room.measure().is_short:
            try:
                self._log.retention.free_now()
            except StorageError as error:
                log.warning("removal of deleted records of %s: %s", self._name, error)

    def check_stall(self) -> None:
        """Update ``stall``. A log at rest stays at rest."""
        config, remote_ms = self._log.config, -1 if self.remote is None else self.remote.youngest_ms
        # Retention itself reports a segment that cannot be read.
        with contextlib.suppress(StorageError):
            self.stall = describe_stall(
                self._name, config, self._log.retention.awaited_timestamp(config, remote_ms), self._now_ms()
            )
        if self.stall and self._loop.time() >= self._stall_logged_at + STALL_LOG_S:
            self._stall_logged_at = self._loop.time()
            log.warning("%s", self.stall)

    def _continue_retention(self) -> None:
        self.check_stall()
        self._write_snapshots()
        if self._log.retention.unfinished:
            self._alarm.set(self._loop.time())

    def written(self) -> None:
        """Note that the log has grown. With flush=interval this plans the next sync; with flush=os, closed segments are
        synced, so that the next start is quick."""
        if self._log.producer_state.snapshots.pending:
            self._write_snapshots()
        flush = self._log.config.flush
        if self._flush_timer is None and (flush == "interval" or (flush == "os" and self._log.unsynced)):
            self._flush_if_due()
        if self.tiers is not None and self._log.active.base != self._checked_base:
            self._tiers_alarm.set(self._loop.time() + ROLLED_S)

    @property
    def remote(self) -> RemoteTier | None:
        """What the store has of this log, if Tiering has told that."""
        return None if self.tiers is None else self.tiers.remote

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._alarm.close()
        self._tiers_alarm.close()
        self._moved = ignore
        self._fatal = ignore
        self.unlink_tiers()

    def close(self) -> None:
        """Stop all timers, and give up a compaction that is under way."""
        self.jobs.close()
        self.unlink_tiers()
        self._stop_timers()
        if self._snapshotting is not None:
            self._snapshotting.close()
        self._log.producer_state.write_at_once()

    def _write_snapshots(self) -> None:
        if self._log.snapshots.pending and self._snapshotting is None:
            self._snapshotting = Line(self._pacer, self._loop, background=True)
            self._snapshotting.add(self._snapshot_steps())

    def _snapshot_steps(self) -> Steps[None]:
        of = self._log
        while of.snapshots.pending:
            try:
                of.snapshots.write_piece(of.segments)
            except StorageError as error:
                log.warning("producer snapshot of %s: %s", self._name, error)
            yield None
        self._snapshotting = None
        if of.retention.first_is_deleted():
            self._alarm.set(self._loop.time())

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
        if not self._log.resting:
            self._alarm.set(self._retain_at)
        self._request_retention()

    def _request_retention(self) -> None:
        """A new setting comes for all partitions of a topic at once, so they take turns."""
        if self._retaining is None:
            self._retaining = Line(self._pacer, self._loop)
            self._retaining.call(self._queue_retention_if_due)

    def _queue_retention_if_due(self) -> None:
        self._retaining = None
        of, now_ms = self._log, self._now_ms()
        of.producers.expire(now_ms - of.config.producer_id_expiration_ms)
        self.check_stall()
        try:
            frees = of.retention.can_free and self.room.measure().is_short
            due = frees or self._due_start() > of.start_offset or of.retention.is_due(of.config, now_ms)
        except StorageError:
            due = True  # the job meets the error again, and still frees what it can
        if due:
            self.jobs.add("retention", self._apply_retention, self._retention_done, urgent=False)

    def _due_start(self) -> int:
        return -1 if self.tiers is None else self.tiers.due_start

    def _apply_retention(self) -> None:
        self._log.retention.forget_unfinished()
        of, now_ms = self._log, self._now_ms()
        start, size, cause = of.start_offset, of.size, ""
        try:
            if self._due_start() > start:
                of.delete_before(self._due_start())
            else:
                cause = "size" if of.retention.exceeds_size(of.config, now_ms) else "time"
            of.apply_retention(now_ms)
        finally:
            if of.start_offset > start:
                offsets = range(start, of.start_offset)
                log.info("%s", describe_deletion(self._name, of.config, offsets, size - of.size, cause))
            self._free_if_short()

    def _retention_done(self, result: Callable[[], None]) -> None:
        try:
            result()
        except StorageError as error:
            self._retention_failed(error)
        else:
            self._continue_retention()
        self._moved(self._log.start_offset)
        if self.tiers is not None and self._log.failed is None:
            if self._log.unsynced:
                self._syncer.background()  # a quiet log has rolled, and rests only after a sync
            self._report(self.tiers)

    def _retention_failed(self, error: StorageError) -> None:
        log.warning("retention of %s: %s", self._name, error)
        self._failed_at = self._loop.time()
        if self.tiers is not None and (self._log.failed is not None or isinstance(error, DamageError)):
            self._fatal(error)

    def _tiers_changed(self) -> None:
        self.check_stall()
        self._check_tiers_soon()
        self._moved(self._log.start_offset)

    def _check_tiers_soon(self) -> None:
        if self.tiers is not None:
            self._tiers_alarm.set(self._loop.time())

    def _check_tiers(self) -> None:
        tiers, of = self.tiers, self._log
        if tiers is None:
            return
        self._checked_base = of.active.base
        if not of.resting:
            self._tiers_alarm.set(self._loop.time() + TIERS_CHECK_S)
        self._report(tiers)
        if self._loop.time() < self._failed_at + FAILED_S:
            return
        try:
            if tiers.due_start > of.start_offset or of.retention.is_due(of.config, self._now_ms()):
                self._request_retention()
        except StorageError as error:
            self._retention_failed(error)

    def _report(self, tiers: Tiers) -> None:
        try:
            tiers.report()
        except StorageError as error:
            self._retention_failed(error)

    def _flush_if_due(self) -> None:
        self._flush_timer = None
        config = self._log.config
        if self._log.sync_due(self._now_ms()):
            self._syncer.background()
        if config.flush == "interval" and self._log.synced_end < self._log.end_offset:
            self._flush_timer = self._loop.call_later(config.flush_ms / 1000, self._flush_if_due)
