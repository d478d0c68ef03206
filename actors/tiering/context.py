"""What all work of one Tiering process shares."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from logeion.log.disk.store import DamageError
from logeion.tiering.manifest import TieredPartition
from logeion.tiering.remote_log import Decoded, RemoteLog
from logeion.tiering.stores import ObjectStore, StoreError
from logeion.wire.errors import StorageError

from ..messages import LocalTier, Message
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.system import System
from .flow import Flow
from .machine import Retry
from .proof import Proof

log: logging.Logger = logging.getLogger(__name__)


# The maximum number of partitions with chunks in memory, and of those with other requests under way.
UPLOADS_MAX, REQUESTS_MAX = 4, 32
THREADS = 2
# Each attempt uploads all that lies before the damage in a local segment. So the pause grows with the attempt's time.
DAMAGE_FACTOR, DAMAGE_MAX_S = 10, 600.0


class Context:
    """The metadata, the store, the limits and the counters."""

    def __init__(self, cluster: ClusterView, store: ObjectStore, tell_node: Callable[[Message], None]) -> None:
        self.cluster = cluster
        self.store = store
        self.tell_node = tell_node
        self.system: System = cluster.system
        self.loop: asyncio.AbstractEventLoop = cluster.loop
        self.generation: int = cluster.config.cluster.generation
        self.uploads: asyncio.Semaphore = asyncio.Semaphore(UPLOADS_MAX)
        self.requests: asyncio.Semaphore = asyncio.Semaphore(REQUESTS_MAX)
        # A claim that copies a part of a remote segment must not wait behind all uploads.
        self.copies: asyncio.Semaphore = asyncio.Semaphore(UPLOADS_MAX)
        self.flow: Flow = Flow(self.loop, cluster.config.tiering)
        self.proof: Proof = Proof(cluster, store)
        self.errors: int = 0
        self._decoded = Decoded()
        self._threads = self.system.create_executor(THREADS, "upload")

    def find_tiered_partition(self, local: LocalTier) -> TieredPartition | None:
        """A replica's partition; None unless the metadata has its tier id."""
        image = self.cluster.image
        topic = image.topic_by_id(local.topic_id)
        if topic is None or image.tier_id(local.topic_id) != local.tier_id:
            return None
        return TieredPartition(
            cluster_id=image.cluster_id,
            topic=topic.name,
            topic_id=local.topic_id,
            tier_id=local.tier_id,
            partition=local.partition,
            partitions=len(topic.partitions),
            settings=dict(image.config_overrides("topic", topic.name)),
        )

    def remote_log(self, prefix: str) -> RemoteLog:
        """The objects of a partition."""
        return RemoteLog(self.store, prefix, self._decoded)

    async def run_in_thread[T](self, call: Callable[[], T]) -> T:
        """The result of a call that reads the disk."""
        return await self.loop.run_in_executor(self._threads, call)

    @contextmanager
    def record_failures(self, retry: Retry, doing: str) -> Iterator[None]:
        """Note a failure of the store or the disk in ``retry``. Only the first of a series is logged."""
        began = self.loop.time()
        try:
            yield
        except (StoreError, StorageError) as error:
            if not retry.error:
                log.warning("cannot %s, and will try again: %s", doing, error)
            self.errors += 1
            retry.back_off(self.loop.time(), f"cannot {doing}: {error}")
            if isinstance(error, DamageError):
                retry.at += min(DAMAGE_FACTOR * (self.loop.time() - began), DAMAGE_MAX_S)
