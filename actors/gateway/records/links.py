"""A gateway's side of one partition that this host leads: the lane to its leader, and the route of its batches.

The link's ``source`` serves the reads.

When the partition moves to another host, the held batches are sent there (``forward``), and the link ends after the
last of them. If this host leads the partition again before that, the link stays, and with it the order of its batches.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from logeion.log.view import LogView
from logeion.wire import errors

from ...lanes.lane import Lane, LaneClosed, LaneError, RefusedError
from ...messages import Append, Appended, Done, Message, Watch
from ..core.cluster_view import ClusterView
from .forward import Forward
from .held_batches import Held, HeldBatches
from .sources import Source

if TYPE_CHECKING:
    from ...metadata.image import Key, PartitionChanged
    from .partitions import Partitions
    from .produce import Part

log: logging.Logger = logging.getLogger(__name__)


# How long a batch is held at least while a leader that runs is dialled, however short its request's time-out.
DIAL_MS = 1_000

# What is added to a client's own timeout, so that the leader's own time-out error comes before the lane's.
SLACK_S = 5.0


class Link:
    """One partition. ``lane`` is None until something needs the leader, and while its process restarts. Then batches
    and fetches wait.

    ``away``: this host no longer leads the partition, and only batches that it had accepted before are left.
    """

    def __init__(self, partitions: Partitions, topic_id: str, partition: int, view: LogView) -> None:
        self.partitions = partitions
        self.cluster: ClusterView = partitions.cluster
        self.key: Key = (topic_id, partition)
        self.epoch: int = -1
        # The version of the image that last named this host as the leader, and the epoch that it named.
        self.led_at: int = -1
        self.led_epoch: int = -1
        self.lane: Lane | None = None
        self.source: Source = Source(self, view)
        self.held_batches: HeldBatches[Part] = HeldBatches()
        # Set when no process leads this partition here and none will start by itself (its disk failed, say).
        self.offline: errors.KafkaError | None = None
        self.away: bool = False
        self._forward: Forward | None = None
        self._forward_epoch = -1
        self._probe: Watch | None = None
        # The leader's request to hold batches because it moves; 0 again once the next leader serves.
        self._moving = 0

    # The lane -------------------------------------------------------------------------------------------------------

    def runs(self, epoch: int) -> None:
        """Node says that a leader in this epoch runs here."""
        self.offline = None
        self.source.runs(epoch)

    @property
    def reachable(self) -> bool:
        """Whether a leader can be asked: by the open lane, or by one that is dialled for it."""
        return self.lane is not None or (self.key in self.cluster.leaders and self.offline is None and not self.away)

    def connected(self, lane: Lane, epoch: int) -> None:
        """The leader on this lane serves: ask for its state, and send the held batches."""
        self.runs(epoch)
        self.lane, self.epoch = lane, epoch
        self._probe = Watch(epoch=epoch, offset=-1)
        self._moving = 0
        self.source.connected()
        self._send_again(self.held_batches.serving())

    def disconnected(self, lane: Lane) -> None:
        """The lane to the leader closed: its process has ended, or only the lane broke."""
        if lane is not self.lane:
            return
        self.lane = None
        self.source.unwatched()
        for held in self.held_batches.lost(self.cluster.now_ms()):
            held.work.failed(
                errors.NotLeaderOrFollowerError("the partition's leader ended; whether it kept this is unknown")
            )
        self.partitions.timers.holds(self, self.held_batches.next_deadline)
        if self.held_batches.holds:
            # Most likely the leader's process has ended, and Node will say so; but perhaps only the lane broke.
            self.need()

    def need(self) -> None:
        """Have the leader dialled, at once or as soon as one runs, unless a lane to it is open."""
        if self.lane is None and not self.away:
            self.partitions.want(self.key)

    def give_up(self, error: errors.KafkaError) -> None:
        """No process will lead this partition here: all batches and fetches that wait for it fail with this error."""
        self.offline = error
        self._end_forward()
        self._hang_up("closed here")
        self.source.unreachable()
        for held in self.held_batches.give_up():
            held.work.failed(error)

    def _hang_up(self, reason: str) -> None:
        lane, self.lane = self.lane, None
        self.source.unwatched()
        if lane is not None:
            lane.close(reason)

    # Led elsewhere --------------------------------------------------------------------------------------------------

    def leave(self, partition: PartitionChanged) -> None:
        """This host no longer leads the partition: answer parked fetches, forward held batches to the new leader."""
        leading = (partition.leader, partition.leader_epoch)
        if self._forward is not None and (self._forward.node, self._forward.epoch) == leading:
            return
        self._end_forward()
        self._hang_up("another node leads")
        if not self.away:
            self.away, self.source.state, self.epoch = True, None, -1
            self.source.close_files()
        self.source.unreachable()
        for held in self.held_batches.moved(self.cluster.now_ms()):
            held.work.failed(errors.NotLeaderOrFollowerError("this node does not lead the partition any more"))
        self.partitions.timers.holds(self, self.held_batches.next_deadline)
        leader = self.cluster.image.brokers.get(partition.leader)
        if self.held_batches.holds and leader is not None and leader.cluster_port:
            self._forward = Forward(self, leader, partition.leader_epoch)
        self._end_if_empty()

    def come_back(self) -> None:
        """This host leads the partition again; the leader's process will be dialled when it runs."""
        if self.away:
            self.away = False
            self._end_forward()
            self.held_batches.lost(self.cluster.now_ms())
            self.partitions.timers.holds(self, self.held_batches.next_deadline)

    def reached(self, forward: Forward, epoch: int) -> None:
        """The lane to the leader on the other host is open: send all held batches, in order."""
        if forward is self._forward:
            self._forward_epoch = epoch
            again = self.held_batches.serving()
            log.info("%d held batches of %s-%d go to node %d", len(again), *self.key, forward.node)
            self._send_again(again)
            self._end_if_empty()

    def unreached(self, forward: Forward) -> None:
        """The lane to the leader on the other host closed: hold the batches again that it has not answered."""
        if forward is self._forward:
            self.held_batches.lost(self.cluster.now_ms())
            self.partitions.timers.holds(self, self.held_batches.next_deadline)

    def close(self) -> None:
        """The gateway ends."""
        self._end_forward()
        self.source.close()

    def _end_forward(self) -> None:
        forward, self._forward = self._forward, None
        if forward is not None:
            forward.close()

    def _end_if_empty(self) -> None:
        if self.away and self.held_batches.empty:
            self._end_forward()
            self.partitions.forget(self)

    # Appends --------------------------------------------------------------------------------------------------------

    def submit(self, held: Held[Part]) -> None:
        """Append this batch now, or hold it until a leader serves."""
        if self.offline is not None:
            held.work.failed(self.offline)
            return
        expected = self._moving or (self.lane is None and self.reachable)
        if expected:
            held.hold_ms = max(held.hold_ms, DIAL_MS)
        if self.held_batches.submit(held, self.cluster.now_ms()):
            self._send(held)
        elif held.acks == 0 and not expected:
            self.held_batches.withdraw(held)
            held.work.failed(errors.NotLeaderOrFollowerError("no leader serves, and acks=0 is not held"))
        else:
            self.partitions.timers.holds(self, held.until_ms)
            self.need()

    def hold(self, request: int) -> None:
        """The leader moves to another worker: keep new batches, and tell the leader when it has answered all others."""
        self._moving = request
        self.held_batches.hold()
        self._let_move()

    def resume(self) -> None:
        """The leader stays: send it the held batches."""
        if self._moving:
            self._moving = 0
            self._send_again(self.held_batches.serving())

    def _let_move(self) -> None:
        if self.lane is not None and not self.held_batches.under_way:
            self.lane.reply(self._moving, Done())

    def expire(self, now_ms: int) -> None:
        """Fail batches that were held too long, and those behind them."""
        late = self.held_batches.expire(now_ms)
        for held in late:
            held.work.failed(errors.NotLeaderOrFollowerError("no leader of the partition served in time"))
        for held in self.held_batches.waiting() if late else ():
            self._is_refused(held)
        self._end_if_empty()

    def _send_again(self, again: list[Held[Part]]) -> None:
        """Send the held batches to the present leader, except those behind a refused batch of the same producer."""
        for held in again:
            if not self._is_refused(held):
                self._send(held)

    def _is_refused(self, held: Held[Part]) -> bool:
        """Fail this batch if an earlier one of its producer was refused (``refusals``); whether it was."""
        sender = held.work.sender
        if sender is None or not self.partitions.refusals.before(sender.producer, sender.sequence):
            return False
        self.held_batches.withdraw(held)
        held.work.failed(errors.NotLeaderOrFollowerError("a batch before this one was refused: send that one first"))
        return True

    def _send(self, held: Held[Part]) -> None:
        lane, epoch = self.lane, self.epoch
        if self._forward is not None:
            lane, epoch = self._forward.lane, self._forward_epoch
        if lane is None:
            return  # it closed while an earlier batch was sent, and ``disconnected`` has dealt with all of them
        part = held.work
        call = part.call
        if held.acks and call.exchange.closed:
            self.held_batches.withdraw(held)
            part.failed(errors.NotLeaderOrFollowerError("the client went away before a leader served"))
            return
        from_zero = call.verification is not None and call.verification.from_zero
        message = Append(epoch=epoch, acks=held.acks, timeout_ms=call.timeout_ms, from_zero=from_zero)
        suspicion = self.cluster.suspicion
        # With acks=all a late answer may be due to followers, so the leader is probed before it is suspected to hang.
        # A leader on another host is watched by that host's Node.
        number = suspicion.begin(lane, self._probe if held.acks < 0 else None) if self._forward is None else -1

        def on_reply(reply: Message | LaneError) -> None:
            suspicion.end(number)
            self._on_append(held, lane, reply)

        # The lane sends from the request's frame, which must last until then even if the client disconnects.
        frame = call.frame
        frame.retain()
        timeout_s = call.timeout_ms / 1000 + SLACK_S
        lane.call(message, (part.records,), on_reply=on_reply, timeout_s=timeout_s, on_sent=frame.release)

    def _on_append(self, held: Held[Part], lane: Lane, reply: Message | LaneError) -> None:
        if type(reply) is LaneClosed or lane is not (self.lane or (self._forward and self._forward.lane)):
            return  # the method that dealt with the lane's end has held or failed all its batches, in order
        if type(reply) is RefusedError and reply.code == errors.NotLeaderOrFollowerError.code:
            if not self.held_batches.not_leader(held, self.cluster.now_ms()):
                held.work.failed(errors.NotLeaderOrFollowerError(reply.reason))
            self.partitions.timers.holds(self, held.until_ms)
            return
        if self.held_batches.answered(held):
            part = held.work
            # The bytes of a request go with its connection.
            if type(reply) is Appended and not reply.differs and lane is self.lane and not part.call.exchange.closed:
                self.source.written(reply.base_offset, part.count, part.records)
            part.replied(reply)
        if self._moving:
            self._let_move()
        if self.away:
            self._end_if_empty()


def check_client_epoch(asked: int, epoch: int) -> errors.KafkaError | None:
    """Kafka's check of ``current_leader_epoch`` (KIP-320): -1 skips it, a lower one is fenced, a higher one unknown."""
    if asked in (-1, epoch):
        return None
    if asked < epoch:
        return errors.FencedLeaderEpochError(f"leader epoch {asked} is over, the current one is {epoch}")
    return errors.UnknownLeaderEpochError(f"leader epoch {asked} is not known here yet, the current one is {epoch}")
