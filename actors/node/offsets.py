"""The offsets of the whole cluster, gathered only when an HTTP client asks for them.

This host's Partitions report where their logs begin and end; the Nodes of other hosts report the logs led there. The
group index of each offsets partition, on any host, reports the groups' committed offsets.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from logeion.wire.errors import InvalidRequestError

from .. import messages as m
from ..features import SETTINGS, supports
from ..lanes.lane import Lane, LaneError, socket_path
from ..lanes.stream import Frame
from ..metadata import BrokerRegistered, MetadataImage, PartitionChanged
from ..offsets_topic import OFFSETS_TOPIC, index_socket
from ..runtime.system import System
from .offset_samples import Offsets

log: logging.Logger = logging.getLogger(__name__)

Result = TypeVar("Result")

# Later answers are left out: Prometheus waits 10 s for the whole page.
POSITIONS_S, LOGS_S = 4.0, 2.0


class OffsetsGathering:
    """Gathers the offsets.

    ``leaders`` are the lanes to this host's Partitions, ``image`` the cluster as it is known now. A node that is
    ``alone`` asks no other node.
    """

    def __init__(
        self,
        system: System,
        node: int,
        run_dir: Path,
        *,
        alone: bool,
        image: Callable[[], MetadataImage],
        leaders: Callable[[], list[Lane]],
    ) -> None:
        self._system = system
        self._loop = system.loop
        self._node = node
        self._run_dir = run_dir
        self._alone = alone
        self._image = image
        self._leaders = leaders
        self._gathering: asyncio.Task[Offsets] | None = None
        self._answering: set[asyncio.Task[None]] = set()

    async def gather(self) -> Offsets:
        """The offsets that arrive in time. Concurrent callers share one gathering."""
        if self._gathering is None:
            self._gathering = self._loop.create_task(self._gather())
            self._gathering.add_done_callback(self._gathered)
        return await asyncio.shield(self._gathering)

    def _gathered(self, task: asyncio.Task[Offsets]) -> None:
        self._gathering = None

    async def _gather(self) -> Offsets:
        image, offsets = self._image(), Offsets()
        # Positions first: a log never ends before a position that was committed earlier.
        topic = image.topic(OFFSETS_TOPIC)
        if topic is not None:
            asked = [self._positions(state, offsets.groups) for state in topic.partitions.values()]
            await asyncio.gather(*(_within(POSITIONS_S, one, None) for one in asked))
        others = [
            self._logs_of(broker)
            for broker in image.brokers.values()
            if broker.node != self._node and broker.node not in image.fenced
        ]
        for logs in await asyncio.gather(self._logs_here(), *(_within(LOGS_S, one, []) for one in others)):
            offsets.logs.update(((one.topic_id, one.partition), one) for one in logs)
        return offsets

    async def _positions(self, state: PartitionChanged, groups: list[m.GroupPositions]) -> None:
        """Add what the groups of one offsets partition have committed, as far as it comes."""
        name = index_socket(state.topic_id, state.partition)
        if state.leader == self._node:
            lane = await self._system.dial(socket_path(self._run_dir, name))
        else:
            lane = await self._dial(self._image().brokers.get(state.leader), name)
        try:
            more, after = True, None
            while more:
                page = await lane.request(m.ListPositions(after=after), timeout_s=POSITIONS_S)
                if not isinstance(page, m.PositionsListed) or not page.groups:
                    break
                groups += page.groups
                more, after = page.more, page.groups[-1].group
        finally:
            lane.close("that was all")

    async def _logs_of(self, broker: BrokerRegistered) -> list[m.LogEnds]:
        """The ends of the logs that another host leads."""
        lane = await self._dial(broker, "node")
        try:
            reply = await lane.request(m.DescribeLogs(), timeout_s=LOGS_S)
        finally:
            lane.close("that was all")
        return reply.logs if isinstance(reply, m.LogsDescribed) else []

    async def _dial(self, broker: BrokerRegistered | None, target: str) -> Lane:
        if broker is None:
            raise LaneError(f"there is no leader for {target}")
        if self._alone or not supports(broker.features, SETTINGS, 1):
            raise LaneError(f"node {broker.node} is of a release that does not tell offsets")
        return await self._system.dial_host(broker.cluster_host, broker.cluster_port, target)

    async def _logs_here(self) -> list[m.LogEnds]:
        """The ends of the logs that this host leads, from the Partitions that answer."""

        async def ask(lane: Lane) -> m.LogEnds | None:
            with suppress(LaneError):
                reply = await lane.request(m.DescribeLog(), timeout_s=LOGS_S / 2)
                hello = lane.peer
                if isinstance(reply, m.LogDescribed) and hello is not None:
                    assert hello.topic_id is not None and hello.partition is not None
                    return m.LogEnds(hello.topic_id, hello.partition, reply.log_start, reply.high_watermark)
            return None

        return [one for one in await asyncio.gather(*map(ask, self._leaders())) if one is not None]

    # Other hosts' Nodes

    def on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        """The Node of another host asks."""
        if isinstance(message, m.DescribeLogs):
            task = self._loop.create_task(self._answer(lane, request))
            self._answering.add(task)
            task.add_done_callback(self._answering.discard)
        else:
            refusal = f"node does not answer {type(message).__name__} of another node"
            lane.reply(request, m.Refused(code=InvalidRequestError.code, reason=refusal))

    async def _answer(self, lane: Lane, request: int) -> None:
        lane.reply(request, m.LogsDescribed(logs=await self._logs_here()))


async def _within(seconds: float, work: Awaitable[Result], otherwise: Result) -> Result:
    """The result of ``work``; ``otherwise`` if the work fails or takes too long."""
    try:
        async with asyncio.timeout(seconds):
            return await work
    except (OSError, LaneError) as error:
        log.debug("offsets left out: %s", error)
        return otherwise
