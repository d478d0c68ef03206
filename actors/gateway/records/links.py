"""A gateway's side of one partition that this host leads: the lane to its leader, and the route of its batches.

The link's ``source`` serves the reads.

When the partition moves to another host, the held batches are sent there (``forward``), and the link ends after the
last of them. If this host leads the partition again before that, the link stays, and with it the order of its batches.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import lru_cache
from typing import Final, final

from logeion.log.reading.view import LogView
from logeion.wire import errors

from ...lanes.calls import Call
from ...lanes.lane import Lane, LaneClosed, LaneError, RefusedError, refuse_unknown_message
from ...lanes.stream import Frame
from ...lanes.suspicion import Suspicion, Wait
from ...messages import (
    Advanced,
    AnyMessage,
    Append,
    Appended,
    Done,
    HoldAppends,
    Message,
    Refused,
    ResumeAppends,
    VerifyTransaction,
    Watch,
    WatchEnded,
)
from ...metadata.image import Key, PartitionChanged
from .cursors import Cursors
from .forward import Forward
from .held_batches import Held, HeldBatches
from .leader_lane import LeaderLane
from .produce_call import Part
from .sources import FetchSource, Sources
from .timers import Timers

log: logging.Logger = logging.getLogger(__name__)


# How long a batch is held at least while a leader that runs is dialled, however short its request's time-out.
DIAL_MS = 1_000

# What is added to a client's own timeout, so that the leader's own time-out error comes before the lane's.
SLACK_S: Final = 5.0


class Link(LeaderLane):
    """One partition. ``on_ended`` is called when the partition is led elsewhere, and no batch is left."""

    epoch: int
    away: bool

    def __init__(
        self, key: Key, view: LogView, sources: Sources, timers: Timers, on_ended: Callable[[Link], None]
    ) -> None:
        super().__init__(sources.cluster, key)
        self._timers = timers
        self._on_ended = on_ended
        # The epoch in which the image last named this host as the leader.
        self.led_epoch: int = -1
        # A leader epoch, and until when requests wait for the high watermark to reach its start.
        self.watermark_wait: tuple[int, float] = (-1, 0.0)
        self.source: FetchSource = FetchSource(self, view, sources)
        self.cursors: Cursors = Cursors()
        self.held_batches: HeldBatches[Part] = HeldBatches()
        self._forward: Forward | None = None
        self._probe: Watch | None = None
        # The appends that the lane's leader has to answer.
        self._wait: Wait | None = None
        # The last ``Append`` and its fields: most batches can share it.
        self._append: Append | None = None
        self._appends_with = (0, 0, 0, False)
        self.suspicion: Suspicion = sources.cluster.suspicion
        self._time = sources.cluster.loop.time
        # The leader's request to hold batches because it moves; 0 again once the next leader serves.
        self._moving = 0

    # The lane -------------------------------------------------------------------------------------------------------

    def on_leader_running(self, epoch: int) -> None:
        """Node says that a leader in this epoch runs here."""
        self.offline = None
        self.source.on_leader_running(epoch)

    def on_connected(self, lane: Lane, epoch: int) -> None:
        """The leader on this lane serves: ask for its state, and send the held batches."""
        self.on_leader_running(epoch)
        self.lane, self.epoch = lane, epoch
        lane.on_message = self._on_message
        self._probe = Watch(epoch=epoch, offset=-1)
        self._wait = Wait(lane, None)
        self._moving = 0
        self.source.on_connected()
        self._resend_batches(self.held_batches.resume_sending())

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if lane is not self.lane:
            return
        if type(message) is Advanced:
            self.source.on_state_notification(message)
        elif type(message) is WatchEnded:
            self.source.on_unsubscribed()
        elif type(message) is VerifyTransaction:
            self.verify_transaction(lane, request, message)
        elif type(message) is HoldAppends:
            self.pause_for_leader_move(request)
        elif type(message) is ResumeAppends:
            self.resume_after_cancelled_move()
        else:
            refuse_unknown_message(lane, request, message)

    def on_disconnected(self, lane: Lane) -> None:
        """The lane to the leader closed: its process has ended, or only the lane broke."""
        if lane is not self.lane:
            return
        self.lane = self._wait = None
        self.source.on_unsubscribed()
        for held in self.held_batches.on_leader_lost(self.cluster.monotonic_ms()):
            held.work.on_append_failed(
                errors.NotLeaderOrFollowerError("the partition's leader ended; whether it kept this is unknown")
            )
        self._timers.schedule_batch_expiry(self, self.held_batches.next_deadline)
        if self.held_batches.has_held_batches:
            # Most likely the leader's process has ended, and Node will say so; but perhaps only the lane broke.
            self.ensure_connecting()

    def mark_offline(self, error: errors.KafkaError) -> None:
        """No process will lead this partition here: all batches and fetches that wait for it fail with this error."""
        self.offline = error
        self._stop_forwarding()
        self._close_lane("closed here")
        self.source.on_leader_unreachable()
        for held in self.held_batches.pop_all():
            held.work.on_append_failed(error)

    def _close_lane(self, reason: str) -> None:
        lane, self.lane, self._wait = self.lane, None, None
        self.source.on_unsubscribed()
        if lane is not None:
            lane.close(reason)

    # Led elsewhere --------------------------------------------------------------------------------------------------

    def on_leadership_lost(self, partition: PartitionChanged) -> None:
        """This host no longer leads the partition: answer parked fetches, forward held batches to the new leader."""
        leading = (partition.leader, partition.leader_epoch)
        if self._forward is not None and (self._forward.node, self._forward.epoch) == leading:
            return
        self._stop_forwarding()
        self._close_lane("another node leads")
        if not self.away:
            self.away, self.source.state, self.epoch = True, None, -1
            self.source.close_files()
        self.source.on_leader_unreachable()
        for held in self.held_batches.on_leader_moved(self.cluster.monotonic_ms()):
            held.work.on_append_failed(
                errors.NotLeaderOrFollowerError("this node does not lead the partition any more")
            )
        self._timers.schedule_batch_expiry(self, self.held_batches.next_deadline)
        leader = self.cluster.image.brokers.get(partition.leader)
        if self.held_batches.has_held_batches and leader is not None and leader.cluster_port:
            self._forward = Forward(self, leader, partition.leader_epoch)
        self._end_if_moved_and_drained()

    def on_leadership_regained(self) -> None:
        """This host leads the partition again; the leader's process will be dialled when it runs."""
        if self.away:
            self.away = False
            self._stop_forwarding()
            self.on_forward_lane_lost()

    def on_forward_lane_opened(self, node: int) -> None:
        """The lane to the leader on the other host is open: send all held batches, in order."""
        again = self.held_batches.resume_sending()
        log.info("%d held batches of %s-%d go to node %d", len(again), *self.key, node)
        self._resend_batches(again)
        self._end_if_moved_and_drained()

    def on_forward_lane_lost(self) -> None:
        """The lane to the new leader is gone: hold the batches again that it has not answered."""
        self.held_batches.on_leader_lost(self.cluster.monotonic_ms())
        self._timers.schedule_batch_expiry(self, self.held_batches.next_deadline)

    def close(self) -> None:
        """The gateway ends."""
        self._stop_forwarding()
        self.source.close()

    def _stop_forwarding(self) -> None:
        forward, self._forward = self._forward, None
        if forward is not None:
            forward.close()

    def _end_if_moved_and_drained(self) -> None:
        if self.away and self.held_batches.is_empty:
            self._stop_forwarding()
            self._on_ended(self)

    # Appends --------------------------------------------------------------------------------------------------------

    def submit_batch(self, held: Held[Part]) -> None:
        """Append this batch now, or hold it until a leader serves."""
        if self.offline is not None:
            held.work.on_append_failed(self.offline)
            return
        if self.held_batches.try_mark_in_flight(held):
            self._send_batch(held)
            return
        expected = self._moving != 0 or (self.lane is None and self.reachable)
        if expected:
            held.hold_ms = max(held.hold_ms, DIAL_MS)
        if held.acks == 0 and not expected:
            held.work.on_append_failed(errors.NotLeaderOrFollowerError("no leader serves, and acks=0 is not held"))
        else:
            self.held_batches.hold_new_batch(held, self.cluster.monotonic_ms())
            self._timers.schedule_batch_expiry(self, held.until_ms)
            self.ensure_connecting()

    def pause_for_leader_move(self, request: int) -> None:
        """The leader moves to another worker: keep new batches, and tell the leader when it has answered all others."""
        self._moving = request
        self.held_batches.pause_sending()
        self._allow_move_if_drained()

    def resume_after_cancelled_move(self) -> None:
        """The leader stays: send it the held batches."""
        if self._moving:
            self._moving = 0
            self._resend_batches(self.held_batches.resume_sending())

    def _allow_move_if_drained(self) -> None:
        if self.lane is not None and not self.held_batches.has_in_flight:
            self.lane.reply(self._moving, Done())

    def expire_held_batches(self, now_ms: int) -> None:
        """Fail batches that were held too long, and those behind them."""
        late = self.held_batches.pop_expired(now_ms)
        for held in late:
            held.work.on_append_failed(errors.NotLeaderOrFollowerError("no leader of the partition served in time"))
        if late:
            for held in self.held_batches.waiting_batches():
                self._fail_if_earlier_refused(held)
            self._end_if_moved_and_drained()
        self._timers.schedule_batch_expiry(self, self.held_batches.next_deadline)

    def verify_transaction(self, lane: Lane, request: int, message: VerifyTransaction) -> None:
        """Answer a leader's question about a transactional batch that this link has sent to it."""
        topic = self.cluster.image.topic_by_id(self.key[0])
        producer = (message.producer_id, message.producer_epoch)
        for part in self.held_batches.in_flight_batches():
            meant = part.producer_id >= 0 and (part.producer_id, part.producer_epoch) == producer
            if meant and topic is not None and part.call.verification is not None:
                part.call.verification.verify_for_leader(message, lane, request, (topic.name, self.key[1]))
                return
        lane.reply(request, Refused(code=errors.NotEnoughReplicasError.code, reason="the batch's request has ended"))

    def _resend_batches(self, again: list[Held[Part]]) -> None:
        """Send the held batches to the present leader, except those behind a refused batch of the same producer."""
        for held in again:
            if not self._fail_if_earlier_refused(held):
                self._send_batch(held)

    def _fail_if_earlier_refused(self, held: Held[Part]) -> bool:
        """Fail this batch if an earlier one of its producer was refused (``refusals``); whether it was."""
        if not held.work.has_earlier_refused_batch():
            return False
        self.held_batches.remove_batch(held)
        held.work.on_append_failed(
            errors.NotLeaderOrFollowerError("a batch before this one was refused: send that one first")
        )
        return True

    def _send_batch(self, held: Held[Part]) -> None:
        lane, epoch = self.lane, self.epoch
        if self._forward is not None:
            lane, epoch = self._forward.lane, self._forward.peer_epoch
        if lane is None:
            return  # it closed while an earlier batch was sent, and ``on_disconnected`` has dealt with all of them
        part = held.work
        call = part.call
        if held.acks and call.exchange.closed:
            self.held_batches.remove_batch(held)
            part.on_append_failed(errors.NotLeaderOrFollowerError("the client went away before a leader served"))
            return
        from_zero = call.verification is not None and call.verification.from_zero
        message = self._get_or_build_append_message(epoch, held.acks, call.timeout_ms, from_zero)
        # A leader on another host is watched by that host's Node.
        now, wait = self._time(), self._wait if self._forward is None else None
        if wait is not None:
            # With acks=all a late answer may be due to followers, so the leader is probed before it is suspected.
            if held.acks < 0 or not wait.count:
                wait.probe = self._probe if held.acks < 0 else None
            self.suspicion.on_request_sent(wait, now)
        timeout_s, records = call.timeout_ms / 1000 + SLACK_S, part.batch.records
        appending = _Appending(now + timeout_s, self, held, lane, wait)
        if not (isinstance(records, bytes) and lane.try_call_bundled(appending, message, records, now)):
            # The lane sends from the request's frame, which must last until then even if the client disconnects.
            call.frame.retain()
            lane.call(
                message, (records,), on_reply=appending.on_response, timeout_s=timeout_s, on_sent=call.frame.release
            )

    def _get_or_build_append_message(self, epoch: int, acks: int, timeout_ms: int, from_zero: bool) -> Append:
        if self._append is None or self._appends_with != (epoch, acks, timeout_ms, from_zero):
            self._append = _cached_append_request(epoch, acks, timeout_ms, from_zero)
            self._appends_with = (epoch, acks, timeout_ms, from_zero)
        return self._append

    def on_append_response(self, held: Held[Part], lane: Lane, reply: Message | LaneError) -> None:
        """Take the answer to a batch that was sent on this lane, or the lane's error."""
        current = self.lane if self.lane is not None or self._forward is None else self._forward.lane
        if lane is not current or type(reply) is LaneClosed:
            return  # the method that dealt with the lane's end has held or failed all its batches, in order
        if type(reply) is RefusedError and reply.code == errors.NotLeaderOrFollowerError.code:
            if not self.held_batches.on_not_leader(held, self.cluster.monotonic_ms()):
                held.work.on_append_failed(errors.NotLeaderOrFollowerError(reply.reason))
            self._timers.schedule_batch_expiry(self, held.until_ms)
            return
        if self.held_batches.on_response(held):
            part = held.work
            # The bytes of a request go with its connection.
            kept = self.source.caches_tail and lane is self.lane and not part.call.exchange.closed
            if kept and type(reply) is Appended and not reply.differs:
                self.source.on_batch_written(reply.base_offset, part.count, part.batch.records)
            part.on_append_response(reply)
        if self._moving:
            self._allow_move_if_drained()
        if self.away:
            self._end_if_moved_and_drained()


