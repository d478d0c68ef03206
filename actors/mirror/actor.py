"""The mirror process. It runs on each node while the cluster has a mirror that is not promoted.

See docs/design/mirrors.md#the-mirror-process.
"""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from msgspec.structs import replace

from logeion.wire.errors import InvalidRequestError, KafkaError, RequestTimedOutError

from .. import messages as m
from ..gateway.core.lane_errors import MIRROR, as_kafka
from ..gateway.core.requests import Deadline, until_applied
from ..lanes.kept_lane import raise_errors
from ..lanes.lane import Lane, LaneError, socket_path
from ..lanes.stream import Frame
from ..node.monitor.peers import Peers
from ..runtime.cluster_view import ClusterView
from ..runtime.shell import Shell
from . import promotion, shares
from .service import REPORT_S, Mirrors

log: logging.Logger = logging.getLogger(__name__)

QUESTIONS_MAX = 1_000


class MirrorShell(Shell):
    """Follows the metadata log as a Gateway does, and answers other actors. It stores nothing, so it may just end."""

    async def start(self) -> None:
        """Begin once the metadata is current: an old image may show a mirror that has been promoted since."""
        spec, config = self.spec, self.config
        cluster = self._cluster = ClusterView(spec.node, config, Path(spec.data_dir), self.loop, self.system)
        peers = Peers(
            self.system, spec.node, spec.run_dir, alone=not config.cluster.voters, image=lambda: cluster.image
        )
        self.mirrors: Mirrors = Mirrors(cluster, peers)
        self._answers: set[asyncio.Task[None]] = set()
        self._metadata = cluster.follow(spec.run_dir, self._on_applied)
        while not await cluster.confirmation.catch_up():
            log.warning("waiting for the leader of the metadata quorum, which knows the state of each mirror")
        self.mirrors.follow()
        self.system.listen(socket_path(spec.run_dir, m.MIRROR), self._on_lane)

    def _on_applied(self, message: m.Committed) -> None:
        if self.serves:
            self.mirrors.follow()

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._on_message

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        task = self.loop.create_task(self._reply(lane, request, message))
        self._answers.add(task)
        task.add_done_callback(self._answers.discard)
        task.add_done_callback(raise_errors)

    async def _reply(self, lane: Lane, request: int, message: m.AnyMessage) -> None:
        try:
            answer = await self._answer(message)
        except KafkaError as error:
            answer = m.Refused(code=error.code, reason=str(error))
        lane.reply(request, answer)

    async def _answer(self, message: m.AnyMessage) -> m.Message:
        if not isinstance(message, m.DescribeMirror | m.PreparePromotion):
            raise InvalidRequestError(f"{self.spec.actor} does not answer {type(message).__name__}")
        if len(self._answers) > QUESTIONS_MAX:
            raise RequestTimedOutError(f"{self.spec.actor} is busy with other questions")
        await until_applied(self._cluster, message.applied, Deadline(REPORT_S))
        if isinstance(message, m.PreparePromotion):
            return await self._prepare(message)
        if message.own:
            return m.MirrorDescribed(description=self.mirrors.named(message.name).report())
        return m.MirrorDescribed(description=await self.mirrors.describe(message.name))

    async def _prepare(self, message: m.PreparePromotion) -> m.PromotionPrepared:
        deadline, node = Deadline(message.timeout_ms / 1000), shares.syncing_node(self._cluster.image)
        if message.force:
            return await promotion.forced(self.mirrors, message.name, deadline)
        if node is None or node == self.spec.node:
            return await promotion.Orderly(self.mirrors, message.name, deadline).prepare()
        # That node first gets our metadata, so two nodes cannot pass the question back and forth.
        passed = replace(message, applied=self._cluster.applied)
        try:
            return await self.mirrors.peers.ask(node, m.MIRROR, passed, m.PromotionPrepared, deadline.left + REPORT_S)
        except LaneError as error:
            raise as_kafka(error, MIRROR) from error
