"""Compaction of a log in short turns, between which the event loop serves its clients."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

from logeion.log.cleaner.compaction import compaction, count_dirty_bytes, is_compaction_due
from logeion.log.config import LONG_MAX
from logeion.log.disk.store import DamageError, is_disk_full
from logeion.log.log import Log
from logeion.log.steps import Claim, Need, Steps, Syncs, Wait
from logeion.log.writer.appender import early_roll_bytes
from logeion.wire.errors import StorageError

from ..component import Component
from ..rules.offsets_topic import OFFSETS_TOPIC
from ..rules.transactions_topic import TRANSACTIONS_TOPIC
from ..runtime.loop.pacer import Line, Pacer
from .compaction_backlog import CompactionBacklog
from .disk_jobs import DiskJobs

log: logging.Logger = logging.getLogger(__name__)

# Kafka's log.cleaner.backoff.ms, in seconds.
CHECK_S = 15.0
# Only an attempt shows the size of a copy, and a copy that does not fit takes the producers' room. So the next attempt
# waits until the room has grown by this factor, or for this long.
MORE_ROOM, NO_ROOM_S = 1.25, 3600.0
# The longest such wait after a write has found no space. The cause may be a quota, which the room does not show.
FULL_S = CHECK_S
# A new coordinator reads its whole log, and compaction skips the active segment. So in these topics that segment is
# closed once it has this many bytes, and more than all closed segments together.
REPLAYED_TOPICS, REPLAYED_BYTES = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC), 1024 * 1024
# The time until such a segment is closed at a start, and from then until its compaction. A compaction that is behind
# also waits only this long for its next check.
SOON_S = 1.0
# How often the backlog is measured while a compaction is under way.
MEASURE_S = 0.5
# On a disk that is short of room, an active segment is closed if it has this many bytes, and this share of the
# uncompacted ones. The share keeps the files few while compaction has to wait.
CLOSE_BYTES, CLOSE_SHARE = 32 * 1024, 1 / 16


class Compaction(Component):
    """Compacts one log again and again, in turns of the ``pacer``. A process compacts one log at a time.

    Only synced segments are compacted. Compaction itself may close a segment, so it calls ``sync``, which starts a sync
    in the background. ``fatal`` gets the error if a compaction fails after it has begun to replace files: then memory
    and files disagree, and only the next start repairs that. A compaction is given up once ``room`` is used up.
    ``plan`` is ``Room.plan_compaction``; see docs/design/compaction.md#a-disk-that-is-short-of-room.
    """

    def __init__(
        self,
        of: Log,
        loop: asyncio.AbstractEventLoop,
        pacer: Pacer,
        jobs: DiskJobs,
        *,
        name: str,
        now_ms: Callable[[], int],
        sync: Callable[[], None],
        fatal: Callable[[StorageError], object],
        room: Callable[[], int],
        plan: Callable[[int], float] = lambda dirty_bytes: 1.0,
        map_bytes: int = LONG_MAX,
    ) -> None:
        super().__init__(loop)
        self._room = room
        self._plan = plan
        # Whether the last check has closed the active segment for lack of room. The next one compacts it.
        self._has_closed = False
        self._map_bytes = map_bytes
        # Until that time, a compaction begins only with more room than this.
        self._room_needed, self._room_needed_until = 0.0, float("-inf")
        self.pacer = pacer
        self._jobs = jobs
        self._log = of
        self._is_replayed = of.store.directory.rpartition("/")[2].rpartition("-")[0] in REPLAYED_TOPICS
        self._soon = self._active_segment_slows_replay()
        self._name = name
        self._now_ms = now_ms
        self._sync = sync
        self._fatal = fatal
        self._line: Line | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._backlog = CompactionBacklog()
        self._measure_timer: asyncio.TimerHandle | None = None

    @property
    def backlog_warning(self) -> str:
        """What health says about this log; empty while compaction keeps up."""
        if not self._backlog.cannot_keep_up or not self._log.config.compact:
            return ""
        return (
            f"compaction of {self._name} cannot keep up: the log grows faster than it is compacted. "
            "Limit its producers with a quota, or spread the compacted partitions over more workers or nodes"
        )

    @property
    def is_running(self) -> bool:
        """Whether a compaction is under way."""
        return self._line is not None

    def schedule_next(self) -> None:
        """Schedule the next compaction of a compacted log, unless the log rests or one is under way or due."""
        if self._log.config.compact and not self._log.is_suspended and self._line is None and self._timer is None:
            self._timer = self.start_timer(SOON_S if self._soon or self._backlog.urgency else CHECK_S, self.start_now)
            self._soon = False

    def on_log_rolled(self) -> None:
        """On a disk that is short of room, the closed segment cannot wait for the ordinary check."""
        if self._timer is None or self._timer.when() <= self.loop.time() + SOON_S:
            return
        with suppress(StorageError):  # the check meets the error again
            if self._plan(count_dirty_bytes(self._log)) < 1:
                self._timer.cancel()
                self._timer = self.start_timer(SOON_S, self.start_now)

    def start_now(self) -> None:
        """Start a compaction now."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        if self._line is None:
            self._line = Line(self.pacer, self.loop, background=True)
            self._line.add_job(self._compact_if_due())

    def _compact_if_due(self) -> Steps[None]:
        try:
            if self._active_segment_slows_replay() and self._room() > 0:
                self._log.roll()
                self._soon = True
            dirty = count_dirty_bytes(self._log)
            ratio = self._plan(dirty)
            self._has_closed = not self._has_closed and self._must_close_active_segment(dirty, ratio)
            if self._has_closed:
                self._log.roll()
                self._soon = True
            # A check that finds no work must not keep the log from resting.
            elif self._log.fatal_error is not None or (
                self._may_fit_on_disk() and is_compaction_due(self._log, self._now_ms(), ratio)
            ):
                self._soon |= ratio < 1
                self._backlog.on_compaction_due(self._log.size, self.loop.time())
                self._measure_backlog(self._log.active_segment.base, self._log.active_segment.size)
                with Claim("a map of keys") as claim:
                    yield claim
                    steps = compaction(
                        self._log,
                        self._now_ms(),
                        map_bytes=self._map_bytes,
                        group_bytes=self._max_group_bytes(),
                        dirty_ratio=ratio,
                    )
                    yield from self._run_until_disk_full(self._run_syncs_as_disk_jobs(steps))
            else:
                self._backlog.on_idle()
        except StorageError as error:
            self._soon = False
            log.warning("compaction of %s: %s", self._name, error)
            if is_disk_full(error):
                self._wait_for_more_room(FULL_S)
            if self._log.fatal_error is not None or isinstance(error, DamageError):
                self._fatal(error)
        self._stop_measuring()
        self._line = None
        if self._log.unsynced_segments and self._log.fatal_error is None:
            self._sync()
        self.schedule_next()

    def _measure_backlog(self, base: int, size: int) -> None:
        """``base`` and ``size`` are those of the active segment at the last measurement."""
        of, warned = self._log, self._backlog.cannot_keep_up
        appended = sum(of.segments[later].size for later in of.segments.irange(base)) - size
        self._backlog.on_growth_measured(max(appended, 0), self.loop.time())
        if self.backlog_warning and not warned:
            log.warning("%s", self.backlog_warning)
        if self._line is not None:
            self.pacer.set_urgency(self._line, self._backlog.urgency)
        self._measure_timer = self.start_timer(
            MEASURE_S, self._measure_backlog, of.active_segment.base, of.active_segment.size
        )

    def _stop_measuring(self) -> None:
        if self._measure_timer is not None:
            self._measure_timer.cancel()
            self._measure_timer = None
        if self._line is not None:
            self.pacer.set_urgency(self._line, 0.0)

    def _run_syncs_as_disk_jobs(self, steps: Steps[None]) -> Steps[None]:
        """The same steps, with a disk job for each one that syncs."""
        results: list[Need | StorageError] = []

        def on_job_done(resume: Callable[[], None], result: Callable[[], Need]) -> None:
            try:
                results.append(result())
            except StorageError as error:
                results.append(error)
                if self._log.fatal_error is not None:
                    self._fatal(error)  # at once, because no request may meet a half-done swap
                    return
            resume()

        def queue_disk_job(resume: Callable[[], None]) -> None:
            step: Callable[[], Need] = partial(next, steps, None)
            self._jobs.queue_job("compaction", step, partial(on_job_done, resume), urgent=False, keeps_journal=True)

        with closing(steps):
            for need in steps:
                while isinstance(need, Syncs):
                    yield Wait(queue_disk_job)
                    if isinstance(result := results.pop(), StorageError):
                        raise result
                    need = result
                yield need

    def _active_segment_slows_replay(self) -> bool:
        active = self._log.active_segment.size
        return self._is_replayed and active > max(REPLAYED_BYTES, self._log.size - active)

    def _must_close_active_segment(self, dirty_bytes: int, ratio: float) -> bool:
        of = self._log
        return (
            of.config.compact
            and ratio < 1
            and dirty_bytes > ratio * of.size
            and of.active_segment.size >= max(CLOSE_BYTES, CLOSE_SHARE * dirty_bytes)
            and self._room() > 0
        )

    def _max_group_bytes(self) -> int:
        """A merged segment must fit on the disk now, and again when it is copied on a fuller disk."""
        room = self._room()
        return min(early_roll_bytes(self._log.config, self._log.size, room), room // 2)

    def _wait_for_more_room(self, most_s: float) -> None:
        self._room_needed = max(self._room(), 0) * MORE_ROOM
        self._room_needed_until = self.loop.time() + most_s

    def _may_fit_on_disk(self) -> bool:
        return self.loop.time() >= self._room_needed_until or self._room() > self._room_needed

    def _run_until_disk_full(self, steps: Steps[None]) -> Steps[None]:
        check_at = self.loop.time()
        for step in steps:
            if self.loop.time() >= check_at:
                check_at = self.loop.time() + self.pacer.turn_s
                if self._room() <= 0:
                    steps.close()
                    self._wait_for_more_room(NO_ROOM_S)
                    log.warning("compaction of %s waits for disk space", self._name)
                    return
            yield step

    def close(self) -> None:
        """Give up the compaction that is under way; the files that it has written are removed."""
        self._stop_measuring()
        self._backlog.on_idle()
        if self._timer is not None:
            self._timer.cancel()
        if self._line is not None:
            self._line.close()
        self._timer, self._line = None, None
