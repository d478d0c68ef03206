"""Queue: the locks of one share group in one partition, beside that partition's leader, for one leader epoch."""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from functools import partial
from typing import NamedTuple

from logeion.wire import errors

from .. import messages as m
from ..component import handles
from ..lanes.lane import Lane, LaneError, LaneTimeout, RefusedError
from ..lanes.stream import Frame
from ..messages.exit_codes import EXIT_IDLE
from ..messages.groups import IDLE
from ..rules.queue_settings import EARLIEST, QueueSettings, parse_reset_duration_ms
from ..rules.queues_topic import queue_socket_name
from ..runtime.companion import START_S, CompanionShell
from ..runtime.loop.stall_alarm import StallAlarm
from ..runtime.specs import GroupSpec
from ..runtime.system import System
from ..storage.remote_view import RemoteReadError
from ..storage.tail import WATCH_S
from .batches import Batches, mark_spans_worth_cutting, merge_adjacent_spans
from .dead_letters import DeadLetters
from .ledger import truncate_progress
from .machine import QueueMachine
from .progress_writer import STORE_S, ProgressWriter

log: logging.Logger = logging.getLogger(__name__)

# The special timestamps of ``FindOffset``.
AT_END, AT_START = -1, -2
# Locks and delays end in steps of this length, because each look at them reads all runs. Many delayed runs make the
# steps longer.
STEP_MS, STEP_RUNS = 20, 2_000
# The pause before the leader is asked again for the first offset, and the time for the last messages to leave.
AGAIN_S, GOODBYE_S = 0.02, 0.02
# The pause after a search by time that the store has failed.
STORE_AGAIN_S = 0.5


class _Wish(NamedTuple):
    """An ``Acquire`` that is not answered yet, and when it came."""

    lane: Lane
    request: int
    message: m.Acquire
    came: float