@lru_cache(maxsize=64)
def _cached_append_request(epoch: int, acks: int, timeout_ms: int, from_zero: bool) -> Append:
    """One object for equal messages, so that a bundle has it once."""
    return Append(epoch=epoch, acks=acks, timeout_ms=timeout_ms, from_zero=from_zero)


@final
class _Appending(Call):
    """One batch on one lane. ``wait`` is None if the leader is not on this host."""

    def __init__(self, deadline: float, link: Link, held: Held[Part], lane: Lane, wait: Wait | None) -> None:
        super().__init__(deadline)
        self._link = link
        self._held = held
        self._lane = lane
        self._wait = wait

    def on_response(self, reply: AnyMessage | LaneError) -> None:
        if self._wait is not None:
            self._link.suspicion.on_response(self._wait)
        self._link.on_append_response(self._held, self._lane, reply)


def leader_epoch_error(asked: int, epoch: int) -> errors.KafkaError | None:
    """Kafka's check of ``current_leader_epoch`` (KIP-320): -1 skips it, a lower one is fenced, a higher one unknown."""
    if asked in (-1, epoch):
        return None
    if asked < epoch:
        return errors.FencedLeaderEpochError(f"leader epoch {asked} is over, the current one is {epoch}")
    return errors.UnknownLeaderEpochError(f"leader epoch {asked} is not known here yet, the current one is {epoch}")
