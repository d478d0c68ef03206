"""The periodic work on a log, of a leader or a follower: retention, compaction and background syncs."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from logeion.log.log import Log
from logeion.wire.errors import StorageError

from ..lanes.alarm import Alarm
from ..runtime.actor_scope import ignore
from ..runtime.pacer import Line
from ..runtime.system import System
from .compaction import Compaction
from .room import Room
from .syncer import LogSyncer

log: logging.Logger = logging.getLogger(__name__)

# Kafka's log.retention.check.interval.ms, in seconds.
RETENTION_CHECK_S = 300.0
# The least time between two checks while the disk is short of room.
SHORT_CHECK_S = 1.0


def _for_compaction(room: Room) -> int:
    return room.measure().for_compaction


class Upkeep:
    """The periodic work on one log.

    ``moved`` gets the log's start when that may have moved, ``fatal`` the error that ends the actor.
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
        self._hurried_at = float("-inf")
        self.compaction: Compaction = Compaction(
            of,
            loop,
            system.pacer,
            name=name,
            now_ms=system.true_ms,
            sync=syncer.background,
            fatal=fatal,
            room=partial(_for_compaction, self.room),
        )
        self._log = of
        self._loop = loop
        self._now_ms = system.true_ms
        self._name = name
        self._syncer = syncer
        self._moved = moved
        self._retain_at = loop.time() + RETENTION_CHECK_S
        self._alarm = Alarm(loop, self._retention)
        self._late: asyncio.TimerHandle | None = None
        self._pacer = system.pacer
        # Set while retention waits for its turn.
        self._retaining: Line | None = None
        self.wake()

    def rest(self) -> bool:
        """Close the log's files and stop its timers. Returns False if the log is in use; see ``Log.rest``."""
        if self.compaction.busy or self._retaining is not None or not self._log.rest():
            if self._log.links.spent:
                self._syncer.background()
            return False
        self.close()
        return True

    def wake(self) -> None:
        """Start the timers: the log has opened its files."""
        self._alarm.set(self._retain_at)
        self.compaction.arm()

    def visit(self) -> None:
        """Do what is due for a log at rest. The log wakes only if there is work."""
        if self._retain_at <= self._loop.time():
            self._retention()
        if self._log.config.compact and not self.compaction.busy:
            self.compaction.begin()

    def configured(self) -> None:
        """Apply the topic's new configuration."""
        self.compaction.arm()
        self._retain()

    def make_room(self) -> None:
        """Apply retention ahead of its time, if the disk is short of room."""
        if self._loop.time() >= self._hurried_at + SHORT_CHECK_S and self.room.measure().is_short:
            self._hurried_at = self._loop.time()
            self._retain()

    def deleted(self) -> None:
        """Note that records were deleted. On a disk that is short of room their files go at once."""
        if self.room.measure().is_short:
            try:
                self._log.retention.free_now()
            except StorageError as error:
                log.warning("removal of deleted records of %s: %s", self._name, error)
        if self._log.retention.unfinished:
            self._alarm.set(self._loop.time())

    def written(self) -> None:
        """Note that the log has grown. With flush=interval this plans the next sync; with flush=os, closed segments are
        synced, so that the next start is quick."""
        flush = self._log.config.flush
        if self._late is None and (flush == "interval" or (flush == "os" and self._log.unsynced)):
            self._sync_late()

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._alarm.close()
        self._moved = ignore

    def close(self) -> None:
        """Stop all timers, and give up a compaction that is under way."""
        self._alarm.cancel()
        if self._late is not None:
            self._late.cancel()
            self._late = None
        if self._retaining is not None:
            self._retaining.close()
            self._retaining = None
        self.compaction.close()

    def _retention(self) -> None:
        self._retain_at = self._loop.time() + RETENTION_CHECK_S
        if not self._log.resting:
            self._alarm.set(self._retain_at)
        self._retain()

    def _retain(self) -> None:
        """A new setting comes for all partitions of a topic at once, so they take turns."""
        if self._retaining is None:
            self._retaining = Line(self._pacer, self._loop)
            self._retaining.call(self._retain_some)

    def _retain_some(self) -> None:
        self._retaining = None
        self._log.retention.forget_unfinished()
        now_ms = self._now_ms()
        try:
            if not self._log.resting or self._log.retention.is_due(self._log.config, now_ms):
                self._log.apply_retention(now_ms)
            else:
                self._log.producers.expire(now_ms - self._log.config.producer_id_expiration_ms)
        except StorageError as error:
            log.warning("retention of %s: %s", self._name, error)
        self.deleted()
        self._moved(self._log.start_offset)

    def _sync_late(self) -> None:
        self._late = None
        config = self._log.config
        if self._log.sync_due(self._now_ms()):
            self._syncer.background()
        if config.flush == "interval" and self._log.synced_end < self._log.end_offset:
            self._late = self._loop.call_later(config.flush_ms / 1000, self._sync_late)