class QueueShell(CompanionShell):
    """Serves the gateways of its host. The first request loads the progress, and each request brings the settings."""

    _partition: Lane
    _batches: Batches
    _dead_letters: DeadLetters

    spec: GroupSpec

    def __init__(self, spec: GroupSpec, system: System) -> None:
        super().__init__(spec, system)
        self.writer: ProgressWriter = ProgressWriter(self, spec.group, self._build_machine)
        self._epoch = spec.epoch
        self._configs: dict[str, str] = {}
        self._settings = QueueSettings()
        self._wishes: deque[_Wish] = deque()
        # The lanes that are owed a ``RecordsAvailable``.
        self._hungry: dict[Lane, None] = {}
        self._storing: asyncio.Task[None] | None = None
        self._mailing: asyncio.Task[None] | None = None
        self._planned = self._watching = self._renewing = self._ending = False
        # Whether the log's state was read in this turn of the loop.
        self._looked = False
        self._alarm = StallAlarm(self.loop, self._on_alarm, self._on_stall)
        self._used_at = self.loop.time()
        # The machine's clock begins at the time of day, and never jumps.
        self._clock_ms = self.system.unskewed_now_ms() - int(self.loop.time() * 1000)

    @property
    def machine(self) -> QueueMachine | None:
        """The machine, once the progress is loaded."""
        return self.writer.machine

    async def start(self) -> None:
        """Meet the partition's leader, and listen."""
        spec = self.spec
        self._partition = await self.dial_partition_leader()
        state = await self.request_or_exit(self._partition, m.Watch(epoch=self._epoch, offset=-1), m.Advanced)
        key = spec.topic_id, spec.partition
        self._batches = Batches(self.system, spec.log_directory, spec.run_dir, key, state, self._schedule_work)
        self.listen(queue_socket_name(spec.group, spec.topic_id, spec.partition))
        self._end_if_idle()

    async def stop(self) -> None:
        """Stop listening. The locks are forgotten, and their attempts do not count."""
        self._ending = True
        await super().stop()
        self._batches.close()

    def _now_ms(self) -> int:
        return self._clock_ms + int(self._alarm.check_stall_and_get_time() * 1000)

    # Loading

    async def _build_machine(self, opened: m.ProgressOpened) -> QueueMachine:
        progress, inherited_end = opened.progress, 0
        if progress is None:
            progress = m.QueueProgress(await self._resolve_auto_offset_reset())
        elif opened.written_in >= 0:
            inherited_end = self._batches.state.end
            # After an unclean election, offsets that the group has finished may get new records.
            ended = await self._query_leader(m.FindEpochEnd(epoch=self._epoch, asked_epoch=opened.written_in))
            assert isinstance(ended, m.EpochEndFound)
            if 0 <= ended.end_offset < progress.end:
                progress = truncate_progress(progress, ended.end_offset)
        machine = QueueMachine(progress, self._settings, self._now_ms(), inherited_end)
        self._dead_letters = DeadLetters(
            self, self.spec.group, machine, self.writer, self._batches, self._schedule_work
        )
        self._schedule_work()
        return machine

    async def _resolve_auto_offset_reset(self) -> int:
        """Where a new group begins, by ``share.auto.offset.reset``."""
        reset = self._settings.offset_reset
        if (back_ms := parse_reset_duration_ms(reset)) is not None:
            moments = [max(0, self.system.now_ms() - back_ms), AT_END]
        else:
            moments = [AT_START if reset.lower() == EARLIEST else AT_END]
        # The end is found first, so that a record which comes between the two searches is not skipped.
        offsets = []
        for moment in reversed(moments):
            question = m.FindOffset(
                epoch=self._epoch, timestamp=moment, read_committed=self._settings.is_read_committed
            )
            found = await self._query_leader(question)
            assert isinstance(found, m.OffsetFound)
            offsets.append(found.offset)
        return min(offset for offset in offsets if offset >= 0)

    async def _query_leader(self, message: m.Message) -> m.AnyMessage:
        while True:
            try:
                return await self._partition.request(message, timeout_s=START_S)
            except LaneError as error:
                code = error.code if isinstance(error, RefusedError) else 0
                if code not in (errors.OffsetNotAvailableError.code, RemoteReadError.code):
                    self.on_leader_lost(f"{type(message).__name__} was not answered: {error}", error)
            await asyncio.sleep(STORE_AGAIN_S if code == RemoteReadError.code else AGAIN_S)

    # Requests

    def on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        """Each message of a gateway is a use of this Queue, and may make work due."""
        self._used_at = self.loop.time()
        self.dispatch(lane, request, message)
        self._schedule_work()

    @handles(m.Acquire)
    def _on_acquire(self, lane: Lane, request: int, message: m.Acquire) -> None:
        self._apply_group_configs(message.configs)
        self._wishes.append(_Wish(lane, request, message, self._used_at))
        self._serve_acquire_requests()

    @handles(m.Acknowledge)
    def _on_acknowledge(self, lane: Lane, request: int, message: m.Acknowledge) -> None:
        self._apply_group_configs(message.configs)
        self._apply_acknowledgements(lane, request, message)

    @handles(m.ReleaseLocks)
    def _on_release_locks(self, lane: Lane, request: int, message: m.ReleaseLocks) -> None:
        self._release_locks(lane, message.member)

    @handles(m.ReturnUnsent)
    def _on_return_unsent(self, lane: Lane, request: int, message: m.ReturnUnsent) -> None:
        self._batches.clear_header_cache()
        if self.machine is not None:
            self.machine.return_unsent_records(message.member, message.ranges)

    def _apply_group_configs(self, configs: dict[str, str]) -> None:
        if configs != self._configs:
            self._configs, self._settings = configs, QueueSettings.from_configs(configs)
            self._looked = False
        if self.machine is not None:
            self.machine.settings = self._settings
        if self._storing is None:
            self._storing = self.spawn(self._run_progress_writer())

    async def _run_progress_writer(self) -> None:
        self._shut_down(await self.writer.run())

    def _apply_acknowledgements(self, lane: Lane, request: int, message: m.Acknowledge, loaded: bool = True) -> None:
        if not loaded:
            _refuse(lane, request, self._store_timeout_error())
        elif self.machine is None:
            self.writer.call_when_stored(partial(self._apply_acknowledgements, lane, request, message))
        else:
            try:
                self.machine.apply_acknowledgements(message, self._now_ms())
            except errors.KafkaError as error:
                _refuse(lane, request, error)
            else:
                self.writer.call_when_stored(partial(self._reply_to_acknowledge, lane, request))

    def _reply_to_acknowledge(self, lane: Lane, request: int, durable: bool) -> None:
        if durable:
            lane.reply(request, m.ProgressStored())
        else:
            _refuse(lane, request, self._store_timeout_error())

    def _store_timeout_error(self) -> errors.KafkaError:
        cause = self.writer.obstacle or "its partition of __share_group_state commits nothing"
        return errors.RequestTimedOutError(f"the group's progress was not stored within {STORE_S:.0f} s: {cause}")

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        """Release the locks of this gateway's workers."""
        self._hungry.pop(lane, None)
        if not self._ending:
            self._release_locks(lane, None)
            self._schedule_work()

    def _release_locks(self, lane: Lane, member: str | None) -> None:
        for wish in [wish for wish in self._wishes if wish.lane is lane and member in (None, wish.message.member)]:
            self._wishes.remove(wish)
            lane.reply(wish.request, m.Acquired(more=True))
        if self.machine is not None:
            self.machine.release_locks(lane, member, self._now_ms())
            self._skip_transaction_markers()

    def _skip_transaction_markers(self) -> None:
        """A worker has left, so no fetch may reach the marker behind its last job."""
        self._looked = False
        machine, batches = self._machine_with_fresh_log_bounds(), self._batches
        # This is not worth a download from the tiered store.
        if machine is not None and machine.start_offset >= batches.state.local_start:
            batches.begin_acquisition(machine.end)
            machine.skip_transaction_markers(batches.batch_at)

    # Acquiring

    def _serve_acquire_requests(self) -> None:
        """Answer the wishes in their order, until one has to wait for a write or for the disk."""
        while self._wishes:
            wish = self._wishes[0]
            machine = self._machine_with_fresh_log_bounds()
            # Even an empty answer waits for the first write. Else a crash could move a new group's start past records.
            lease_end = self.writer.lease_end
            if machine is None or (
                wish.came > lease_end and (lease_end == -math.inf or self._has_acquirable_records(machine))
            ):
                if not self._renewing:
                    self._renewing = True
                    self.writer.call_when_stored(self._on_lease_renewal, new_write=True)
                return
            if not self._try_acquire_records(wish, machine):
                return
            self._wishes.popleft()

    def _on_lease_renewal(self, durable: bool) -> None:
        self._renewing = False
        while not durable and self._wishes:
            wish = self._wishes.popleft()
            _refuse(wish.lane, wish.request, self._store_timeout_error())
        self._schedule_work()

    def _machine_with_fresh_log_bounds(self) -> QueueMachine | None:
        """The machine, after a look at the log's start and end."""
        machine = self.writer.machine
        if machine is not None and not self._looked:
            self._looked = True
            self._batches.refresh_log_state(read_committed=machine.settings.is_read_committed)
            if deleted := machine.advance_log_start(self._batches.state.log_start):
                spec = self.spec
                self.send_to_node(
                    m.JobsDeleted(group=spec.group, topic=spec.topic, partition=spec.partition, offsets=deleted)
                )
        return machine

    def _has_acquirable_records(self, machine: QueueMachine) -> bool:
        # A wish does not wait for the store: its fetch goes on to the member's other partitions.
        return not self._batches.downloading and machine.has_acquirable_records(self._batches.readable_end)

    def _try_acquire_records(self, wish: _Wish, machine: QueueMachine) -> bool:
        """Returns False if the wish has to wait for the disk."""
        batches = self._batches
        batches.begin_acquisition(machine.end)
        ranges, spans = machine.acquire_records(wish.message, wish.lane, batches.batch_at, self._now_ms())
        if not ranges and batches.damage is not None:
            error, offset = batches.damage
            if not isinstance(error, RemoteReadError):
                self.send_to_node(
                    m.ReadFailed(topic_id=self.spec.topic_id, partition=self.spec.partition, offset=offset)
                )
            _refuse(wish.lane, wish.request, errors.KafkaStorageError(str(error)))
            # Retention may just have deleted the segment.
            self._partition.call(m.Watch(epoch=self._epoch, offset=-1), on_reply=self._on_log_state, timeout_s=WATCH_S)
            return True
        if not ranges and batches.loading:
            return False
        if ranges:
            self.limit_reports.end_wait(None)
        more = self._has_acquirable_records(machine)
        if not more:
            self._hungry[wish.lane] = None
        spans = merge_adjacent_spans(mark_spans_worth_cutting(spans, ranges), wish.message.max_bytes)
        wish.lane.reply(wish.request, m.Acquired(ranges=ranges, spans=spans, more=more))
        return True

    # The end of a turn of the loop

    def _schedule_work(self) -> None:
        if not self._planned:
            self._planned = True
            self.loop.call_soon(self._run_due_work)

    def _run_due_work(self) -> None:
        """Do what the events of this turn have made due. The changes that are not sent yet are one write."""
        self._planned = self._looked = False
        if self._ending:
            return
        self._serve_acquire_requests()
        machine = self._machine_with_fresh_log_bounds() if self._hungry else self.machine
        self._looked = False
        self.writer.flush()
        if machine is None:
            return
        if self._hungry and self._has_acquirable_records(machine):
            hungry, self._hungry = self._hungry, {}
            for lane in hungry:
                lane.tell(m.RecordsAvailable())
        elif self._hungry and not self._watching:
            self._watching = True
            watch = m.Watch(epoch=self._epoch, offset=self._batches.state.high_watermark)
            self._partition.call(watch, on_reply=self._on_watch_response, timeout_s=WATCH_S)
        self._report_blocking_limit(machine)
        if machine.due_ms < math.inf:
            step_ms = STEP_MS << ((len(machine.delayed.all) + len(machine.postponed.all)) // STEP_RUNS).bit_length()
            self._alarm.set_deadline((math.ceil(machine.due_ms / step_ms) * step_ms + 1 - self._clock_ms) / 1000)
        if machine.archiving.all and (self._mailing is None or self._mailing.done()):
            self._mailing = self.spawn(self._dead_letters.write_pending_dead_letters())

    def _report_blocking_limit(self, machine: QueueMachine) -> None:
        if self._hungry and (setting := machine.blocking_limit(self._batches.readable_end)):
            cause = f"{self.spec.actor[:400]!r} delivers no more records until earlier ones are finished"
            self.limit_reports.begin_wait(None, setting, cause)
        else:
            self.limit_reports.end_wait(None)

    def _on_watch_response(self, reply: m.AnyMessage | LaneError) -> None:
        self._watching = False
        self._on_log_state(reply)

    def _on_log_state(self, reply: m.AnyMessage | LaneError) -> None:
        if isinstance(reply, m.Advanced):
            self._batches.update_log_state(reply)
        elif not isinstance(reply, LaneTimeout):
            self.on_leader_lost(f"the leader does not tell its state: {reply}", reply)
        self._schedule_work()

    def _on_alarm(self) -> None:
        assert self.machine is not None
        self.machine.on_timer(self._now_ms())
        self._schedule_work()

    def _on_stall(self, seconds: float) -> None:
        assert self.machine is not None
        self.machine.extend_locks(int(seconds * 1000))

    # Ending

    def _end_if_idle(self) -> None:
        idle_s, machine = self.config.groups.idle_exit_ms / 1000, self.machine
        has_work = machine is not None and bool(
            machine.locked.all or machine.archiving.all or not self.writer.is_fully_stored
        )
        if has_work or self._hungry or self._wishes or self.loop.time() < self._used_at + idle_s:
            self.start_timer(max(idle_s / 2, AGAIN_S), self._end_if_idle)
        else:
            self._shut_down("it is idle")

    def _shut_down(self, reason: str) -> None:
        """End for good: only a gateway's wish starts the next Queue."""
        log.info("%s ends: %s", self.spec.actor, reason)
        self._ending = True
        self.report_state("stopping", IDLE)
        if self.listener is not None:
            self.listener.close()
        self.start_timer(GOODBYE_S, self.system.exit, EXIT_IDLE)


def _refuse(lane: Lane, request: int, error: errors.KafkaError) -> None:
    lane.reply(request, m.Refused(code=error.code, reason=str(error)))
