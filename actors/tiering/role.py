"""The task that works for one replica, as long as its lane is open."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod

from logeion.tiering.manifest import Manifest, TieredPartition

from ..component import Component
from ..lanes.alarm import Alarm
from ..lanes.lane import Lane
from ..messages import LocalTier, RemoteTier
from .context import Context


class Role(Component, ABC):
    """``local`` is the replica's newest report, and ``told`` the last message to it."""

    def __init__(self, context: Context, lane: Lane, local: LocalTier) -> None:
        super().__init__(context.loop)
        self.context = context
        self.lane = lane
        self.local: LocalTier = local
        self.told: RemoteTier | None = None
        self._woken = asyncio.Event()
        self._alarm = Alarm(self.loop, self._woken.set)
        self.spawn(self._run())

    @abstractmethod
    async def run_due_work(self, source: TieredPartition) -> float:
        """Do what is due. Returns the loop's time at which to look again."""

    def on_replica_report(self, local: LocalTier) -> None:
        """Take the replica's next report."""
        self.local = local
        self.wake()

    def wake(self) -> None:
        """Have ``run_due_work`` called again."""
        self._woken.set()

    def close(self) -> None:
        """Stop at once. Like a crash, that may leave objects for a sweep."""
        self.cancel_tasks()
        self._alarm.close()

    def notify_replica(
        self, manifest: Manifest, log_start: int, remote_end: int, retention: tuple[int, int] | None = None
    ) -> None:
        """Tell the replica what the store has, if that is news."""
        told = RemoteTier(
            log_start=log_start,
            remote_end=remote_end,
            size=manifest.size,
            youngest_ms=manifest.retention_timestamp_ms,
            times=[(span.end, span.youngest_ms) for span in manifest.spans],
            retention=retention,
        )
        if told != self.told:
            self.told = told
            self.lane.tell(told)

    async def _run(self) -> None:
        while True:
            self._woken.clear()
            self._alarm.cancel()
            if (source := self.context.find_tiered_partition(self.local)) is not None:
                self._alarm.set_if_earlier(max(await self.run_due_work(source), self.loop.time()))
            await self._woken.wait()
