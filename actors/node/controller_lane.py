"""Node's lane to the Controller: the metadata log, this node's registration and heartbeats, and what its actors ask."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from pathlib import Path

from logeion.wire.errors import (
    BrokerNotAvailableError,
    ConfigError,
    InvalidConfigError,
    NotControllerError,
    StaleBrokerEpochError,
    TopicAlreadyExistsError,
)

from .. import messages as m
from ..component import Component
from ..lanes.lane import Lane, LaneClosed, LaneError, LaneTimeout, OnReply, RefusedError, socket_path
from ..lanes.metadata_lane import MetadataLane
from ..lanes.suspicion import Suspicion
from ..metadata.image import MetadataImage
from ..runtime.system import System
from .machine.events import AnyEvent, AskFailed, Beat, BeatAnswered, BeatFailed, Stale

log: logging.Logger = logging.getLogger(__name__)

# The longest pause between two attempts to dial: clients wait for the Controller, and a vain attempt costs a few system
# calls.
LONGEST_S = 0.05
REQUEST_S = 10.0
REGISTER_AGAIN_S = 1.0
# How long a heartbeat's answer is awaited. By then further heartbeats have been sent.
BEAT_S = 2.0
# The ISR proposals of this host's leaders: how long a proposal may take, and how many may be under way.
RELAY_S = 8.0
RELAYS_MAX = 10_000


class ControllerLane(Component):
    """Keeps the lane to the Controller open.

    ``image`` and ``applied`` are what Node has of the metadata log, ``registration`` is its registration.
    """

    def __init__(
        self,
        system: System,
        run_dir: Path,
        *,
        step: Callable[[AnyEvent], None],
        image: Callable[[], MetadataImage],
        applied: Callable[[], int],
        registration: Callable[[], m.RegisterNode],
    ) -> None:
        super().__init__(system.loop)
        self._step = step
        self._registration = registration
        # The heartbeats suffice to find a hung Controller soon. A Controller that waits for a quorum answers no
        # heartbeat either, but does answer the ping.
        self._suspicion = Suspicion(self.loop, self._on_suspected_hang)
        self._relays = 0
        # Registrations are numbered: the last one that was sent, and the newest one that was accepted.
        self._last_sent = self._newest_accepted = 0
        self._lane = MetadataLane(
            self.loop,
            partial(system.dial, socket_path(run_dir, "controller")),
            image=image,
            applied=applied,
            take=step,
            on_open=lambda lane: self.register_node(),
            longest_s=LONGEST_S,
            suspicion=self._suspicion,
        )

    def close(self) -> None:
        """Stop following the metadata log."""
        self._lane.close()
        self._suspicion.close()

    def register_node(self) -> None:
        """Register (again); without a lane this happens as soon as there is one."""
        if self._lane.lane is not None:
            self._last_sent += 1
            self.call(self._registration(), partial(self._on_registered, self._last_sent), REQUEST_S)

    def _on_registered(self, number: int, reply: m.AnyMessage | LaneError) -> None:
        if isinstance(reply, m.NodeRegistered):
            self._step(reply)
            if number > self._newest_accepted:
                self._newest_accepted = number
            else:
                # Requests that wait for a new leader of the quorum can change their order. So this one has replaced a
                # newer registration, and may lack the address that a gateway has bound meanwhile.
                self.register_node()
        elif isinstance(reply, RefusedError) and reply.code == InvalidConfigError.code:
            raise ConfigError(reply.reason)
        elif _error_code(reply) == BrokerNotAvailableError.code:
            self.start_timer(LONGEST_S, self.register_node)
        elif self._lane.lane is not None:
            log.warning("the controller did not register this node: %s", reply)
            self.start_timer(REGISTER_AGAIN_S, self.register_node)

    def send_request(self, message: m.GrantEpochs | m.ReplicasDown) -> None:
        """Send a request. The answer or the failure becomes an event, never before this returns."""
        self.call(message, partial(self._on_response, message), REQUEST_S)

    def call(self, message: m.Message, on_reply: OnReply, timeout_s: float) -> None:
        """Ask this host's Controller; without a lane the answer is an error."""
        lane = self._lane.lane
        if lane is None:
            self.loop.call_soon(on_reply, LaneClosed("there is no lane to the controller"))
        else:
            self._suspicion.call_with_hang_detection(lane, message, on_reply=on_reply, timeout_s=timeout_s)

    def _on_suspected_hang(self, message: m.Message) -> None:
        if isinstance(message, m.Suspect):
            self._step(message)

    def _on_response(self, request: m.GrantEpochs | m.ReplicasDown, reply: m.AnyMessage | LaneError) -> None:
        if isinstance(reply, m.EpochsGranted | m.Recorded):
            self._step(reply)
            return
        if isinstance(request, m.GrantEpochs):
            log.warning("no leader epochs granted: %s", reply)
        else:
            log.warning("the controller was not told of replicas that are down: %s", reply)
        self._step(AskFailed(request=request, code=_error_code(reply)))

    def on_heartbeat_response(self, attempt: int, reply: m.AnyMessage | LaneError) -> None:
        """Turn a heartbeat's result into an event, whichever way the heartbeat went."""
        if isinstance(reply, m.HeartbeatAnswered):
            self._step(BeatAnswered(attempt=attempt, may_stop=reply.may_stop))
        elif not isinstance(reply, LaneTimeout):
            self._step(BeatFailed(attempt=attempt, code=_error_code(reply)))

    def send_heartbeat(self, effect: Beat) -> None:
        """Send a heartbeat by this host's Controller."""
        self.call(effect.message, partial(self.on_heartbeat_response, effect.attempt), BEAT_S)

    def relay_topic_creation(self, lane: Lane, request: int, topic: m.TopicToCreate) -> None:
        """Have the topic created for an actor. The answer is Done if the topic exists afterwards."""

        def on_reply(reply: m.AnyMessage | LaneError) -> None:
            if not isinstance(reply, m.TopicsChanged):
                lane.reply(request, m.Refused(code=NotControllerError.code, reason=f"{topic.name}: {reply}"))
            elif (result := reply.results[0]).code in (0, TopicAlreadyExistsError.code):
                lane.reply(request, m.Done())
            else:
                lane.reply(request, m.Refused(code=result.code, reason=f"{topic.name}: {result.reason}"))

        self.call(m.CreateTopics(topics=[topic]), on_reply, RELAY_S)

    def relay_isr_proposal(self, lane: Lane, request: int, message: m.AlterPartition) -> None:
        """Pass a partition's proposal on, and the answer back."""
        if self._relays >= RELAYS_MAX:
            lane.reply(request, m.Refused(code=NotControllerError.code, reason=f"{RELAYS_MAX} proposals are under way"))
            return
        self._relays += 1
        self.call(message, partial(self._on_relay_response, lane, request), RELAY_S)

    def _on_relay_response(self, lane: Lane, request: int, reply: m.AnyMessage | LaneError) -> None:
        self._relays -= 1
        if isinstance(reply, m.PartitionAltered):
            lane.reply(request, reply)
            return
        if _error_code(reply) == StaleBrokerEpochError.code:
            self._step(Stale())
        if isinstance(reply, RefusedError):
            lane.reply(request, m.Refused(code=reply.code, reason=reply.reason, leader_epoch=reply.leader_epoch))
        else:
            lane.reply(request, m.Refused(code=NotControllerError.code, reason=f"no controller answers: {reply}"))


def _error_code(reply: m.AnyMessage | LaneError) -> int:
    """Kafka's code of a refusal; 0 if there was no answer."""
    return reply.code if isinstance(reply, RefusedError) else 0
