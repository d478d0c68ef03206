"""Gives a consumer without a group every partition of its topics, also of those that are created later."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable

from logeion.wire.errors import LogeionError

from .. import clock
from ..net.cluster import Cluster
from ..positions import TopicPartition
from . import starts
from .consumer import Consumer
from .life import Event, Life
from .tasks import cancel_and_wait


class Groupless:
    """Does for such a consumer what ``Member`` does for a member of a group."""

    def __init__(self, cluster: Cluster, consumer: Consumer, life: Life, topics: Iterable[str], reset: str) -> None:
        self._cluster, self._consumer, self._life = cluster, consumer, life
        self._topics = self._first_topics = tuple(topics)
        reset = "earliest" if reset == "earliest" else "latest"
        self._starts = starts.Starts(cluster, consumer, life.controls, reset, None)
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Places the partitions that exist now, and looks for more in the background. Raises LogeionError."""
        self._life.on_event(Event.START, clock.now())
        await self._cluster.retrying(
            lambda: self._starts.record_initial_partitions(self._first_topics, fresh=True), what="topic metadata"
        )
        await self._assign_new_partitions()
        self._life.on_event(Event.SETTLE, clock.now())
        self._task = asyncio.create_task(self._watch_for_new_partitions())

    def subscribe(self, topics: Iterable[str]) -> None:
        """Reads these topics from now on."""
        self._topics = tuple(topics)
        for tp in self._consumer.assignment:
            if tp.topic not in self._topics:
                self._consumer.drop(tp)
        self._changed.set()

    async def _assign_new_partitions(self) -> None:
        known = [info for name in self._topics if (info := self._cluster.metadata.topics.get(name)) is not None]
        partitions = [TopicPartition(info.name, partition.index) for info in known for partition in info.partitions]
        if added := [tp for tp in partitions if self._consumer.at(tp) is None]:
            await self._starts.assign_at_start_offsets(added, {})
            self._consumer.release(added)

    async def _watch_for_new_partitions(self) -> None:
        while True:
            missing = set(self._topics) - {tp.topic for tp in self._consumer.assignment}
            with contextlib.suppress(TimeoutError):
                async with clock.timeout(starts.MISSING_AGE_S if missing else starts.METADATA_AGE_S):
                    await self._changed.wait()
            self._changed.clear()
            with contextlib.suppress(LogeionError):  # fetching meets the same error, and reports it
                await self._cluster.refresh(self._topics)
                await self._assign_new_partitions()

    async def close(self) -> None:
        """Stops looking for partitions."""
        await cancel_and_wait(self._task)
