"""The I/O of a follower: the lane to the leader, the log and timers. The follower's machine decides."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Protocol, assert_never

from msgspec.structs import replace

from logeion.log.config import LogConfig
from logeion.log.disk.first_copy import read_first_copy, write_first_copy
from logeion.log.disk.store import SyncNeededError, is_disk_full
from logeion.log.formats.epochs import FirstCopy
from logeion.log.log import Log
from logeion.wire.batch import iter_headers
from logeion.wire.errors import CorruptMessageError, MalformedError, StorageError, WireError

from ..lanes.alarm import Alarm
from ..lanes.lane import Lane, LaneError, OnClosed, OnMessage, refuse_unknown_message
from ..lanes.stream import Frame
from ..lanes.tasks import spawn
from ..messages import (
    AnyMessage,
    DescribeLog,
    FetchStands,
    Hello,
    LogDescribed,
    LogFetched,
    LogReport,
    Message,
    Ping,
    Pong,
    RemoteStateFound,
    Slice,
    Watch,
    Watermark,
)
from ..runtime.system import System
from ..settings.sections import ReplicaSection
from ..storage.commits import Commits
from ..storage.shared_syncs import SharedSyncs
from ..storage.syncer import LogSyncer
from ..storage.upkeep import Upkeep
from .machine import (
    Append,
    Commit,
    Dial,
    Effect,
    Fetch,
    HandedOver,
    Hangup,
    ReplicaMachine,
    Report,
    Reset,
    Skip,
    Sync,
    Trim,
    Truncate,
)
from .readers import Readers

log: logging.Logger = logging.getLogger(__name__)

# The loop itself may sync a payload of at most this size: the follower's only other work is the next payload.
INLINE_BYTES = 1_048_576
# While many followers wait for a disk job, each keeps only this number of bytes of its payload, or one batch.
# It fetches the rest again.
WAITING_BYTES = 65_536
# How often a follower without room looks at its disk again.
ROOM_AGAIN_S = 2.0
# A follower that waits for the store warns after this time, and then once in each such time.
WARN_S = 10.0


class DialLeader(Protocol):
    """How the leader's Partition is reached (``System.dial_host``)."""

    def __call__(
        self, host: str, port: int, *, on_message: OnMessage, on_closed: OnClosed
    ) -> Coroutine[Any, Any, Lane]:
        """The lane. Raises ``OSError``, ``LaneError``."""


