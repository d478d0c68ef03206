"""Groups for the console to show."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import logeion.aio
from logeion.client.blocking.background import background

AT_ONCE = 50


def commit(bootstrap: str, positions: Iterable[tuple[str, str, int]]) -> None:
    """For each (group, topic, offset): the group commits the offset in partition 0."""
    left = iter(positions)

    async def run() -> None:
        async def some() -> None:
            for group, topic, offset in left:
                await client.admin.commit_group_offsets(group, {logeion.TopicPartition(topic, 0): offset})

        async with logeion.aio.connect(bootstrap) as client:
            await asyncio.gather(*(some() for _ in range(AT_ONCE)))

    # Playwright has an event loop in the main thread.
    background().run(run(), 600)
