"""The I/O of a partition's leader: log, lanes, followers and timers. The leader's machine decides."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Hashable, Mapping
from functools import partial
from pathlib import Path
from typing import assert_never

from msgspec.structs import replace

from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError, is_disk_full
from logeion.log.log import Log
from logeion.log.reading.records_end import RecordsEnd
from logeion.wire import errors
from logeion.wire.batch import looks_transactional

from ..lanes.alarm import Alarm
from ..lanes.lane import Lane, LaneListener
from ..lanes.stream import Frame
from ..lanes.turn_ends import make_end_of_turn_scheduler
from ..messages import (
    Advanced,
    AlterPartition,
    AnyMessage,
    Append,
    AppendCopy,
    DescribeLog,
    FetchLog,
    Hello,
    ListProducers,
    LogDescribed,
    Message,
    OpenWriter,
    PartitionAltered,
    Persisted,
    ProducersListed,
    Slice,
    Watch,
    WriteMarker,
)
from ..rules.topic_names import INTERNAL_TOPICS
from ..runtime.system import System
from ..storage.commits import Commits
from ..storage.room import Room
from ..storage.shared_syncs import SharedSyncs
from ..storage.syncer import LogSyncer
from ..storage.upkeep import Upkeep
from .copies import Copy, check_mirror_may_write, pending_abort_markers, write_to_mirrored_log
from .early import EarlyMessages
from .effects import (
    Answer,
    Commit,
    Drop,
    Effect,
    GiveUp,
    Mail,
    Notify,
    ProposeIsr,
    Refuse,
    Resigned,
    SendLog,
    Sync,
    Tell,
    Ticket,
    Write,
    make_refusal,
)
from .feeder import Feeder
from .inspections import Inspections
from .machine import ACKS_ALL, Machine
from .publisher import Publisher
from .queries import Queries
from .verification import Mailbox, Verification
from .writer import Batch, Writer, to_kafka_error, validate_batch

log: logging.Logger = logging.getLogger(__name__)

# The least time between two warnings of a full disk.
WARN_AGAIN_S = 60.0
# How long a new leader waits for an append, whose sync also covers the committed records of earlier epochs.
INHERITED_S = 0.5
# The pause before the aborts of copied transactions are tried again on a full disk.
ABORT_AGAIN_S = 1.0

OnAltered = Callable[[PartitionAltered | int], None]
"""What the controller said to a proposal, or the code of its refusal (0: no answer)."""


def _ignore_isr_proposal(message: AlterPartition, on_altered: OnAltered) -> None:
    """Drop the proposal: a leader without a Node cannot reach the controller."""


class LeaderService:
    """Leads an open log in the epoch granted to this start, and serves the lanes of gateways and followers.

    ``slice`` None is a partition with one replica. ``propose`` asks the controller for another ISR. ``fatal`` is told
    the ``StorageError`` after which this replica must end. ``syncs`` is what the logs of one process share. Raises
    ``StorageError``. ``early`` has listened at the path already; its messages come by ``adopt_early_messages``.
    ``on_full`` is called for each batch that finds no room on the disk, if all followers in the ISR have room.
    ``topic`` is the name from which the subjects of schemas are made. ``on_resigned`` is called when the followers need
    this leader no more, and for each slice after that.
    """

    def __init__(
        self,
        system: System,
        *,
        log: Log,
        hello: Hello,
        path: Path,
        fatal: Callable[[errors.StorageError], object],
        slice: Slice | None = None,
        lag_time_max_s: float = 1.5,
        propose: Callable[[AlterPartition, OnAltered], object] = _ignore_isr_proposal,
        syncs: SharedSyncs,
        early: EarlyMessages | None = None,
        on_full: Callable[[], object] = lambda: None,
        topic: str = "",
        on_resigned: Callable[[], object] = lambda: None,
    ) -> None:
        assert hello.epoch is not None
        loop = system.loop
        self.loop: asyncio.AbstractEventLoop = loop
        self.name: str = hello.actor
        self._node = hello.node
        self.log = log
        self._topic = topic
        # Whether the topic is a copy, which only its mirror writes.
        self._is_mirrored = bool(log.config.mirror)
        self._time = loop.time
        self._now_ms = system.now_ms
        self._fatal = fatal
        self._propose = propose
        self._on_resigned = on_resigned
        self._mail: list[Mail] = []
        # None until the first batch is posted.
        self._plan_drain: Callable[[], object] | None = None
        self._room = Room(system, log.store.directory)
        self._inspections = Inspections(
            log,
            system,
            self._room,
            self._accept_batch,
            self._refuse_batch_before_queueing,
            self._flush_appends,
            path.parent,
            topic,
        )
        self._system = system
        self._key = hello.topic_id or "", hello.partition or 0
        # None until the first request about offsets.
        self._queries: Queries | None = None
        # None until the first transaction.
        self._verification: Verification | None = None
        self._records_end: RecordsEnd | None = None
        self._alarm: Alarm = Alarm(loop, self._on_timer)
        self._closed = False
        log.become_leader(hello.epoch)
        self.machine: Machine = Machine(
            node=hello.node,
            epoch=hello.epoch,
            epochs=log.leader_epoch_cache,
            end=log.end_offset,
            synced_end=log.synced_end_offset,
            high_watermark=log.high_watermark,
            log_start=log.start_offset,
            local_start=_local_start_offset(log),
            durable=log.config.flush == "ack",
            slice=slice,
            min_insync=log.config.min_insync_replicas,
            lag_time_max_s=lag_time_max_s,
            now=loop.time(),
        )
        self.feeder: Feeder = Feeder(log, system, self._on_send_log_failed)
        self._on_full = on_full
        # Whether each follower had room for producers at its last fetch.
        self._has_room: dict[int, bool] = {}
        self._warned_at = float("-inf")
        self.writer: Writer = Writer(log, hello.epoch, self._room, self._handle_full_disk)
        self.syncer: LogSyncer = LogSyncer(log, system, done=self._on_synced, fatal=fatal, syncs=syncs)
        self._listener: LaneListener | None = None
        self.publisher: Publisher = Publisher(system, hello, log.store.directory, path.parent)
        self.commits: Commits = Commits(log, loop, self._publish_deferred_state)
        self.publisher.publish_first_state(self._log_state())
        self._run_effects(self.machine.start(loop.time()))
        self._listener = early.listener if early is not None else system.listen(path, self._on_lane_opened)
        self.upkeep: Upkeep = Upkeep(
            log, system, name=self.name, syncer=self.syncer, moved=self._on_trimmed, fatal=fatal
        )
        self._run_dir = path.parent
        self._attach_remote_tier()
        if self.machine.needs_sync:
            loop.call_later(INHERITED_S, self._sync_inherited_records)
        self._abort_mirrored_transactions()

    def _sync_inherited_records(self) -> None:
        if not self._closed:
            self._run_effects(self.machine.sync_inherited_records())

    @property
    def is_log_fenced(self) -> bool:
        """Whether the log is fenced for good."""
        return self.log.durability.is_permanently_fenced

    def close_files_if_idle(self) -> bool:
        """Close the log's files until its next use; see ``storage/open_logs.py``."""
        if self._mail or self.commits.is_deferring_writes or not self.upkeep.close_files_if_idle():
            return False
        self.publisher.close()
        return True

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
        self._inspections.close()
        if self._queries is not None:
            self._queries.close()
        if self._verification is not None:
            self._verification.close()
        if self._listener is not None:
            self._listener.close()
        self._alarm.cancel()
        self.feeder.close()
        self.upkeep.close()
        self.syncer.close()
        self.publisher.close()

    def detach(self) -> None:
        """See ``Component.break_reference_cycles``."""
        self._verification = self._queries = self._plan_drain = None
        self._alarm.close()
        self.commits.detach()
        self._inspections.detach()
        self.feeder.detach()
        self.writer.detach()
        self.syncer.detach()
        self.upkeep.detach()

    # Lanes ----------------------------------------------------------------------------------------------------------

    def adopt_early_messages(self, early: EarlyMessages) -> None:
        """Serve the lanes that were opened before the log, and their messages."""
        early.hand_over_lanes_and_messages(self._on_lane_opened, self._on_message)

    def _on_lane_opened(self, lane: Lane) -> None:
        lane.on_message = self._on_message
        lane.on_closed = self._on_lane_closed
        self.publisher.on_lane_opened(lane)
        self._publish_deferred_state()

    def _on_lane_closed(self, lane: Lane, _reason: str) -> None:
        self.feeder.forget_lane(lane)
        self.publisher.on_lane_closed(lane)
        self._publish_deferred_state()
        self._run_effects(self.machine.on_lane_closed(lane, self._time()))

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        ticket = (lane, request)
        if type(message) is Append:
            frame.retain()
            deadline = self._time() + message.timeout_ms / 1000
            header = validate_batch(frame.data, self.log.config.max_message_bytes, message.writer)
            batch = Batch(frame, header, message.enlisted_at, message.from_zero)
            mail = Mail(
                ticket,
                message.epoch,
                message.acks,
                deadline,
                batch,
                message.writer,
                message.incarnation,
                message.attempt,
            )
            self._inspections.submit_batch(mail, batch)
        elif type(message) is Persisted:
            self._run_effects(self.machine.on_follower_persisted(lane, message, self._time()))
        elif type(message) is FetchLog:
            # What waits to be written goes out with the answer.
            self._flush_appends()
            if lane.peer is None or lane.peer.node != message.node:
                lane.close(f"a fetch in the name of node {message.node}")
            else:
                self._has_room[message.node] = not message.no_room
                self._run_effects(self.machine.on_follower_fetch(lane, message, self._time()))
        elif type(message) is Watch:
            # Earlier batches of this lane are written before the watch is answered, unless they wait for a check.
            self._flush_appends()
            if message.standing and self.machine.leader_epoch_error(message.epoch) is None:
                self.publisher.add_watcher(lane)
            self._run_effects(self.machine.watch_high_watermark(lane, ticket, message.epoch, message.offset))
        elif type(message) is WriteMarker:
            mail = Mail(ticket, message.epoch, ACKS_ALL, self._time() + message.timeout_ms / 1000, message)
            self._inspections.call_after_pending(
                partial(self._get_or_create_txn_verifier().submit_marker, mail, message.producer_id)
            )
        elif type(message) is OpenWriter:
            self._inspections.call_after_pending(partial(self._open_writer_session, lane, ticket, message))
        else:
            self._flush_appends()
            try:
                if type(message) is AppendCopy:
                    self._append_mirrored(ticket, message, frame.view)
                elif type(message) is ListProducers:
                    self._check_leader_epoch(message.epoch)
                    lane.reply(request, ProducersListed(producers=self.writer.transactions.list_producers()))
                elif type(message) is DescribeLog:
                    lane.reply(request, self.describe_log())
                else:
                    self._get_or_create_offset_queries().dispatch(lane, request, message)
            except (errors.KafkaError, errors.StorageError) as error:
                self._fail_request(ticket, error)

    def _fail_request(self, ticket: Ticket, error: errors.KafkaError | errors.StorageError) -> None:
        _reply(ticket, make_refusal(to_kafka_error(error), self.machine.epoch))
        if isinstance(error, errors.StorageError) and not is_disk_full(error):
            self._fatal(error)

    def _accept_batch(self, mail: Mail, batch: Batch) -> None:
        frame = batch.frame
        if (
            looks_transactional(frame.data)
            and not self._is_mirrored
            and self.machine.leader_epoch_error(mail.epoch) is None
        ):
            self._get_or_create_txn_verifier().submit_batch(mail)
        elif frame.alone:
            self._mail.append(mail)
            self._flush_appends()
        else:
            self._queue_append(mail)

    def _append_mirrored(self, ticket: Ticket, message: AppendCopy, records: memoryview) -> None:
        self._check_leader_epoch(message.epoch)
        check_mirror_may_write(self.log, self._topic, message.mirror)
        deadline = self._time() + message.timeout_ms / 1000
        self._mail.append(Mail(ticket, message.epoch, ACKS_ALL, deadline, Copy(message, records)))
        self._flush_appends()

    def _abort_mirrored_transactions(self) -> None:
        """End the transactions that a mirror has left open. No request waits for these markers."""
        if self._closed or self.machine.progress.resigned:
            return
        mail = [Mail(None, marker.epoch, ACKS_ALL, 0.0, marker) for marker in pending_abort_markers(self.log)]
        if not mail:
            return
        broken = self.writer.append_batches(mail, self._now_ms())[1]
        self._run_effects(self.machine.on_written([], [], self.log.end_offset, self._time()))
        if broken is not None:
            self.loop.call_soon(self._fatal, broken)
        elif pending_abort_markers(self.log):
            self.loop.call_later(ABORT_AGAIN_S, self._abort_mirrored_transactions)
        else:
            log.warning("%s has aborted %d transactions that its mirror left open", self.name, len(mail))

    def _open_writer_session(self, lane: Lane, ticket: Ticket, message: OpenWriter) -> None:
        self._flush_appends()
        if not lane.closed:
            self._run_effects(
                self.machine.open_writer_session(lane, ticket, message.epoch, message.writer, message.incarnation)
            )

    def _get_or_create_txn_verifier(self) -> Verification:
        if self._verification is None:
            mailbox = Mailbox(self._queue_append, self._flush_appends, self._refuse_batch)
            self._verification = Verification(self.log, self.writer.transactions, mailbox)
        return self._verification

    def _refuse_batch(self, mail: Mail, error: errors.KafkaError) -> None:
        self._run_effects([Refuse(mail, make_refusal(error, self.machine.epoch))])

    def _refuse_batch_before_queueing(self, mail: Mail, error: errors.KafkaError) -> None:
        self.writer.remember_early_refusal(mail)
        self._refuse_batch(mail, error)

    def _queue_append(self, mail: Mail) -> None:
        """All that is posted in one turn of the loop is written together."""
        if not self._mail:
            if self._plan_drain is None:
                self._plan_drain = make_end_of_turn_scheduler(self.loop, self._flush_appends)
            self._plan_drain()
        self._mail.append(mail)

    def _flush_appends(self) -> None:
        if not self._mail:
            return
        mail, self._mail = self._mail, []
        if self._verification is not None:
            self._verification.on_mailbox_drained()
        self._run_effects(self.machine.admit_batches(mail))
        self._room.drop_claims()
        self.upkeep.on_log_appended()

    def disk_problem(self) -> str:
        """Why the disk keeps this leader from taking records now; empty if it does not."""
        room = self._room.measure_free_space()
        if room.is_exhausted if self._topic in INTERNAL_TOPICS else room.is_low_on_space:
            return room.format_disk_full_error(self.log.config)
        return "a sync of the log hangs" if self.syncer.is_sync_overdue else ""

    @property
    def last_record_finder(self) -> RecordsEnd:
        """The search for the last record, from which lags are counted."""
        if self._records_end is None:
            self._records_end = RecordsEnd(self.log)
        return self._records_end

    def _get_or_create_offset_queries(self) -> Queries:
        if self._queries is None:
            self._queries = Queries(
                self._system,
                self.log,
                self.machine,
                self.upkeep,
                self._run_dir,
                self._key,
                self.last_record_finder,
                obstacle=self.disk_problem,
                trimmed=self._on_trimmed,
                run_effects=self._run_effects,
                fail=self._fail_request,
            )
        return self._queries

    def describe_log(self) -> LogDescribed:
        """The log's size, offsets and other metrics."""
        idle_ms = [
            self._now_ms() - producer.last_append_ms for producer in self.log.producer_states.with_open_transaction()
        ]
        return LogDescribed(
            size=self.log.size,
            segments=len(self.log.segments),
            log_start=self.log.start_offset,
            high_watermark=self.log.high_watermark,
            end=self.log.end_offset,
            synced_end=self.log.synced_end_offset,
            producers=len(self.log.producer_states),
            isr=sorted(self.machine.isr),
            last_stable=self.log.last_stable_offset,
            transaction_idle_ms=max([0, *idle_ms]),
            local_start=self.log.local_start_offset if self.log.tier_id else -1,
        )

    def _check_leader_epoch(self, epoch: int) -> None:
        error = self.machine.leader_epoch_error(epoch)
        if error is not None:
            raise error

    # Replicas -------------------------------------------------------------------------------------------------------

    def on_slice_changed(self, slice: Slice) -> None:
        """Take over the partition's new state in the metadata log."""
        if self.machine.progress.resigned:
            self._on_resigned()
        self._run_effects(self.machine.on_slice_changed(slice, self._time()))
        self._attach_remote_tier()

    def _attach_remote_tier(self) -> None:
        if not self._closed and not self.machine.progress.resigned:
            self.upkeep.connect_to_tiering(self.machine.progress.slice, self._run_dir, leads=True)

    def _send_batches_to_follower(self, effect: SendLog) -> None:
        lane = _as_lane(effect.lane)
        try:
            self.feeder.send_batches_to_follower(lane, effect.offset, effect.max_bytes, effect.message)
        except errors.StorageError as error:
            self._on_send_log_failed(lane, error)

    def _on_send_log_failed(self, lane: Lane, error: errors.StorageError) -> None:
        if isinstance(error, DamageError) or isinstance(error.__cause__, FileNotFoundError):
            self._fatal(DamageError(str(error), error.path))
        else:
            # Reads for other followers may still succeed, and this follower asks again.
            log.error("%s cannot feed node %d: %s", self.name, lane.peer.node if lane.peer else -1, error)
            lane.close(str(error))

    def _propose_isr(self, effect: ProposeIsr) -> None:
        message = effect.message
        log.info("%s asks for the ISR %s instead of %s", self.name, message.isr, sorted(self.machine.isr))

        def on_isr_response(result: PartitionAltered | int) -> None:
            if not isinstance(result, PartitionAltered):
                # The controller refuses a proposal that another change has overtaken.
                cause = errors.for_code(result).name if result else "the controller did not answer"
                log.info("%s: the ISR %s was not granted: %s", self.name, message.isr, cause)
            self._run_effects(self.machine.on_isr_response(effect.number, result, self._time()))

        self._propose(message, on_isr_response)

    # Effects --------------------------------------------------------------------------------------------------------

    def _run_effects(self, effects: list[Effect]) -> None:
        if self._closed:
            return
        self._dispatch_effects(effects)
        self._alarm.set_if_earlier(self.machine.deadline)

    def _dispatch_effects(self, effects: list[Effect]) -> None:
        """Carry out these effects and their consequences.

        The order is: one write, one sync, one step of the watermark, then all answers.
        """
        for effect in effects:
            # The effects of each batch are told apart without ``match``, which is slower.
            if type(effect) is Answer:
                _reply(effect.ticket, effect.message)
            elif type(effect) is Write:
                self._write_batches(effect.batches)
            elif type(effect) is Commit:
                self.commits.advance_high_watermark(effect.high_watermark)
                if self.publisher.can_skip_publish:
                    # The log remembers the ends of batches until it is asked for this.
                    self.log.watermark.file_position()
                else:
                    self.publisher.publish_log_state(self._log_state(), busy=self.commits.is_deferring_writes)
            elif type(effect) is Sync:
                batches, size = self.writer.pop_unsynced_counts()
                self.syncer.sync(batches, size)
            elif type(effect) is SendLog:
                self._send_batches_to_follower(effect)
            else:
                self._run_rare_effect(effect)

    def _run_rare_effect(self, effect: Notify | Refuse | Tell | Drop | ProposeIsr | GiveUp | Resigned) -> None:
        match effect:
            case Notify():
                _reply(effect.ticket, self._log_state())
            case Refuse():
                self.writer.release_refused_batch(effect)
                _reply(effect.mail.ticket, effect.message)
            case Tell():
                _as_lane(effect.lane).tell(effect.message)
            case Drop():
                _as_lane(effect.lane).close(effect.reason)
            case ProposeIsr():
                self._propose_isr(effect)
            case GiveUp():
                self._fatal(
                    errors.StorageError(f"{self.log.store.directory}: {effect.reason}", self.log.store.directory)
                )
            case Resigned():
                log.info("%s resigns: epoch %d is over", self.name, self.machine.epoch)
                self.upkeep.disconnect_from_tiering()
                self._on_resigned()
            case _:
                assert_never(effect)

    def _write_batches(self, mail: list[Mail]) -> None:
        if self._is_mirrored:
            settled, broken = write_to_mirrored_log(self.log, self.writer, self._topic, mail, self._now_ms())
        else:
            settled, broken = self.writer.append_batches(mail, self._now_ms())
        self._dispatch_effects(self.machine.on_written(mail, settled, self.log.end_offset, self._time()))
        if broken is not None:
            self._fatal(broken)

    def _handle_full_disk(self) -> None:
        """Offer to give up the leadership, but only if all followers in the ISR have disk space (L15)."""
        if self._time() >= self._warned_at + WARN_AGAIN_S:
            self._warned_at = self._time()
            log.warning(
                "%s refuses records: %s",
                self.name,
                self._room.measure_free_space().format_disk_full_error(self.log.config),
            )
        if all(self._has_room.get(node) for node in self.machine.isr if node != self._node):
            self._on_full()
        self.loop.call_soon(self._free_disk_space)

    def _free_disk_space(self) -> None:
        if not self._closed:
            self.upkeep.apply_retention_if_disk_low()

    def _publish_deferred_state(self) -> None:
        if self.publisher.deferred:
            self.publisher.write_deferred_state(self._log_state())

    def _log_state(self) -> Advanced:
        """The log's present state, for gateways."""
        segment, position = self.log.watermark.file_position()
        state = self.machine.log_state(segment, position)
        stable, last_abort = self.log.last_stable_offset, self.log.aborted_transactions.last_offset
        if stable < self.machine.offsets.high_watermark:
            segment, position = self.log.watermark.last_stable_file_position()
            state = replace(state, unstable_from=stable, stable_segment=segment, stable_position=position)
        return state if last_abort < 0 else replace(state, last_abort=last_abort)

    def _on_timer(self) -> None:
        self._run_effects(self.machine.tick(self._time()))

    def _on_synced(self, end: int) -> None:
        self._run_effects(self.machine.on_synced(end, self._time()))

    # Upkeep ---------------------------------------------------------------------------------------------------------

    def apply_topic_config(self, configs: Mapping[str, str]) -> None:
        """Use this effective configuration of the topic from now on."""
        try:
            config = LogConfig.from_topic(configs)
        except errors.ConfigError as error:
            raise errors.UnknownServerError(str(error)) from error
        if config.mirror != self.log.config.mirror:
            self._flush_appends()
        self.log.update_config(config)
        self._is_mirrored = bool(config.mirror)
        now = self._time()
        self._run_effects(self.machine.set_flush_before_ack(config.flush == "ack", now))
        self._run_effects(self.machine.set_min_insync(config.min_insync_replicas, now))
        self.upkeep.on_config_changed()
        self._abort_mirrored_transactions()

    def _on_trimmed(self, start: int) -> None:
        """The log or its local tier may begin later now: gateways that read its files must know."""
        offsets, local_start = self.machine.offsets, _local_start_offset(self.log)
        if (remote := self.upkeep.remote_tier) is not None and remote.remote_end != offsets.remote_end:
            offsets.remote_end = remote.remote_end
            self.machine.on_trimmed(offsets.log_start, self._time(), offsets.local_start)
            self._run_effects([])
        if start <= offsets.log_start and local_start == offsets.local_start:
            return
        self.machine.on_trimmed(start, self._time(), local_start)
        self._run_effects([])
        self.publisher.publish_log_state(self._log_state(), to_all=True)


def _local_start_offset(of: Log) -> int:
    """The local start as ``Advanced`` has it."""
    return of.local_start_offset if of.local_start_offset > of.start_offset else -1


def _reply(ticket: Ticket, message: Message) -> None:
    """Answer the request of this ticket, which is a lane and the request's number."""
    asked: tuple[Lane, int] = ticket  # type: ignore[assignment]  # the machine has only handed it back
    asked[0].reply(asked[1], message)


def _as_lane(lane: Hashable) -> Lane:
    """A follower's lane, which the machine has only handed back."""
    assert isinstance(lane, Lane)
    return lane
