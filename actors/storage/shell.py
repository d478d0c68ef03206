"""The common part of the actors that own a log: they wait for its lock, and end when its disk fails."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Mapping
from concurrent.futures import Executor
from functools import lru_cache, partial
from typing import NamedTuple, NoReturn, Protocol

from logeion.log.checks import held
from logeion.log.config import LogConfig
from logeion.log.disk import loop_guard
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats import names
from logeion.log.log import Log, SyncHandle
from logeion.log.restart.opening import crashed_while_appending, is_young, read_topic_id
from logeion.wire.errors import CorruptMessageError, KafkaStorageError, StorageError

from ..component import handles
from ..lanes.lane import Lane, LaneError, run_as_actor
from ..messages import AwaitSweep, Configure, Slice, StateChanged
from ..messages.exit_codes import EXIT_CRASH, EXIT_DAMAGED, EXIT_STORAGE
from ..runtime.shell import TRANSIENT, Shell
from ..runtime.specs import FollowerSpec, LeaderSpec
from ..runtime.system import System
from .commits import Commits
from .open_logs import OpenLogs
from .planned_moves import HANDED_OVER
from .rounds import Rounds
from .shared_syncs import SharedSyncs
from .single_sync import SingleSync
from .syncer import LogSyncer
from .upkeep import Upkeep

log: logging.Logger = logging.getLogger(__name__)

# How long a replica that cannot start waits for the lane to Node, on which it reports the cause.
MEET_NODE_S = 2.0

# How long to wait for the log's lock. The earlier actor of this replica has ended, or is ending.
LOCK_S = 2.0
LOCK_AGAIN_S = 0.01
# How long to wait until Node has renamed the directory of a deleted topic of the same name.
RENAME_S = 30.0

# The maximum size of a log that is checked quickly, also without the mark of a clean close.
SMALL = 1024 * 1024
# A log with more files, or with a larger snapshot of its producers, is opened in a thread.
MANY_FILES, SNAPSHOT_BYTES = 200, 64 * 1024


class Served(Protocol):
    """An open log with its role, leader or follower."""

    @property
    def is_log_fenced(self) -> bool:
        """Whether the log is fenced for good."""

    @property
    def commits(self) -> Commits:
        """The steps of the log's high watermark."""

    @property
    def syncer(self) -> LogSyncer:
        """The syncs of the log."""

    @property
    def log(self) -> Log:
        """The open log."""

    @property
    def upkeep(self) -> Upkeep:
        """The periodic work on the log."""

    def close_files_if_idle(self) -> bool:
        """Close the log's files until its next use, if nothing is under way."""

    def apply_topic_config(self, configs: Mapping[str, str]) -> None:
        """Use this effective configuration of the topic from now on."""

    def on_slice_changed(self, slice: Slice) -> None:
        """Take over the partition's new state in the metadata log."""

    def stop_log_work(self) -> None:
        """Stop all work on the log, but leave it open."""

    def detach(self) -> None:
        """See ``Component.break_reference_cycles``."""


@lru_cache(maxsize=256)
def _cached_log_config(configs: tuple[tuple[str, str], ...]) -> LogConfig:
    """Logs that are configured alike share one object."""
    return LogConfig.from_topic(dict(configs))


def is_slow_to_open(directory: str) -> bool:
    """Whether opening this log takes long even after a clean stop. The check itself is short."""
    with contextlib.suppress(OSError), os.scandir(directory) as entries:
        return any(
            number >= MANY_FILES or (entry.name.endswith(names.SNAPSHOT) and entry.stat().st_size > SNAPSHOT_BYTES)
            for number, entry in enumerate(entries)
        )
    return False


class Shared(NamedTuple):
    """What the logs of one worker share."""

    syncs: SharedSyncs
    open_logs: OpenLogs
    rounds: Rounds


