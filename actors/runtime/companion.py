"""The shell of a companion: an actor that lives beside a partition's leader, for one leader epoch."""

from __future__ import annotations

import asyncio
import logging
from functools import cached_property, partial
from typing import NoReturn

from logeion.wire.errors import FencedLeaderEpochError, NotLeaderOrFollowerError, UnknownServerError

from ..lanes.kept_lane import dial_until_accepted
from ..lanes.lane import Lane, LaneClosed, LaneError, OnMessage, RefusedError, socket_path
from ..lanes.suspicion import Suspicion
from ..messages import Message, leader_socket_name
from ..messages.exit_codes import EXIT_LOST
from .cluster.limit_reports import LimitReports
from .shell import Shell
from .specs import CompanionSpec
from .system import System

log: logging.Logger = logging.getLogger(__name__)


# The longest pause between two attempts to dial.
RETRY_S = 0.01
# How long a start may wait for its partition and its index.
START_S = 15.0
_RESIGNED = (NotLeaderOrFollowerError.code, FencedLeaderEpochError.code)


class CompanionShell(Shell):
    """Reaches the actors of its leader epoch, and ends when one of them is lost."""

    spec: CompanionSpec

    def __init__(self, spec: CompanionSpec, system: System) -> None:
        super().__init__(spec, system)
        self.suspicion: Suspicion = Suspicion(self.loop, self.send_to_node)

    async def stop(self) -> None:
        """Stop listening. Everything that was answered is in the log already."""
        if self.listener is not None:
            self.listener.close()

    @cached_property
    def limit_reports(self) -> LimitReports:
        """Made at the first use, because most companions need none."""
        return LimitReports(self.loop, self.send_to_node)

    @cached_property
    def start_deadline(self) -> float:
        """When the start is given up. The time counts from the first dial."""
        return self.loop.time() + START_S

    async def dial_partition_leader(self) -> Lane:
        """A lane to the leader beside which this actor lives."""
        return await self.dial_same_epoch_actor(leader_socket_name(self.spec.topic_id, self.spec.partition))

    async def dial_same_epoch_actor(self, name: str, on_message: OnMessage | None = None) -> Lane:
        """A lane to the actor behind that socket, once that actor has this leader epoch.

        This actor ends when that lane closes.
        """
        path = socket_path(self.spec.run_dir, name)
        dial = partial(self.system.dial, path, on_message=on_message, on_closed=self._on_lane_closed)
        try:
            async with asyncio.timeout_at(self.start_deadline):
                return await dial_until_accepted(dial, self._has_same_epoch, longest_s=RETRY_S)
        except TimeoutError as error:
            self.on_leader_lost(f"{name} of epoch {self.spec.epoch} does not answer", error)

    def _has_same_epoch(self, lane: Lane) -> bool:
        """Whether the actor at the other end has the epoch of this start. A later one ends this actor."""
        peer = lane.peer
        assert peer is not None
        if peer.epoch == self.spec.epoch:
            return True
        if (peer.epoch or -1) > self.spec.epoch:
            self.on_leader_lost(f"epoch {self.spec.epoch} is over, {peer.actor} has {peer.epoch}")
        lane.on_closed = None
        return False

    def _on_lane_closed(self, lane: Lane, reason: str) -> None:
        self.on_leader_lost(
            f"the lane to {lane.peer.actor if lane.peer is not None else 'nobody yet'} closed: {reason}"
        )

    def on_leader_lost(self, reason: str, cause: object = None) -> NoReturn:
        """End the actor, because its partition or index is in doubt. Node starts the next incarnation.

        ``cause`` is the error or the wrong answer, if any. A peer that ends or resigns logs its own failure.
        """
        resigned = isinstance(cause, RefusedError) and cause.code in _RESIGNED
        usual = cause is None or resigned or isinstance(cause, LaneClosed)
        log.log(logging.INFO if usual else logging.WARNING, "%s ends: %s", self.spec.actor, reason)
        self.system.exit(EXIT_LOST)

    def log_error_and_exit(self, error: BaseException, *, starting: bool = False) -> NoReturn:
        """A leader that resigns or ends during a request is no failure of its companion."""
        if isinstance(error, LaneError):
            self.on_leader_lost(str(error), error)
        super().log_error_and_exit(error, starting=starting)

    async def request_or_exit[Reply: Message](self, lane: Lane, message: Message, expected: type[Reply]) -> Reply:
        """The answer to a request of the start. The actor ends if no answer comes."""
        try:
            reply = await lane.request(message, timeout_s=max(0.1, self.start_deadline - self.loop.time()))
        except LaneError as error:
            self.on_leader_lost(f"{type(message).__name__} was not answered: {error}", error)
        if not isinstance(reply, expected):
            raise UnknownServerError(f"{type(reply).__name__} came where {expected.__name__} was due")
        return reply
