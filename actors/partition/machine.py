"""What the leader of one topic-partition decides, for one leader epoch. Pure: no I/O, clock or randomness.

Each method takes an event and returns effects. ``leader`` carries them out in order, and reports the results as further
events. An end is exclusive: ``end`` 10 means that records 0 to 9 are there. ``now`` is in seconds of a monotonic clock.

A batch is acknowledged in these steps:

1. ``admit_batches`` checks all waiting batches, and returns one ``Write`` for them.
2. ``on_written`` sends the new batches to the followers, and requests a ``Sync`` if the topic has flush=ack.
3. ``on_synced`` raises the leader's *durable end*: the synced end with flush=ack, else the written end.
   ``on_follower_fetch`` and ``on_follower_persisted`` raise a follower's durable end.
4. After each of these results ``_commit_and_acknowledge`` advances the high watermark, and answers the batches that are
   done.

The ISR is the set of in-sync replicas. The *committed* ISR is the one that the controller has confirmed. The *maximal*
ISR also has the members of a pending proposal. A *lane* is a connection between two actors. A *slice* is this
partition's part of the cluster metadata. A named *writer* is an actor that keeps its state in this log, such as a
group's coordinator. Each start of an actor has a higher *incarnation* number.

The rules, which docs/internals/replication.md explains under "The leader":

* appends only in the epoch granted to this start; anything else is NOT_LEADER_OR_FOLLOWER;
* the watermark is the lowest *durable* end in the maximal ISR, never falls, and stands still while the committed ISR is
  smaller than ``min.insync.replicas`` (strict min ISR, KIP-966);
* the watermark also waits for followers that are about to join the ISR, and for
  ``FollowerTracker.may_commit_earlier_epochs``;
* a batch is answered when the watermark has passed it, and so is a duplicate of a batch that is not yet committed;
  only acks=0 is answered after the write, to the Gateway;
* each lane has at most one waiting ``Watch``, which gets the newest state when the watermark passes its offset;
* a writer that opens a session fences its older incarnations: their appends are refused from then on
  (docs/design/groups.md#one-writer-for-each-group);
* after a planned move the leader refuses appends, but resigns only when its in-sync followers have its whole log,
  so that it can still acknowledge what it has written;
* followers: see ``progress``.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Hashable
from operator import attrgetter
from typing import Final, final

from logeion.log.formats.epochs import EpochCache
from logeion.wire import errors

from ..messages import Advanced, Appended, FetchLog, LogTrimmed, PartitionAltered, Persisted, Slice, WriterOpened
from ..storage.planned_moves import handover_followers
from .effects import Answer, Commit, Effect, Mail, Notify, Refuse, Resigned, Sync, Ticket, Write, Written, make_refusal
from .progress import CHECK_S, FollowerTracker, Offsets

ACKS_ALL: Final = -1
ACKS_NONE: Final = 0
# The maximum number of writers with closed lanes that are remembered by name.
CLOSED_WRITERS_MAX: Final = 16


@final
class _Waiter:
    """An append that is written but not yet committed. It waits for the offset ``end``."""

    def __init__(self, end: int, ticket: Ticket, deadline: float, answer: Appended) -> None:
        self.end = end
        self.ticket = ticket
        self.deadline = deadline
        self.answer = answer


class Machine:
    """The leader of one partition. ``durable``: an end counts once it is synced (flush=ack), else once it is written.

    ``epochs`` is the log's own, which has this epoch already; ``slice`` None is a partition with this one replica.
    """

    def __init__(
        self,
        *,
        node: int,
        epoch: int,
        epochs: EpochCache,
        end: int,
        synced_end: int,
        high_watermark: int,
        log_start: int = 0,
        local_start: int = -1,
        durable: bool = True,
        slice: Slice | None = None,
        min_insync: int = 1,
        lag_time_max_s: float = 1.5,
        now: float = 0.0,
    ) -> None:
        if slice is None:
            slice = Slice(
                topic_id="",
                partition=0,
                leader=node,
                leader_epoch=epoch,
                partition_epoch=0,
                replicas=[node],
                isr=[node],
                broker_epoch=-1,
            )
        assert (slice.leader, slice.leader_epoch) == (node, epoch), "a leader starts with its own slice"
        # The leader epoch. It never changes: each new epoch has a new machine. Invariant: epoch == slice.leader_epoch.
        self.epoch = epoch
        self.offsets: Offsets = Offsets(epoch_start=end, log_start=log_start, high_watermark=high_watermark, end=end)
        self.offsets.local_start = local_start
        # The records below this offset are synced to disk. Invariant: synced_end <= offsets.end. It may be below the
        # high watermark, with flush=os or after a start.
        self.synced_end: int = synced_end
        self.durable: bool = durable
        self.progress: FollowerTracker = FollowerTracker(self.offsets, epochs, slice, min_insync, lag_time_max_s, now)
        self._syncing = False
        # Whether a newer leader epoch is known. After a planned move the leader goes on serving ``_successors``.
        self._is_replaced = False
        self._successors: list[int] | None = None
        # The appends that wait for the high watermark, ordered by end.
        self._committing: list[_Waiter] = []
        # Each lane's waiting ``Watch``, and the offset that the high watermark must pass.
        self._watches: dict[Hashable, tuple[Ticket, int]] = {}
        # The newest incarnation of each writer that opened a session in this epoch.
        self._writers: dict[str, int] = {}
        # The open lane of each of these writers, and the writers that were opened on each lane.
        self._writer_lanes: dict[str, Hashable] = {}
        self._lane_writers: dict[Hashable, dict[str, None]] = {}
        # The writers whose lanes have closed, in the order of closing.
        self._closed_writers: dict[str, None] = {}
        # The highest incarnation of all forgotten writers. The incarnations of one partition's writers come from one
        # counter, so this refuses each older incarnation of a forgotten writer.
        self._forgotten_incarnation = -1
        # The last ``Append.attempt`` of each writer in which a batch was refused.
        self._refused_attempts: dict[str, int] = {}

    @property
    def high_watermark(self) -> int:
        """The records below this offset are committed."""
        return self.offsets.high_watermark

    @property
    def isr(self) -> frozenset[int]:
        """The committed in-sync replicas."""
        return self.progress.isr.committed

    @property
    def deadline(self) -> float | None:
        """When ``tick`` is to be called, at the latest; None: nothing is awaited."""
        return self.progress.deadline

    # Appends --------------------------------------------------------------------------------------------------------

    def start(self, now: float) -> list[Effect]:
        """The first effects: what an earlier epoch left unsynced is synced, so that the watermark can reach it.

        If the watermark is at the end already, that sync waits for the first append, or for ``sync_inherited_records``.
        """
        effects: list[Effect] = []
        if self.needs_sync and self.offsets.high_watermark < self.offsets.end:
            self._request_sync(effects)
        self.progress.propose_isr_if_needed(effects, now)
        self._commit_and_acknowledge(effects, now)
        self.progress.schedule_tick(now)
        return effects

    def sync_inherited_records(self) -> list[Effect]:
        """Ask for the sync that ``start`` has put off, unless an append has done so."""
        effects: list[Effect] = []
        if self.needs_sync:
            self._request_sync(effects)
        return effects

    @property
    def needs_sync(self) -> bool:
        """Whether flush=ack needs a further sync."""
        return self.durable and self.synced_end < self.offsets.end

    def admit_batches(self, mail: list[Mail]) -> list[Effect]:
        """Take all waiting batches: refuse some at once, and append the rest by one ``Write``."""
        effects: list[Effect] = []
        accepted: list[Mail] = []
        for item in mail:
            error = self._append_rejection_error(item)
            if error is None:
                accepted.append(item)
            else:
                effects.append(Refuse(item, make_refusal(error, self.epoch)))
        if accepted:
            effects.append(Write(accepted))
        return effects

    def _append_rejection_error(self, item: Mail) -> errors.KafkaError | None:
        if item.epoch != self.epoch or self._is_replaced:
            return self.leader_epoch_error(item.epoch)
        if item.writer and self._writers.get(item.writer) != item.incarnation:
            return _fenced_writer_error(item.writer, item.incarnation)
        if item.attempt and self._refused_attempts.get(item.writer) == item.attempt:
            return errors.NotEnoughReplicasError("an earlier batch was refused for lack of replicas or disk space")
        if item.acks != ACKS_NONE and len(self.progress.isr.committed) < self.progress.min_isr:
            self._record_refused_attempt(item)
            return errors.NotEnoughReplicasError(
                f"{len(self.isr)} in-sync replicas, {self.progress.min_isr} are needed"
            )
        return None

    def _record_refused_attempt(self, item: Mail) -> None:
        """A writer's batches build on each other, so none may be written without this one."""
        if item.attempt:
            self._refused_attempts[item.writer] = item.attempt

    def on_written(
        self, batches: list[Mail], results: list[Written | errors.KafkaError], end: int, now: float
    ) -> list[Effect]:
        """Take the results of a ``Write``, and the log's new end."""
        effects: list[Effect] = []
        for at, item in enumerate(batches):
            result = results[at]
            if not isinstance(result, Written):
                if isinstance(result, errors.KafkaStorageError):
                    self._record_refused_attempt(item)
                effects.append(Answer(item.ticket, make_refusal(result, self.epoch)))
                continue
            answer = Appended(
                base_offset=result.first_offset,
                log_start=self.offsets.log_start,
                append_time_ms=result.append_time_ms,
                differs=result.differs,
            )
            if item.acks == ACKS_NONE:
                effects.append(Answer(item.ticket, answer))
            else:
                waiter = _Waiter(result.last_offset + 1, item.ticket, item.deadline, answer)
                _insert_waiter_by_offset(self._committing, waiter)
        if end > self.offsets.end:
            before, self.offsets.end = self.offsets.end, end
            if self.progress.followers:
                # Followers work while we sync: their answer may be here first.
                self.progress.on_log_grown(effects, before, now)
        if self.needs_sync:
            self._request_sync(effects)
        self._commit_and_acknowledge(effects, now)
        if self.has_pending_appends:
            for item in batches:
                self.progress.schedule_tick_by(max(item.deadline, now + CHECK_S))
        return effects

    def open_writer_session(
        self, lane: Hashable, ticket: Ticket, epoch: int, writer: str, incarnation: int
    ) -> list[Effect]:
        """Open a writer's session. All records of the writer's older incarnations lie below the end in the answer.

        The shell has taken all earlier mail, so no older batch can still be appended after that end.
        """
        error = self.leader_epoch_error(epoch)
        if error is None and incarnation < self._writers.get(writer, self._forgotten_incarnation):
            error = _fenced_writer_error(writer, incarnation)
        if error is not None:
            return [Answer(ticket, make_refusal(error, self.epoch))]
        self._writers[writer], self._writer_lanes[writer] = incarnation, lane
        self._lane_writers.setdefault(lane, {})[writer] = None
        self._closed_writers.pop(writer, None)
        self._refused_attempts.pop(writer, None)
        return [Answer(ticket, WriterOpened(end=self.offsets.end))]

    def on_synced(self, end: int, now: float) -> list[Effect]:
        """A ``Sync`` is done: everything below ``end`` would survive a power cut."""
        self._syncing = False
        effects: list[Effect] = []
        self.synced_end = max(self.synced_end, end)
        if self.needs_sync:
            self._request_sync(effects)
        self._commit_and_acknowledge(effects, now)
        if self._successors is not None:
            self._continue_handover(effects, now)
        return effects

    @property
    def has_pending_appends(self) -> bool:
        """Whether an append waits for its answer."""
        return bool(self._committing)

    def set_flush_before_ack(self, durable: bool, now: float) -> list[Effect]:
        """The topic's ``logeion.flush`` has changed."""
        self.durable = durable
        effects: list[Effect] = []
        if self.needs_sync:
            self._request_sync(effects)
        self._commit_and_acknowledge(effects, now)
        return effects

    # Followers and the ISR ------------------------------------------------------------------------------------------

    def on_follower_fetch(self, lane: Hashable, fetch: FetchLog, now: float) -> list[Effect]:
        """Take a follower's fetch, which also reports the follower's log end and durable end."""
        effects: list[Effect] = []
        if (follower := self.progress.on_follower_fetch(effects, lane, fetch, now)) is not None:
            self._commit_and_acknowledge(effects, now)
            self.progress.serve_fetch(effects, follower, fetch, now)
        if self._successors is not None:
            self._continue_handover(effects, now)
        return effects

    def on_follower_persisted(self, lane: Hashable, message: Persisted, now: float) -> list[Effect]:
        """A follower reports its durable end."""
        effects: list[Effect] = []
        if self.progress.on_follower_persisted(effects, lane, message, now):
            self._commit_and_acknowledge(effects, now)
        if self._successors is not None:
            self._continue_handover(effects, now)
        return effects

    def on_slice_changed(self, slice: Slice, now: float) -> list[Effect]:
        """Node tells what the metadata log says of this partition now."""
        effects: list[Effect] = []
        if self.progress.resigned or slice.applied < self.progress.slice.applied or slice.leader_epoch < self.epoch:
            return effects
        if slice.leader_epoch > self.epoch or slice.leader != self.progress.node:
            return self._hand_over(handover_followers(self.progress.slice, slice), now)
        self.progress.on_slice_changed(effects, slice, now)
        self._on_isr_changed(effects, now)
        return effects

    def on_isr_response(self, number: int, result: PartitionAltered | int, now: float) -> list[Effect]:
        """What became of proposal ``number``: committed, refused with a code, or (0) not answered."""
        effects: list[Effect] = []
        if self.progress.resigned:
            return effects
        if isinstance(result, PartitionAltered) and result.leader_epoch > self.epoch:
            # The change has cost us the leadership; the slice that says so is on its way.
            return self._hand_over(sorted({*result.isr, *self.isr}), now)
        self.progress.on_isr_response(number, result, now)
        self._on_isr_changed(effects, now)
        return effects

    def set_min_insync(self, min_insync: int, now: float) -> list[Effect]:
        """The topic's ``min.insync.replicas`` has changed."""
        self.progress.set_min_insync(min_insync)
        effects: list[Effect] = []
        self._commit_and_acknowledge(effects, now)
        return effects

    def _on_isr_changed(self, effects: list[Effect], now: float) -> None:
        for follower in self.progress.followers.values():
            if (fetch := self.progress.on_isr_changed(effects, follower, now)) is not None:
                self._commit_and_acknowledge(effects, now)
                self.progress.serve_fetch(effects, follower, fetch, now)
        self.progress.propose_isr_if_needed(effects, now)
        self._commit_and_acknowledge(effects, now)
        self.progress.schedule_tick(now)

    # Time -----------------------------------------------------------------------------------------------------------

    def tick(self, now: float) -> list[Effect]:
        """Do what is due; to be called at ``deadline``, and harmless at any other time."""
        effects: list[Effect] = []
        if self.progress.resigned:
            return effects
        self.progress.begin_tick(now)
        self._expire_appends(effects, now)
        if self.progress.followers or self.progress.slice.recovering:
            self.progress.propose_isr_if_needed(effects, now)
        if self.progress.followers:
            self._commit_and_acknowledge(effects, now)
            self.progress.complete_parked_fetches(effects, now)
        if self.has_pending_appends:
            self.progress.schedule_tick_by(now + CHECK_S)
        return effects

    def _expire_appends(self, effects: list[Effect], now: float) -> None:
        """Fail the appends whose client has given up waiting; their records stay (replication.md, L6)."""
        late = [waiter for waiter in self._committing if waiter.deadline <= now]
        if late:
            self._committing = [waiter for waiter in self._committing if waiter.deadline > now]
            error = errors.RequestTimedOutError(
                f"written, but not acknowledged by the in-sync replicas {sorted(self.isr)} in time"
            )
            effects.extend(Answer(waiter.ticket, make_refusal(error, self.epoch)) for waiter in late)

    # Readers --------------------------------------------------------------------------------------------------------

    def watch_high_watermark(self, lane: Hashable, ticket: Ticket, epoch: int, offset: int) -> list[Effect]:
        """Notify when the watermark is above ``offset``; a lane's earlier watch is answered with the state as it is.

        An ``offset`` of -1 asks for the state as it is, and replaces nothing.
        """
        error = self.leader_epoch_error(epoch)
        if error is not None:
            return [Answer(ticket, make_refusal(error, self.epoch))]
        if offset < self.offsets.high_watermark:
            return [Notify(ticket)]
        earlier = self._watches.get(lane)
        self._watches[lane] = (ticket, offset)
        return [Notify(earlier[0])] if earlier is not None else []

    def on_lane_closed(self, lane: Hashable, now: float) -> list[Effect]:
        """This lane, a gateway's, a follower's or a writer's, is closed."""
        self._watches.pop(lane, None)
        if self._lane_writers:
            self._close_writer_sessions(lane)
        if self.progress.followers:
            self.progress.on_lane_closed(lane, now)
        effects: list[Effect] = []
        self._continue_handover(effects, now)
        return effects

    def log_state(self, segment: int, position: int) -> Advanced:
        """The state for gateways; the watermark lies at ``position`` of the segment named by ``segment``."""
        return Advanced(
            epoch=self.epoch,
            epoch_start=self.offsets.epoch_start,
            log_start=self.offsets.log_start,
            high_watermark=self.offsets.high_watermark,
            end=self.offsets.end,
            segment=segment,
            position=position,
            local_start=self.offsets.local_start,
        )

    def leader_epoch_error(self, epoch: int) -> errors.KafkaError | None:
        """The error for a request in this epoch; None if this leader has that epoch and still leads."""
        if self._is_replaced:
            return errors.NotLeaderOrFollowerError(f"this leader of epoch {self.epoch} has resigned")
        if epoch == self.epoch:
            return None
        return errors.NotLeaderOrFollowerError(f"epoch {epoch} was asked, this leader has epoch {self.epoch}")

    def latest_offset(self) -> int:
        """The offset that ListOffsets calls latest: the watermark.

        Raises OffsetNotAvailableError until the watermark has reached the start of this epoch (KIP-207): before, a
        client that has seen the old leader's watermark could be sent back.
        """
        watermark, start = self.offsets.high_watermark, self.offsets.epoch_start
        if watermark < start:
            raise errors.OffsetNotAvailableError(
                f"the new leader's watermark {watermark} has not reached its epoch's start {start}"
            )
        return watermark

    def resolve_delete_records_offset(self, offset: int) -> int:
        """Where DeleteRecords may move the log's start: -1 is the watermark (KIP-107).

        Raises OffsetOutOfRangeError beyond the watermark, but what ``latest_offset`` raises if the leader before this
        one may have acknowledged the records in between.
        """
        watermark = self.offsets.high_watermark
        if offset == -1 or watermark < offset <= self.offsets.epoch_start:
            watermark = self.latest_offset()
        if offset == -1:
            return watermark
        if not 0 <= offset <= watermark:
            raise errors.OffsetOutOfRangeError(f"cannot delete up to {offset}: the high watermark is {watermark}")
        return max(offset, self.offsets.log_start)

    def on_trimmed(self, log_start: int, now: float, local_start: int = -1) -> None:
        """The log, or its local tier, begins later now."""
        self.offsets.log_start, self.offsets.local_start = log_start, local_start
        if self.progress.followers:
            self.progress.on_watermark_moved(now)

    def report_trim(self, ticket: Ticket, offset: int) -> list[Effect]:
        """Answer with the log's start, and whether all in-sync replicas have deleted the records below ``offset``."""
        effects: list[Effect] = []
        if (error := self.leader_epoch_error(self.epoch)) is not None:
            return [Answer(ticket, make_refusal(error, self.epoch))]
        start = self.offsets.log_start
        if start < offset:
            error = errors.NotLeaderOrFollowerError(f"the leader has changed, and the new one's log begins at {start}")
            return [Answer(ticket, make_refusal(error, self.epoch))]
        replicated = self.progress.check_log_starts(effects, offset)
        effects.append(Answer(ticket, LogTrimmed(low_watermark=start, replicated=replicated)))
        return effects

    # Inside ---------------------------------------------------------------------------------------------------------

    def _close_writer_sessions(self, lane: Hashable) -> None:
        """Forget all but the last few closed writers. Forgetting one at once would fence others that are starting."""
        for writer in self._lane_writers.pop(lane, {}):
            if self._writer_lanes.get(writer) == lane:
                del self._writer_lanes[writer]
                self._closed_writers[writer] = None
        for writer in list(self._closed_writers)[:-CLOSED_WRITERS_MAX]:
            del self._closed_writers[writer]
            self._refused_attempts.pop(writer, None)
            self._forgotten_incarnation = max(self._forgotten_incarnation, self._writers.pop(writer))

    def _request_sync(self, effects: list[Effect]) -> None:
        if not self._syncing:
            self._syncing = True
            effects.append(Sync())

    def _durable_end(self) -> int:
        return self.synced_end if self.durable else self.offsets.end

    def _advance_watermark(self, effects: list[Effect], now: float) -> None:
        """Move the watermark to the lowest durable end of the maximal ISR, and answer the watches below it."""
        offsets, progress = self.offsets, self.progress
        if len(progress.isr.committed) < progress.min_isr:
            return
        lowest = self._durable_end()
        if lowest > offsets.high_watermark and progress.followers:
            lowest = progress.lowest_replicated_end_offset(lowest, now)
            inherits = offsets.high_watermark < lowest <= offsets.epoch_start
            if inherits and not progress.may_commit_earlier_epochs(effects, lowest, now):
                return
        if lowest <= offsets.high_watermark:
            return
        offsets.high_watermark = lowest
        effects.append(Commit(lowest))
        if progress.followers:
            progress.on_watermark_moved(now)
        if not self._watches:
            return
        for lane, (ticket, offset) in list(self._watches.items()):
            if offset < lowest:
                del self._watches[lane]
                effects.append(Notify(ticket))

    def _commit_and_acknowledge(self, effects: list[Effect], now: float) -> None:
        """Advance the high watermark. Then answer the appends below it."""
        if self.progress.resigned:
            return
        self._advance_watermark(effects, now)
        committed = self.offsets.high_watermark
        if not self._committing or self._committing[0].end > committed:
            return
        short = len(self.progress.isr.committed) < self.progress.min_isr
        for waiter in _pop_satisfied_waiters(self._committing, committed):
            if short:
                error = errors.NotEnoughReplicasAfterAppendError(f"only {len(self.isr)} in-sync replicas are left")
                effects.append(Answer(waiter.ticket, make_refusal(error, self.epoch)))
            else:
                effects.append(Answer(waiter.ticket, waiter.answer))

    def _hand_over(self, successors: list[int], now: float) -> list[Effect]:
        """Refuse new requests, and resign when these replicas have the whole log (H1). Node limits that wait."""
        self._is_replaced, self._successors = True, successors
        effects: list[Effect] = []
        self._continue_handover(effects, now)
        return effects

    def _continue_handover(self, effects: list[Effect], now: float) -> None:
        successors = self._successors
        if successors is None or not self.progress.release_complete_followers(effects, successors, now):
            return
        # The followers may be faster than this leader's own sync, which lets it acknowledge the last batches.
        if not (successors and self._syncing):
            self._resign(effects)

    def _resign(self, effects: list[Effect]) -> None:
        """Disconnect the followers, and refuse all waiting requests."""
        self._successors = None
        self.progress.resign(effects)
        error = self.leader_epoch_error(self.epoch)
        assert error is not None
        answer = make_refusal(error, self.epoch)
        effects.extend(Answer(waiter.ticket, answer) for waiter in self._committing)
        self._committing.clear()
        effects.extend(Answer(ticket, answer) for ticket, _offset in self._watches.values())
        self._watches.clear()
        effects.append(Resigned())


def _insert_waiter_by_offset(waiters: list[_Waiter], waiter: _Waiter) -> None:
    """Only a duplicate can wait for a lower end than the batch before it."""
    if waiters and waiter.end < waiters[-1].end:
        insort(waiters, waiter, key=attrgetter("end"))
    else:
        waiters.append(waiter)


def _pop_satisfied_waiters(waiters: list[_Waiter], end: int) -> list[_Waiter]:
    """Remove and return those that wait for no more than this end."""
    count = 0
    while count < len(waiters) and waiters[count].end <= end:
        count += 1
    reached = waiters[:count]
    del waiters[:count]
    return reached


def _fenced_writer_error(writer: str, incarnation: int) -> errors.KafkaError:
    return errors.InvalidProducerEpochError(
        f"incarnation {incarnation} of writer {writer} has no session here (any more)"
    )
