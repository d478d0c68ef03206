"""Keeps out the nodes whose release is older than the previous one (docs/design/cluster.md#nodes-that-are-too-old).

Up to 0.6.0, a node does not tell its release. But its Controller shows whether it knows a message that came with 0.6.0:
it then refuses that message, and otherwise closes the connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

import msgspec

from logeion.wire.errors import UnsupportedVersionError

from .. import messages as m
from ..lanes.lane import Lane, LaneClosed, LaneError, LaneTimeout
from ..metadata.features import WAY_TO_UPGRADE, format_too_old

ANSWER_S = 5.0
# So many questions to one process must end with a closed lane, each asked after the last closing. One kill or reset
# closes several lanes at once.
CLOSINGS = 3
# A node that is refused is asked again after this time. Each question costs a node that is too old its connection.
ASK_AGAIN_S = 10.0
GIVEN_UP = "given up"

_SINCE_PREVIOUS_RELEASE = m.ClientActed(kind="", user="", host="", client_id="", changes=[])


def describe_refusal(node: int) -> str:
    """Why this node is kept out, and what helps."""
    return f"{format_too_old([node])}: restart it with the cluster's release. As a rule, {WAY_TO_UPGRADE}"


class _Process(msgspec.Struct):
    """What is known of one start of a node's Controller."""

    hello: m.Hello
    is_supported: bool = False
    closings: int = 0
    asked_at: float = 0.0


class Releases:
    """Judges the Controllers of other nodes, each start once. ``on_too_old`` gets a node that is found too old."""

    def __init__(self, on_too_old: Callable[[int], None] = lambda node: None) -> None:
        self._on_too_old = on_too_old
        self._processes: dict[int, _Process] = {}
        # The lanes whose answer is awaited, and what is to be called if it comes.
        self._waiting: dict[Lane, list[Callable[[bool], object]]] = {}

    @property
    def too_old(self) -> set[int]:
        """The nodes that were too old when they were last heard."""
        return {node for node, process in self._processes.items() if process.closings >= CLOSINGS}

    def admit(self, lane: Lane, request: int, take: Callable[[], None]) -> None:
        """Call ``take`` for a message on this lane, in order, once its node is known to be new enough.

        The request of a node that is too old is refused. That node is asked again now and then, because nobody dials
        a node without a vote.
        """
        peer = lane.peer
        assert peer is not None
        process = self._find_process(peer)
        if process is not None and process.closings >= CLOSINGS:
            lane.reply(request, m.Refused(code=UnsupportedVersionError.code, reason=describe_refusal(peer.node)))
            if peer.kind == "controller" and lane.loop.time() >= process.asked_at + ASK_AGAIN_S:
                self._ask(lane, process, lambda is_supported: None)
        elif process is not None and peer.kind == "controller" and (not process.is_supported or lane in self._waiting):
            self._ask(lane, process, lambda is_supported: take() if is_supported else None)
        else:
            take()

    async def verify(self, lane: Lane) -> Lane:
        """This new lane to a Controller, if its node is new enough. Otherwise closes it, and raises ``LaneClosed``.

        A node that was found too old is asked again, so that a false verdict does not last.
        """
        assert lane.peer is not None
        process = self._find_process(lane.peer)
        if process is None or process.is_supported:
            return lane
        answer: asyncio.Future[bool] = lane.loop.create_future()
        self._ask(lane, process, lambda is_supported: None if answer.done() else answer.set_result(is_supported))
        try:
            if await answer and not lane.closed:
                return lane
        except asyncio.CancelledError:
            lane.close(GIVEN_UP)
            raise
        raise LaneClosed(f"node {lane.peer.node} has not shown that its release is new enough")

    def _find_process(self, peer: m.Hello) -> _Process | None:
        """The Controller of the peer's node. None if there is no doubt about that node, or no way to ask."""
        if peer.protocol >= m.PROTOCOL:
            self._processes.pop(peer.node, None)
            return None
        known = None if peer.kind == "command" else self._processes.get(peer.node)
        is_same = known is not None and (known.hello.pid, known.hello.incarnation) == (peer.pid, peer.incarnation)
        if peer.kind == "controller" and not is_same:
            known = self._processes[peer.node] = _Process(peer)
        return known

    def _ask(self, lane: Lane, process: _Process, then: Callable[[bool], object]) -> None:
        if lane.closed:
            then(False)
        elif lane in self._waiting:
            self._waiting[lane].append(then)
        else:
            self._waiting[lane] = [then]
            process.asked_at = lane.loop.time()
            on_reply = partial(self._on_reply, lane, process, process.closings)
            lane.call(_SINCE_PREVIOUS_RELEASE, on_reply=on_reply, timeout_s=ANSWER_S)

    def _on_reply(self, lane: Lane, process: _Process, closings_before: int, reply: m.AnyMessage | LaneError) -> None:
        if isinstance(reply, LaneTimeout):
            lane.close("the peer does not answer")
        elif not isinstance(reply, LaneClosed):
            process.is_supported, process.closings = True, 0
        elif not process.is_supported and process.closings == closings_before and str(reply) != GIVEN_UP:
            process.closings += 1
            if process.closings == CLOSINGS:
                self._on_too_old(process.hello.node)
        for then in self._waiting.pop(lane):
            then(process.is_supported and not lane.closed)
