"""One mirror on one node: its connections to both clusters, and its tasks. A task that fails is started again."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from functools import cached_property

from logeion.client.admin.mirror_source import source_cluster
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import Metadata
from logeion.wire.apis import MetadataResponse
from logeion.wire.copies import CLIENT_ID
from logeion.wire.errors import ConfigError, KafkaError, LogeionError
from logeion.wire.mirrors import PAUSED, RUNNING, STOPS, MirrorDescription, PartitionStatus

from .. import messages as m
from ..gateway.core.cluster_view import ClusterView
from ..gateway.core.requests import Deadline, ask_applied
from ..metadata.mirrors import MirrorChanged, MirrorStop
from ..node.admin.connections import UserCluster
from ..node.monitor.peers import Peers
from . import shares
from .copier import Copier
from .ends import Place, ends_of
from .memory import Memory
from .sync import Sync

log: logging.Logger = logging.getLogger(__name__)

REQUEST_S = 15.0
# The pauses between two looks: at the metadata, at the copier's stops, and at the ends of what is not being copied.
FOLLOW_S, STOPS_S, ENDS_S = 0.05, 0.25, 2.0
RESTART_S = 5.0
STOPS_MAX = 1_000


class PinnedMetadata(Metadata):
    """Refuses another cluster at the source's address, whose topics and offsets would be mixed into the copy."""

    def __init__(self, pinned: str, own: str) -> None:
        super().__init__()
        self._pinned, self._own = pinned, own

    def apply(self, response: MetadataResponse, *, everything: bool) -> None:
        if response.cluster_id == self._own:
            raise ConfigError("the source's address leads to this cluster itself: correct the address")
        if self._pinned and response.cluster_id and response.cluster_id != self._pinned:
            raise ConfigError(
                f"the source's address leads to cluster {response.cluster_id}, but this mirror copies {self._pinned}: "
                "correct the address, or promote the mirror with --force"
            )
        super().apply(response, everything=everything)