class LogShell[S: Served](Shell):
    """An actor that owns one log; ``serving`` is None until the log is open."""

    spec: LeaderSpec | FollowerSpec
    serving: S | None = None
    # The newest messages of Node, which may come before the log is open.
    _configs: Configure | None = None
    _slice: Slice | None = None
    _single_sync: SingleSync | None = None

    def __init__(self, spec: LeaderSpec | FollowerSpec, system: System, shared: Shared) -> None:
        super().__init__(spec, system)
        self.syncs: SharedSyncs = shared.syncs
        self.open_logs: OpenLogs = shared.open_logs
        self.rounds: Rounds = shared.rounds

    async def open_and_serve(self, make: Callable[[Log], S]) -> None:
        """Open the log as soon as its lock is free, and give the log its role. If that fails, the actor ends."""
        try:
            found = await self._open_when_unlocked()
            if isinstance(self.spec, LeaderSpec):
                await self._store_epoch(found, self.spec.epoch)
            self.serving = make(found)
            self.serving.log.lock.on_wake = self._on_log_reopened
            self.open_logs.on_log_opened(self.serving)
            self.rounds.register(self._run_periodic_upkeep, self.loop)
            if self._configs is not None:
                self.serving.apply_topic_config(self._configs.configs)
            if self._slice is not None:
                self.serving.on_slice_changed(self._slice)
            self._apply_slice_to_log()
        except StorageError as error:
            await self._fail_startup(error)

    def _on_log_reopened(self) -> None:
        assert self.serving is not None
        self.open_logs.on_log_opened(self.serving)
        self.serving.upkeep.start_timers()

    def _run_periodic_upkeep(self) -> None:
        assert self.serving is not None
        self.serving.upkeep.apply_retention_if_disk_low()
        # Only the rounds ask for the point: a log that has to make room for another one cannot wait for a sync.
        if self.open_logs.has_room_for(self.serving):
            with contextlib.suppress(StorageError):  # the log's next use meets the error again
                self.serving.log.request_point_if_idle()
        if self.serving.log.is_suspended:
            self.serving.upkeep.run_due_work_while_idle()
        elif self.serving.close_files_if_idle():
            self.open_logs.on_log_closed(self.serving)

    async def _await_old_directory_rename(self) -> None:
        """A node that has missed a topic's deletion finds the old directory only while its actors start."""
        deadline, files = self.loop.time() + RENAME_S, self.system.files
        while (
            read_topic_id(files, self.spec.log_directory) not in (None, self.spec.topic_id)
            and self.loop.time() < deadline
        ):
            if self.node_lane is not None:
                with contextlib.suppress(LaneError):
                    await self.node_lane.request(AwaitSweep(), timeout_s=deadline - self.loop.time())
                    return
            await asyncio.sleep(LOCK_AGAIN_S)

    async def _open_when_unlocked(self) -> Log:
        await self._await_old_directory_rename()
        deadline = self.loop.time() + LOCK_S
        thread: Executor | None = None
        while True:
            try:
                if self._opens_quickly():
                    return loop_guard.call_with_sync_allowed(self.open_log)
                thread = thread or self.system.create_executor(1, "recovery")
                return await self.loop.run_in_executor(thread, self._open_log_and_store_epoch)
            except StorageError as error:
                if not isinstance(error.__cause__, BlockingIOError) or self.loop.time() >= deadline:
                    raise
            await asyncio.sleep(LOCK_AGAIN_S)

    def _opens_quickly(self) -> bool:
        files, directory = self.system.files, self.spec.log_directory
        if self.spec.slice.tier_id or is_slow_to_open(directory):
            return False
        return is_young(files, directory) or crashed_while_appending(files, directory)

    def _open_log_and_store_epoch(self) -> Log:
        """A log that was closed cleanly makes syncs of its own anyway, so its thread also stores a leader's epoch."""
        found = self.open_log()
        if isinstance(self.spec, LeaderSpec) and found.was_clean:
            found.become_leader(self.spec.epoch)
        return found

    async def _store_epoch(self, found: Log, epoch: int) -> None:
        """Share the sync that a new leader epoch may need. Raises ``StorageError``."""
        handle = found.state.draft_epoch_checkpoint(epoch)
        if handle is not None:
            await self._run_shared_sync(found, handle)
            found.state.commit_epoch_checkpoint(epoch)

    async def _run_shared_sync(self, found: Log, handle: SyncHandle) -> None:
        """Raises ``StorageError``."""
        ended = asyncio.Event()
        sync = self._single_sync = SingleSync(found, handle, self.syncs, partial(run_as_actor, self.loop, ended.set))
        await ended.wait()
        self._single_sync = None
        if sync.error is not None:
            raise sync.error

    def open_log(self) -> Log:
        """The log, recovered. Raises what ``Log.open`` raises."""
        spec = self.spec
        config = _cached_log_config(tuple(spec.configs.items()))
        replicated = len(spec.slice.replicas) > 1
        if replicated:
            self._refuse_missing_log(spec.slice, config)
        found = Log.open(
            spec.log_directory,
            config,
            files=self.system.files,
            now_ms=self.system.now_ms(),
            topic_id=spec.topic_id,
            replicated=replicated,
            tier_id=spec.slice.tier_id,
            journals=self.syncs.journals,
        )
        if replicated and found.leader_epoch_cache.latest_epoch > spec.slice.leader_epoch:
            # No CRC covers the leader epoch of a batch. This log would win every comparison.
            found.close(clean=False)
            raise DamageError(
                f"{spec.log_directory}: there was no leader epoch {found.leader_epoch_cache.latest_epoch}",
                spec.log_directory,
            )
        for warning in found.warnings:
            log.warning("%s: %s", spec.actor, warning)
        return found

    def _refuse_missing_log(self, slice: Slice, config: LogConfig) -> None:
        """A log that is gone must not begin as a new one (docs/internals/replication.md, D8)."""
        files, key = self.system.files, (slice.topic_id, slice.partition)
        if not held.is_log_lost(Store(files, self.spec.log_directory), key):
            return
        if config.flush == "ack" or (self.spec.node in (*slice.isr, *slice.elr) and not slice.recovering):
            raise DamageError(f"{self.spec.log_directory}: {held.GONE}", self.spec.log_directory)
        # A power failure may destroy a log that was never synced. The Controller no longer counts on this one.
        held.remove_held_files(Store(files, self.spec.data_dir), [key])

    @handles(Configure)
    def _on_configure(self, lane: Lane, request: int, message: Configure) -> None:
        known = self.spec.configs if self._configs is None else self._configs.configs
        self._configs = message
        # A new Node sends the configuration to all actors at once. An unchanged one must not wake their logs.
        if self.serving is not None and message.configs != known:
            self.serving.apply_topic_config(message.configs)

    @handles(Slice)
    def _on_partition_state(self, lane: Lane, request: int, message: Slice) -> None:
        self._slice = message
        if self.serving is not None:
            self.serving.on_slice_changed(message)
        self._apply_slice_to_log()

    def _apply_slice_to_log(self) -> None:
        slice = self._slice or self.spec.slice
        if self.serving is not None:
            opened = self.serving.log
            self.serving.syncer.set_journal_allowed(slice.journal)
            opened.replica_is_behind = len(slice.isr) < len(slice.replicas)
            if len(slice.replicas) > 1:
                opened.durability.replica = (slice.topic_id, slice.partition)
                opened.durability.ensure_held_file(opened.durable_end_offset)

    def report_handover_done(self) -> None:
        """Tell Node that a planned move needs this actor no more. If the message is lost, Node's wait times out."""
        self.send_to_node(StateChanged(state=HANDED_OVER, epoch=self._state.epoch))

    async def stop(self) -> None:
        """Mark the log as cleanly closed, if it could be opened."""
        if self.serving is not None:
            drained = asyncio.Event()
            self.serving.syncer.drain(drained.set)
            await drained.wait()
            self.serving.commits.close()
            if self.open_logs.closing_many and self.serving.log.size <= SMALL:
                await self._raise_recovery_point(self.serving)
                if self.serving.log.links.spent:
                    # A clean stop leaves no journal behind.
                    await self._sync_in_thread(self.serving.log)
                    self.serving.log.links.leave_and_clean_up()
                return  # Node syncs all such logs at once, and the next start reads them quickly without a mark
            if self.serving.log.config.flush != "ack":
                await self._sync_in_thread(self.serving.log)
            self._unregister_log()
            await self._close_log_cleanly(self.serving)

    async def _raise_recovery_point(self, serving: Served) -> None:
        """For a log that gets no mark of a clean close. Raises ``StorageError``."""
        found = serving.log
        if not found.recovery_point_lags or not self.open_logs.reserve_until_exit(serving):
            return
        self._unregister_log()
        try:
            found.request_recovery_point()
            handle = found.prepare_sync(everything=True)
        except StorageError as error:
            log.warning("%s stops without a new recovery point: %s", self.spec.actor, error)
            return
        if handle is None:
            return
        serving.stop_log_work()
        try:
            await self._run_shared_sync(found, handle)
        except StorageError as error:
            found.on_sync_failed(error)
            raise
        with contextlib.suppress(StorageError):  # a lower point only makes the next start slower
            found.on_synced(handle)

    async def _close_log_cleanly(self, serving: Served) -> None:
        """The role answers requests until the disk job begins. Raises ``StorageError``."""
        marked: asyncio.Future[Callable[[], None]] = self.loop.create_future()

        def stop_log_work() -> bool:
            serving.stop_log_work()
            return True

        if serving.log.needs_clean_shutdown_mark:
            serving.upkeep.jobs.queue_job(
                "close", serving.log.mark_clean_shutdown, marked.set_result, wanted=stop_log_work
            )
            (await marked)()
        serving.stop_log_work()
        serving.log.close(clean=False)

    async def _sync_in_thread(self, log: Log) -> None:
        """Sync, in a thread, what may be gigabytes: the other actors of the worker go on. Raises ``StorageError``."""
        handle = log.prepare_sync(everything=True) if log.fatal_error is None else None
        if handle is None:
            return
        try:
            await self.loop.run_in_executor(self.system.create_executor(1, "last-sync"), handle.run)
        except StorageError as error:
            log.on_sync_failed(error)
            raise
        log.on_synced(handle)

    def drain_after_crash(self, done: Callable[[], None]) -> None:
        """Wait for the disk job and the sync that are under way: their descriptors are in use until then."""
        self._unregister_log()
        if self._single_sync is not None:
            self._single_sync.drain(done)
        elif self.serving is None:
            done()
        else:
            self.serving.upkeep.jobs.drain(partial(self.serving.syncer.drain, done))

    def break_reference_cycles(self) -> None:
        """Also detach the leader or follower, which is compiled and so is no ``Component``."""
        if self.serving is not None:
            self.serving.detach()
        super().break_reference_cycles()

    def _unregister_log(self) -> None:
        self.rounds.unregister(self._run_periodic_upkeep)
        if self.serving is not None:
            self.serving.log.lock.on_wake = None
            self.open_logs.on_log_closed(self.serving)

    async def _fail_startup(self, error: StorageError) -> NoReturn:
        log.error("%s cannot start: %s", self.spec.actor, error)
        deadline = self.loop.time() + MEET_NODE_S
        while self.node_lane is None and self.loop.time() < deadline:
            await asyncio.sleep(LOCK_AGAIN_S)
        self.exit_with_error(error)

    def exit_with_error(self, error: StorageError) -> NoReturn:
        """Tell Node the cause, and end the actor. The exit code tells whether the log is lost or a restart may help.

        Batches whose sync has not finished are not acknowledged.
        """
        log.error("%s ends: %s", self.spec.actor, error)
        if self.serving is not None:
            # A repair must know how far this replica has seen records committed.
            self.serving.commits.save_high_watermark()
        cause = error.__cause__
        transient = isinstance(cause, OSError) and cause.errno in TRANSIENT
        lost = not transient if self.serving is None else self.serving.is_log_fenced or not transient
        damaged = isinstance(error, DamageError)
        code = CorruptMessageError.code if damaged else KafkaStorageError.code if lost else 0
        self.send_to_node(StateChanged(state="failed", cause=str(error), epoch=self._state.epoch, code=code))
        self.system.exit(EXIT_DAMAGED if damaged else EXIT_STORAGE if lost else EXIT_CRASH)