class FollowerService:
    """Follows the partition's leader, and answers requests for the log's metrics.

    ``fatal`` is told the ``StorageError`` after which this replica must end. ``syncs`` is what the logs of one process
    share. The log of an ``internal`` topic may use more of a full disk. ``on_handed_over`` is called when this replica
    is to lead or to go, and needs nothing more from the old leader.
    """

    def __init__(
        self,
        system: System,
        *,
        log: Log,
        hello: Hello,
        path: Path,
        directory_id: str,
        slice: Slice,
        settings: ReplicaSection,
        dial: DialLeader,
        fatal: Callable[[StorageError], object],
        report: Callable[[LogReport], object],
        syncs: SharedSyncs,
        internal: bool = False,
        on_handed_over: Callable[[], object] = lambda: None,
    ) -> None:
        loop = system.loop
        self.loop: asyncio.AbstractEventLoop = loop
        self.log = log
        self._time = loop.time
        self._now_ms = system.now_ms
        self.name: str = hello.actor
        self._fatal = fatal
        self._dial = dial
        self._report = report
        self._on_handed_over = on_handed_over
        self._lane: Lane | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._dialled = 0
        # None until a consumer reads from this follower.
        self._readers: Readers | None = None
        self._alarm: Alarm = Alarm(loop, self._on_timer)
        self._room_alarm: Alarm = Alarm(loop, self._check_disk_space)
        self._internal = internal
        self._closed = self._disk_full = False
        # The leader's answer and its batches, while the machine decides about them.
        self._answer: LogFetched | None = None
        self._payload: bytes | memoryview = b""
        self._appends = self._bytes = 0
        # The leader's log start, while the trim to it waits; else -1.
        self._trim_to = -1
        self._saved_copy: FirstCopy | None = read_first_copy(log.store) if log.config.compact else None
        self.commits: Commits = Commits(log, loop)
        self.machine: ReplicaMachine = ReplicaMachine(
            node=hello.node,
            incarnation=hello.incarnation,
            directory_id=directory_id,
            slice=slice,
            epochs=log.leader_epoch_cache,
            end=log.end_offset,
            synced_end=log.synced_end_offset,
            high_watermark=log.high_watermark,
            log_start=log.start_offset,
            durable=log.config.flush == "ack",
            wait_ms=settings.fetch_wait_ms,
            max_bytes=settings.fetch_max_bytes,
            compacted=log.config.compact,
            first_copy=self._saved_copy,
        )
        self.syncer: LogSyncer = LogSyncer(
            log, system, done=self._on_synced, fatal=fatal, inline_bytes=INLINE_BYTES, syncs=syncs
        )
        self.upkeep: Upkeep = Upkeep(
            log, system, name=self.name, syncer=self.syncer, moved=self._on_trimmed, fatal=fatal
        )
        self._listener = system.listen(path, self._on_lane_accepted)
        self._run_dir = path.parent
        self._warn_at: float | None = None
        self._connect_to_tiering()
        self._run_effects(self.machine.start(loop.time()))

    @property
    def is_log_fenced(self) -> bool:
        """Whether the log is fenced for good."""
        return self.log.durability.is_permanently_fenced

    def close_files_if_idle(self) -> bool:
        """Close the log's files until its next use; see ``storage/open_logs.py``."""
        return not self.commits.is_deferring_writes and self.upkeep.close_files_if_idle()

    def close(self, *, clean: bool = True) -> None:
        """Finish what is under way, and mark the log as cleanly closed. Raises ``StorageError``."""
        self.stop_log_work()
        self.log.close(clean=clean)

    def stop_log_work(self) -> None:
        """Stop all work on the log, but leave it open."""
        if self._closed:
            return
        self._closed = True
        self.commits.close()
        self._listener.close()
        self._disconnect()
        self._alarm.cancel()
        self._room_alarm.cancel()
        self.upkeep.close()
        self.syncer.close()

    def detach(self) -> None:
        """See ``Component.break_reference_cycles``."""
        self._alarm.close()
        self.commits.detach()
        self._room_alarm.close()
        self.syncer.detach()
        self.upkeep.detach()

    # From Node ------------------------------------------------------------------------------------------------------

    def apply_topic_config(self, configs: Mapping[str, str]) -> None:
        """Use this effective configuration of the topic from now on."""
        config = LogConfig.from_topic(configs)
        self.log.update_config(config)
        self.machine.compacted = config.compact
        self._run_effects(self.machine.set_flush_on_ack(config.flush == "ack", self._time()))
        self.upkeep.on_config_changed()

    def on_slice_changed(self, slice: Slice) -> None:
        """Take over the partition's new state in the metadata log."""
        self._run_effects(self.machine.on_slice_changed(slice, self._time()))
        self._on_slice_adopted()

    def _on_slice_adopted(self) -> None:
        slice, node = self.machine.slice, self.machine.node
        if slice.leader == node or node not in slice.replicas:
            self._on_handed_over()
        else:
            self._connect_to_tiering()

    def _connect_to_tiering(self) -> None:
        if not self._closed:
            self.upkeep.connect_to_tiering(self.machine.slice, self._run_dir, leads=False)

    # From others of this host ---------------------------------------------------------------------------------------

    def _on_lane_accepted(self, lane: Lane) -> None:
        lane.on_message = self._on_request

    def _on_request(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        match message:
            case DescribeLog():
                lane.reply(request, self._describe_log())
            case Watch():
                self._readers = self._readers or Readers(self.log, self.machine)
                self._readers.on_watch_request(lane, request, message)
            case Ping():
                lane.reply(request, Pong())
            case _:
                refuse_unknown_message(lane, request, message)

    def _describe_log(self) -> LogDescribed:
        return LogDescribed(
            size=self.log.size,
            segments=len(self.log.segments),
            log_start=self.log.start_offset,
            high_watermark=self.log.high_watermark,
            end=self.log.end_offset,
            synced_end=self.log.synced_end_offset,
            producers=len(self.log.producer_states),
            local_start=self.log.local_start_offset if self.log.tier_id else -1,
        )

    # From the leader ------------------------------------------------------------------------------------------------

    async def _connect_to_leader(self, effect: Dial) -> None:
        dial = effect.dial
        on_message, on_closed = partial(self._on_leader_message, dial), partial(self._on_lane_closed, effect)
        try:
            lane = await self._dial(effect.host, effect.port, on_message=on_message, on_closed=on_closed)
        except (OSError, LaneError) as error:
            log.debug("%s cannot reach its leader on node %d: %s", self.name, effect.node, error)
            host_gone = isinstance(error, OSError)
            self._run_effects(self.machine.on_disconnected(dial, self._time(), host_gone=host_gone))
            return
        self._lane = lane
        self.upkeep.room.measure_free_space()
        self._run_effects(self.machine.on_connected(dial, self._time()))

    def _on_leader_message(self, dial: int, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        now = self._time()
        if isinstance(message, LogFetched):
            self._answer, self._payload = message, frame.data
            self._run_effects(self.machine.on_fetch_response(dial, message, len(frame.data), now))
            self._answer, self._payload = None, b""
            self._announce_remote_end(message.remote_end)
        elif isinstance(message, Watermark):
            self._announce_remote_end(message.remote_end)
            self._run_effects(self.machine.on_leader_watermark(dial, message, now))
        elif isinstance(message, FetchStands):
            self.machine.on_fetch_parked(dial, message)
        else:
            refuse_unknown_message(lane, request, message)

    def _announce_remote_end(self, remote_end: int) -> None:
        if remote_end >= 0 and self.upkeep.tiers is not None:
            self.upkeep.tiers.on_remote_end_announced(remote_end)

    def _on_lane_closed(self, effect: Dial, lane: Lane, reason: str) -> None:
        if self._lane is lane:
            self._lane = None
            log.debug("%s has lost its leader on node %d: %s", self.name, effect.node, reason)
        self._run_effects(self.machine.on_disconnected(effect.dial, self._time()))

    def _disconnect(self) -> None:
        if self._dialling is not None:
            self._dialling.cancel()
            self._dialling = None
        lane, self._lane = self._lane, None
        if lane is not None:
            lane.close()

    # Effects --------------------------------------------------------------------------------------------------------

    def _run_effects(self, effects: list[Effect]) -> None:
        if self._closed:
            return
        for effect in effects:
            self._run_effect(effect)
        self._alarm.set_if_earlier(self.machine.deadline)
        if self._readers is not None:
            self._readers.answer_pending_watches()

    def _on_timer(self) -> None:
        self._run_effects(self.machine.on_timer(self._time()))

    def _on_synced(self, end: int) -> None:
        self._run_effects(self.machine.on_synced(end, self._time()))

    def _run_effect(self, effect: Effect) -> None:
        # The effects of each batch are told apart without ``match``, which is slower.
        if type(effect) is Fetch:
            self._send_fetch(effect)
        elif type(effect) is Append:
            self._append_fetched_batches()
        elif type(effect) is Commit:
            self.commits.advance_high_watermark(effect.high_watermark)
        elif type(effect) is Sync:
            appends, size = self._appends, self._bytes
            self._appends = self._bytes = 0
            self.syncer.sync(appends, size)
        elif type(effect) is Report:
            if self._lane is not None:
                self._lane.tell(effect.message)
        else:
            self._run_rare_effect(effect)

    def _run_rare_effect(self, effect: LogReport | Trim | Truncate | Reset | Skip | Dial | Hangup | HandedOver) -> None:
        match effect:
            case HandedOver():
                self._on_slice_adopted()
            case LogReport():
                self._report(effect)
            case Trim(offset=offset):
                self._queue_log_trim(offset)
            case Truncate(offset=offset, below_watermark=below_watermark):
                self._apply_response_in_job(
                    partial(self._truncate_log, offset, below_watermark), self._finish_truncation
                )
            case Reset(offset=offset, stale=stale):
                if stale:
                    self._apply_response_in_job(partial(self._reset_stale_log, offset), self._finish_truncation)
                else:
                    loses = offset < self.machine.acknowledged_end
                    self._apply_response_in_job(partial(self._reset_log, offset, loses), self._finish_truncation)
            case Skip():
                self._skip_to_remote_end(effect)
            case Dial(dial=dial):
                self._dialled = dial
                self._dialling = spawn(self.loop, self._connect_to_leader(effect))
            case Hangup(dial=dial):
                if dial == self._dialled:
                    self._disconnect()
            case _:
                assert_never(effect)

    def _send_fetch(self, effect: Fetch) -> None:
        message = effect.message
        if self.upkeep.room.is_low_on_space:
            message = replace(message, no_room=True)
            self._room_alarm.set_if_earlier(self._time() + ROOM_AGAIN_S)
        else:
            self._room_alarm.cancel()
        if self._lane is not None:
            self._lane.tell(message)

    def _check_disk_space(self) -> None:
        self.upkeep.apply_retention_if_disk_low()
        if self.upkeep.room.measure_free_space().is_low_on_space:
            self._room_alarm.set_if_earlier(self._time() + ROOM_AGAIN_S)
        elif self._lane is not None:
            # The fetch that is parked at the leader says otherwise. The next lane brings a new fetch.
            self._lane.close("the disk has room again")

    def _on_disk_full(self, cause: str) -> None:
        if not self._disk_full:
            log.error("%s cannot append: %s", self.name, cause)
        self._disk_full = True
        self._run_effects(self.machine.on_append_failed(self._time()))

    def _append_fetched_batches(self) -> None:
        room = self.upkeep.room.measure_unless_plenty()
        free = room.free_bytes_for_coordinators if self._internal else room.free_bytes_for_followers
        if free <= 0:
            self._on_disk_full(room.format_disk_full_error(self.log.config))
            return
        before, epoch, answer = self.log.end_offset, self.log.leader_epoch, self._answer
        assert answer is not None
        try:
            if len(self._payload) > free and (first := next(iter(iter_headers(self._payload)), None)) is not None:
                # A whole answer could take the room that compaction needs. The next fetch asks for the rest.
                self._payload = self._payload[: max(free, first[1].size)]
            self._append_to_log(answer, self._payload, self._now_ms(), False)
        except SyncNeededError:
            self._append_in_disk_job(answer, before, epoch)
        except (CorruptMessageError, WireError, StorageError) as error:
            self._on_append_failed(before, error)
        else:
            self._on_appended(before, epoch, len(self._payload))

    def _append_to_log(self, answer: LogFetched, payload: bytes | memoryview, now_ms: int, may_sync: bool) -> None:
        if (copy := self.machine.first_copy) is not None and copy != self._saved_copy:
            if not may_sync:
                raise SyncNeededError
            write_first_copy(self.log.store, copy)
            self._saved_copy = copy
        self.log.append_fetched(
            payload,
            now_ms=now_ms,
            may_sync=may_sync,
            gap_epochs=answer.gap_epochs,
            expired_producers=answer.expired_producers,
        )

    def _append_in_disk_job(self, answer: LogFetched, before: int, epoch: int) -> None:
        size = len(self._payload)
        if self.upkeep.jobs.is_queue_crowded:
            size = max(WAITING_BYTES, next(iter(iter_headers(self._payload)))[1].size)
        payload = bytes(self._payload[:size])
        work = partial(self._append_to_log, answer, payload, self._now_ms(), True)
        self._apply_response_in_job(work, partial(self._on_append_job_done, before, epoch, len(payload)))

    def _apply_response_in_job(
        self, work: Callable[[], object], then: Callable[[Callable[[], object]], object]
    ) -> None:
        """Apply the leader's answer in a disk job. No fetch leaves meanwhile. If the lane ends, the answer is lost."""
        self.upkeep.jobs.queue_job(
            "answer", work, then, wanted=partial(self.machine.is_current_connection, self.machine.dial)
        )

    def _on_append_job_done(self, before: int, epoch: int, size: int, result: Callable[[], object]) -> None:
        try:
            result()
        except (CorruptMessageError, WireError, StorageError) as error:
            self._on_append_failed(before, error)
        else:
            self._on_appended(before, epoch, size)

    def _on_append_failed(self, before: int, error: Exception) -> None:
        if not isinstance(error, StorageError):
            log.error("%s cannot append the fetched batches: %s", self.name, error)
            self._run_effects(self.machine.on_append_failed(self._time()))
        elif self.is_log_fenced or not is_disk_full(error) or self.log.end_offset != before:
            # If the log rolled, it has kept a part of the payload. Only a new start takes account of that part.
            self._fatal(error)
        else:
            self.upkeep.room.on_write_found_no_space()
            self._on_disk_full(str(error))

    def _on_appended(self, before: int, epoch: int, size: int) -> None:
        end = self.log.end_offset
        self._disk_full = False
        if self.log.leader_epoch != epoch:
            # A log that wakes compares its epoch with the one on disk, and the watermark may not move before it rests.
            self.log.state.write_partition_state()
        self._appends += end > before
        self._bytes += size
        self._run_effects(self.machine.on_written(end, self._time(), short_sync=self.syncer.expects_quick_sync))
        self.upkeep.on_log_appended()

    def _truncate_log(self, offset: int, below_watermark: bool) -> None:
        words = "%s truncates its log from %d to %d, where it diverges from its leader's"
        log.info(words, self.name, self.log.end_offset, offset)
        if below_watermark:
            self._back_up_committed_records(offset)
        self.log.truncate(offset)

    def _reset_log(self, offset: int, below_watermark: bool) -> None:
        log.warning(
            "%s begins anew at %d: the leader's log does not continue its end %d",
            self.name,
            offset,
            self.log.end_offset,
        )
        if below_watermark:
            self._back_up_committed_records(offset)
        self.log.clear_and_start_at(offset)

    def _reset_stale_log(self, offset: int) -> None:
        offset = max(offset, self.log.start_offset)  # a trim or retention may have run while this job waited
        log.info("%s begins anew at %d: its compacted log may have missed tombstones", self.name, offset)
        self.log.clear_and_start_at(offset)

    def _skip_to_remote_end(self, effect: Skip) -> None:
        tiers = self.upkeep.tiers
        if tiers is None:
            self._on_skip_failed("this node does not know yet that the topic is tiered")
        else:
            tiers.request_remote_state(effect.offset, partial(self._on_remote_state, effect))

    def _on_remote_state(self, effect: Skip, found: Message | LaneError) -> None:
        """Begin anew at the remote end (F9). A new tier id closes the lane to Tiering, and so ends in an error here."""
        if self._closed or not self.machine.is_current_connection(effect.dial):
            return
        if not isinstance(found, RemoteStateFound):
            self._on_skip_failed(str(found))
            return
        self._apply_response_in_job(
            partial(self._reset_log_to_remote_end, self.log.tier_id, found), self._finish_truncation
        )

    def _reset_log_to_remote_end(self, tier_id: str, found: RemoteStateFound) -> None:
        if not tier_id or tier_id != self.log.tier_id:
            raise MalformedError("the state is that of an earlier tier id")
        self.log.clear_and_start_at_remote_end(
            found.remote_end,
            log_start=max(found.log_start, self.log.start_offset),  # the manifest's may lag behind the leader's
            epochs=found.epochs,
            snapshot=found.snapshot,
            newest_ms=found.youngest_ms,
        )
        log.info("%s skips from %d to the remote end %d", self.name, self.machine.end, found.remote_end)

    def _on_skip_failed(self, cause: str) -> None:
        now = self._time()
        if self._warn_at is None or now >= self._warn_at:
            if self._warn_at is not None:
                log.warning("%s cannot catch up without the store; see `logeion doctor`: %s", self.name, cause)
            self._warn_at = now + WARN_S
        self.machine.on_skip_failed(now)
        self._run_effects([])

    def _back_up_committed_records(self, offset: int) -> None:
        """The leader lacks records from this offset on that may be committed. This may be their last copy."""
        words = "%s loses committed records: its watermark was %d; see %s"
        log.error(words, self.name, self.log.high_watermark, self.log.back_up_records_from(offset))

    def _finish_truncation(self, result: Callable[[], object]) -> None:
        try:
            result()
        except MalformedError as error:
            self._on_skip_failed(str(error))
            return
        except StorageError as error:
            self._fatal(error)
            return
        # A trim that waits was meant for the old records. The leader tells its log start again.
        self._warn_at, self._trim_to = None, -1
        if self._readers is not None:
            self._readers.disconnect_all()
        self.upkeep.disconnect_from_tiering()
        self._connect_to_tiering()
        of = self.log
        self._run_effects(self.machine.on_truncated(of.end_offset, of.high_watermark, of.start_offset, self._time()))

    def _on_trimmed(self, start: int) -> None:
        self.machine.on_trimmed(start)
        self._run_effects([])  # for the gateways that read this log

    def _queue_log_trim(self, offset: int) -> None:
        self._trim_to = max(self._trim_to, offset)
        self.upkeep.queue_trim(self._trim_to, self._on_trim_job_done, self._is_trim_pending)

    def _is_trim_pending(self) -> bool:
        return self._trim_to >= 0

    def _on_trim_job_done(self, result: Callable[[], int]) -> None:
        self._trim_to = -1
        try:
            self._on_trimmed(result())
        except StorageError as error:
            if self.is_log_fenced or not is_disk_full(error):
                self._fatal(error)
                return
            log.warning("%s cannot move its start: %s", self.name, error)