class LocalMirror:
    """It is replaced when the mirror's state or its access to the source changes."""

    def __init__(self, stored: MirrorChanged, cluster: ClusterView, peers: Peers, memory: Memory) -> None:
        self.stored: MirrorChanged = stored
        self.name: str = stored.definition.name
        self._cluster, self._run_dir, self._memory = cluster, peers.run_dir, memory
        self.target: Cluster = UserCluster(peers, m.ConsoleClient(principal=None, host=m.MIRROR), REQUEST_S, CLIENT_ID)
        self._opened: list[Cluster] = [self.target]
        self._copier: Copier | None = None
        self._followed = -1
        # The partitions led here that are paused or stopped, and their ends here and at the source.
        self._resting: list[Place] = []
        self._ends: dict[Place, int] = {}
        self._source_ends: dict[Place, int] = {}
        self._failures: dict[str, str] = {}
        self._syncs = False

    def fits(self, stored: MirrorChanged | None) -> bool:
        """Whether this object can go on with the mirror as it is stored now."""
        return stored is not None and _fixed_part(stored) == _fixed_part(self.stored)

    @cached_property
    def source(self) -> Cluster:
        """Raises ConfigError or OSError if this node cannot load the TLS files."""
        definition = self.stored.definition
        source = source_cluster(
            definition.source,
            self.stored.secrets,
            scratch=self._run_dir,
            client_id=CLIENT_ID,
            request_timeout_s=REQUEST_S,
            deadline_s=REQUEST_S,
        )
        source.metadata = PinnedMetadata(definition.source_cluster_id, self._cluster.image.cluster_id)
        self._opened.append(source)
        return source

    @cached_property
    def sync(self) -> Sync:
        """Raises as ``source`` does."""
        return Sync(
            self.stored.definition,
            self.source,
            self.target,
            active=lambda: self.fits(self._cluster.image.mirrors.get(self.name)),
            stopped=lambda: shares.stopped(self._cluster.image),
            confirm=lambda: self._cluster.confirmation.confirm(REQUEST_S),
            promoted=lambda: shares.promoted(self._cluster.image),
            memory=self._memory,
        )

    def report(self) -> MirrorDescription:
        """This node's part of the mirror's description."""
        self._follow()
        rows = self._copier.status() if self._copier else []
        for topic, number in self._resting:
            end, source_end = (ends.get((topic, number), -1) for ends in (self._ends, self._source_ends))
            rows.append(PartitionStatus(topic=topic, partition=number, state=PAUSED, end=end, source_end=source_end))
        return MirrorDescription(
            definition=self.stored.definition,
            state=self.stored.state,
            partitions=rows,
            problems=[*self._failures.values(), *(self.sync.problems if self._syncs else ())],
            notes=self.sync.notes if self._syncs else [],
        )

    async def run(self) -> None:
        """Work until cancelled."""
        jobs = {"follow the metadata": self._keep_following, "read the ends": self._watch_ends}
        if self.stored.state == RUNNING:
            jobs |= {"copy records": self._copy, "store stops": self._store_stops, "copy topics and groups": self._sync}
        try:
            await asyncio.gather(*(self._keep(what, job) for what, job in jobs.items()), return_exceptions=True)
        finally:
            for cluster in self._opened:
                await cluster.close()

    async def _keep(self, what: str, job: Callable[[], Awaitable[None]]) -> None:
        """Repeat the job. Whatever one source answers, the process must go on for the other mirrors."""
        while True:
            # A failure stays visible until the job has run for a while, so that an alert sees one that repeats.
            recovered = self._cluster.loop.call_later(4 * RESTART_S, self._failures.pop, what, "")
            try:
                await job()
            except Exception as error:
                expected = isinstance(error, LogeionError | OSError)
                cause = error if expected else f"{type(error).__name__}; its log has the details"
                problem = f"node {self._cluster.node} cannot {what}: {cause}"
                if self._failures.get(what) != problem:
                    log.error("mirror %s: %s", self.name, problem, exc_info=None if expected else error)
                self._failures[what] = problem
            else:
                continue
            finally:
                recovered.cancel()
            await asyncio.sleep(RESTART_S)

    async def _keep_following(self) -> None:
        while True:
            self._follow()
            await asyncio.sleep(FOLLOW_S)

    def _follow(self) -> None:
        """Give the copier the partitions that this node leads, and their share of the limit."""
        image, node = self._cluster.image, self._cluster.node
        if self._followed == image.version or self.name not in image.mirrors:
            return
        self._followed, self._resting = image.version, []
        copied, in_all = [], 0
        for leader, assigned in shares.partitions(image, self.name):
            rests = self.stored.state == PAUSED or (assigned.topic_id, assigned.partition) in image.mirror_stops
            in_all += not rests
            if leader == node and rests:
                self._resting.append((assigned.topic, assigned.partition))
            elif leader == node:
                copied.append(assigned)
        if self._copier is not None:
            limit = image.mirrors[self.name].definition.bytes_per_second
            self._copier.assign(copied)
            self._copier.bytes_per_s = limit * len(copied) / max(in_all, 1)

    async def _copy(self) -> None:
        self._copier = copier = Copier(
            self.source,
            self.target,
            mirror=self.name,
            node=self._cluster.node,
            created_ms=self.stored.created_ms,
            now_ms=self._cluster.system.true_ms,
        )
        self._followed = -1
        try:
            await copier.run()
        finally:
            self._copier = None

    def _new_stops(self) -> list[MirrorStop]:
        self._follow()
        return [
            MirrorStop(topic_id=topic.topic_id, partition=row.partition, state=row.state, reason=row.error)
            for row in (self._copier.status() if self._copier else ())
            if row.state in STOPS and (topic := self._cluster.image.topic(row.topic))
        ]

    async def _store_stops(self) -> None:
        cluster = self._cluster
        while True:
            await asyncio.sleep(STOPS_S)
            # A node that was cut off judges by an old end of the log. So it first learns whether it still leads.
            if self._new_stops() and await cluster.confirmation.confirm(REQUEST_S, began=cluster.loop.time()):
                request = m.StopCopies(name=self.name, stops=self._new_stops()[:STOPS_MAX])
                with contextlib.suppress(KafkaError):
                    await ask_applied(cluster, request, m.Recorded, Deadline(REQUEST_S))
                self._follow()

    async def _watch_ends(self) -> None:
        """The lag of a paused or stopped partition goes on growing."""
        while True:
            places = self._resting
            self._ends = await ends_of(self.target, places, REQUEST_S)
            self._source_ends = await ends_of(self.source, places, REQUEST_S) if places else {}
            await asyncio.sleep(ENDS_S if places else STOPS_S)

    async def _sync(self) -> None:
        """Wait until it is this node's turn, and return when the turn ends."""
        cluster = self._cluster
        while shares.syncing_node(cluster.image) != cluster.node:
            await asyncio.sleep(STOPS_S)
        sync = self.sync
        try:
            await self.source.start()
        except LogeionError as error:
            # The first round would tell this only after all its retries.
            sync.problems = [f"at the source: {error}"]
        task = asyncio.create_task(sync.run())
        self._syncs = True
        try:
            while not task.done() and shares.syncing_node(cluster.image) == cluster.node:
                await asyncio.wait([task], timeout=STOPS_S)
            if task.done():
                task.result()
        finally:
            self._syncs = False
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


def _fixed_part(stored: MirrorChanged) -> tuple[object, ...]:
    return stored.mirror_id, stored.state, stored.definition.source, stored.secrets
