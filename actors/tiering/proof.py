"""The proof that the store honours conditional writes. Without them a late write of a manifest loses records."""

from __future__ import annotations

import asyncio
import contextlib

from logeion.tiering import names, probe
from logeion.tiering.stores import ObjectStore, StoreError

from ..runtime.cluster.cluster_view import ClusterView
from .machine import Retry


class Proof:
    """Until it has ``passed``, this process writes no manifest, and lets no local segment go."""

    def __init__(self, cluster: ClusterView, store: ObjectStore) -> None:
        self.passed: bool = False
        self._cluster, self._store = cluster, store
        # The versions that are still to be refused. A failed request repeats only itself, so a throttled store passes.
        self._stale: list[str | None] = []
        self._retry, self._lock = Retry(), asyncio.Lock()

    async def require_conditional_writes(self) -> None:
        """Raise ``StoreError`` unless it passes. All partitions share one attempt."""
        async with self._lock:
            if not self.passed and self._cluster.loop.time() >= self._retry.at:
                try:
                    await self._probe_conditional_writes()
                except StoreError as error:
                    self._retry.back_off(self._cluster.loop.time(), str(error))
        if not self.passed:
            raise StoreError(f"records stay on disk until the store has passed its check: {self._retry.error}")

    async def _probe_conditional_writes(self) -> None:
        store, cluster = self._store, self._cluster
        key = f"{names.cluster_prefix(cluster.image.cluster_id)}{probe.PROBES}{cluster.node}"
        if not self._stale:
            await store.put(key, b"probe")
            # A missing object refuses the first as well. The second shows that the object was there.
            self._stale = [probe.NO_VERSION, None]
        try:
            while self._stale:
                await probe.expect_write_conflict(store, key, self._stale[0])
                del self._stale[0]
        except probe.UnconditionalError:
            self._stale = []
            raise
        self.passed = True
        with contextlib.suppress(StoreError):
            await store.delete([key])
