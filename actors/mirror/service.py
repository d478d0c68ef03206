"""The mirrors of this node as the metadata log has them, and their progress on all nodes."""

from __future__ import annotations

import asyncio
import logging

from logeion.wire.errors import RequestTimedOutError
from logeion.wire.mirrors import PROMOTED, MirrorDescription

from .. import messages as m
from ..component import Component
from ..node.monitor.peers import Peers
from ..rules.mirrors import require_mirror
from ..runtime.cluster.cluster_view import ClusterView
from . import shares
from .local import LocalMirror
from .memory import Memory

log: logging.Logger = logging.getLogger(__name__)

# How long another node may take for its report.
REPORT_S = 2.0


class Mirrors(Component):
    """Runs a ``LocalMirror`` for each mirror that is not promoted."""

    def __init__(self, cluster: ClusterView, peers: Peers) -> None:
        super().__init__(cluster.loop)
        self.cluster: ClusterView = cluster
        self.peers: Peers = peers
        self._running: dict[str, tuple[LocalMirror, asyncio.Task[None]]] = {}
        self._memories: dict[str, Memory] = {}

    def on_metadata_changed(self) -> None:
        """Start and end mirrors after a change of the metadata."""
        stored = self.cluster.image.mirrors
        for name, (mirror, task) in list(self._running.items()):
            if not mirror.is_compatible_with(stored.get(name)):
                del self._running[name]
                task.cancel()
        ids = [each.mirror_id for each in stored.values() if each.state != PROMOTED]
        self._memories = {mirror_id: self._memories.get(mirror_id) or Memory() for mirror_id in ids}
        for name, wanted in stored.items():
            if wanted.state != PROMOTED and name not in self._running:
                log.info("mirror %s of %s is %s", name, wanted.definition.source.bootstrap_servers, wanted.state)
                mirror = LocalMirror(wanted, self.cluster, self.peers, self._memories[wanted.mirror_id])
                self._running[name] = (mirror, self.spawn(mirror.run()))

    def get_running_mirror(self, name: str) -> LocalMirror:
        """Raises ``KafkaError``. The Gateway answers for a promoted mirror, when the client asks again."""
        if require_mirror(self.cluster.image, name).state == PROMOTED:
            raise RequestTimedOutError(f"mirror {name} has just been promoted")
        return self._running[name][0]

    def is_running(self, mirror: LocalMirror) -> bool:
        """False once a change has replaced or ended it. Its connections then close."""
        return any(mirror is running for running, _ in self._running.values())

    async def describe(self, name: str) -> MirrorDescription:
        """The progress on all nodes. Each answers once it has the metadata that this node has. Raises KafkaError."""
        cluster, others = self.cluster, self.peers.other_unfenced_nodes()
        question = m.DescribeMirror(name=name, applied=cluster.applied, own=True)
        asked = (self.peers.try_request(node, m.MIRROR, question, m.MirrorDescribed, REPORT_S) for node in others)
        answers = zip(others, await asyncio.gather(*asked), strict=True)
        reports = {node: answer.description if answer else None for node, answer in answers}
        reports[cluster.node] = self.get_running_mirror(name).describe_local_progress()
        return shares.merge_reports(cluster.image, cluster.image.mirrors[name], reports)
