"""A gateway's side of one partition that this host leads: the lane to its leader, its log's state, and held batches.

When the partition moves to another host, the held batches are sent there (``forward``), and the link ends after the
last of them. If this host leads the partition again before that, the link stays, and with it the order of its batches.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from logeion.log.view import LogView
from logeion.wire.errors import (
    FencedLeaderEpochError,
    KafkaError,
    NotLeaderOrFollowerError,
    UnknownLeaderEpochError,
)

from ..lanes.lane import Lane, LaneClosed, LaneError, LaneTimeout, RefusedError
from ..messages import Advanced, Append, Done, Message, Watch
from ..storage.leader_state import StateReader
from .forward import Forward
from .held_batches import Held, HeldBatches

if TYPE_CHECKING:
    from ..metadata import Key, PartitionChanged
    from .produce import Part
    from .state import GatewayState

log: logging.Logger = logging.getLogger(__name__)


# A watch that gets no answer is sent again after this time, so that a dead lane is noticed.
WATCH_S = 300.0

# How long a leader may take to tell its present state.
STATE_S = 10.0

# How long a batch is held at least while a leader that runs is dialled, however short its request's time-out.
DIAL_MS = 1_000

# What is added to a client's own timeout, so that the leader's own time-out error comes before the lane's.
SLACK_S = 5.0


class Link:
    """One partition. ``lane`` is None until something needs the leader, and while its process restarts. Then batches
    and fetches wait.

    ``away``: this host no longer leads the partition, and only batches that it had accepted before are left.
    """

    def __init__(self, gateway: GatewayState, topic_id: str, partition: int, view: LogView) -> None:
        self.gateway = gateway
        self.key: Key = (topic_id, partition)
        self.view = view
        self.epoch: int = -1
        self.lane: Lane | None = None
        # What is known of the log; see ``look``.
        self.state: Advanced | None = None
        self._told = StateReader()
        # The epoch of the newest leader that Node has named. No older state in the file is believed: after a restart of
        # the host it may tell of records that the log has lost.
        self._named: int = gateway.leaders.get(self.key, -1)
        # Whether the state file was looked for since that leader was named, and since it has answered.
        self._opened, self._opened_again = False, False
        # Who waits for a lane to ask for the leader's state, and when they give up.
        self._asking: list[Callable[[bool], None]] = []
        self._late: asyncio.TimerHandle | None = None
        # Whether ``state`` had all that was committed when the leader's state file was last read.
        self._sure = False
        self.held_batches: HeldBatches[Part] = HeldBatches()
        # Set when no process leads this partition here and none will start by itself (its disk failed, say).
        self.offline: KafkaError | None = None
        self.away: bool = False
        self._forward: Forward | None = None
        self._forward_epoch = -1
        self._probe: Watch | None = None
        self._armed: int | None = None
        self._watch = 0
        # The leader's request to hold batches because it moves; 0 again once the next leader serves.
        self._moving = 0

    # The lane -------------------------------------------------------------------------------------------------------

    def runs(self, epoch: int) -> None:
        """Node says that a leader in this epoch runs here."""
        self.offline = None
        if epoch > self._named:
            self._named = epoch
            self._opened = self._opened_again = self._sure = False

    def stopped(self) -> None:
        """Node says that no leader runs here at present."""
        self._answer_asking()

    @property
    def reachable(self) -> bool:
        """Whether a leader can be asked: by the open lane, or by one that is dialled for it."""
        return self.lane is not None or (self.key in self.gateway.leaders and self.offline is None and not self.away)

    def connected(self, lane: Lane, epoch: int) -> None:
        """The leader on this lane serves: ask for its state, send held batches, and arm a watch for parked fetches."""
        self.runs(epoch)
        self.lane, self.epoch = lane, epoch
        self._probe = Watch(epoch=epoch, offset=-1)
        self._armed, self._moving = None, 0
        asking = self._take_asking()

        def on_state(answered: bool) -> None:
            for done in asking:
                done(answered)

        self.refresh(on_state)
        self._send_again(self.held_batches.serving())
        self.arm()

    def disconnected(self, lane: Lane) -> None:
        """The lane to the leader closed: its process has ended, or only the lane broke."""
        if lane is not self.lane:
            return
        self.lane, self._armed = None, None
        for held in self.held_batches.lost(self.gateway.now_ms()):
            held.work.failed(NotLeaderOrFollowerError("the partition's leader ended; whether it kept this is unknown"))
        self.gateway.timers.holds(self, self.held_batches.next_deadline)
        if self.held_batches.holds or self.gateway.parked_fetches.lowest(self.key) is not None:
            # Most likely the leader's process has ended, and Node will say so; but perhaps only the lane broke.
            self.need()

    def need(self) -> None:
        """Have the leader dialled, at once or as soon as one runs, unless a lane to it is open."""
        if self.lane is None and not self.away:
            self.gateway.want(self.key)

    def give_up(self, error: KafkaError) -> None:
        """No process will lead this partition here: all batches and fetches that wait for it fail with this error."""
        self.offline = error
        self._end_forward()
        lane, self.lane, self._armed = self.lane, None, None
        if lane is not None:
            lane.close()
        self._answer_asking()
        for held in self.held_batches.give_up():
            held.work.failed(error)
        for call in self.gateway.parked_fetches.all_at(self.key):
            call.attempt()

    # Led elsewhere --------------------------------------------------------------------------------------------------

    def leave(self, partition: PartitionChanged) -> None:
        """This host no longer leads the partition: answer parked fetches, forward held batches to the new leader."""
        leading = (partition.leader, partition.leader_epoch)
        if self._forward is not None and (self._forward.node, self._forward.epoch) == leading:
            return
        self._end_forward()
        lane, self.lane, self._armed = self.lane, None, None
        if lane is not None:
            lane.close("another node leads")
        if not self.away:
            self.away, self.state, self.epoch = True, None, -1
            self.close_files()
        self._answer_asking()
        gateway = self.gateway
        for held in self.held_batches.moved(gateway.now_ms()):
            held.work.failed(NotLeaderOrFollowerError("this node does not lead the partition any more"))
        for call in gateway.parked_fetches.all_at(self.key):
            call.attempt()
        gateway.timers.holds(self, self.held_batches.next_deadline)
        leader = gateway.image.brokers.get(partition.leader)
        if self.held_batches.holds and leader is not None and leader.cluster_port:
            self._forward = Forward(gateway, self, leader, partition.leader_epoch)
        self._end_if_empty()

    def come_back(self) -> None:
        """This host leads the partition again; the leader's process will be dialled when it runs."""
        if self.away:
            self.away = False
            self._end_forward()
            self.held_batches.lost(self.gateway.now_ms())
            self.gateway.timers.holds(self, self.held_batches.next_deadline)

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
            self.held_batches.lost(self.gateway.now_ms())
            self.gateway.timers.holds(self, self.held_batches.next_deadline)

    def close(self) -> None:
        """The gateway ends."""
        self._end_forward()
        self._take_asking()
        self._told.close()

    def close_files(self) -> None:
        """Close the log's files: this link serves no more fetches for now."""
        self.close_state()
        self.view.close()

    def close_state(self) -> None:
        """Close the leader's state file until the next ``look``."""
        self.gateway.open_states.pop(self, None)
        self._told.close()
        self._opened = self._sure = False

    def _end_forward(self) -> None:
        forward, self._forward = self._forward, None
        if forward is not None:
            forward.close()

    def _end_if_empty(self) -> None:
        if self.away and self.held_batches.empty:
            self._end_forward()
            self.gateway.forget(self)

    # Appends --------------------------------------------------------------------------------------------------------

    def submit(self, held: Held[Part]) -> None:
        """Append this batch now, or hold it until a leader serves."""
        if self.offline is not None:
            held.work.failed(self.offline)
            return
        expected = self._moving or (self.lane is None and self.reachable)
        if expected:
            held.hold_ms = max(held.hold_ms, DIAL_MS)
        if self.held_batches.submit(held, self.gateway.now_ms()):
            self._send(held)
        elif held.acks == 0 and not expected:
            self.held_batches.withdraw(held)
            held.work.failed(NotLeaderOrFollowerError("no leader serves, and acks=0 is not held"))
        else:
            self.gateway.timers.holds(self, held.until_ms)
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
            held.work.failed(NotLeaderOrFollowerError("no leader of the partition served in time"))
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
        if sender is None or not self.gateway.refusals.before(sender.producer, sender.sequence):
            return False
        self.held_batches.withdraw(held)
        held.work.failed(NotLeaderOrFollowerError("a batch before this one was refused: send that one first"))
        return True

    def _send(self, held: Held[Part]) -> None:
        lane, epoch = self.lane, self.epoch
        if self._forward is not None:
            lane, epoch = self._forward.lane, self._forward_epoch
        if lane is None:
            return  # it closed while an earlier batch was sent, and ``disconnected`` has dealt with all of them
        part = held.work
        if held.acks and part.call.exchange.closed:
            self.held_batches.withdraw(held)
            part.failed(NotLeaderOrFollowerError("the client went away before a leader served"))
            return
        from_zero = part.call.verification is not None and part.call.verification.from_zero
        message = Append(epoch=epoch, acks=held.acks, timeout_ms=part.timeout_ms, from_zero=from_zero)
        suspicion = self.gateway.suspicion
        # With acks=all a late answer may be due to followers, so the leader is probed before it is suspected to hang.
        # A leader on another host is watched by that host's Node.
        number = suspicion.begin(lane, self._probe if held.acks < 0 else None) if self._forward is None else -1

        def on_reply(reply: Message | LaneError) -> None:
            suspicion.end(number)
            self._on_append(held, lane, reply)

        # The lane sends from the request's frame, which must last until then even if the client disconnects.
        frame = part.call.frame
        frame.retain()
        timeout_s = part.timeout_ms / 1000 + SLACK_S
        lane.call(message, (part.records,), on_reply=on_reply, timeout_s=timeout_s, on_sent=frame.release)

    def _on_append(self, held: Held[Part], lane: Lane, reply: Message | LaneError) -> None:
        if isinstance(reply, LaneClosed) or lane is not (self.lane or (self._forward and self._forward.lane)):
            return  # the method that dealt with the lane's end has held or failed all its batches, in order
        if isinstance(reply, RefusedError) and reply.code == NotLeaderOrFollowerError.code:
            if not self.held_batches.not_leader(held, self.gateway.now_ms()):
                held.work.failed(NotLeaderOrFollowerError(reply.reason))
            self.gateway.timers.holds(self, held.until_ms)
            return
        if self.held_batches.answered(held):
            held.work.replied(reply)
        if self._moving:
            self._let_move()
        if self.away:
            self._end_if_empty()

    # Reading --------------------------------------------------------------------------------------------------------

    def refresh(self, done: Callable[[bool], None]) -> None:
        """Ask the leader for its present state; ``done`` is always called, at the latest after ``STATE_S``.

        The argument of ``done`` says whether the leader has answered; if not, ``state`` is no newer than before.
        """
        lane = self.lane
        if lane is None:
            if not self.reachable:
                done(False)
                return
            self._asking.append(done)
            if self._late is None:
                self._late = self.gateway.loop.call_later(STATE_S, self._answer_asking)
            self.need()
            return

        def on_reply(reply: Message | LaneError) -> None:
            if isinstance(reply, Advanced):
                if not self._opened_again:
                    # The leader may have begun the log anew in another directory since the file was opened.
                    self._opened, self._opened_again = False, True
                self.learn(reply)
            done(isinstance(reply, Advanced))

        self.gateway.suspicion.call(lane, Watch(epoch=self.epoch, offset=-1), on_reply=on_reply, timeout_s=STATE_S)

    def _take_asking(self) -> list[Callable[[bool], None]]:
        asking, self._asking = self._asking, []
        if self._late is not None:
            self._late.cancel()
            self._late = None
        return asking

    def _answer_asking(self) -> None:
        """Tell all who wait for the leader's state that it does not answer."""
        for done in self._take_asking():
            done(False)

    def look(self) -> bool:
        """Bring ``state`` up to all that the leader has committed by now, from the leader's state file.

        False if the file cannot tell, and the leader must be asked. Parked fetches are not woken: ``learn`` does that.
        """
        if not self._opened:
            if self.key not in self.gateway.leaders and self.lane is None:
                return False
            self.gateway.make_room_for_state(self)
            self._told.open(self.gateway.descriptors.files, self.view.directory)
            self._opened, self._sure = True, False
        try:
            if not self._told.unchanged():
                self._sure = self._look_again()
        except OSError:
            return False
        return self._sure

    def _look_again(self) -> bool:
        told, known = self._told.read(), self.state
        if told is None or told.epoch < self._named:
            return False
        if known is None or _newer(told, known):
            self.state = told
            if known is None:
                self.gateway.changed()
        return True

    def learn(self, state: Advanced) -> None:
        """Take a state that the leader has sent, unless a newer one is known; then wake the fetches that it satisfies.

        Fetches are woken even if the state sent is the older one: ``look`` may have read the newer one, and wakes none.
        """
        known = self.state
        newest = known if known is not None and _newer(known, state) else state
        self.state = newest
        if known is None:
            self.gateway.changed()
        for call in self.gateway.parked_fetches.passed(self.key, newest.high_watermark):
            call.attempt()

    def arm(self) -> None:
        """Have the leader tell when the high watermark passes the lowest offset that a parked fetch waits for."""
        lane = self.lane
        lowest = self.gateway.parked_fetches.lowest(self.key)
        if lowest is None or (self._armed is not None and self._armed <= lowest):
            return
        if lane is None:
            self.need()
            return
        self._armed = lowest
        self._watch += 1
        number = self._watch

        def on_reply(reply: Message | LaneError) -> None:
            if number == self._watch:
                self._armed = None
            if isinstance(reply, Advanced):
                self.learn(reply)
            elif not isinstance(reply, LaneTimeout):
                return  # armed again when a leader serves
            self.arm()

        lane.call(Watch(epoch=self.epoch, offset=max(lowest, 0)), on_reply=on_reply, timeout_s=WATCH_S)


def _newer(one: Advanced, other: Advanced) -> bool:
    """Whether ``one`` is the later state; False if they are equal."""
    if one.epoch != other.epoch:
        return one.epoch > other.epoch
    return (one.high_watermark, one.log_start, one.end) > (other.high_watermark, other.log_start, other.end)


def check_client_epoch(asked: int, epoch: int) -> KafkaError | None:
    """Kafka's check of ``current_leader_epoch`` (KIP-320): -1 skips it, a lower one is fenced, a higher one unknown."""
    if asked in (-1, epoch):
        return None
    if asked < epoch:
        return FencedLeaderEpochError(f"leader epoch {asked} is over, the current one is {epoch}")
    return UnknownLeaderEpochError(f"leader epoch {asked} is not known here yet, the current one is {epoch}")
