"""One mirror on one node: its connections to both clusters, and its tasks. A task that fails is started again."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from functools import cached_property

from logeion.client.admin.mirror_source import build_source_cluster
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import Metadata
from logeion.wire.apis import MetadataResponse
from logeion.wire.copies import CLIENT_ID
from logeion.wire.errors import ConfigError, KafkaError, LogeionError
from logeion.wire.mirrors import PAUSED, RUNNING, MirrorDescription, PartitionStatus

from .. import messages as m
from ..component import Component
from ..gateway.core.requests import Deadline, commit_and_wait_applied
from ..kinds import MIRROR_JOB
from ..metadata.mirrors import CopyProgress, MirrorChanged, MirrorStop
from ..node.admin.connections import UserCluster
from ..node.monitor.peers import Peers
from ..restarts import Restarts
from ..runtime.cluster.cluster_view import ClusterView
from . import shares, starts
from .copier import Copier, format_source_error
from .ends import Place, fetch_end_offsets
from .job import Job
from .memory import Memory
from .sync import Sync

log: logging.Logger = logging.getLogger(__name__)

REQUEST_S = 15.0
# The least time between two looks at the metadata, and between two requests to store stops and progress.
FOLLOW_S, STORE_S = 0.05, 0.05
# The pause between two looks at the ends of what is not being copied.
ENDS_S = 2.0
HOUR_S = 3600.0
RECOVERED_S = 20.0
STOPS_MAX = 1_000


class PinnedMetadata(Metadata):
    """Refuses another cluster at the source's address, whose topics and offsets would be mixed into the copy."""

    def __init__(self, pinned: str, own: str) -> None:
        super().__init__()
        self._pinned, self._own = pinned, own

    def apply_response(self, response: MetadataResponse, *, everything: bool) -> None:
        if response.cluster_id == self._own:
            raise ConfigError("the source's address leads to this cluster itself: correct the address")
        if self._pinned and response.cluster_id and response.cluster_id != self._pinned:
            raise ConfigError(
                f"the source's address leads to cluster {response.cluster_id}, but this mirror copies {self._pinned}: "
                "correct the address, or promote the mirror with --force"
            )
        super().apply_response(response, everything=everything)


