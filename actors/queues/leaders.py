"""How a Queue reaches the leaders of other partitions. It asks its Node, so that it needs no image of the metadata."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from logeion.wire.buffers import Buffer

from ..backoff import backoff_delay_s
from ..lanes.alarm import Alarm
from ..lanes.calls import future_result_setter
from ..lanes.lane import Lane, LaneClosed, LaneError, OnMessage, OnReply
from ..messages import AnyMessage, FindLeader, LeaderFound, Message, Ping
from ..runtime.cluster.leader_lanes import Route, dial_leader
from ..runtime.companion import CompanionShell

NODE_S, ANSWER_S = 1.0, 15.0
# How often Node is asked whether the partition has another leader, while a request is unanswered.
CHECK_S = 0.25
_PROBE = Ping()


async def find_leader(shell: CompanionShell, question: FindLeader) -> LeaderFound:
    """Node's answer. Raises ``LaneError``."""
    if shell.node_lane is None:
        raise LaneClosed("the node agent does not run")
    found = await shell.node_lane.request(question, timeout_s=NODE_S)
    assert isinstance(found, LeaderFound)
    return found


def route_to_leader(found: LeaderFound) -> Route:
    return Route(found.topic_id, found.partition, found.leader, found.epoch)


class LeaderLane:
    """A lane to a leader, or to the actor beside it. It closes when a request waits for a leader that was replaced.

    It is in no pool: a store's session begins and ends with its lane, so a request must never pass to a new lane.
    """

    def __init__(self, shell: CompanionShell, question: FindLeader, found: LeaderFound, lane: Lane) -> None:
        self.found: LeaderFound = found
        self.lane: Lane = lane
        self._shell = shell
        self._question = question
        self._alarm = Alarm(shell.loop, self._check_leader_epoch)

    @classmethod
    async def dial(
        cls,
        shell: CompanionShell,
        question: FindLeader,
        found: LeaderFound,
        socket_of: Callable[[str, int], str],
        on_message: OnMessage | None = None,
    ) -> LeaderLane:
        """``socket_of(topic_id, partition)`` names the actor at the other end. Raises ``LaneError``."""
        name = socket_of(found.topic_id, found.partition)
        where = shell.spec.run_dir if found.leader == shell.spec.node else (found.host, found.port)
        return cls(
            shell, question, found, await dial_leader(shell.system, route_to_leader(found), name, where, on_message)
        )

    def call(self, message: Message, on_reply: OnReply, payload: Sequence[Buffer] = ()) -> None:
        """See ``Lane.call``."""
        shell = self._shell
        self._alarm.set_if_earlier(shell.loop.time() + CHECK_S)
        if self.found.leader == shell.spec.node:
            shell.suspicion.call_with_hang_detection(
                self.lane, message, payload, on_reply=on_reply, timeout_s=ANSWER_S, probe=_PROBE
            )
        else:
            self.lane.call(message, payload, on_reply=on_reply, timeout_s=ANSWER_S)

    async def request(self, message: Message, payload: Sequence[Buffer] = ()) -> AnyMessage:
        """See ``Lane.request``."""
        answered: asyncio.Future[AnyMessage | LaneError] = self._shell.loop.create_future()
        self.call(message, future_result_setter(answered), payload)
        if isinstance(reply := await answered, LaneError):
            raise reply
        return reply

    def _check_leader_epoch(self) -> None:
        def on_leader_found(found: AnyMessage | LaneError) -> None:
            if isinstance(found, LeaderFound) and found.epoch > self.found.epoch:
                self.lane.close("the partition has a new leader epoch")

        if self.lane.pending_request_count:
            self._alarm.set_if_earlier(self._shell.loop.time() + CHECK_S)
            if self._shell.node_lane is not None:
                self._shell.node_lane.call(self._question, on_reply=on_leader_found, timeout_s=NODE_S)


class Retries:
    """The pauses between the attempts to reach a leader, and the moments at which a warning is due."""

    # The pauses grow slowly, so that they are still short when a fail-over ends.
    PAUSE_S, PAUSE_MAX_S, GROWTH = 0.01, 0.25, 1.08
    WARN_FIRST, WARN_EVERY = 48, 240

    def __init__(self, warn: Callable[[object], None]) -> None:
        self.failures: int = 0
        self._warn = warn

    async def back_off(self, cause: object) -> None:
        """An attempt has failed."""
        self.failures += 1
        if self.failures % self.WARN_EVERY == self.WARN_FIRST:
            self._warn(cause)
        await asyncio.sleep(backoff_delay_s(self.failures, self.PAUSE_S, self.PAUSE_MAX_S, self.GROWTH))
