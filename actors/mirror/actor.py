"""The mirror process. It runs on each node while the cluster has a mirror that is not promoted.

See docs/design/mirrors.md#the-mirror-process.
"""

from __future__ import annotations

import logging
from pathlib import Path

from msgspec.structs import replace

from logeion.wire.errors import KafkaError, RequestTimedOutError

from .. import messages as m
from ..component import handles
from ..gateway.core.lane_errors import MIRROR, to_kafka_error
from ..gateway.core.requests import Deadline, wait_until_applied
from ..lanes.lane import Lane, LaneError
from ..node.monitor.peers import Peers
from ..runtime.cluster.cluster_view import ClusterView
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
        self._metadata = cluster.follow_metadata(spec.run_dir, self._on_metadata_applied)
        while not await cluster.confirmation.catch_up_metadata():
            log.warning("waiting for the leader of the metadata quorum, which knows the state of each mirror")
        self.mirrors.on_metadata_changed()
        self.listen(m.MIRROR)

    def _on_metadata_applied(self, message: m.Committed) -> None:
        if self.serves:
            self.mirrors.on_metadata_changed()

    @handles(m.DescribeMirror, m.PreparePromotion)
    async def on_request(self, lane: Lane, request: int, message: m.DescribeMirror | m.PreparePromotion) -> m.Message:
        try:
            return await self._handle_request(message)
        except KafkaError as error:
            return m.Refused(code=error.code, reason=str(error))

    async def _handle_request(self, message: m.DescribeMirror | m.PreparePromotion) -> m.Message:
        if len(self.tasks) > QUESTIONS_MAX:
            raise RequestTimedOutError(f"{self.spec.actor} is busy with other questions")
        await wait_until_applied(self._cluster, message.applied, Deadline(REPORT_S))
        if isinstance(message, m.PreparePromotion):
            return await self._prepare_promotion(message)
        if message.own:
            return m.MirrorDescribed(
                description=self.mirrors.get_running_mirror(message.name).describe_local_progress()
            )
        return m.MirrorDescribed(description=await self.mirrors.describe(message.name))

    async def _prepare_promotion(self, message: m.PreparePromotion) -> m.PromotionPrepared:
        deadline, node = Deadline(message.timeout_ms / 1000), shares.syncing_node(self._cluster.image)
        if message.force:
            return await promotion.prepare_forced_promotion(self.mirrors, message.name, deadline)
        if node is None or node == self.spec.node:
            return await promotion.Orderly(self.mirrors, message.name, deadline).prepare_promotion()
        # That node first gets our metadata, so two nodes cannot pass the question back and forth.
        passed = replace(message, applied=self._cluster.applied)
        try:
            return await self.mirrors.peers.request(
                node, m.MIRROR, passed, m.PromotionPrepared, deadline.remaining_s + REPORT_S
            )
        except LaneError as error:
            raise to_kafka_error(error, MIRROR) from error