class LocalMirror(Component):
    """It is replaced when the mirror's state or its access to the source changes."""

    def __init__(self, stored: MirrorChanged, cluster: ClusterView, peers: Peers, memory: Memory) -> None:
        super().__init__(cluster.loop)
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
        self._has_resting, self._has_news = asyncio.Event(), asyncio.Event()

    def is_compatible_with(self, stored: MirrorChanged | None) -> bool:
        """Whether this object can go on with the mirror as it is stored now."""
        return stored is not None and _immutable_fields(stored) == _immutable_fields(self.stored)

    @cached_property
    def source_client(self) -> Cluster:
        """Raises ConfigError or OSError if this node cannot load the TLS files."""
        definition = self.stored.definition
        source = build_source_cluster(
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
    def synchronizer(self) -> Sync:
        """Raises as ``source_client`` does."""
        return Sync(
            self.stored.definition,
            self.source_client,
            self.target,
            active=lambda: self.is_compatible_with(self._cluster.image.mirrors.get(self.name)),
            stopped=lambda: shares.stopped_partitions(self._cluster.image),
            confirm=lambda: self._cluster.confirmation.wait_for_confirmation(REQUEST_S),
            promoted=lambda: shares.promoted_topics(self._cluster.image),
            memory=self._memory,
        )

    def describe_local_progress(self) -> MirrorDescription:
        """This node's part of the mirror's description."""
        self._update_assignment()
        rows = self._copier.partition_statuses() if self._copier else []
        for topic, number in self._resting:
            end, source_end = (ends.get((topic, number), -1) for ends in (self._ends, self._source_ends))
            rows.append(PartitionStatus(topic=topic, partition=number, state=PAUSED, end=end, source_end=source_end))
        return MirrorDescription(
            definition=self.stored.definition,
            state=self.stored.state,
            partitions=rows,
            problems=[*self._failures.values(), *(self.synchronizer.problems if self._syncs else ())],
            notes=[*starts.describe_skipped_offsets(self._cluster.image, self.name), *self.synchronizer.notes]
            if self._syncs
            else [],
        )

    async def run(self) -> None:
        """Work until cancelled."""
        jobs = {"follow the metadata": self._follow_metadata_once, "read the ends": self._poll_end_offsets}
        if self.stored.state == RUNNING:
            jobs |= {
                "copy records": self._run_copier,
                "store stops": self._save_copy_states,
                "copy topics and groups": self._run_sync_when_chosen,
            }
        try:
            await asyncio.gather(
                *(self._run_with_restarts(what, job) for what, job in jobs.items()), return_exceptions=True
            )
        finally:
            for cluster in self._opened:
                await cluster.close()

    async def _run_with_restarts(self, what: str, job: Callable[[], Awaitable[None]]) -> None:
        """Repeat the job. Whatever one source answers, the process must go on for the other mirrors."""
        restarts = Restarts(MIRROR_JOB)
        while True:
            # A failure stays visible until the job has run for a while, so that an alert sees one that repeats.
            recovered = self.start_timer(RECOVERED_S, self._failures.pop, what, "")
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
            pause = restarts.on_actor_exit(self.loop.time())
            assert pause is not None, "the rule never gives up"
            await asyncio.sleep(pause)

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        """The condition is checked after each change of the metadata."""
        while not await self._cluster.wait_until(condition, HOUR_S):
            pass

    async def _follow_metadata_once(self) -> None:
        """One look. ``_run_with_restarts`` repeats it."""
        cluster, version = self._cluster, self._cluster.image.version
        self._update_assignment()
        await asyncio.sleep(FOLLOW_S)
        await self._wait_until(lambda: cluster.image.version != version)

    def _update_assignment(self) -> None:
        """Give the copier the partitions that this node leads, and their share of the limit."""
        image, node = self._cluster.image, self._cluster.node
        if self._followed == image.version or self.name not in image.mirrors:
            return
        self._followed, self._resting = image.version, []
        copied, in_all = [], 0
        definition = image.mirrors[self.name].definition
        for leader, assigned in shares.mirrored_partitions(image, self.name):
            rests = self.stored.state == PAUSED or (assigned.topic_id, assigned.partition) in image.mirror_stops
            in_all += not rests
            if leader == node and rests:
                self._resting.append((assigned.topic, assigned.partition))
            elif leader == node:
                stored = image.copy_progress.get((assigned.topic_id, assigned.partition), CopyProgress())
                copied.append(assigned._replace(follow_start=definition.follow_start, stored=stored))
        if self._resting:
            self._has_resting.set()
        if self._copier is not None:
            self._copier.assign(copied)
            self._copier.bytes_per_s = definition.bytes_per_second * len(copied) / max(in_all, 1)

    async def _run_copier(self) -> None:
        self._copier = copier = Copier(
            self.source_client,
            self.target,
            mirror=self.name,
            node=self._cluster.node,
            created_ms=self.stored.created_ms,
            now_ms=self._cluster.system.unskewed_now_ms,
            on_news=self._has_news.set,
        )
        self._followed = -1
        self._update_assignment()
        try:
            await copier.run()
        finally:
            self._copier = None

    def _unsaved_states(self) -> list[MirrorStop]:
        self._update_assignment()
        return self._copier.unsaved_states() if self._copier else []

    async def _save_copy_states(self) -> None:
        cluster = self._cluster
        while True:
            while not self._unsaved_states():
                self._has_news.clear()
                await self._has_news.wait()
            # A node that was cut off judges by an old end of the log. So it first learns whether it still leads.
            if await cluster.confirmation.wait_for_confirmation(REQUEST_S, began=cluster.loop.time()):
                request = m.StopCopies(name=self.name, stops=self._unsaved_states()[:STOPS_MAX])
                with contextlib.suppress(KafkaError):
                    await commit_and_wait_applied(cluster, request, m.Recorded, Deadline(REQUEST_S))
                self._update_assignment()
            await asyncio.sleep(STORE_S)

    async def _poll_end_offsets(self) -> None:
        """The lag of a paused or stopped partition goes on growing."""
        while True:
            await self._has_resting.wait()
            places = self._resting
            self._ends = await fetch_end_offsets(self.target, places, REQUEST_S)
            self._source_ends = await fetch_end_offsets(self.source_client, places, REQUEST_S) if places else {}
            if self._resting:
                await asyncio.sleep(ENDS_S)
            else:
                self._has_resting.clear()

    async def _run_sync_when_chosen(self) -> None:
        """Wait until it is this node's turn, and return when the turn ends."""
        cluster = self._cluster
        await self._wait_until(lambda: shares.syncing_node(cluster.image) == cluster.node)
        sync = self.synchronizer
        try:
            await self.source_client.start()
        except LogeionError as error:
            # The first round would tell this only after all its retries.
            sync.problems = [f"at the source: {format_source_error(error)}"]
        job = Job(self.loop)
        job.start_task(sync.run)
        turn = job.start_task(self._wait_until, lambda: shares.syncing_node(cluster.image) != cluster.node)
        turn.add_done_callback(lambda _: job.end())
        self._syncs = True
        try:
            await job.wait()
        finally:
            self._syncs = False


def _immutable_fields(stored: MirrorChanged) -> tuple[object, ...]:
    return stored.mirror_id, stored.state, stored.definition.source, stored.secrets
